"""The symmetries of a board, acting on positions, choices and their hashes.

On planes and indices they act through these: the image of a position is encoded, and the images of
its choices are given their indices in it.

Hashes are Zobrist's, "A new hashing method with application for game playing" (1970): the exclusive
or of one key a fact. Keys are computed instead of looked up, and the hash is taken from the whole
row, which costs 3 to 10 % of a decision (docs/engine-performance.md): less than to have every
writer of cells and rings keep one up that few decisions ask for.
"""

from functools import lru_cache
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from ringrift.engine import moves
from ringrift.engine.config import Config
from ringrift.engine.jit import copy, int64, kernel
from ringrift.engine.kernels.movement import find_run_after_slide
from ringrift.engine.kernels.position import slide_direction, slide_start
from ringrift.engine.kernels.territory import fill_region
from ringrift.engine.moves import encode, field_a, field_b, field_c, field_d, move_kind
from ringrift.engine.state import (
    CELLS,
    EMPTY,
    FREE,
    GONE,
    LPS_MASK,
    MUST,
    PART,
    REASON,
    STACK,
    TURN,
    Row,
    Scratch,
    Tables,
    board_cells,
    board_directions,
    line_axes,
    spread_offsets,
)

Matrix = tuple[int, int, int, int]
"""(a, b, c, d): (x, y) goes to (a x + b y, c x + d y), about the middle of the board."""

_IDENTITY: Matrix = (1, 0, 0, 1)
_MIRROR: Matrix = (0, 1, 1, 0)
_SQUARE_TURN: Matrix = (0, -1, 1, 0)
_HEX_TURN: Matrix = (1, 1, -1, 0)  # a sixth: (x, y, z) goes to (-z, -x, -y)


class Symmetries(NamedTuple):
    """The 8 of a square board or 12 of a hex board; the first is the identity.

    `exact[k]` says that the rules treat a position and its image alike. On hex8 a claimed region's
    border spreads over eight neighbours of which two stand askew, and only 4 of
    the 12 leave that as it is. A second exception is no symmetry's own: of equally long runs that a
    recovery makes, the one on the earlier axis collapses.
    """

    cell: NDArray[np.int16]  # [count, cells]
    direction: NDArray[np.int16]  # [count, 8], -1 padded
    axis: NDArray[np.int16]  # [count, 4], -1 padded
    exact: NDArray[np.bool_]  # [count]


def _times(m: Matrix, n: Matrix) -> Matrix:
    a, b, c, d = m
    e, f, g, h = n
    return (a * e + b * g, a * f + b * h, c * e + d * g, c * f + d * h)


def _group(turn: Matrix) -> list[Matrix]:
    """All products of the turn and the mirror."""
    found: list[Matrix] = [_IDENTITY]
    while (turned := _times(turn, found[-1])) != _IDENTITY:
        found.append(turned)
    return [*found, *(_times(m, _MIRROR) for m in found)]


def _image(m: Matrix, x: int, y: int) -> tuple[int, int]:
    return m[0] * x + m[1] * y, m[2] * x + m[3] * y


@lru_cache(maxsize=16)
def symmetries_for(config: Config) -> Symmetries:
    """The tables of the board of `config`, built once and shared."""
    cells, is_hex = board_cells(config), config.board_spec.is_hex
    # Twice the coordinates from the middle, so that they stay whole on a board of even side.
    middle = 0 if is_hex else config.board_spec.side - 1
    number = {(2 * x - middle, 2 * y - middle): i for i, (x, y) in enumerate(cells)}
    directions, axes = board_directions(config), line_axes(config)
    spread = set(spread_offsets(config))
    group = _group(_HEX_TURN if is_hex else _SQUARE_TURN)
    direction = np.full((len(group), 8), -1, dtype=np.int16)
    axis = np.full((len(group), 4), -1, dtype=np.int16)
    for k, m in enumerate(group):
        direction[k, : len(directions)] = [directions.index(_image(m, *d)) for d in directions]
        for i, a in enumerate(axes):
            x, y = _image(m, *a)
            axis[k, i] = next(j for j, b in enumerate(axes) if b in ((x, y), (-x, -y)))
    cell = np.array([[number[_image(m, *at)] for at in number] for m in group], dtype=np.int16)
    exact = np.array([{_image(m, *offset) for offset in spread} == spread for m in group])
    for table in (cell, direction, axis, exact):
        table.setflags(write=False)
    return Symmetries(cell, direction, axis, exact)


_MIX_1 = np.uint64(0xBF58476D1CE4E5B9)
_MIX_2 = np.uint64(0x94D049BB133111EB)
_S30 = np.uint64(30)
_S27 = np.uint64(27)
_S31 = np.uint64(31)

# Where a fact stands in its key: which slot or cell, how deep in a stack, what it is.
_PLACE = 1 << 40
_DEPTH = 1 << 20


@kernel
def _key(place: int, depth: int, value: int) -> np.uint64:
    """The key of a fact: splitmix64's finaliser (see `engine.rng`) over it."""
    z = np.uint64((place + 1) * _PLACE + depth * _DEPTH + value + 1)
    z = (z ^ (z >> _S30)) * _MIX_1
    z = (z ^ (z >> _S27)) * _MIX_2
    return z ^ (z >> _S31)


