"""The symbols that `ringrift play` and the dashboard draw boards with."""

from typing import Final

SEAT_SYMBOLS: Final = "●○▲△"
"""The symbol of each seat's stacks, which distinguishes the seats without color."""
MARKER_SYMBOLS: Final = "•◦▴▵"
_SUPERSCRIPTS: Final = str.maketrans("0123456789", "⁰¹²³⁴⁵⁶⁷⁸⁹")


def format_stack(seat: int, height: int, cap: int, width: int, *, slash: bool = False) -> str:
    """Format a stack as `●5³`, dropping the cap and then the height if they exceed `width`.

    `seat` starts at 0. With `slash`, the more legible `●5/3` is preferred if it fits.
    """
    label = f"{SEAT_SYMBOLS[seat]}{height}"
    forms = [label]
    if cap != height:
        forms = [f"{label}/{cap}"] * slash + [label + str(cap).translate(_SUPERSCRIPTS), label]
    return next((form for form in forms if len(form) <= width), f"{SEAT_SYMBOLS[seat]}+")
