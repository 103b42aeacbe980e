"""A fast, approximate search for a stack's maximum gain in the current turn.

The full engine takes milliseconds to enumerate a position's turns. This module uses bitboards and
scores each end-of-turn position in tens of nanoseconds. The results are network features and must
never decide a game: they ignore recoveries, second lines and steps beyond a limit. Version 1 also
ignores second claims, and the effect of a cost on the paying stack.

New stacks account for nearly all of the work, so the large boards prune their search (`Pruning`).

Cells are identified by their squares (see `bitboards`).
"""

from typing import NamedTuple, cast

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.config import Config
from ringrift.engine.jit import int64, kernel
from ringrift.engine.state import Tables, tables_for
from ringrift.train.network import bitboards
from ringrift.train.network.areas import (
    Areas,
    find_equivalent,
    find_first_area,
    find_whole_slot,
    flood_fill,
    may_cut,
    new_areas,
)
from ringrift.train.network.bitboards import (
    CORNERS,
    SIDES,
    Bitboard,
    Bitboards,
    contains,
    dilate,
    empty_like,
    lowest_square,
    popcount,
    read_window,
    remove_lowest,
    select_by_width,
    single_like,
)
from ringrift.train.network.rays import (
    MAX_DISTANCE,
    Rays,
    build_rays,
    count_longest_span,
    cut_ray,
    find_nearest,
)
from ringrift.train.network.vectors import Integers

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
# `PATH` is 0 if all cells that the step passes or lands on are quiet, except `TARGET`.
# `DISTANCE` is set only for wide bitboards.
# `MAY_CLAIM` is 0 only if no color has more than one area.
# `OWED` is the part of `ELIMINATED` that a stack has yet to pay. It is set only at `START`.
PARENT, DIRECTION, DISTANCE, CELL, TARGET, PATH = range(6)
PILE, HEIGHT, ELIMINATED, FIRST_LANDING, MAY_CLAIM, OWED = range(6, 12)
_STEP_SIZE = 12
OWN_MARKERS, OTHER_MARKERS, WALLS, LINES, HELD = range(5)
_SEATS = 4  # loops of a known length are unrolled
_MAX_PLACED = 3
_MAX_AREAS = 4
_LOW_BITS = (1 << 62) // 3  # of each ring in a pile

# An area is bordered by walls and by the markers of at most one seat. Its *color* is 1 + seat.
_NO_COLOR, _OWN_COLOR = range(2)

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
    rings: Integers  # [_SEATS] number of rings on the board
    lacking: Integers  # [GAINS] `RINGS` or `TERRITORY` that the mover still needs to win
    # Derived by `begin_turn`.
    sight: NDArray[np.uint8]  # [squares] one bit for each direction that leads to a stack
    weakest: NDArray[np.uint8]  # [squares] lower bound on the cap needed to capture from there
    attackers: Bitboards  # [_MAX_PLACED + 1] the cells whose `weakest` is at most the index
    insides: Bitboards  # [colors] the cells that are not borders
    is_whole: NDArray[np.bool_]  # [colors] whether those cells form a single area
    quiet: Bitboards  # [1] see `_find_quiet_cells`
    # Search buffers.
    steps: Integers  # [step limit, _STEP_SIZE]
    boards: Bitboards  # [step limit, HELD + _SEATS]
    held: Bitboards  # [_SEATS] stacks in the end-of-turn position being scored
    end: Integers  # [GAINS] gains of that position
    claims: Integers  # [squares, GAINS] gains of claims at `START`, by the area's lowest square
    onward: Integers  # [squares, GAINS] gains of creating a stack that captures immediately
    claimable: Bitboards  # [_MAX_AREAS] the legal claims in the end-of-turn position being scored
    remaining: Bitboards  # [_SEATS] the stacks of `held` during a sequence of claims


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
    return Turn(
        board=bitboards.new_full_board(t),
        areas=new_areas(t),
        rays=build_rays(t),
        pruning=LARGE_BOARD_PRUNING if bitboards.is_wide(t) else NO_PRUNING,
        version=version,
        line=t.line,
        spreads=t.spreads,
        ring=0b011_101_110 if t.is_hex else 0b111_101_111,
        squares=squares,
        grid=grid,
        neighbours=neighbours,
        offsets=neighbours[interior].astype(np.int64) - interior,
        axes=t.axis[: t.axes].astype(np.int64),
        piles=zeros(size),
        heights=zeros(size),
        markers=bitboards.new_bitboards(t, t.players),
        rings=zeros(_SEATS),
        lacking=zeros(GAINS),
        sight=np.zeros(size, np.uint8),
        weakest=np.zeros(size, np.uint8),
        attackers=bitboards.new_bitboards(t, _MAX_PLACED + 1),
        insides=bitboards.new_bitboards(t, 1 + t.players),
        is_whole=np.zeros(1 + t.players, np.bool_),
        quiet=bitboards.new_bitboards(t, 1),
        steps=zeros(STEPS_BY_VERSION[version], _STEP_SIZE),
        boards=bitboards.new_bitboards(t, STEPS_BY_VERSION[version], HELD + _SEATS),
        held=bitboards.new_bitboards(t, _SEATS),
        end=zeros(GAINS),
        claims=zeros(size, GAINS),
        onward=zeros(size, GAINS),
        claimable=bitboards.new_bitboards(t, _MAX_AREAS),
        remaining=bitboards.new_bitboards(t, _SEATS),
    )


