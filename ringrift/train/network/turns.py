"""A fast, approximate search for a stack's maximum gain in the current turn.

The full engine takes milliseconds to enumerate a position's turns. This module uses single-integer
bitboards and scores each end-of-turn position in tens of nanoseconds, which limits it to boards of
64 cells. The results are network features and must never decide a game: they ignore recoveries,
second lines and claims, the effect of a line's cost on the paying stack, and steps beyond
`MAX_STEPS`.
"""

from copy import deepcopy
from functools import cache
from typing import NamedTuple, cast

import numpy as np

from ringrift.engine.config import Config
from ringrift.engine.jit import int64, kernel
from ringrift.engine.state import tables_for
from ringrift.train.network.vectors import Integers

MAX_CELLS = 64
MAX_STEPS = 96
"""Maximum moves and captures explored per cell. A position can have millions of capture chains."""
MAX_RINGS = 29
"""Height limit of a *pile*: a stack packed at two bits per ring, top ring in the low bits."""

# Indices into a gains vector: whether the choice is possible, whether it wins, rings eliminated,
# territory gained and the lead in stacks. The lead includes `LEAD_OFFSET`, so 0 means no result.
POSSIBLE, WINS, RINGS, TERRITORY, LEAD = range(5)
GAINS = 5
LEAD_OFFSET = MAX_CELLS

# A step is an integer array holding the board after a move or capture. The moving stack is `PILE`
# on `CELL` and is excluded from the bitboards. `HELD + seat` is the bitboard of each seat's other
# stacks, with the mover as seat 0.
CELL, PILE, HEIGHT, ELIMINATED, OWN_MARKERS, OTHER_MARKERS, WALLS = range(7)
PARENT, TARGET, PATH, FIRST_LANDING, HELD = range(7, 12)
_SEATS = 4  # loops of a known length are unrolled
_STEP_SIZE = HELD + _SEATS

START = int64(0)
"""Index of the root step. It is an int64 to avoid extra specializations (see `tree.ROOT`)."""
NO, YES = cast(tuple[bool, bool], (np.False_, np.True_))
"""NumPy booleans, which also keep numba from specializing kernels on literal arguments."""

_SIDES, _CORNERS = int64(0), int64(1)
_CACHE_BITS = 12
_HASH_MULTIPLIER = np.uint64(0x9E3779B97F4A7C15)  # Fibonacci hashing


class Turn(NamedTuple):
    """Board geometry, the starting position and scratch buffers for a turn search."""

    board: int  # bitboard of all cells
    corner: int  # minimum number of cells that can enclose an area
    line: int  # markers needed for a line
    bit: Integers  # [cells] bitboard of each single cell
    neighbours: Integers  # [cells, directions] the next cell, -1 off the board
    rays: Integers  # [cells, directions] bitboard of the ray in each direction
    lines: Integers  # [cells, axes] the shortest line that begins there, -1 if none fits
    touched: Integers  # [_SIDES or _CORNERS, 8, 256] dilation table for each bitboard byte
    piles: Integers  # [cells]
    heights: Integers  # [cells]
    markers: Integers  # [players]
    rings: Integers  # [_SEATS] number of rings on the board
    lacking: Integers  # [GAINS] `RINGS` or `TERRITORY` that the mover still needs to win
    steps: Integers  # [MAX_STEPS, _STEP_SIZE]
    held: Integers  # [_SEATS] stacks in the end-of-turn position being scored
    end: Integers  # [GAINS] gains of that position
    claims: Integers  # [cells, GAINS] gains of claims at `START`, by the area's lowest cell
    known: Integers  # [slots, 2] cache for `_find_first_area`, as many positions share walls


def new_turn(config: Config) -> Turn:
    """Allocate an empty `Turn` for a board with at most `MAX_CELLS` cells."""
    return deepcopy(_build_turn_template(config))


