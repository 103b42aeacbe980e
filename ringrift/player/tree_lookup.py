"""Find a position in a search tree although its row was rebuilt from notation.

Such a row has another turn number and ring pool order. The web game also omits the progress towards
a last-player-standing victory.
"""

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.kernels import position_hash
from ringrift.engine.state import CELLS, LPS_FIRST, LPS_MASK, PART, STACKS, SWAP, Row, Tables

_LPS_FIELDS = np.r_[LPS_FIRST:SWAP, LPS_MASK:STACKS]


def find_equivalent_row(t: Tables, rows: NDArray[np.int16], row: Row) -> Row:
    """Return a copy of the first of `rows` that has the position of `row`, or else `row`."""
    if row[PART]:
        return row  # Notation has no partial moves, so this row was not rebuilt.
    board = slice(CELLS, CELLS + t.cells)
    has_same_board = (rows[:, board] == row[board]).all(axis=1)
    wanted = row.copy()
    for candidate in rows[has_same_board & (rows[:, PART] == 0)]:
        if row[LPS_FIRST] < 0:
            wanted[_LPS_FIELDS] = candidate[_LPS_FIELDS]
        if position_hash(t, candidate) == position_hash(t, wanted):
            return candidate.copy()
    return row