@kernel
def begin_turn(turn: Turn) -> None:
    """Prepare to search from `START`, after its stacks, markers and walls have been set."""
    start = turn.boards[START]
    turn.steps[START, CELL], turn.steps[START, MAY_CLAIM] = -1, 0
    start[LINES] = _find_lines(turn, start[OWN_MARKERS], start[OWN_MARKERS])
    walls = start[WALLS] | start[LINES]
    for color in range(len(turn.insides)):
        inside = turn.insides[color] = _find_inside(turn, START, color)
        turn.is_whole[color] = not inside or find_first_area(turn.areas, inside) == inside
        turn.steps[START, MAY_CLAIM] |= not turn.is_whole[color]
    turn.quiet[0] = _find_quiet_cells(turn, walls, start[OWN_MARKERS])
    turn.sight.fill(0)
    turn.weakest.fill(2 * MAX_RINGS)
    for cap in range(_MAX_PLACED + 1):
        turn.attackers[cap] = empty_like(walls)
    stacks = start[HELD] | start[HELD + 1] | start[HELD + 2] | start[HELD + 3]
    while stacks:
        _mark_attackers(turn, lowest_square(stacks))
        stacks = remove_lowest(stacks)


@kernel
def _mark_attackers(turn: Turn, stack: int) -> None:
    """Update `sight`, `weakest` and `attackers` for the cells that could capture `stack`."""
    walls, cap = turn.boards[START, WALLS], _cap_height(turn.piles[stack], turn.heights[stack])
    seen = empty_like(walls)
    for axis in range(len(turn.axes)):
        for side in range(2):
            outward, inward = turn.axes[axis, side], turn.axes[axis, 1 - side]
            behind = int64(turn.neighbours[stack, inward])
            if behind < 0 or contains(walls, behind):
                continue
            cell = int64(turn.neighbours[stack, outward])
            while cell >= 0 and not contains(walls, cell):
                turn.sight[cell] |= 1 << inward
                turn.weakest[cell] = min(turn.weakest[cell], cap)
                seen |= single_like(seen, cell)
                cell = int64(turn.neighbours[cell, outward])
    for placed in range(cap, _MAX_PLACED + 1):
        turn.attackers[placed] |= seen


@kernel
def _cap_height(pile: int, height: int) -> int:
    differences = pile ^ (pile & 3) * _LOW_BITS | 1 << 62
    return max(1, min(height, lowest_square(differences) >> 1))