@cache
def _build_turn_template(config: Config) -> Turn:
    t = tables_for(config)
    bit = np.int64(1) << np.arange(t.cells, dtype=np.int64)
    offsets = t.xy[:, None] - t.xy[None]
    corners = np.abs(offsets).max(axis=2) <= 1
    sides = corners & (np.abs((offsets if t.is_hex else np.abs(offsets)).sum(axis=2)) <= 1)
    near = np.zeros((2, MAX_CELLS), np.int64)
    near[:, : t.cells] = np.stack([sides, corners]) @ bit
    in_byte = np.arange(256)[:, None] >> np.arange(8) & 1

    def ray(cell: int, direction: int) -> list[int]:
        return [] if cell < 0 else [cell, *ray(int(t.nbr[cell, direction]), direction)]

    def line(cell: int, direction: int) -> int:
        cells = ray(cell, direction)[: t.line]
        return int(bit[cells].sum()) if len(cells) == t.line else -1

    def zeros(*shape: int) -> Integers:
        return np.zeros(shape, np.int64)

    return Turn(
        board=int(bit.sum()),
        corner=3 if t.is_hex else 2,
        line=t.line,
        bit=bit,
        neighbours=t.nbr[:, : t.directions].astype(np.int64),
        rays=np.array(
            [[bit[ray(c, d)[1:]].sum() for d in range(t.directions)] for c in range(t.cells)]
        ),
        lines=np.array([[line(c, d) for d in t.axis[: t.axes, 0]] for c in range(t.cells)]),
        touched=np.bitwise_or.reduce(near.reshape(2, 8, 1, 8) * in_byte, axis=3),
        piles=zeros(t.cells),
        heights=zeros(t.cells),
        markers=zeros(t.players),
        rings=zeros(_SEATS),
        lacking=zeros(GAINS),
        steps=zeros(MAX_STEPS, _STEP_SIZE),
        held=zeros(_SEATS),
        end=zeros(GAINS),
        claims=zeros(t.cells, GAINS),
        known=zeros(1 << _CACHE_BITS, 2),
    )


@kernel
def _wrapping_decrement(cells: int) -> int:
    # Cell 63 is the sign bit, and LLVM assumes that signed arithmetic never overflows.
    return int64(np.uint64(cells) - np.uint64(1))


@kernel
def popcount(cells: int) -> int:
    """Count the set bits. LLVM compiles this loop to a single instruction."""
    n = 0
    while cells != 0:
        cells &= _wrapping_decrement(cells)
        n += 1
    return n


@kernel
def _lowest_cell(cells: int) -> int:
    return popcount(~cells & _wrapping_decrement(cells))


@kernel
def _cap_height(pile: int, height: int) -> int:
    cap = 1
    while cap < height and pile >> 2 * cap & 3 == pile & 3:
        cap += 1
    return cap


@kernel
def _dilate(turn: Turn, adjacency: int, cells: int) -> int:
    found = 0
    for byte in range(8):
        found |= turn.touched[adjacency, byte, cells >> 8 * byte & 255]
    return found


@kernel
def _flood_fill(turn: Turn, adjacency: int, cells: int, inside: int) -> int:
    before = 0
    while cells != before and cells != inside:
        before, cells = cells, _dilate(turn, adjacency, cells) & inside
    return cells


@kernel
def _find_first_area(turn: Turn, inside: int) -> int:
    """Return the connected component that contains the lowest cell of `inside`."""
    slot = int64(np.uint64(inside) * _HASH_MULTIPLIER >> np.uint64(64 - _CACHE_BITS))
    if turn.known[slot, 0] != inside:
        turn.known[slot, 0] = inside
        turn.known[slot, 1] = _flood_fill(
            turn, _SIDES, inside & ~_wrapping_decrement(inside), inside
        )
    return turn.known[slot, 1]


@kernel
def find_enclosed_cells(turn: Turn, walls: int) -> int:
    """Return the cells that `walls` separate from the largest open area."""
    rest, largest = turn.board & ~walls, int64(0)
    while rest != 0:
        area = _find_first_area(turn, rest)
        rest &= ~area
        if popcount(area) > popcount(largest):
            largest = area
    return turn.board & ~walls & ~largest


@kernel
def _get_stack(turn: Turn, step: int, cell: int) -> tuple[int, int]:
    """Return a stack's (pile, height) after removing the rings captured on the path to `step`."""
    if cell == turn.steps[step, CELL]:
        return turn.steps[step, PILE], turn.steps[step, HEIGHT]
    taken = 0
    while step != START:
        taken += turn.steps[step, TARGET] == cell
        step = turn.steps[step, PARENT]
    return turn.piles[cell] >> 2 * taken, turn.heights[cell] - taken


@kernel
def largest_cap(turn: Turn, step: int, stacks: int) -> int:
    """Return the largest cap height among the stacks in a bitboard."""
    largest = 0
    while stacks != 0:
        pile, height = _get_stack(turn, step, _lowest_cell(stacks))
        largest = max(largest, _cap_height(pile, height))
        stacks &= _wrapping_decrement(stacks)
    return largest


