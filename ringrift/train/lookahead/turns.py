"""A fast, approximate search for a stack's maximum gain in the current turn.

The full engine takes milliseconds to enumerate a position's turns. This module uses bitboards and
scores each end-of-turn position in tens of nanoseconds. The results are network features and must
never decide a game: they ignore recoveries, second lines and steps beyond a limit. Version 1 also
ignores second claims, and the effect of a cost on the paying stack.

New stacks account for nearly all of the work, so the large boards prune their search (`Pruning`).

This module holds the starting position. `stack_search` explores the steps from there, and `scoring`
rates where they end. Cells are identified by their squares (see `bitboards`).
"""

from typing import NamedTuple, cast

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.compiler import bitboards
from ringrift.engine.compiler.bitboards import (
    Bitboard,
    Bitboards,
    contains,
    empty_like,
    lowest_square,
    popcount,
    read_window,
    remove_lowest,
    select_by_width,
    single_like,
)
from ringrift.engine.compiler.jit import inline_kernel, int64, kernel, uint64
from ringrift.engine.compiler.vectors import Integers
from ringrift.engine.config import Config
from ringrift.engine.state import Tables, tables_for
from ringrift.train.lookahead.areas import (
    Areas,
    find_first_area,
    new_areas,
)
from ringrift.train.lookahead.rays import Rays, build_rays, count_longest_span

MAX_CELLS = 512
MAX_STEPS = 96
"""Maximum moves and captures explored per cell. A position can have millions of capture chains."""
STEPS_BY_VERSION = {1: MAX_STEPS, 2: 256}
MAX_RINGS = 29
"""Height limit of a *pile*: a stack packed at two bits per ring, top ring in the low bits."""

# Indices into a gains vector: whether the choice is possible, whether it wins, rings eliminated,
# territory gained and the lead in stacks. The lead includes `LEAD_OFFSET`, so 0 means no result.
POSSIBLE, WINS, RINGS, TERRITORY, LEAD = range(5)
GAINS = 5
LEAD_OFFSET = MAX_CELLS

# A step is the position after a move or capture: one row of `Turn.steps` and one of `Turn.boards`.
# The moving stack is `PILE` on `CELL` and is excluded from the bitboards. `HELD + seat` is the
# bitboard of each seat's other stacks, with the mover as seat 0.
# `IS_QUIET` marks a move without a capture that stays within the quiet cells.
# `COLLAPSED` counts the passed markers that became walls, and `STACK_LEAD` is the lead in `HELD`.
# `MAY_CLAIM` is 0 only if there is no line, and no color has more than one area.
# `VARIANTS` and `RESULT_ROW` belong to `narrow_search`, which sets none of `DIRECTION`, `DISTANCE`,
# `IS_QUIET`, `COLLAPSED` and `FIRST_LANDING`.
# `OWED` is the part of `ELIMINATED` that a stack has yet to pay. It is set only at `START`.
PARENT, DIRECTION, DISTANCE, CELL, TARGET, IS_QUIET = range(6)
PILE, HEIGHT, ELIMINATED, COLLAPSED, STACK_LEAD = range(6, 11)  # a step starts with its parent's
FIRST_LANDING, MAY_CLAIM, OWED, VARIANTS, RESULT_ROW = range(11, 16)
_STEP_SIZE = 16
OWN_MARKERS, OTHER_MARKERS, WALLS, LINES, HELD = range(5)
SEATS = 4  # loops of a known length are unrolled
MAX_PLACED = 3
MAX_AREAS = 4
_NO_CAP = 2 * MAX_RINGS
BLOCKED = 255
_LOW_BITS = (1 << 62) // 3  # of each ring in a pile

# An area is bordered by walls and by the markers of at most one seat. Its *color* is 1 + seat.
_NO_COLOR, OWN_COLOR = range(2)

START = int64(0)
"""Index of the root step. It is an int64 to avoid extra specializations (see `tree.ROOT`)."""
NO, YES = cast(tuple[bool, bool], (np.False_, np.True_))
"""NumPy booleans, which also keep numba from specializing kernels on literal arguments."""


class Pruning(NamedTuple):
    """Limits on the search for a new stack.

    Attributes:
        first_landings: Landings per direction for the first move or capture.
        later_landings: Landings per direction for the captures that follow.
        later_steps: Maximum number of those captures.
        shares_captures: Whether a quiet move followed by a capture may reuse the gains of a stack
            placed on the landing (`Turn.onward`), which ignores the first marker.
    """

    first_landings: int
    later_landings: int
    later_steps: int
    shares_captures: int


