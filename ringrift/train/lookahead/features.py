"""Lookahead features: the maximum gain that each choice can achieve before the end of the turn.

Most games end with a claim of nearly the whole board, which is one of thousands of ways to finish a
turn. A 3 x 3 convolution cannot detect enclosed areas, so a network that sees only the board rates
such positions as even. Like KataGo's ladder features (Wu 2019), these features supply the
consequences of the rules and leave the network to learn their value.

The features are computed from the input planes alone, without PyTorch. They have the same order and
scale on every board. The first `CELL_FEATURES` differ from cell to cell:

- `turns.GAINS` values for each kind of choice: placing one ring, placing two, moving the stack (or
  claiming the area that starts at this cell), and landing here;
- whether the cell is enclosed by the mover's markers, and whether it is enclosed by an opponent's.

The others are global:

- gains of the best choice, and of skipping the placement or capture;
- for each seat: stack count, has no stack, has one stack, marker count, rings on the board and has
  an empty hand.

Version 2 finds more wins: through several claims, longer capture chains, forced eliminations and
new stacks of up to three rings. The features mean the same, so older weights can continue with it.

Trained models depend on these definitions. To change one, add an `Architecture.lookahead_version`.
"""

import math
from typing import NamedTuple

import numpy as np

from ringrift.engine.compiler.bitboards import (
    Bitboard,
    contains,
    empty_like,
    get_wide_square,
    lowest_square,
    popcount,
    remove_lowest,
    select_by_width,
    single_like,
)
from ringrift.engine.compiler.jit import clear, int64, kernel, uint64
from ringrift.engine.compiler.vectors import Floats, Integers
from ringrift.engine.config import Config
from ringrift.engine.state import (
    CAPTURE,
    CHAIN_CAPTURE,
    FORCED_ELIMINATION,
    MOVEMENT,
    PHASE_PLANES,
    PLACE_PLANES,
    RING_PLACEMENT,
    SEAT_PLANES,
    Tables,
    tables_for,
)
from ringrift.train.lookahead import scoring, turns
from ringrift.train.lookahead.scoring import merge_max
from ringrift.train.lookahead.stack_search import (
    explore_new_stacks,
    explore_stack,
    prepare_new_stacks,
)
from ringrift.train.lookahead.turns import GAINS, HELD, START, Turn

PLACE_ONE, PLACE_TWO, LEAVE, LAND = range(4)
KINDS = 4
CUT_OFF = KINDS * GAINS
BEST = CELL_FEATURES = CUT_OFF + 2
DECLINED = BEST + GAINS
_FIRST_SEAT, _FEATURES_PER_SEAT = DECLINED + GAINS, 6

# Offsets within the seat planes and the turn planes of `engine.kernels.encoding`.
_CONTROLS, _HEIGHT, _CAP, _BURIED, _NEXT_OWNER, _MARKER, _WALL, _HAND, _ELIMINATED = range(9)
_MUST, _OWES_RING, _OWES_CAP = 1, 2, 3
_MAX_SMALL_BOARD_CELLS = 64


def lookahead_size(players: int) -> int:
    """Return the number of lookahead features per cell, including the global features."""
    return _FIRST_SEAT + _FEATURES_PER_SEAT * players


class LookaheadScratch(NamedTuple):
    """Per-thread buffers for computing lookahead features in one game configuration."""

    tables: Tables
    turn: Turn
    gains: Integers  # [KINDS, squares, GAINS], all 0 between positions
    best: Integers  # [GAINS]
    declined: Integers  # [GAINS]
    trials: Integers  # [PLACE_PLANES, GAINS] of the new stacks on one cell


def new_lookahead_scratch(
    config: Config, rules: Tables | None = None, version: int = 1
) -> LookaheadScratch:
    """Allocate lookahead buffers. `rules` replaces the configuration's standard tables."""
    tables = rules or tables_for(config)
    turn = turns.new_turn(config, tables, version)
    gains = np.zeros((KINDS, len(turn.piles), GAINS), np.int64)
    best, declined = np.zeros((2, GAINS), np.int64)
    trials = np.zeros((PLACE_PLANES, GAINS), np.int64)
    return LookaheadScratch(tables, turn, gains, best, declined, trials)


def new_unpruned_scratch(config: Config, rules: Tables) -> LookaheadScratch:
    """Allocate buffers for a search that finds the most wins, but is too slow for a network."""
    scratch = new_lookahead_scratch(config, rules, version=2)
    return scratch._replace(turn=scratch.turn._replace(pruning=turns.NO_PRUNING))