@kernel
def position_hash(t: Tables, s: Row) -> np.uint64:
    """The hash of a position; equal for rows of one config with equal text and equal chosen part.

    Different positions share one by chance only: among 2**32 of them, one pair is to be expected.
    """
    h = np.uint64(0)
    for slot in range(LPS_MASK + 4):
        derived = slot in (TURN, REASON, FREE) or GONE <= slot < GONE + 4
        if not derived:
            h ^= _key(slot, 0, int64(s[slot]))
    for c in range(t.cells):
        content = int64(s[CELLS + c])
        if content == EMPTY:
            continue
        h ^= _key(CELLS + c, 0, content)
        if content >= STACK:
            depth = 1
            ring = int64(s[t.at_below + s[t.at_top + c]])
            while ring >= 0:
                h ^= _key(CELLS + c, depth, int64(s[t.at_owner + ring]))
                depth += 1
                ring = int64(s[t.at_below + ring])
    return h


@kernel
def transform_row(t: Tables, y: Symmetries, k: int, s: Row, out: Row) -> None:
    """Write the image of a position under symmetry `k`."""
    copy(s, out)
    for c in range(t.cells):
        image = int64(y.cell[k, c])
        for at in (CELLS, t.at_height, t.at_cap, t.at_top, t.at_bottom):
            out[at + image] = s[at + c]
    if s[MUST] >= 0:
        out[MUST] = y.cell[k, s[MUST]]
    if s[PART] != 0:
        start = int64(y.cell[k, slide_start(s)])
        out[PART] = 1 + 8 * start + int64(y.direction[k, slide_direction(s)])


@kernel
def canonical_hash(t: Tables, y: Symmetries, s: Row, spare: Row) -> np.uint64:
    """A hash that a position shares with all that the rules treat alike; `spare` is a row."""
    least = position_hash(t, s)
    for k in range(1, y.cell.shape[0]):
        if y.exact[k]:
            transform_row(t, y, k, s, spare)
            least = min(least, position_hash(t, spare))
    return least


@kernel
def _first_of_run(t: Tables, y: Symmetries, k: int, first: int, length: int, axis: int) -> int:
    """The first cell of a run's image: that of one of its ends."""
    last = first
    for _ in range(length - 1):
        last = int64(t.nbr[last, t.axis[axis, 0]])
    return min(int64(y.cell[k, first]), int64(y.cell[k, last]))


@kernel
def _region(t: Tables, y: Symmetries, k: int, s: Row, move: int, scratch: Scratch) -> int:
    lowest = int64(t.cells)
    for i in range(fill_region(t, s, move, scratch)):
        lowest = min(lowest, int64(y.cell[k, scratch.queue[i]]))
    return encode(moves.REGION, lowest, field_b(move))


@kernel
def _recovery(t: Tables, y: Symmetries, k: int, move: int) -> int:
    c, d = field_c(move), field_d(move)
    direction = int64(y.direction[k, d & 7])
    if move_kind(move) == moves.RECOVER_WINDOW:
        c = _first_of_run(t, y, k, c, t.line, d >> 3)
        direction += 8 * int64(y.axis[k, d >> 3])
    else:
        c = int64(y.cell[k, c])
    start, end = int64(y.cell[k, field_a(move)]), int64(y.cell[k, field_b(move)])
    return encode(move_kind(move), start, end, c, direction)


@kernel
def _line_part(t: Tables, y: Symmetries, k: int, s: Row, choice: int) -> int:
    length = t.line
    if move_kind(choice) == moves.SLIDE_WHOLE:
        start = slide_start(s)
        length = find_run_after_slide(t, s, start, int64(t.nbr[start, slide_direction(s)]))[1]
    axis = field_b(choice)
    first = _first_of_run(t, y, k, field_a(choice), length, axis)
    return encode(move_kind(choice), first, int64(y.axis[k, axis]))


@kernel
def transform_choice(
    t: Tables, y: Symmetries, k: int, s: Row, choice: int, scratch: Scratch
) -> int:
    """The image under symmetry `k` of a legal move of `s`, or of a choice of that position."""
    kind, a, b = move_kind(choice), field_a(choice), field_b(choice)
    if kind in (moves.PLACE, moves.PAY, moves.FORCED, moves.EXTRACT):
        return encode(kind, int64(y.cell[k, a]), b)
    if moves.MOVE <= kind <= moves.CAPTURE_NEXT:
        target = 0 if kind == moves.MOVE else int64(y.cell[k, field_c(choice)])
        d = int64(y.direction[k, field_d(choice)])
        return encode(kind, int64(y.cell[k, a]), int64(y.cell[k, b]), target, d)
    if moves.RECOVER_LINE <= kind <= moves.RECOVER_STRIKE:
        return _recovery(t, y, k, choice)
    if moves.LINE <= kind <= moves.LINE_WINDOW:
        axis = field_c(choice)
        first = _first_of_run(t, y, k, a, b, axis)
        return encode(kind, first, b, int64(y.axis[k, axis]))
    if kind == moves.REGION:
        return _region(t, y, k, s, choice, scratch)
    if kind == moves.SLIDE:
        return encode(moves.SLIDE, int64(y.cell[k, a]), int64(y.direction[k, b]))
    if kind in (moves.SLIDE_WHOLE, moves.SLIDE_WINDOW):
        return _line_part(t, y, k, s, choice)
    return choice