HORIZON = 3
"""The longest plain move of a new stack with `LARGE_BOARD_PRUNING`: two rings, second landing."""
_UNLIMITED_STEPS = 1 << 30
NO_PRUNING = Pruning(MAX_CELLS, MAX_CELLS, _UNLIMITED_STEPS, shares_captures=0)
LARGE_BOARD_PRUNING = Pruning(first_landings=2, later_landings=1, later_steps=8, shares_captures=1)


class Turn(NamedTuple):
    """Board geometry, the starting position and scratch buffers for a turn search."""

    board: Bitboards  # [1] all cells
    areas: Areas
    rays: Rays
    pruning: Pruning
    version: int  # of the features
    step_limit: int  # for each stack
    line: int  # markers needed for a line
    spreads: int  # whether a claim's border extends through connected markers
    ring: int  # the bits of a window that are neighbors of its center
    squares: Integers  # [cells]
    grid: Integers  # [squares] index in a flattened plane
    neighbours: NDArray[np.int16]  # [squares, directions] the next square, -1 off the board
    offsets: Integers  # [directions] the same as a difference of squares, for wide bitboards
    axes: Integers  # [axes, 2] forward and backward direction
    # The starting position, together with step `START`.
    piles: Integers  # [squares]
    heights: Integers  # [squares]
    markers: Bitboards  # [players]
    rings: Integers  # [SEATS] number of rings on the board
    lacking: Integers  # [GAINS] `RINGS` or `TERRITORY` that the mover still needs to win
    # Derived by `begin_turn`.
    sight: NDArray[np.uint8]  # [squares] one bit for each direction that leads to a stack
    gaps: NDArray[np.uint8]  # [squares, directions] the distance to the nearest of those stacks
    weakest: NDArray[np.uint8]  # [squares] lower bound on the cap needed to capture from there
    attackers: Bitboards  # [MAX_PLACED + 1] the cells whose `weakest` is at most the index
    insides: Bitboards  # [colors] the cells that are not borders
    is_whole: NDArray[np.bool_]  # [colors] whether those cells form a single area
    quiet: Bitboards  # [1] see `find_quiet_cells`
    # For wide bitboards, the lowest cap for which a move to a cell is more than a quiet move.
    eventful_caps: NDArray[np.uint8]  # [margin + squares + margin], or `BLOCKED`
    margin: int
    # Search buffers.
    queue: Integers  # [rows] the steps of `wide_search` from which a capture may follow
    steps: Integers  # [rows, _STEP_SIZE]
    boards: Bitboards  # [rows, HELD + SEATS]
    targets: Integers  # [squares, 3] the stacks in line with a step of `narrow_search`
    sharp: Integers  # [2] bitboards from `plain_moves.find_sharp_markers`
    results: Integers  # [masks + squares, GAINS] its gains, all 0 between searches
    held: Bitboards  # [SEATS] stacks in the end-of-turn position being scored
    end: Integers  # [GAINS] gains of that position
    claims: Integers  # [squares, GAINS] gains of claims at `START`, by the area's lowest square
    onward: Integers  # [squares, GAINS] gains of creating a stack that captures immediately
    claimable: Bitboards  # [MAX_AREAS] the legal claims in the end-of-turn position being scored
    remaining: Bitboards  # [SEATS] the stacks of `held` during a sequence of claims