def compute_features(scratch: LookaheadScratch, planes: Floats) -> tuple[Floats, Floats]:
    """Compute the lookahead features of a batch.

    Args:
        scratch: Buffers for the positions' game configuration.
        planes: Encoded positions, float32[B, planes, height, width].

    Returns:
        Cell features float32[B, cells, CELL_FEATURES] and global features float32[B, G].

    Raises:
        ValueError: The planes have the wrong shape for the game configuration.
    """
    t, batch = scratch.tables, len(planes)
    if planes.shape[1:] != (t.planes, t.height, t.width):  # the kernel would read out of bounds
        raise ValueError(
            f"Input planes have the wrong shape {planes.shape[1:]}: expected "
            f"{(t.planes, t.height, t.width)}. Encode positions with `write_planes`."
        )
    flat = np.ascontiguousarray(planes, np.float32).reshape(batch, t.planes, t.height * t.width)
    by_cell = np.empty((batch, t.cells, CELL_FEATURES), np.float32)
    overall = np.empty((batch, lookahead_size(t.players) - CELL_FEATURES), np.float32)
    write_features(scratch, flat, by_cell, overall)
    return by_cell, overall


def write_lookahead_features(scratch: LookaheadScratch, rows: Floats) -> None:
    """Fill the trailing lookahead channels of `rows` [B, cells, planes + features] in place."""
    t = scratch.tables
    planes = np.zeros((len(rows), t.planes, t.height * t.width), np.float32)
    planes[:, :, t.grid] = rows[:, : t.cells, : t.planes].swapaxes(1, 2)
    by_cell, overall = compute_features(scratch, planes.reshape(-1, t.planes, t.height, t.width))
    features = rows[:, : t.cells, t.planes :]
    features[:, :, :CELL_FEATURES], features[:, :, CELL_FEATURES:] = by_cell, overall[:, None]


@kernel
def write_features(
    scratch: LookaheadScratch, planes: Floats, by_cell: Floats, overall: Floats
) -> None:
    """Implement `compute_features` for flattened planes."""
    for at in range(len(planes)):
        write_position_features(scratch, planes[at], by_cell[at], overall[at], turns.NO)


@kernel
def write_position_features(
    scratch: LookaheadScratch, planes: Floats, by_cell: Floats, overall: Floats, stops_at_win: bool
) -> bool:
    """Compute one position's features.

    Returns:
        Whether `stops_at_win` is set and the features flag a win. They are then undefined.
    """
    t, turn = scratch.tables, scratch.turn
    _decode_board(t, turn, planes)
    if _explore_choices(scratch, planes, stops_at_win):
        clear(scratch.gains)
        return True
    current_lead = turns.LEAD_OFFSET + popcount(turn.boards[START, HELD])
    for seat in range(1, t.players):
        current_lead -= popcount(turn.boards[START, HELD + seat])
    clear(by_cell)
    _write_cell_features(scratch, current_lead, by_cell)
    _write_global_features(scratch, planes, current_lead, overall)
    return stops_at_win and overall[turns.WINS] > 0


@kernel
def write_placement_wins(
    scratch: LookaheadScratch, planes: Floats, first: int, end: int, wins: Integers
) -> None:
    """Compute only the `WINS` features of placements, for the cells in `range(first, end)`.

    Args:
        scratch: Buffers from `new_unpruned_scratch`.
        planes: A position in the placement phase, float32[planes, height * width].
        first: The first cell.
        end: The end of the range, which may exceed the number of cells.
        wins: The result, int64[2, cells], for `PLACE_ONE` and `PLACE_TWO`.
    """
    t, turn = scratch.tables, scratch.turn
    _decode_board(t, turn, planes)
    hand = _denormalize(planes[_HAND, t.grid[0]], t.rings)
    squares = turn.squares[first:end]
    _explore_placements(scratch, squares, hand, turns.NO)
    for kind in range(len(wins)):
        for i in range(len(squares)):
            gains = scratch.gains[kind, squares[i]]
            wins[kind, first + i] = gains[turns.WINS]
            scoring.clear_gains(gains)