@kernel
def _record_gains(turn: Turn, gains: Integers, rings: int, walls: int) -> None:
    """Merge an end-of-turn result into `gains`. Stacks inside `walls` count as eliminated."""
    territory = popcount(walls & ~turn.steps[START, WALLS])
    lead = popcount(turn.held[0] & ~walls)
    for seat in range(1, _SEATS):
        lead -= popcount(turn.held[seat] & ~walls)
    gains[POSSIBLE] = 1
    gains[WINS] |= rings >= turn.lacking[RINGS] or territory >= turn.lacking[TERRITORY]
    gains[RINGS] = max(gains[RINGS], rings)
    gains[TERRITORY] = max(gains[TERRITORY], territory)
    gains[LEAD] = max(gains[LEAD], LEAD_OFFSET + lead)


@kernel
def _try_claim(turn: Turn, step: int, area: int, rings: int, walls: int) -> None:
    """Record the gains of claiming `area` if the claim is legal."""
    payers, within, misses = turn.held[0] & ~area, turn.held[0] & area, turn.held[0] & area == 0
    for seat in range(1, _SEATS):
        within |= turn.held[seat] & area
        misses |= turn.rings[seat] > 0 and turn.held[seat] & area == 0
    if payers == 0 or not misses:
        return
    rings += largest_cap(turn, step, payers)
    while within != 0:
        rings += _get_stack(turn, step, _lowest_cell(within))[1]
        within &= _wrapping_decrement(within)
    markers = (turn.steps[step, OWN_MARKERS] | turn.steps[step, OTHER_MARKERS]) & ~walls & ~area
    walls |= area | _flood_fill(turn, _CORNERS, _dilate(turn, _SIDES, area) & markers, markers)
    _record_gains(turn, turn.end, rings, walls)
    if step == START:
        _record_gains(turn, turn.claims[_lowest_cell(area)], rings, walls)


@kernel
def _find_lines(turn: Turn, markers: int) -> int:
    """Return the bitboard of markers that belong to a complete line."""
    found, rest = 0, markers
    while popcount(rest) >= turn.line:
        cell = _lowest_cell(rest)
        rest &= _wrapping_decrement(rest)
        for axis in range(turn.lines.shape[1]):
            if turn.lines[cell, axis] & ~markers == 0:
                found |= turn.lines[cell, axis]
    return found


@kernel
def score_turn_end(turn: Turn, step: int) -> None:
    """Write to `turn.end` the maximum gains if the stack stops moving at `step`."""
    current = turn.steps[step]
    for seat in range(_SEATS):
        turn.held[seat] = current[HELD + seat]
    if current[HEIGHT] > 0:
        turn.held[current[PILE] & 3] |= turn.bit[current[CELL]]
    for gain in range(GAINS):
        turn.end[gain] = 0
    line = _find_lines(turn, current[OWN_MARKERS])
    rings, walls = current[ELIMINATED] + (line != 0 and turn.held[0] != 0), current[WALLS] | line
    _record_gains(turn, turn.end, rings, walls)
    if turn.held[0] == 0:
        return
    for seat in range(-1, len(turn.markers)):
        border = current[OWN_MARKERS] if seat == 0 else 0
        if seat > 0:
            border = current[OTHER_MARKERS] & turn.markers[seat]
        rest = inside = turn.board & ~walls & ~border
        if popcount(walls | border) < turn.corner:
            continue
        while rest != 0:
            area = _find_first_area(turn, rest)
            rest &= ~area
            if area != inside:
                _try_claim(turn, step, area, rings, walls)


@kernel
def _apply_step(turn: Turn, step: int, new: int, cell: int, passed: int, target: int) -> None:
    """Create step `new` by moving the stack to `cell`, capturing `target` unless it is -1."""
    current, child, landing = turn.steps[step], turn.steps[new], turn.bit[cell]
    pile, height, own, other = (
        current[PILE],
        current[HEIGHT],
        current[OWN_MARKERS],
        current[OTHER_MARKERS],
    )
    for seat in range(_SEATS):
        child[HELD + seat] = current[HELD + seat]
    if target >= 0:
        captured, left = _get_stack(turn, step, target)
        child[HELD + (captured & 3)] &= ~turn.bit[target]
        if left > 1:
            child[HELD + (captured >> 2 & 3)] |= turn.bit[target]
        pile |= (captured & 3) << 2 * height
        height = min(height + 1, MAX_RINGS)
    paid = int64((own | other) & landing != 0)
    child[CELL], child[PILE], child[HEIGHT] = cell, pile >> 2 * paid, height - paid
    child[ELIMINATED] = current[ELIMINATED] + paid
    child[OWN_MARKERS] = own & ~passed & ~landing | other & passed | turn.bit[current[CELL]]
    child[OTHER_MARKERS] = other & ~passed & ~landing
    child[WALLS] = current[WALLS] | own & passed
    child[PARENT], child[TARGET], child[PATH] = step, target, passed | landing
    child[FIRST_LANDING] = cell if step == START else current[FIRST_LANDING]