def new_turn(config: Config, rules: Tables | None = None, version: int = 1) -> Turn:
    """Allocate an empty `Turn`. `rules` replaces the configuration's standard tables."""
    t = rules or tables_for(config)
    squares = bitboards.list_squares(t)
    size = int(squares[-1]) + 1
    interior = int(squares[np.flatnonzero((t.nbr[:, : t.directions] >= 0).all(axis=1))[0]])

    def zeros(*shape: int) -> Integers:
        return np.zeros(shape, np.int64)

    grid, neighbours = zeros(size), np.full((size, t.directions), -1, np.int16)
    grid[squares], neighbours[squares] = t.grid, np.append(squares, -1)[t.nbr[:, : t.directions]]
    offsets = neighbours[interior].astype(np.int64) - interior
    margin = HORIZON * int(offsets.max())
    step_limit = STEPS_BY_VERSION[version]
    rows = step_limit * (1 if bitboards.is_wide(t) else MAX_PLACED)  # one limit for each variant
    return Turn(
        board=bitboards.new_full_board(t),
        areas=new_areas(t),
        rays=build_rays(t),
        pruning=LARGE_BOARD_PRUNING if bitboards.is_wide(t) else NO_PRUNING,
        version=version,
        step_limit=step_limit,
        line=t.line,
        spreads=t.spreads,
        ring=0b011_101_110 if t.is_hex else 0b111_101_111,
        squares=squares,
        grid=grid,
        neighbours=neighbours,
        offsets=offsets,
        axes=t.axis[: t.axes].astype(np.int64),
        piles=zeros(size),
        heights=zeros(size),
        markers=bitboards.new_bitboards(t, t.players),
        rings=zeros(SEATS),
        lacking=zeros(GAINS),
        sight=np.zeros(size, np.uint8),
        gaps=np.zeros((size, t.directions), np.uint8),
        weakest=np.zeros(size, np.uint8),
        attackers=bitboards.new_bitboards(t, MAX_PLACED + 1),
        insides=bitboards.new_bitboards(t, 1 + t.players),
        is_whole=np.zeros(1 + t.players, np.bool_),
        quiet=bitboards.new_bitboards(t, 1),
        eventful_caps=np.full(size + 2 * margin, BLOCKED, np.uint8),
        margin=margin,
        queue=zeros(rows),
        steps=zeros(rows, _STEP_SIZE),
        boards=bitboards.new_bitboards(t, rows, HELD + SEATS),
        targets=zeros(size, 3),
        sharp=zeros(2),
        results=zeros((1 << MAX_PLACED) + size, GAINS),
        held=bitboards.new_bitboards(t, SEATS),
        end=zeros(GAINS),
        claims=zeros(size, GAINS),
        onward=zeros(size, GAINS),
        claimable=bitboards.new_bitboards(t, MAX_AREAS),
        remaining=bitboards.new_bitboards(t, SEATS),
    )


@kernel
def begin_turn(turn: Turn) -> None:
    """Prepare to search from `START`, after its stacks, markers and walls have been set."""
    start = turn.boards[START]
    start[LINES] = find_lines(turn, start[OWN_MARKERS], start[OWN_MARKERS])
    turn.steps[START, CELL], turn.steps[START, MAY_CLAIM] = -1, bool(start[LINES])
    walls = start[WALLS] | start[LINES]
    for color in range(len(turn.insides)):
        inside = turn.insides[color] = find_inside(turn, START, color)
        turn.is_whole[color] = not inside or find_first_area(turn.areas, inside) == inside
        turn.steps[START, MAY_CLAIM] |= not turn.is_whole[color]
    turn.quiet[0] = find_quiet_cells(turn, walls, start[OWN_MARKERS])
    turn.sight.fill(0)
    turn.weakest.fill(_NO_CAP)
    for cap in range(MAX_PLACED + 1):
        turn.attackers[cap] = empty_like(walls)
    others = start[HELD + 1] | start[HELD + 2] | start[HELD + 3]
    turn.steps[START, STACK_LEAD] = popcount(start[HELD]) - popcount(others)
    stacks = start[HELD] | others
    while stacks:
        _mark_attackers(turn, lowest_square(stacks))
        stacks = remove_lowest(stacks)
    if turn.pruning.shares_captures:
        _mark_eventful_cells(turn)


@kernel
def _mark_eventful_cells(turn: Turn) -> None:
    """Set `eventful_caps`, which the pruned search for a new stack needs."""
    start, caps = turn.boards[START], turn.eventful_caps[turn.margin :]
    for square in turn.squares:
        caps[square] = turn.weakest[square]
    _mark_cells(caps, turn.board[0] & (start[OWN_MARKERS] | ~turn.quiet[0]), int64(0))
    _mark_cells(caps, start[WALLS], int64(BLOCKED))


@kernel
def _mark_cells(values: NDArray[np.uint8], cells: Bitboard, value: int) -> None:
    while cells:
        values[lowest_square(cells)] = value
        cells = remove_lowest(cells)


@kernel
def _mark_attackers(turn: Turn, stack: int) -> None:
    """Update `sight` and the fields that follow it for the cells that could capture `stack`."""
    walls, cap = turn.boards[START, WALLS], get_cap_height(turn.piles[stack], turn.heights[stack])
    seen = empty_like(walls)
    for axis in range(len(turn.axes)):
        for side in range(2):
            outward, inward = turn.axes[axis, side], turn.axes[axis, 1 - side]
            behind = int64(turn.neighbours[stack, inward])
            if behind < 0 or contains(walls, behind):
                continue
            cell, distance = int64(turn.neighbours[stack, outward]), 1
            while cell >= 0 and not contains(walls, cell):
                if turn.sight[cell] >> inward & 1 == 0 or distance < turn.gaps[cell, inward]:
                    turn.gaps[cell, inward] = distance
                distance += 1
                turn.sight[cell] |= 1 << inward
                turn.weakest[cell] = min(turn.weakest[cell], cap)
                seen |= single_like(seen, cell)
                cell = int64(turn.neighbours[cell, outward])
    for placed in range(cap, MAX_PLACED + 1):
        turn.attackers[placed] |= seen