@kernel
def _write_cell_features(scratch: LookaheadScratch, current_lead: int, out: Floats) -> None:
    """Move `look.gains` to the zeroed array `out` and merge them into `look.best`."""
    turn = scratch.turn
    walls = turn.boards[START, turns.WALLS]
    own, other = turns.find_enclosed_cells(turn, walls | turn.markers[0]), empty_like(walls)
    for seat in range(1, len(turn.markers)):
        other |= turns.find_enclosed_cells(turn, walls | turn.markers[seat])
    for cell in range(len(out)):
        square = uint64(turn.squares[cell])
        for kind in range(KINDS):
            gains = scratch.gains[kind, square]
            if gains[turns.POSSIBLE]:
                merge_max(gains, scratch.best)
                _write_gains(gains, current_lead, out[cell], kind * GAINS)
                scoring.clear_gains(gains)
    if own | other:
        for cell in range(len(out)):
            out[cell, CUT_OFF] = contains(own, turn.squares[cell])
            out[cell, CUT_OFF + 1] = contains(other, turn.squares[cell])


@kernel
def _write_global_features(
    scratch: LookaheadScratch, planes: Floats, current_lead: int, out: Floats
) -> None:
    turn, anywhere = scratch.turn, scratch.tables.grid[0]
    merge_max(scratch.declined, scratch.best)
    _write_gains(scratch.best, current_lead, out, int64(0))
    _write_gains(scratch.declined, current_lead, out, int64(DECLINED - BEST))
    for seat in range(len(turn.markers)):
        counts = out[_FIRST_SEAT - BEST + _FEATURES_PER_SEAT * seat :]
        stacks = popcount(turn.boards[START, HELD + seat])
        counts[0], counts[1], counts[2] = stacks / 4, stacks == 0, stacks == 1
        counts[3], counts[4] = popcount(turn.markers[seat]) / 8, turn.rings[seat] / 8
        counts[5] = planes[SEAT_PLANES * seat + _HAND, anywhere] == 0


@kernel
def _write_gains(gains: Integers, current_lead: int, out: Floats, first: int) -> None:
    """Write gains scaled to roughly unit range, with the stack lead relative to `current_lead`."""
    out[first + turns.POSSIBLE] = gains[turns.POSSIBLE]
    out[first + turns.WINS] = gains[turns.WINS]
    out[first + turns.RINGS] = math.sqrt(gains[turns.RINGS]) / 2
    out[first + turns.TERRITORY] = math.sqrt(gains[turns.TERRITORY]) / 4
    out[first + turns.LEAD] = gains[turns.POSSIBLE] * (gains[turns.LEAD] - current_lead) / 2


@kernel
def _denormalize(fraction: float, scale: int) -> int:
    """Recover the integer that a plane stores as a fraction of `scale`."""
    return int64(fraction * scale + 0.5)


@kernel
def _decode_narrow_set(t: Tables, _turn: Turn, plane: Floats, found: Bitboard) -> Bitboard:
    for cell in range(t.cells):
        found |= int64(plane[uint64(t.grid[cell])] > 0) << cell
    return found


@kernel
def _decode_wide_set(t: Tables, turn: Turn, plane: Floats, found: Bitboard) -> Bitboard:
    width = t.width
    for row in range(t.height):
        cells = plane[row * width : (row + 1) * width]
        members = int64(0)
        for column in range(width):
            members |= int64(cells[column] > 0) << column
        while members:
            found |= single_like(found, get_wide_square(row, lowest_square(members)))
            members = remove_lowest(members)
    return found & turn.board[0]


_add_positive_cells = select_by_width(_decode_narrow_set, _decode_wide_set)


@kernel
def _decode_set(t: Tables, turn: Turn, plane: Floats) -> Bitboard:
    """Return the bitboard of the cells that are positive in a plane."""
    return _add_positive_cells(t, turn, plane, empty_like(turn.board[0]))


@kernel
def _decode_board(t: Tables, turn: Turn, planes: Floats) -> None:
    """Reconstruct the starting position of `turn` from the input planes [P, height * width]."""
    start, lead, territory = turn.boards[START], 0, 0
    for buffer in (turn.steps[START], turn.piles, turn.heights, turn.rings):
        clear(buffer)
    start[turns.OTHER_MARKERS] = start[turns.WALLS] = empty_like(turn.board[0])
    for seat in range(t.players):
        first = SEAT_PLANES * seat
        turn.markers[seat] = _decode_set(t, turn, planes[first + _MARKER])
        start[HELD + seat] = _decode_set(t, turn, planes[first + _CONTROLS])
        walls = _decode_set(t, turn, planes[first + _WALL])
        start[turns.WALLS] |= walls
        if seat == 0:
            start[turns.OWN_MARKERS], territory = turn.markers[seat], popcount(walls)
        else:
            start[turns.OTHER_MARKERS] |= turn.markers[seat]
        lead += -popcount(walls) if seat else territory
        stacks = start[HELD + seat]
        while stacks:
            square, stacks = lowest_square(stacks), remove_lowest(stacks)
            _decode_stack(turn, planes[:, turn.grid[square]], square, seat)
    eliminated = _denormalize(planes[_ELIMINATED, t.grid[0]], t.threshold)
    turn.lacking[turns.RINGS] = t.threshold - eliminated
    turn.lacking[turns.TERRITORY] = max(t.territory - territory, 1 - lead)
    turns.begin_turn(turn)