@kernel
def _find_inside(turn: Turn, step: int, color: int) -> Bitboard:
    """Return the cells that do not border areas of `color` if the turn ends at `step`."""
    boards = turn.boards[step]
    inside = turn.board[0] & ~boards[WALLS] & ~boards[LINES]
    if color == _OWN_COLOR:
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
def _find_quiet_cells(turn: Turn, walls: Bitboard, own_markers: Bitboard) -> Bitboard:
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
def record_elimination(turn: Turn, gains: Integers, rings: int) -> None:
    """Merge into `gains` a turn that only eliminates rings, if that wins."""
    if rings >= turn.lacking[RINGS]:
        for seat in range(_SEATS):
            turn.held[seat] = turn.boards[START, HELD + seat]
        _record_gains(turn, gains, rings, turn.boards[START, WALLS])


@kernel
def _can_claim(turn: Turn, held: Bitboards, area: Bitboard) -> bool:
    """Return whether an active seat has no stack in `area`, and a stack outside it can pay."""
    misses = not held[0] & area
    for seat in range(1, _SEATS):
        misses |= turn.rings[seat] > 0 and not held[seat] & area
    return misses and bool(held[0] & ~area)


@kernel
def _count_rings(turn: Turn, step: int, area: Bitboard) -> int:
    """Return the number of rings in `area` before any cost is paid."""
    stacks = (turn.held[0] | turn.held[1] | turn.held[2] | turn.held[3]) & area
    rings = 0
    while stacks:
        rings += _get_stack(turn, step, lowest_square(stacks))[1]
        stacks = remove_lowest(stacks)
    return rings


@kernel
def _collapse_area(turn: Turn, step: int, area: Bitboard, walls: Bitboard) -> Bitboard:
    """Return the walls after claiming `area` together with its border."""
    markers = (turn.boards[step, OWN_MARKERS] | turn.boards[step, OTHER_MARKERS]) & ~walls & ~area
    border = dilate(area, turn.areas.touched[SIDES]) & markers
    if turn.spreads:
        border = flood_fill(turn.areas, CORNERS, border, markers)
    return walls | area | border


@kernel
def _record_claim(turn: Turn, step: int, area: Bitboard, rings: int, walls: Bitboard) -> None:
    """Record the gains of a legal claim."""
    rings += largest_cap(turn, step, turn.held[0] & ~area) + _count_rings(turn, step, area)
    walls = _collapse_area(turn, step, area, walls)
    _record_gains(turn, turn.end, rings, walls)
    if step == START:
        _record_gains(turn, turn.claims[lowest_square(area)], rings, walls)


@kernel
def _pay_cap(turn: Turn, step: int, payers: Bitboard) -> int:
    """Remove the largest cap of `payers` from `turn.remaining`, and return its height."""
    cap = largest_cap(turn, step, payers)
    while payers:
        cell = lowest_square(payers)
        payers = remove_lowest(payers)
        pile, height = _get_stack(turn, step, cell)
        if _cap_height(pile, height) == cap:
            turn.remaining[0] &= ~single_like(payers, cell)
            if height > cap:
                turn.remaining[pile >> 2 * cap & 3] |= single_like(payers, cell)
            break
    return cap


@kernel
def _count_sequence_rings(
    turn: Turn, step: int, claimed: Bitboard, claims: int, last: Bitboard, owed: int
) -> int:
    """Return the rings gained by `claims` claims that cover `claimed` and then by `last`, or -1.

    Costs are paid from inside `last` if possible, because the mover can claim an area once it has
    no stack there. `owed` is an earlier cost, which the caller has already counted as a gain.
    """
    held = turn.remaining
    for seat in range(_SEATS):
        held[seat] = turn.held[seat] & ~claimed
    rings = _count_rings(turn, step, claimed | last)
    if 0 < largest_cap(turn, step, held[0] & last) <= owed:
        _pay_cap(turn, step, held[0] & last)
        rings -= owed
    for _ in range(claims):
        if held[0] & last:
            _pay_cap(turn, step, held[0] & last)
        else:
            rings += _pay_cap(turn, step, held[0])
    if not _can_claim(turn, held, last):
        return -1
    return rings + largest_cap(turn, step, held[0] & ~last)