@kernel
def get_cap_height(pile: int, height: int) -> int:
    differences = pile ^ (pile & 3) * _LOW_BITS | 1 << 62
    return max(1, min(height, lowest_square(differences) >> 1))


@kernel
def find_inside(turn: Turn, step: int, color: int) -> Bitboard:
    """Return the cells that do not border areas of `color` if the turn ends at `step`."""
    boards = turn.boards[step]
    inside = turn.board[0] & ~boards[WALLS] & ~boards[LINES]
    if color == OWN_COLOR:
        return inside & ~boards[OWN_MARKERS]
    if color == _NO_COLOR:
        return inside
    return inside & ~(boards[OTHER_MARKERS] & turn.markers[color - 1])


@kernel
def find_enclosed_cells(turn: Turn, walls: Bitboard) -> Bitboard:
    """Return the cells that `walls` separate from the largest open area."""
    rest, largest = turn.board[0] & ~walls, empty_like(walls)
    while rest:
        area = find_first_area(turn.areas, rest)
        rest &= ~area
        if popcount(area) > popcount(largest):
            largest = area
    return turn.board[0] & ~walls & ~largest


@kernel
def find_quiet_cells(turn: Turn, walls: Bitboard, own_markers: Bitboard) -> Bitboard:
    """Return the empty cells at `START` that are in the largest area of every seat's color.

    A *quiet* move stays within these cells. A placed stack's quiet moves are assumed to have equal
    gains.
    """
    quiet = ~find_enclosed_cells(turn, walls | own_markers)
    for seat in range(len(turn.markers)):
        quiet &= ~turn.markers[seat] & ~turn.boards[START, HELD + seat]
        quiet &= ~find_enclosed_cells(turn, walls | turn.markers[seat])
    if turn.version > 1 and turn.boards[START, HELD]:
        # A first claim can turn markers of any seat into the walls of a second.
        quiet &= ~find_enclosed_cells(turn, walls | own_markers | turn.boards[START, OTHER_MARKERS])
    return quiet


@inline_kernel
def get_stack(turn: Turn, step: int, cell: int) -> tuple[int, int]:
    """Return a stack's (pile, height) after removing the rings captured on the path to `step`."""
    current = turn.steps[uint64(step)]
    if cell == current[CELL]:
        return current[PILE], current[HEIGHT]
    taken = 0
    while step != START:
        taken += turn.steps[uint64(step), TARGET] == cell
        step = turn.steps[uint64(step), PARENT]
    return turn.piles[cell] >> 2 * taken, turn.heights[cell] - taken


@inline_kernel
def get_stacks(turn: Turn, step: int) -> Bitboard:
    """Return the stacks of all seats at `step`, without the moving stack."""
    boards = turn.boards[uint64(step)]
    return boards[HELD] | boards[HELD + 1] | boards[HELD + 2] | boards[HELD + 3]


@kernel
def count_for_mover(pile: int, height: int) -> int:
    """Return what a stack adds to the mover's lead in stacks."""
    return int64(height > 0) * (1 if pile & 3 == 0 else -1)


@kernel
def largest_cap(turn: Turn, step: int, stacks: Bitboard) -> int:
    """Return the largest cap height among the stacks in a bitboard."""
    largest = 0
    while stacks:
        pile, height = get_stack(turn, step, lowest_square(stacks))
        largest = max(largest, get_cap_height(pile, height))
        stacks = remove_lowest(stacks)
    return largest


@kernel
def _has_markers_in_span(turn: Turn, markers: Bitboard, cell: int) -> bool:
    return count_longest_span(turn.rays, markers, cell) >= turn.line - 1


@kernel
def _has_adjacent_marker(turn: Turn, markers: Bitboard, cell: int) -> bool:
    return read_window(markers, cell, turn.areas.windows) & turn.ring != 0


_may_be_in_line = select_by_width(_has_markers_in_span, _has_adjacent_marker)


@kernel
def find_lines(turn: Turn, markers: Bitboard, candidates: Bitboard) -> Bitboard:
    """Return the markers of all complete lines that pass through one of `candidates`."""
    found = empty_like(markers)
    while candidates:
        middle, candidates = lowest_square(candidates), remove_lowest(candidates)
        if not _may_be_in_line(turn, markers, middle):
            continue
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
