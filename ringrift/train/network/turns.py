"""A fast, approximate search for a stack's maximum gain in the current turn.

The full engine takes milliseconds to enumerate a position's turns. This module uses bitboards and
scores each end-of-turn position in tens of nanoseconds. The results are network features and must
never decide a game: they ignore recoveries, second lines and claims, the effect of a line's cost on
the paying stack, and steps beyond `MAX_STEPS`.

Cells are identified by their squares (see `bitboards`).
"""

from typing import NamedTuple, cast

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.config import Config
from ringrift.engine.jit import int64, kernel
from ringrift.engine.state import tables_for
from ringrift.train.network import bitboards
from ringrift.train.network.bitboards import (
    CORNERS,
    SIDES,
    Bitboard,
    Bitboards,
    contains,
    dilate,
    empty_like,
    hash_bitboard,
    lowest_square,
    popcount,
    remove_lowest,
    single_like,
)
from ringrift.train.network.vectors import Integers

MAX_CELLS = 512
MAX_STEPS = 96
"""Maximum moves and captures explored per cell. A position can have millions of capture chains."""
MAX_RINGS = 29
"""Height limit of a *pile*: a stack packed at two bits per ring, top ring in the low bits."""
LARGE_BOARD_REACH = 2
"""Landings per direction that a new stack tries on the large boards."""

# Indices into a gains vector: whether the choice is possible, whether it wins, rings eliminated,
# territory gained and the lead in stacks. The lead includes `LEAD_OFFSET`, so 0 means no result.
POSSIBLE, WINS, RINGS, TERRITORY, LEAD = range(5)
GAINS = 5
LEAD_OFFSET = MAX_CELLS

# A step is the position after a move or capture: one row of `Turn.steps` and one of `Turn.boards`.
# The moving stack is `PILE` on `CELL` and is excluded from the bitboards. `HELD + seat` is the
# bitboard of each seat's other stacks, with the mover as seat 0.
CELL, PILE, HEIGHT, ELIMINATED, PARENT, TARGET, FIRST_LANDING = range(7)
_STEP_SIZE = 8
OWN_MARKERS, OTHER_MARKERS, WALLS, LINES, PATH, HELD = range(6)
_SEATS = 4  # loops of a known length are unrolled

START = int64(0)
"""Index of the root step. It is an int64 to avoid extra specializations (see `tree.ROOT`)."""
NO, YES = cast(tuple[bool, bool], (np.False_, np.True_))
"""NumPy booleans, which also keep numba from specializing kernels on literal arguments."""

_CACHE_BYTES = 1 << 16


class Turn(NamedTuple):
    """Board geometry, the starting position and scratch buffers for a turn search."""

    board: Bitboards  # [1] all cells
    corner: int  # minimum number of cells that can enclose an area
    line: int  # markers needed for a line
    spreads: int  # whether a claim's border extends through connected markers
    reach: int  # landings per direction for a new stack
    squares: Integers  # [cells]
    neighbours: NDArray[np.int16]  # [squares, directions] the next square, -1 off the board
    axes: Integers  # [axes, 2] forward and backward direction
    touched: Integers  # dilation tables for `SIDES` and `CORNERS`
    piles: Integers  # [squares]
    heights: Integers  # [squares]
    sight: NDArray[np.uint8]  # [squares] one bit for each direction that leads to a stack
    markers: Bitboards  # [players]
    rings: Integers  # [_SEATS] number of rings on the board
    lacking: Integers  # [GAINS] `RINGS` or `TERRITORY` that the mover still needs to win
    steps: Integers  # [MAX_STEPS, _STEP_SIZE]
    boards: Bitboards  # [MAX_STEPS, HELD + _SEATS]
    held: Bitboards  # [_SEATS] stacks in the end-of-turn position being scored
    end: Integers  # [GAINS] gains of that position
    claims: Integers  # [squares, GAINS] gains of claims at `START`, by the area's lowest square
    known: Bitboards  # [slots, 2] cache for `_find_first_area`, as many positions share walls