@kernel
def _try_last_claims(
    turn: Turn, step: int, claimed: Bitboard, claims: int, walls: Bitboard, rings: int, owed: int
) -> None:
    """Record the claims that win after earlier claims, whose `walls` can enclose new areas."""
    for color in range(len(turn.insides)):
        rest = _find_inside(turn, step, color) & ~walls
        while rest:
            last = find_first_area(turn.areas, rest)
            rest &= ~last
            if not turn.held[0] & ~last & ~claimed:
                continue
            gained = _count_sequence_rings(turn, step, claimed, claims, last, owed)
            if gained < 0:
                continue
            after = _collapse_area(turn, step, last, walls)
            territory = popcount(after & ~turn.boards[START, WALLS])
            if rings + gained >= turn.lacking[RINGS] or territory >= turn.lacking[TERRITORY]:
                _record_gains(turn, turn.end, rings + gained, after)
                choice = claimed if claims else turn.held[0] & ~turn.remaining[0]
                if step == START and choice:
                    _record_gains(turn, turn.claims[lowest_square(choice)], rings + gained, after)


@kernel
def _try_sequences(turn: Turn, step: int, count: int, rings: int, walls: Bitboard) -> None:
    """Record the wins that start with a payment or with some of the `count` claimable areas."""
    owed = max(turn.steps[step, OWED], int64(bool(turn.boards[step, LINES])))
    if owed:
        _try_last_claims(turn, step, empty_like(walls), int64(0), walls, rings, owed)
    for first in range(count):
        claimed, claims, after = empty_like(walls), int64(0), walls
        for index in range(first, count):
            area = turn.claimable[index] & ~after
            # Each claim uses up one of the mover's stacks.
            if area and popcount(turn.held[0] & ~claimed & ~area) >= claims + 2:
                claimed |= area
                claims += 1
                after = _collapse_area(turn, step, area, after)
                _try_last_claims(turn, step, claimed, claims, after, rings, owed)


@kernel
def _has_markers_in_span(turn: Turn, markers: Bitboard, cell: int) -> bool:
    return count_longest_span(turn.rays, markers, cell) >= turn.line - 1


@kernel
def _has_adjacent_marker(turn: Turn, markers: Bitboard, cell: int) -> bool:
    return read_window(markers, cell, turn.areas.windows) & turn.ring != 0


_may_be_in_line = select_by_width(_has_markers_in_span, _has_adjacent_marker)


@kernel
def _find_lines(turn: Turn, markers: Bitboard, candidates: Bitboard) -> Bitboard:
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


@kernel
def score_turn_end(turn: Turn, step: int) -> None:
    """Write to `turn.end` the maximum gains if the stack stops moving at `step`."""
    current, boards = turn.steps[step], turn.boards[step]
    for seat in range(_SEATS):
        turn.held[seat] = boards[HELD + seat]
    if current[HEIGHT] > 0:
        turn.held[current[PILE] & 3] |= single_like(boards[WALLS], current[CELL])
    clear_gains(turn.end)
    rings = current[ELIMINATED] + (bool(boards[LINES]) and bool(turn.held[0]))
    walls = boards[WALLS] | boards[LINES]
    _record_gains(turn, turn.end, rings, walls)
    if not current[MAY_CLAIM] or not turn.held[0]:
        return
    start = turn.boards[START]
    others_unchanged = not (
        walls ^ (start[WALLS] | start[LINES]) | boards[OTHER_MARKERS] ^ start[OTHER_MARKERS]
    )
    count = int64(0)
    for color in range(len(turn.insides)):
        if turn.is_whole[color] and others_unchanged and color != _OWN_COLOR:
            continue
        inside, original = _find_inside(turn, step, color), turn.insides[color]
        slot = find_whole_slot(inside)
        if turn.areas.whole[slot] == inside:
            continue
        rest = find_equivalent(turn.areas, inside, original)
        if turn.is_whole[color] and find_equivalent(turn.areas, original, rest) == rest:
            turn.areas.whole[slot] = inside
            continue
        while rest:
            area = find_first_area(turn.areas, rest)
            rest &= ~area
            area &= inside
            if area == inside:
                turn.areas.whole[slot] = inside
            elif _can_claim(turn, turn.held, area):
                _record_claim(turn, step, area, rings, walls)
                if count < _MAX_AREAS and (count == 0 or turn.claimable[count - 1] != area):
                    turn.claimable[count] = area
                    count += 1
    if turn.version > 1 and not turn.end[WINS] and popcount(turn.held[0]) > 1:
        _try_sequences(turn, step, count, rings, walls)


