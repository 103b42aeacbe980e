"""The names of cells on the screen, such as E4. Records and line mode use coordinates."""

import re
from functools import cache
from string import ascii_uppercase

from ringrift.base.text import normalize_input
from ringrift.engine.config import BOARDS
from ringrift.tui.play.position import locate_cells


@cache
def label_cells(board: str) -> dict[str, str]:
    """Map cell names to a column letter and a row number, counted from the bottom left.

    A hexagonal column zigzags, so that every cell is directly below its letter.
    """
    spec = BOARDS[board]
    places = locate_cells(board)
    bottom = max(y for _, y in places.values())
    return {
        cell: f"{ascii_uppercase[x + y // 2 + spec.radius if spec.is_hex else x]}{bottom - y + 1}"
        for cell, (x, y) in places.items()
    }


@cache
def list_columns(board: str) -> frozenset[str]:
    """Return a board's column letters in lower case."""
    return frozenset(label[0].lower() for label in label_cells(board).values())


def expand_labels(board: str, typed: str) -> str:
    """Replace the labels in a typed move, such as `e2 e4` or `e2e4`, with cell names."""
    cells = {label: cell for cell, label in label_cells(board).items()}
    words = re.sub(r"(?<=\d)-?(?=[A-Za-z]\d)", " ", normalize_input(typed)).split()
    return " ".join(cells.get(word.upper(), word) for word in words)