@kernel
def _decode_stack(turn: Turn, planes: Floats, cell: int, holder: int) -> None:
    """Reconstruct a stack. The planes give the exact order only for the cap and the next ring."""
    players = len(turn.markers)
    cap = max(1, _denormalize(planes[SEAT_PLANES * holder + _CAP], int64(10)))
    _add_rings_below(turn, cell, holder, cap)
    next_owner = holder
    for seat in range(players):
        if planes[SEAT_PLANES * seat + _NEXT_OWNER] > 0:
            next_owner = seat
    # Version 1 groups the other rings by seat. Version 2 alternates the seats, as captures tend to:
    # a cap that is too high would block the chains that capture from one stack repeatedly.
    run = turns.MAX_RINGS if turn.version == 1 else 1
    for added in range(0, turns.MAX_RINGS, run):
        height = turn.heights[cell]
        for i in range(players):
            seat = (next_owner + i) % players
            buried = _denormalize(planes[SEAT_PLANES * seat + _BURIED], int64(5))
            left = buried - added - (cap - 1 if seat == holder else 0)
            _add_rings_below(turn, cell, seat, min(run, left))
        if turn.heights[cell] == height:
            break


@kernel
def _add_rings_below(turn: Turn, cell: int, seat: int, rings: int) -> None:
    for _ in range(min(rings, turns.MAX_RINGS - turn.heights[cell])):
        turn.piles[cell] |= seat << 2 * turn.heights[cell]
        turn.heights[cell] += 1
        turn.rings[seat] += 1


@kernel
def _explore_choices(scratch: LookaheadScratch, planes: Floats, stops_at_win: bool) -> bool:
    """Compute the gains of every choice, including skipping. Return whether it stopped at a win."""
    t, turn, gains = scratch.tables, scratch.turn, scratch.gains
    start, phases = turn.steps[START], planes[SEAT_PLANES * t.players :, t.grid[0]]
    scoring.clear_gains(scratch.best)
    scoring.clear_gains(scratch.declined)
    can_place = phases[RING_PLACEMENT] > 0
    can_move = can_place or phases[MOVEMENT] > 0
    held = turn.boards[START, HELD]
    if turn.version > 1 and phases[FORCED_ELIMINATION] > 0:
        _explore_forced_eliminations(turn, gains)
    if not (can_move or phases[CHAIN_CAPTURE] > 0):
        if phases[PHASE_PLANES + _OWES_RING] > 0:
            start[turns.ELIMINATED] = 1
        if phases[PHASE_PLANES + _OWES_CAP] > 0:
            start[turns.ELIMINATED] = turns.largest_cap(turn, START, held)
        start[turns.OWED] = start[turns.ELIMINATED]
        clear(turn.claims)
        scoring.score_turn_end(turn, START)
        merge_max(turn.end, scratch.declined)
        if phases[CAPTURE] == 0:
            for cell in turn.squares:
                merge_max(turn.claims[cell], gains[LEAVE, cell])
            return False
    must = _decode_set(t, turn, planes[SEAT_PLANES * t.players + PHASE_PLANES + _MUST])
    movers = held & must if must else held
    while movers:
        cell, movers = lowest_square(movers), remove_lowest(movers)
        explore_stack(turn, cell, int64(0), can_move, turns.YES, gains[LEAVE, cell], gains[LAND])
        if can_place:
            merge_max(gains[LEAVE, cell], scratch.declined)
    if not can_place:
        return False
    if stops_at_win and scratch.declined[turns.WINS]:
        return True
    hand = _denormalize(planes[_HAND, t.grid[0]], t.rings)
    if turn.version > 1 and hand == 0 and not scratch.declined[turns.POSSIBLE]:
        _explore_forced_eliminations(turn, gains)
    return _explore_placements(scratch, turn.squares, hand, stops_at_win)