@kernel
def _mask_passed_cells(turn: Turn, step: int, departure: Bitboard) -> Bitboard:
    origin, child = lowest_square(departure), turn.steps[step]
    beyond, direction = turn.rays.beyond, child[DIRECTION]
    return beyond[origin, direction] & ~beyond[child[CELL], direction] & ~(1 << child[CELL])


@kernel
def _walk_passed_cells(turn: Turn, step: int, departure: Bitboard) -> Bitboard:
    child = turn.steps[step]
    passed, cell = empty_like(departure), turn.steps[child[PARENT], CELL]
    for _ in range(child[DISTANCE] - 1):
        cell = int64(turn.neighbours[cell, child[DIRECTION]])
        passed |= single_like(departure, cell)
    return passed


_find_passed_cells = select_by_width(_mask_passed_cells, _walk_passed_cells)


@kernel
def _apply_step(turn: Turn, step: int) -> None:
    """Compute the position after a step that `_list_steps` has listed."""
    child, parent = turn.steps[step], turn.steps[step, PARENT]
    current, before, after = turn.steps[parent], turn.boards[parent], turn.boards[step]
    pile, height, target = current[PILE], current[HEIGHT], child[TARGET]
    for index in range(HELD + _SEATS):
        after[index] = before[index]
    own, other = before[OWN_MARKERS], before[OTHER_MARKERS]
    if target >= 0:
        captured, left = _get_stack(turn, parent, target)
        after[HELD + (captured & 3)] &= ~single_like(own, target)
        if left > 1:
            after[HELD + (captured >> 2 & 3)] |= single_like(own, target)
        pile |= (captured & 3) << 2 * height
        height = min(height + 1, MAX_RINGS)
    departure, paid = single_like(own, current[CELL]), 0
    if child[PATH] == 0:
        after[OWN_MARKERS] = own | departure
        inside = turn.board[0] & ~own & ~before[WALLS]
        window = read_window(inside, current[CELL], turn.areas.windows)
        child[MAY_CLAIM] = current[MAY_CLAIM] | turn.areas.cuts[window]
        if window & turn.ring != turn.ring and popcount(own) >= turn.line - 1:
            after[LINES] |= _find_lines(turn, own | departure, departure)
            child[MAY_CLAIM] |= after[LINES] != before[LINES]
    else:
        child[MAY_CLAIM] = 1
        passed = _find_passed_cells(turn, step, departure)
        landing = single_like(own, child[CELL])
        paid = int64(bool((own | other) & landing))
        added = other & passed | departure
        markers = own & ~passed & ~landing | added
        after[OWN_MARKERS], after[OTHER_MARKERS] = markers, other & ~passed & ~landing
        after[WALLS] |= own & passed
        after[LINES] = _find_lines(turn, markers, before[LINES] & markers | added)
    child[PILE], child[HEIGHT] = pile >> 2 * paid, height - paid
    child[ELIMINATED] = current[ELIMINATED] + paid
    child[FIRST_LANDING] = child[CELL] if parent == START else current[FIRST_LANDING]


