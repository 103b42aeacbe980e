"""The symbols and the canvas that `ringrift play` and the dashboard draw boards with."""

from itertools import groupby
from operator import itemgetter
from typing import Final

SEAT_SYMBOLS: Final = "●○▲△"
"""The symbol of each seat's stacks, which distinguishes the seats without color."""
MARKER_SYMBOLS: Final = "•◦▴▵"
_SUPERSCRIPTS: Final = str.maketrans("0123456789", "⁰¹²³⁴⁵⁶⁷⁸⁹")


class Canvas:
    """An unbounded grid of characters, each with a style in the caller's notation."""

    def __init__(self) -> None:
        self._painted: dict[tuple[int, int], tuple[str, str]] = {}

    def put(self, row: int, column: int, text: str, style: str) -> None:
        for at, character in enumerate(text, column):
            self._painted[row, at] = (character, style)

    def read_row(self, row: int, columns: range) -> list[tuple[str, str]]:
        """Return a row as runs of (text, style). Unpainted positions are unstyled spaces."""
        cells = (self._painted.get((row, column), (" ", "")) for column in columns)
        runs = groupby(cells, key=itemgetter(1))
        return [("".join(map(itemgetter(0), run)), style) for style, run in runs]


def format_stack(seat: int, height: int, cap: int, width: int, *, slash: bool = False) -> str:
    """Format a stack as `●5³`, dropping the cap and then the height if they exceed `width`.

    `seat` starts at 0. With `slash`, the more legible `●5/3` is preferred if it fits.
    """
    label = f"{SEAT_SYMBOLS[seat]}{height}"
    forms = [label]
    if cap != height:
        forms = [f"{label}/{cap}"] * slash + [label + str(cap).translate(_SUPERSCRIPTS), label]
    return next((form for form in forms if len(form) <= width), f"{SEAT_SYMBOLS[seat]}+")