@kernel
def _explore_forced_eliminations(turn: Turn, gains: Integers) -> None:
    """Compute the gains of eliminating each of the mover's caps."""
    stacks = turn.boards[START, HELD]
    while stacks:
        cell, stacks = lowest_square(stacks), remove_lowest(stacks)
        cap = turns.largest_cap(turn, START, single_like(stacks, cell))
        scoring.record_elimination(turn, gains[LEAVE, cell], cap)


@kernel
def _may_need_three_rings(turn: Turn) -> bool:
    """Return whether a third ring could add a capture, or complete a win by elimination."""
    rings = 0
    for cell in turn.squares:
        rings += turn.heights[cell]
        for depth in range(turn.heights[cell] - 2):
            three = turn.piles[cell] >> 2 * depth & 0b111111
            if three == (three & 3) * 0b010101:
                return True
    return rings + PLACE_PLANES >= turn.lacking[turns.RINGS]


@kernel
def _explore_placements(
    scratch: LookaheadScratch, squares: Integers, hand: int, stops_at_win: bool
) -> bool:
    """Compute the gains of placing on `squares`: on each stack, and as promising new stacks.

    New stacks account for nearly all ways to finish a turn. A large claim needs an area where some
    seat has no stack, so their gains come from a deep search only if the mover has no stack or an
    opponent has at most one.

    Returns:
        Whether it stopped at a win.
    """
    if hand == 0:
        return False
    turn, gains = scratch.turn, scratch.gains
    prepare_new_stacks(turn)
    start = turn.boards[START]
    tactical = not start[HELD]
    for seat in range(1, len(turn.markers)):
        tactical |= turn.rings[seat] > 0 and popcount(start[HELD + seat]) <= 1
    taken = start[turns.WALLS] | start[turns.OWN_MARKERS] | start[turns.OTHER_MARKERS]
    for cell in squares:
        deep = int64(turn.heights[cell]) > 0
        if deep or not (tactical or contains(taken, cell)):
            explore_stack(
                turn, cell, int64(1), turns.YES, deep, gains[PLACE_ONE, cell], gains[LAND]
            )
            if stops_at_win and gains[PLACE_ONE, cell, turns.WINS]:
                return True
    rated = min(hand, 2) if tactical else 0
    if turn.pruning.shares_captures:
        for placed in range(1, rated + 1):
            _explore_pruned_stacks(scratch, squares, taken, placed)
        return False
    return _explore_unpruned_stacks(scratch, squares, taken, rated, hand, stops_at_win)


@kernel
def _explore_pruned_stacks(
    scratch: LookaheadScratch, squares: Integers, taken: Bitboard, placed: int
) -> None:
    """Compute the gains of the new stacks of `placed` rings, which share their captures."""
    turn, gains = scratch.turn, scratch.gains
    for cell in turn.squares:
        if turn.weakest[cell] <= placed and not contains(taken, cell):
            scoring.clear_gains(turn.onward[cell])
            explore_stack(turn, cell, placed, turns.NO, turns.NO, turn.onward[cell], gains[LAND])
    for cell in squares:
        if turn.heights[cell] == 0 and not contains(taken, cell):
            best = gains[placed - 1, cell]
            explore_stack(turn, cell, placed, turns.YES, turns.YES, best, gains[LAND])


@kernel
def _explore_unpruned_stacks(
    scratch: LookaheadScratch,
    squares: Integers,
    taken: Bitboard,
    rated: int,
    hand: int,
    stops_at_win: bool,
) -> bool:
    """Compute the gains of the new stacks of up to `rated` rings.

    Version 2 also searches taller stacks, and keeps those that win. Three rings have no features of
    their own, and share those of two.

    Returns:
        Whether it stopped at a win.
    """
    turn, highest = scratch.turn, rated
    if turn.version > 1:
        # The large boards get here only where a win matters more than the time.
        is_large = len(turn.squares) > _MAX_SMALL_BOARD_CELLS
        highest = min(hand, PLACE_PLANES if is_large or _may_need_three_rings(turn) else 2)
    trials = scratch.trials[:highest]
    for cell in squares:
        if highest == 0 or turn.heights[cell] > 0 or contains(taken, cell):
            continue
        explore_new_stacks(turn, cell, trials)
        has_win = False
        for index in range(highest):
            has_win |= trials[index, turns.WINS] > 0
            if index < rated or trials[index, turns.WINS]:
                merge_max(trials[index], scratch.gains[min(index, PLACE_TWO), cell])
            scoring.clear_gains(trials[index])
        if stops_at_win and has_win:
            return True
    return False