@kernel
def _mask_steps(
    turn: Turn, step: int, steps: int, moves: bool, deep: bool, quiet: Bitboard, reach: int
) -> tuple[int, int]:
    """Implement `_list_steps` for narrow bitboards, which do not limit `reach`."""
    current, boards, rays = turn.steps[step], turn.boards[step], turn.rays
    origin, height = current[CELL], current[HEIGHT]
    directions = (1 << len(rays.rises)) - 1 if moves else int64(turn.sight[origin])
    stacks = boards[HELD] | boards[HELD + 1] | boards[HELD + 2] | boards[HELD + 3]
    blockers, loud = stacks | boards[WALLS], boards[OWN_MARKERS] | ~quiet
    cap = _cap_height(current[PILE], height)
    far = int64(rays.far[origin, min(height, MAX_DISTANCE + 1)])
    useful = int64(turn.attackers[height]) if moves and turn.heights[origin] == 0 else -1
    wants_quiet, omitted = True, 0
    while directions:
        direction, directions = lowest_square(directions), remove_lowest(directions)
        ray, rises = rays.beyond[origin, direction], rays.rises[direction]
        free = cut_ray(ray, blockers, rises)
        landings, target, behind = free & far if moves else 0, int64(-1), 0
        if ray & stacks:
            target = find_nearest(ray & blockers, rises)
            if contains(stacks, target):
                pile, rings = _get_stack(turn, step, target)
                if _cap_height(pile, rings) <= cap:
                    behind = cut_ray(rays.beyond[target, direction], blockers, rises)
        calm = cut_ray(free | behind, loud, rises)
        optional = landings & calm
        if optional and wants_quiet:
            optional ^= 1 << find_nearest(optional, rises)
            wants_quiet = False
        if deep:
            optional &= ~useful
            omitted += popcount(optional)
        landings = landings & ~optional | behind & far
        while landings:
            cell = find_nearest(landings, rises)
            landings ^= 1 << cell
            if steps < len(turn.steps):
                child = turn.steps[steps]
                child[PARENT], child[DIRECTION], child[CELL] = step, direction, cell
                child[TARGET] = target if contains(behind, cell) else -1
                child[PATH] = not contains(calm, cell)
            steps += 1
    return steps, omitted


@kernel
def _walk_steps(
    turn: Turn, step: int, steps: int, moves: bool, deep: bool, quiet: Bitboard, reach: int
) -> tuple[int, int]:
    """Implement `_list_steps` for wide bitboards."""
    current, boards = turn.steps[step], turn.boards[step]
    origin, height = current[CELL], current[HEIGHT]
    directions = (1 << turn.neighbours.shape[1]) - 1 if moves else int64(turn.sight[origin])
    stacks = boards[HELD] | boards[HELD + 1] | boards[HELD + 2] | boards[HELD + 3]
    walls = boards[WALLS] | ~turn.board[0]
    obstacles = stacks | walls | boards[OWN_MARKERS] | ~quiet
    cap, is_new = _cap_height(current[PILE], height), turn.heights[origin] == 0
    has_quiet, omitted = False, 0
    while directions:
        direction, directions = lowest_square(directions), remove_lowest(directions)
        cell, target, distance, path, landings = origin, int64(-1), 0, 0, reach if moves else 0
        while landings > 0 or (target < 0 and turn.sight[cell] >> direction & 1):
            cell += turn.offsets[direction]
            distance += 1
            if contains(obstacles, cell):
                if contains(stacks, cell):
                    if target >= 0:
                        break
                    pile, rings = _get_stack(turn, step, cell)
                    if _cap_height(pile, rings) > cap:
                        break
                    target, landings = cell, reach
                    continue
                if contains(walls, cell):
                    break
                path += 1
            if distance < height or landings == 0:
                continue
            landings -= 1
            if target < 0 and path == 0:
                if has_quiet and (not deep or (is_new and turn.weakest[cell] > cap)):
                    omitted += deep
                    continue
                has_quiet = True
            if steps < len(turn.steps):
                child = turn.steps[steps]
                child[PARENT], child[DIRECTION], child[DISTANCE] = step, direction, distance
                child[CELL], child[TARGET], child[PATH] = cell, target, path
            steps += 1
    return steps, omitted