@kernel
def _expand_step(turn: Turn, step: int, steps: int, moves: bool, quiet: int) -> int:
    """Append the captures from `step`, plus plain moves if enabled; return the new step count.

    Only one of the moves that stay within `quiet` cells is kept. Steps beyond `MAX_STEPS` are
    counted but not stored.
    """
    current = turn.steps[step]
    stacks = current[HELD] | current[HELD + 1] | current[HELD + 2] | current[HELD + 3]
    height, walls, cap, wanted = (
        current[HEIGHT],
        current[WALLS],
        _cap_height(current[PILE], current[HEIGHT]),
        turn.board,
    )
    for direction in range(turn.neighbours.shape[1]):
        if not moves and turn.rays[current[CELL], direction] & stacks == 0:
            continue
        cell = turn.neighbours[current[CELL], direction]
        passed, target, distance = int64(0), int64(-1), 1
        while cell >= 0 and walls & turn.bit[cell] == 0:
            path = passed | int64(turn.bit[cell])
            if stacks & turn.bit[cell] != 0:
                if target >= 0:
                    break
                pile, rings = _get_stack(turn, step, cell)
                if _cap_height(pile, rings) > cap:
                    break
                target = cell
            elif distance >= height and (target >= 0 or (moves and path & wanted != 0)):
                if steps < MAX_STEPS:
                    _apply_step(turn, step, steps, cell, passed, target)
                steps += 1
                if path & ~quiet == 0:
                    wanted = ~quiet
            cell, passed, distance = turn.neighbours[cell, direction], path, distance + 1
    return steps


@kernel
def explore_stack(
    turn: Turn, cell: int, placed: int, moves: bool, deep: bool, best: Integers, landings: Integers
) -> None:
    """Explore the rest of the turn for one stack and record the maximum gains.

    Args:
        turn: The starting position and scratch buffers.
        cell: The stack's cell.
        placed: Number of rings to place on the cell first.
        moves: Allow a non-capturing first move.
        deep: Also explore captures after a non-capturing move.
        best: [GAINS] running maximum, updated in place.
        landings: [cells, GAINS] running maxima by first destination, updated if `placed` is 0.
    """
    start, bit = turn.steps[START], turn.bit[cell]
    holder = HELD + (turn.piles[cell] & 3)
    held = start[holder]
    start[holder] &= ~bit
    start[CELL], start[PILE] = cell, turn.piles[cell] << 2 * placed
    start[HEIGHT] = turn.heights[cell] + placed
    # Quiet moves touch no marker and stay in the largest area, and are assumed to have equal gains.
    # A line completed by the departure marker counts as a wall.
    walls = start[WALLS] | _find_lines(turn, start[OWN_MARKERS] | bit)
    quiet = ~find_enclosed_cells(turn, walls | start[OWN_MARKERS] | bit)
    for seat in range(len(turn.markers)):
        quiet &= ~turn.markers[seat] & ~start[HELD + seat]
        quiet &= ~find_enclosed_cells(turn, walls | turn.markers[seat])
    step, steps = int64(1), _expand_step(turn, START, int64(1), moves, 0 if deep else quiet)
    has_quiet = False
    while step < min(steps, MAX_STEPS):
        current, before = turn.steps[step], steps
        if current[HEIGHT] > 0 and current[PILE] & 3 == 0 and (current[TARGET] >= 0 or deep):
            steps = _expand_step(turn, step, steps, NO, quiet)
        ends = current[TARGET] < 0 or steps == before
        if placed > 0 and current[PARENT] == START and current[PATH] & ~quiet == 0:
            ends, has_quiet = not has_quiet, True
        if ends:
            score_turn_end(turn, step)
            merge_max(turn.end, best)
            if placed == 0:
                merge_max(turn.end, landings[current[FIRST_LANDING]])
        step += 1
    start[holder], start[CELL], start[HEIGHT] = held, -1, 0


@kernel
def merge_max(gains: Integers, most: Integers) -> None:
    """Update `most` in place with the element-wise maximum of both gains vectors."""
    for gain in range(GAINS):
        most[gain] = max(most[gain], gains[gain])
