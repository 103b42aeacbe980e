"""Recognize a turn that cannot win once its stack has moved, without playing it to the end.

Most turns form neither a line nor a region. That depends only on the markers and the collapsed
cells, which the moves from one cell mostly share, so each pattern is examined once.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.compiler.jit import int64, kernel, uint64
from ringrift.engine.kernels.board import (
    ONE,
    ZERO,
    Bits,
    build_bitboards,
    flood_fill,
    is_plainly_connected,
    write_open_cells,
)
from ringrift.engine.kernels.movement import can_capture
from ringrift.engine.kernels.territory import AREA, INSIDE, NO_BORDER, has_line
from ringrift.engine.moves import MOVE, field_a, field_b, field_d, move_kind
from ringrift.engine.state import (
    ACT,
    CELLS,
    ELIM,
    EMPTY,
    HAND,
    LINE_PROCESSING,
    MARKER,
    PEND,
    PEND_NONE,
    PHASE,
    RINGS,
    SEAT,
    STACK,
    STACKS,
    TERR,
    Row,
    Scratch,
    Tables,
)

_CACHE_SLOTS = 1 << 12
_MAX_SEATS = 4


class QuietPatterns(NamedTuple):
    """The hashes of the patterns in which the mover has no line and the board has no region."""

    cell_keys: NDArray[np.int64]  # [cells, contents], with 0 for an empty cell and for a stack
    seat_keys: NDArray[np.int64]
    known: NDArray[np.int64]


def new_quiet_patterns(t: Tables) -> QuietPatterns:
    rng = np.random.default_rng(0)
    cell_keys = rng.integers(1, 1 << 63, (t.cells, STACK + _MAX_SEATS))
    cell_keys[:, EMPTY] = 0
    cell_keys[:, STACK:] = 0
    seat_keys = rng.integers(1, 1 << 63, _MAX_SEATS)
    return QuietPatterns(cell_keys, seat_keys, np.zeros(_CACHE_SLOTS, np.int64))


@kernel
def _needs_claim_to_win(t: Tables, row: Row) -> bool:
    """Return whether the mover can win this turn only by claiming a line or a region."""
    seat = int64(row[SEAT])
    if row[ELIM + seat] >= t.threshold or row[TERR + seat] >= t.territory:
        return False
    # A stack rules out a stalemate, and an opponent's ring rules out both ways to outlast it.
    rings = 0
    for other in range(t.players):
        if other != seat:
            rings += row[HAND + other] + row[RINGS + other]
    return row[ACT] == 1 and row[STACKS + seat] > 0 and rings > 0


@kernel
def _is_connected(t: Tables, inside: Bits, area: Bits) -> bool:
    if is_plainly_connected(t, inside):
        return True
    area[:] = ZERO
    for x in range(t.height):
        if inside[x] != ZERO:
            area[x] = inside[x] & (~inside[x] + ONE)
            break
    flood_fill(t, inside, area)
    unreached = ZERO
    for x in range(t.height):
        unreached |= inside[x] & ~area[x]
    return unreached == ZERO


@kernel
def _is_divided(t: Tables, row: Row, scratch: Scratch) -> bool:
    """Return whether collapsed cells, alone or with the markers of one color, enclose an area."""
    build_bitboards(t, row, scratch.bits)
    for owner in range(-1, t.players):
        border = NO_BORDER if owner < 0 else MARKER + owner
        write_open_cells(t, scratch.bits, border, scratch.areas[INSIDE])
        if not _is_connected(t, scratch.areas[INSIDE], scratch.areas[AREA]):
            return True
    return False


@kernel
def is_quiet(t: Tables, patterns: QuietPatterns, row: Row, scratch: Scratch) -> bool:
    """Return whether the rest of the turn has no decision, and cannot win. False means unknown."""
    if row[PHASE] != LINE_PROCESSING or row[PEND] != PEND_NONE or not _needs_claim_to_win(t, row):
        return False
    key = patterns.seat_keys[row[SEAT]]
    for cell in range(t.cells):
        key ^= patterns.cell_keys[uint64(cell), uint64(row[uint64(CELLS + cell)])]
    slot = key & _CACHE_SLOTS - 1
    if patterns.known[slot] == key:
        return True
    if has_line(t, row) or _is_divided(t, row, scratch):
        return False
    patterns.known[slot] = key
    return True


@kernel
def is_bare_move(t: Tables, row: Row, move: int) -> bool:
    """Return whether a move touches no marker, and no capture can follow it.

    All bare moves of one stack leave the same pattern, and are most of a turn's moves.
    """
    if move_kind(move) != MOVE:
        return False
    origin, landing = field_a(move), field_b(move)
    cell = origin
    while cell != landing:
        cell = int64(t.nbr[cell, field_d(move)])
        if row[CELLS + cell] != EMPTY:
            return False
    stack = row[CELLS + origin]
    row[CELLS + origin] = EMPTY  # A capture can pass over the marker that replaces the stack.
    height, cap = int64(row[t.at_height + origin]), int64(row[t.at_cap + origin])
    can_continue = can_capture(t, row, landing, height, cap)
    row[CELLS + origin] = stack
    return not can_continue