def new_turn(config: Config) -> Turn:
    """Allocate an empty `Turn`."""
    t = tables_for(config)
    squares, board = bitboards.list_squares(t), bitboards.new_full_board(t)
    size = int(squares[-1]) + 1
    neighbours = np.full((size, t.directions), -1, np.int16)
    neighbours[squares] = np.append(squares, -1)[t.nbr[:, : t.directions]]

    def zeros(*shape: int) -> Integers:
        return np.zeros(shape, np.int64)

    return Turn(
        board=board,
        corner=3 if t.is_hex else 2,
        line=t.line,
        spreads=t.spreads,
        reach=LARGE_BOARD_REACH if bitboards.is_wide(t) else t.distances,
        squares=squares,
        neighbours=neighbours,
        axes=t.axis[: t.axes].astype(np.int64),
        touched=bitboards.build_dilation_table(t),
        piles=zeros(size),
        heights=zeros(size),
        sight=np.zeros(size, np.uint8),
        markers=bitboards.new_bitboards(t, t.players),
        rings=zeros(_SEATS),
        lacking=zeros(GAINS),
        steps=zeros(MAX_STEPS, _STEP_SIZE),
        boards=bitboards.new_bitboards(t, MAX_STEPS, HELD + _SEATS),
        held=bitboards.new_bitboards(t, _SEATS),
        end=zeros(GAINS),
        claims=zeros(size, GAINS),
        known=bitboards.new_bitboards(t, _CACHE_BYTES // (2 * board.itemsize), 2),
    )


@kernel
def begin_turn(turn: Turn) -> None:
    """Prepare to search from `START`, after its stacks, markers and walls have been set."""
    start = turn.boards[START]
    start[LINES] = _find_lines(turn, start[OWN_MARKERS], start[OWN_MARKERS])
    turn.sight.fill(0)
    stacks = start[HELD] | start[HELD + 1] | start[HELD + 2] | start[HELD + 3]
    while stacks:
        stack, stacks = lowest_square(stacks), remove_lowest(stacks)
        for axis in range(len(turn.axes)):
            for side in range(2):
                cell = int64(turn.neighbours[stack, turn.axes[axis, side]])
                while cell >= 0 and not contains(start[WALLS], cell):
                    turn.sight[cell] |= 1 << turn.axes[axis, 1 - side]
                    cell = int64(turn.neighbours[cell, turn.axes[axis, side]])


@kernel
def _cap_height(pile: int, height: int) -> int:
    cap = 1
    while cap < height and pile >> 2 * cap & 3 == pile & 3:
        cap += 1
    return cap


@kernel
def _flood_fill(turn: Turn, adjacency: int, cells: Bitboard, inside: Bitboard) -> Bitboard:
    before = empty_like(cells)
    while cells != before and cells != inside:
        before, cells = cells, dilate(cells, turn.touched[adjacency]) & inside
    return cells


@kernel
def _find_first_area(turn: Turn, inside: Bitboard) -> Bitboard:
    """Return the connected component that contains the lowest cell of `inside`."""
    slot = hash_bitboard(inside) * len(turn.known) >> 32
    if turn.known[slot, 0] != inside:
        turn.known[slot, 0] = inside
        turn.known[slot, 1] = _flood_fill(turn, SIDES, inside ^ remove_lowest(inside), inside)
    return turn.known[slot, 1]


@kernel
def find_enclosed_cells(turn: Turn, walls: Bitboard) -> Bitboard:
    """Return the cells that `walls` separate from the largest open area."""
    rest, largest = turn.board[0] & ~walls, empty_like(walls)
    while rest:
        area = _find_first_area(turn, rest)
        rest &= ~area
        if popcount(area) > popcount(largest):
            largest = area
    return turn.board[0] & ~walls & ~largest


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
def largest_cap(turn: Turn, step: int, stacks: Bitboard) -> int:
    """Return the largest cap height among the stacks in a bitboard."""
    largest = 0
    while stacks:
        pile, height = _get_stack(turn, step, lowest_square(stacks))
        largest = max(largest, _cap_height(pile, height))
        stacks = remove_lowest(stacks)
    return largest


@kernel
def _record_gains(turn: Turn, gains: Integers, rings: int, walls: Bitboard) -> None:
    """Merge an end-of-turn result into `gains`. Stacks inside `walls` count as eliminated."""
    territory = popcount(walls & ~turn.boards[START, WALLS])
    others = turn.held[1] | turn.held[2] | turn.held[3]
    lead = popcount(turn.held[0] & ~walls) - popcount(others & ~walls)
    gains[POSSIBLE] = 1
    gains[WINS] |= rings >= turn.lacking[RINGS] or territory >= turn.lacking[TERRITORY]
    gains[RINGS] = max(gains[RINGS], rings)
    gains[TERRITORY] = max(gains[TERRITORY], territory)
    gains[LEAD] = max(gains[LEAD], LEAD_OFFSET + lead)


@kernel
def _try_claim(turn: Turn, step: int, area: Bitboard, rings: int, walls: Bitboard) -> None:
    """Record the gains of claiming `area` if the claim is legal."""
    payers, within = turn.held[0] & ~area, turn.held[0] & area
    misses = not within
    for seat in range(1, _SEATS):
        within |= turn.held[seat] & area
        misses |= turn.rings[seat] > 0 and not turn.held[seat] & area
    if not payers or not misses:
        return
    rings += largest_cap(turn, step, payers)
    while within:
        rings += _get_stack(turn, step, lowest_square(within))[1]
        within = remove_lowest(within)
    markers = (turn.boards[step, OWN_MARKERS] | turn.boards[step, OTHER_MARKERS]) & ~walls & ~area
    border = dilate(area, turn.touched[SIDES]) & markers
    walls |= area | (_flood_fill(turn, CORNERS, border, markers) if turn.spreads else border)
    _record_gains(turn, turn.end, rings, walls)
    if step == START:
        _record_gains(turn, turn.claims[lowest_square(area)], rings, walls)


@kernel
def _find_lines(turn: Turn, markers: Bitboard, candidates: Bitboard) -> Bitboard:
    """Return the markers of all complete lines that pass through one of `candidates`."""
    found = empty_like(markers)
    while candidates:
        middle, candidates = lowest_square(candidates), remove_lowest(candidates)
        for axis in range(len(turn.axes)):
            run, length = single_like(markers, middle), 1
            for side in range(2):
                cell = int64(turn.neighbours[middle, turn.axes[axis, side]])
                while cell >= 0 and contains(markers, cell):
                    run, length = run | single_like(markers, cell), length + 1
                    cell = int64(turn.neighbours[cell, turn.axes[axis, side]])
            if length >= turn.line:
                found |= run
    return found


@kernel
def score_turn_end(turn: Turn, step: int) -> None:
    """Write to `turn.end` the maximum gains if the stack stops moving at `step`."""
    current, boards = turn.steps[step], turn.boards[step]
    for seat in range(_SEATS):
        turn.held[seat] = boards[HELD + seat]
    if current[HEIGHT] > 0:
        turn.held[current[PILE] & 3] |= single_like(boards[WALLS], current[CELL])
    for gain in range(GAINS):
        turn.end[gain] = 0
    rings = current[ELIMINATED] + (bool(boards[LINES]) and bool(turn.held[0]))
    walls = boards[WALLS] | boards[LINES]
    _record_gains(turn, turn.end, rings, walls)
    if not turn.held[0]:
        return
    for seat in range(-1, len(turn.markers)):
        border = boards[OWN_MARKERS] if seat == 0 else empty_like(walls)
        if seat > 0:
            border = boards[OTHER_MARKERS] & turn.markers[seat]
        rest = inside = turn.board[0] & ~walls & ~border
        if popcount(walls | border) < turn.corner:
            continue
        while rest:
            area = _find_first_area(turn, rest)
            rest &= ~area
            if area != inside:
                _try_claim(turn, step, area, rings, walls)


@kernel
def _apply_step(
    turn: Turn, step: int, new: int, cell: int, passed: Bitboard, target: int, lines: Bitboard
) -> None:
    """Create step `new` by moving the stack to `cell`, capturing `target` unless it is -1.

    `lines` are the complete lines at `step` after adding the departure marker.
    """
    current, child = turn.steps[step], turn.steps[new]
    before, after, landing = turn.boards[step], turn.boards[new], single_like(passed, cell)
    pile, height = current[PILE], current[HEIGHT]
    own, other = before[OWN_MARKERS], before[OTHER_MARKERS]
    for seat in range(_SEATS):
        after[HELD + seat] = before[HELD + seat]
    if target >= 0:
        captured, left = _get_stack(turn, step, target)
        after[HELD + (captured & 3)] &= ~single_like(passed, target)
        if left > 1:
            after[HELD + (captured >> 2 & 3)] |= single_like(passed, target)
        pile |= (captured & 3) << 2 * height
        height = min(height + 1, MAX_RINGS)
    paid = int64(bool((own | other) & landing))
    child[CELL], child[PILE], child[HEIGHT] = cell, pile >> 2 * paid, height - paid
    child[ELIMINATED] = current[ELIMINATED] + paid
    child[PARENT], child[TARGET] = step, target
    child[FIRST_LANDING] = cell if step == START else current[FIRST_LANDING]
    markers = own & ~passed & ~landing | other & passed | single_like(passed, current[CELL])
    after[OWN_MARKERS], after[OTHER_MARKERS] = markers, other & ~passed & ~landing
    after[WALLS], after[PATH] = before[WALLS] | own & passed, passed | landing
    if (own | other) & (passed | landing):
        lines = _find_lines(turn, markers, lines & markers | other & passed)
    after[LINES] = lines


@kernel
def _find_departure_lines(turn: Turn, step: int) -> Bitboard:
    """Return the complete lines after the stack leaves a marker on its cell."""
    boards = turn.boards[step]
    marker = single_like(boards[LINES], turn.steps[step, CELL])
    return boards[LINES] | _find_lines(turn, boards[OWN_MARKERS] | marker, marker)


@kernel
def _expand_step(
    turn: Turn, step: int, steps: int, moves: bool, deep: bool, quiet: Bitboard, reach: int
) -> int:
    """Append the captures from `step`, plus plain moves if enabled; return the new step count.

    Unless `deep`, only one of the moves that stay within `quiet` cells is kept. Steps beyond
    `MAX_STEPS` are counted but not stored.
    """
    current, boards = turn.steps[step], turn.boards[step]
    directions = (1 << turn.neighbours.shape[1]) - 1 if moves else int64(turn.sight[current[CELL]])
    if directions == 0:
        return steps
    stacks = boards[HELD] | boards[HELD + 1] | boards[HELD + 2] | boards[HELD + 3]
    height, cap = current[HEIGHT], _cap_height(current[PILE], current[HEIGHT])
    lines, wants_quiet = _find_departure_lines(turn, step), True
    while directions:
        direction, directions = lowest_square(directions), remove_lowest(directions)
        cell = int64(turn.neighbours[current[CELL], direction])
        passed, target, distance = empty_like(stacks), int64(-1), 1
        is_quiet, landings = True, reach
        while cell >= 0 and not contains(boards[WALLS], cell):
            is_quiet &= contains(quiet, cell)
            if contains(stacks, cell):
                if target >= 0:
                    break
                pile, rings = _get_stack(turn, step, cell)
                if _cap_height(pile, rings) > cap:
                    break
                target, landings = cell, reach
            elif distance >= height and landings > 0:
                landings -= 1
                if target >= 0 or (moves and (wants_quiet or not is_quiet)):
                    if steps < MAX_STEPS:
                        _apply_step(turn, step, steps, cell, passed, target, lines)
                    steps += 1
                    wants_quiet &= deep or not is_quiet
            if landings == 0 and (target >= 0 or not turn.sight[cell] >> direction & 1):
                break
            passed |= single_like(passed, cell)
            cell, distance = int64(turn.neighbours[cell, direction]), distance + 1
    return steps


@kernel
def explore_stack(
    turn: Turn, cell: int, placed: int, moves: bool, deep: bool, best: Integers, landings: Integers
) -> None:
    """Explore the rest of the turn for one stack and record the maximum gains.

    Args:
        turn: The starting position and scratch buffers, after `begin_turn`.
        cell: The stack's square.
        placed: Number of rings to place on the cell first.
        moves: Allow a non-capturing first move.
        deep: Also explore captures after a non-capturing move.
        best: [GAINS] running maximum, updated in place.
        landings: [squares, GAINS] running maxima by first destination, updated if `placed` is 0.
    """
    start, boards = turn.steps[START], turn.boards[START]
    holder = HELD + (turn.piles[cell] & 3)
    held = boards[holder]
    bit = single_like(held, cell)
    boards[holder] &= ~bit
    start[CELL], start[PILE] = cell, turn.piles[cell] << 2 * placed
    start[HEIGHT] = turn.heights[cell] + placed
    # Quiet moves touch no marker and stay in the largest area, and are assumed to have equal gains.
    # A line completed by the departure marker counts as a wall.
    walls = boards[WALLS] | _find_departure_lines(turn, START)
    quiet = ~find_enclosed_cells(turn, walls | boards[OWN_MARKERS] | bit)
    for seat in range(len(turn.markers)):
        quiet &= ~turn.markers[seat] & ~boards[HELD + seat]
        quiet &= ~find_enclosed_cells(turn, walls | turn.markers[seat])
    reach = turn.reach if turn.heights[cell] == 0 else MAX_CELLS
    step, steps = int64(1), _expand_step(turn, START, int64(1), moves, deep, quiet, reach)
    has_quiet = False
    while step < min(steps, MAX_STEPS):
        current, before = turn.steps[step], steps
        if current[HEIGHT] > 0 and current[PILE] & 3 == 0 and (current[TARGET] >= 0 or deep):
            steps = _expand_step(turn, step, steps, NO, deep, quiet, reach)
        ends = current[TARGET] < 0 or steps == before
        if placed > 0 and current[PARENT] == START and not turn.boards[step, PATH] & ~quiet:
            ends, has_quiet = not has_quiet, True
        if ends:
            score_turn_end(turn, step)
            merge_max(turn.end, best)
            if placed == 0:
                merge_max(turn.end, landings[current[FIRST_LANDING]])
        step += 1
    boards[holder], start[CELL], start[HEIGHT] = held, -1, 0


@kernel
def merge_max(gains: Integers, most: Integers) -> None:
    """Update `most` in place with the element-wise maximum of both gains vectors."""
    for gain in range(GAINS):
        most[gain] = max(most[gain], gains[gain])