_list_steps = select_by_width(_mask_steps, _walk_steps)
"""Append the captures from `step`, plus plain moves if enabled, in order of direction and distance.

Unless `deep`, only one quiet move is kept. Steps beyond the limit are counted but not stored.
The result is the new step count, and the number of a new stack's quiet moves that were omitted
because no capture can follow. Those still count towards the step limit.
"""


@kernel
def _assess_departure(turn: Turn, cell: int) -> tuple[Bitboard, int]:
    """Assess the marker that a stack leaves on its first cell.

    Returns:
        The quiet cells, and the distance within which a second marker could enclose an area or
        complete a line with this marker.
    """
    start, inside = turn.boards[START], turn.insides[_OWN_COLOR]
    window = read_window(inside, cell, turn.areas.windows)
    if window & turn.ring == turn.ring and turn.is_whole[_OWN_COLOR]:
        return turn.quiet[0], 0
    marker = single_like(inside, cell)
    markers = start[OWN_MARKERS] | marker
    lines = _find_lines(turn, markers, marker)
    is_sharp = bool(lines) or may_cut(turn.areas, inside, cell)
    distance = MAX_CELLS if is_sharp else int64(window & turn.ring != turn.ring)
    if turn.is_whole[_OWN_COLOR] and not is_sharp:
        return turn.quiet[0], distance
    return _find_quiet_cells(turn, start[WALLS] | start[LINES] | lines, markers), distance


@kernel
def explore_stack(
    turn: Turn, cell: int, placed: int, moves: bool, deep: bool, best: Integers, landings: Integers
) -> None:
    """Explore the rest of the turn for one stack and record the maximum gains.

    Args:
        turn: The starting position and scratch buffers, after `begin_turn`. If captures are
            shared, a deep search for a new stack also needs `onward` for the same number of rings.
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
    boards[holder] &= ~single_like(held, cell)
    start[CELL], start[PILE] = cell, turn.piles[cell] << 2 * placed
    start[HEIGHT] = turn.heights[cell] + placed
    cap, pruning = _cap_height(start[PILE], start[HEIGHT]), turn.pruning
    quiet, exact_distance = _assess_departure(turn, cell)
    first_reach, reach, later_steps = int64(MAX_CELLS), int64(MAX_CELLS), len(turn.steps)
    if turn.heights[cell] == 0:
        first_reach, reach = pruning.first_landings, pruning.later_landings
        later_steps = pruning.later_steps
    if turn.heights[cell] > 0 or not pruning.shares_captures:
        exact_distance = MAX_CELLS
    steps, omitted = _list_steps(turn, START, int64(1), moves, deep, quiet, first_reach)
    limit = min(steps + later_steps, len(turn.steps) - omitted)
    step, has_quiet = START, False
    while step + 1 < min(steps, limit):
        step += 1
        current, before = turn.steps[step], steps
        is_move = current[TARGET] < 0
        continues, ends = turn.sight[current[CELL]] != 0 and (deep or not is_move), True
        continues &= not is_move or turn.weakest[current[CELL]] <= cap
        if placed > 0 and is_move and current[PATH] == 0:
            ends, has_quiet = not has_quiet, True
            if continues and current[DISTANCE] > exact_distance:
                merge_max(turn.onward[current[CELL]], best)
                continues = False
            if not (ends or continues):
                continue
        _apply_step(turn, step)
        if continues and current[HEIGHT] > 0 and current[PILE] & 3 == 0:
            steps = _list_steps(turn, step, steps, NO, deep, quiet, reach)[0]
        if ends and (is_move or steps == before):
            score_turn_end(turn, step)
            merge_max(turn.end, best)
            if placed == 0:
                merge_max(turn.end, landings[current[FIRST_LANDING]])
    boards[holder], start[CELL], start[HEIGHT] = held, -1, 0


@kernel
def clear_gains(gains: Integers) -> None:
    """Reset a gains vector to "not possible"."""
    for gain in range(GAINS):
        gains[gain] = 0


@kernel
def merge_max(gains: Integers, most: Integers) -> None:
    """Update `most` in place with the element-wise maximum of both gains vectors."""
    for gain in range(GAINS):
        most[gain] = max(most[gain], gains[gain])
