"""Search the moves and capture chains of one stack on a large board, breadth first (see `turns`).

Nearly all steps end the turn without a line or a claim, so each step tracks whether it may have
one. Only those steps need `score_turn_end`.
"""

from ringrift.engine.compiler.bitboards import (
    Bitboard,
    contains,
    empty_like,
    lowest_square,
    popcount,
    read_window,
    remove_lowest,
    single_like,
)
from ringrift.engine.compiler.jit import inline_kernel, int64, kernel, uint64
from ringrift.engine.compiler.vectors import Integers
from ringrift.train.lookahead.areas import may_cut, stays_whole
from ringrift.train.lookahead.scoring import (
    assess_departure,
    merge_max,
    merge_result,
    score_turn_end,
)
from ringrift.train.lookahead.turns import (
    BLOCKED,
    CELL,
    COLLAPSED,
    DIRECTION,
    DISTANCE,
    ELIMINATED,
    FIRST_LANDING,
    HEIGHT,
    HELD,
    HORIZON,
    IS_QUIET,
    LEAD,
    LEAD_OFFSET,
    LINES,
    MAX_CELLS,
    MAX_RINGS,
    MAY_CLAIM,
    OTHER_MARKERS,
    OWN_COLOR,
    OWN_MARKERS,
    PARENT,
    PILE,
    RINGS,
    SEATS,
    STACK_LEAD,
    START,
    TARGET,
    TERRITORY,
    WALLS,
    Turn,
    count_for_mover,
    find_lines,
    get_cap_height,
    get_stack,
    get_stacks,
)


@kernel
def _is_within_horizon(height: int, reach: int) -> bool:
    """Return whether `_find_eventful_directions` sees all landings of a stack's plain moves."""
    return reach == 2 and height < HORIZON


@inline_kernel
def _find_eventful_directions(turn: Turn, origin: int, height: int, deep: bool) -> tuple[int, bool]:
    """Look around a new stack whose search is pruned, assuming that its first marker is harmless.

    Returns:
        The directions that may have more than quiet moves which no capture follows, and whether
        the stack has any move.
    """
    found = int64(turn.sight[origin]) if turn.weakest[origin] <= height else int64(0)
    cap, can_move = height if deep else 0, False
    for direction in range(len(turn.offsets)):
        square, offset = origin + turn.margin, turn.offsets[direction]
        first = turn.eventful_caps[uint64(square + offset)]
        second = turn.eventful_caps[uint64(square + 2 * offset)]
        third = turn.eventful_caps[uint64(square + 3 * offset)]
        nearest, farthest = (first, second) if height == 1 else (second, third)
        found |= int64((min(nearest, farthest) <= cap) | (first == 0)) << direction
        can_move |= max(first, nearest) != BLOCKED
    return found, can_move


@kernel
def _list_steps(
    turn: Turn, step: int, steps: int, moves: bool, deep: bool, quiet: Bitboard, reach: int
) -> tuple[int, int]:
    """Append the captures from `step`, and plain moves if enabled, by direction and distance.

    Unless `deep`, only one quiet move is kept. Steps beyond the limit are counted but not stored.

    Returns:
        The new step count, and the number of a new stack's quiet moves that were omitted because
        no capture can follow. Those still count towards the step limit.
    """
    current, boards = turn.steps[step], turn.boards[step]
    origin, height = current[CELL], current[HEIGHT]
    directions = (1 << turn.neighbours.shape[1]) - 1 if moves else int64(turn.sight[origin])
    stacks = get_stacks(turn, step)
    walls = boards[WALLS] | ~turn.board[0]
    obstacles = stacks | walls | boards[OWN_MARKERS] | ~quiet
    cap, is_new = get_cap_height(current[PILE], height), turn.heights[origin] == 0
    # A pruned search stays far below the step limit, so it does not need to count omitted moves.
    eventful = directions
    if moves and _is_within_horizon(height, reach) and quiet == turn.quiet[0]:
        eventful = _find_eventful_directions(turn, origin, height, deep)[0]
    has_quiet, omitted, can_skip = False, 0, current[COLLAPSED] == 0
    while directions:
        direction, directions = lowest_square(directions), remove_lowest(directions)
        cell, target, distance, path, landings = origin, int64(-1), 0, 0, reach if moves else 0
        while landings > 0 or (target < 0 and turn.sight[cell] >> direction & 1):
            # Only a stack matters once there are no landings left, unless a new wall is in the way.
            stride = int64(turn.gaps[cell, direction]) if landings == 0 and can_skip else 1
            cell += stride * turn.offsets[direction]
            distance += stride
            if contains(obstacles, cell):
                if contains(stacks, cell):
                    if target >= 0:
                        break
                    pile, rings = get_stack(turn, step, cell)
                    if get_cap_height(pile, rings) > cap:
                        break
                    target, landings = cell, reach
                    continue
                if contains(walls, cell):
                    break
                path += 1
            if distance < height or landings == 0:
                continue
            landings -= 1
            is_quiet = target < 0 and path == 0
            if is_quiet:
                if has_quiet and (not deep or (is_new and turn.weakest[cell] > cap)):
                    omitted += deep
                    continue
                has_quiet = True
                directions &= eventful
            if steps < len(turn.steps):
                child = turn.steps[steps]
                child[PARENT], child[DIRECTION], child[DISTANCE] = step, direction, distance
                child[CELL], child[TARGET], child[IS_QUIET] = cell, target, is_quiet
            steps += 1
    return steps, omitted


@kernel
def _find_passed_cells(turn: Turn, step: int, departure: Bitboard) -> Bitboard:
    child = turn.steps[step]
    passed, cell = empty_like(departure), child[CELL]
    for _ in range(child[DISTANCE] - 1):
        cell -= turn.offsets[child[DIRECTION]]
        passed |= single_like(departure, cell)
    return passed


@kernel
def _leave_marker(turn: Turn, step: int, departure: Bitboard) -> tuple[Bitboard, bool]:
    """Return the lines and `MAY_CLAIM` once the stack has left `step`, for all of its landings."""
    current, boards = turn.steps[step], turn.boards[step]
    lines, may_claim = boards[LINES], current[MAY_CLAIM] != 0
    inside = turn.board[0] & ~boards[OWN_MARKERS] & ~boards[WALLS]
    window = read_window(inside, current[CELL], turn.areas.windows)
    if window & turn.ring == turn.ring:
        return lines, may_claim
    lines |= find_lines(turn, boards[OWN_MARKERS] | departure, departure)
    if may_claim or lines:
        return lines, True
    may_split = turn.areas.cuts[window]
    return lines, may_split and not stays_whole(turn.areas, inside, inside ^ departure)


@kernel
def _splits_an_area(turn: Turn, step: int, departure: Bitboard) -> bool:
    """Return whether the markers that a step crosses give any color more than one area.

    Neither the step nor its parent may have a line, and each color must have been whole after the
    departure.
    """
    before, after = turn.boards[turn.steps[step, PARENT]], turn.boards[step]
    old, new = turn.board[0] & ~before[WALLS], turn.board[0] & ~after[WALLS]
    if not stays_whole(
        turn.areas, old & ~before[OWN_MARKERS] & ~departure, new & ~after[OWN_MARKERS]
    ):
        return True
    if not stays_whole(turn.areas, old, new):
        return True
    for seat in range(1, len(turn.markers)):
        was, left = before[OTHER_MARKERS], after[OTHER_MARKERS]
        markers = turn.markers[seat]
        if not stays_whole(turn.areas, old & ~(was & markers), new & ~(left & markers)):
            return True
    return False


@kernel
def _cross_markers(turn: Turn, step: int, departure: Bitboard, passed: Bitboard) -> None:
    """Flip or collapse the markers that a step passes, and pay for the marker that it lands on."""
    child, boards = turn.steps[step], turn.boards[step]
    own, other = boards[OWN_MARKERS], boards[OTHER_MARKERS]
    landing = single_like(own, child[CELL])
    paid = int64(bool((own | other) & landing))
    child[PILE] >>= 2 * paid
    child[HEIGHT] -= paid
    child[ELIMINATED] += paid
    flipped, collapsed = other & passed, own & passed
    markers = own & ~passed & ~landing | flipped
    boards[OWN_MARKERS] = markers
    boards[OTHER_MARKERS] = other & ~passed & ~landing
    boards[WALLS] |= collapsed
    child[COLLAPSED] += popcount(collapsed)
    if boards[LINES] | flipped:
        boards[LINES] = find_lines(turn, markers, boards[LINES] & markers | flipped)
    if not child[MAY_CLAIM]:
        child[MAY_CLAIM] = bool(boards[LINES]) or _splits_an_area(turn, step, departure)


@kernel
def _capture_ring(turn: Turn, step: int) -> None:
    """Move the top ring of a step's target to the bottom of the moving stack."""
    child, boards = turn.steps[step], turn.boards[step]
    pile, height = get_stack(turn, child[PARENT], child[TARGET])
    target = single_like(boards[WALLS], child[TARGET])
    boards[HELD + (pile & 3)] &= ~target
    child[STACK_LEAD] -= count_for_mover(pile, height)
    if height > 1:
        boards[HELD + (pile >> 2 & 3)] |= target
    child[STACK_LEAD] += count_for_mover(pile >> 2, height - 1)
    child[PILE] |= (pile & 3) << 2 * child[HEIGHT]
    child[HEIGHT] = min(child[HEIGHT] + 1, MAX_RINGS)


@kernel
def _apply_step(
    turn: Turn, step: int, departure: Bitboard, lines: Bitboard, may_claim: bool
) -> None:
    """Compute the position after a listed step. `lines` and `may_claim` include its departure."""
    child, parent = turn.steps[step], turn.steps[step, PARENT]
    current, before, after = turn.steps[parent], turn.boards[parent], turn.boards[step]
    own, other = before[OWN_MARKERS] | departure, before[OTHER_MARKERS]
    after[OWN_MARKERS], after[OTHER_MARKERS] = own, other
    after[WALLS], after[LINES] = before[WALLS], lines
    for seat in range(SEATS):
        after[HELD + seat] = before[HELD + seat]
    for column in range(PILE, FIRST_LANDING):
        child[column] = current[column]
    child[FIRST_LANDING] = child[CELL] if parent == START else current[FIRST_LANDING]
    child[MAY_CLAIM] = may_claim
    if child[TARGET] >= 0:
        _capture_ring(turn, step)
    if not child[IS_QUIET]:
        passed = _find_passed_cells(turn, step, departure)
        if (own | other) & (passed | single_like(own, child[CELL])):
            _cross_markers(turn, step, departure, passed)


@inline_kernel
def _score_step(turn: Turn, step: int) -> tuple[int, int, int]:
    """Return the maximum rings, territory and lead if the stack stops moving at `step`."""
    current = turn.steps[step]
    if current[MAY_CLAIM]:
        score_turn_end(turn, step)
        return turn.end[RINGS], turn.end[TERRITORY], turn.end[LEAD]
    lead = current[STACK_LEAD] + count_for_mover(current[PILE], current[HEIGHT])
    return current[ELIMINATED], current[COLLAPSED], LEAD_OFFSET + lead


@inline_kernel
def _record_step(turn: Turn, step: int, placed: int, best: Integers, landings: Integers) -> None:
    rings, territory, lead = _score_step(turn, step)
    merge_result(turn, best, rings, territory, lead)
    if placed == 0:
        merge_result(turn, landings[turn.steps[step, FIRST_LANDING]], rings, territory, lead)


@inline_kernel
def _record_quiet_move(turn: Turn, gains: Integers) -> None:
    merge_result(turn, gains, int64(0), int64(0), LEAD_OFFSET + turn.steps[START, STACK_LEAD] + 1)


@kernel
def score_remote_stack(turn: Turn, cell: int, placed: int, deep: bool, best: Integers) -> bool:
    """Record a new stack whose only steps are quiet moves, or return False if it needs a search.

    Most cells of a large board are that far from all markers and stacks.
    """
    start = turn.steps[START]
    if start[MAY_CLAIM] or not _is_within_horizon(placed, turn.pruning.first_landings):
        return False
    eventful, can_move = _find_eventful_directions(turn, cell, placed, deep)
    if eventful or may_cut(turn.areas, turn.insides[OWN_COLOR], cell):
        return False
    if can_move:
        _record_quiet_move(turn, best)
    return True


@kernel
def search_stack(
    turn: Turn, placed: int, moves: bool, deep: bool, best: Integers, landings: Integers
) -> None:
    """Implement `explore_stack` for the moving stack of `START`."""
    start = turn.steps[START]
    cell = start[CELL]
    cap, pruning = get_cap_height(start[PILE], start[HEIGHT]), turn.pruning
    quiet, exact_distance = assess_departure(turn, cell)
    reach, later_reach, later_steps = int64(MAX_CELLS), int64(MAX_CELLS), len(turn.steps)
    if turn.heights[cell] == 0:
        reach, later_reach = pruning.first_landings, pruning.later_landings
        later_steps = pruning.later_steps
    if turn.heights[cell] > 0 or not pruning.shares_captures:
        exact_distance = MAX_CELLS
    steps, limit, has_quiet = int64(1), len(turn.steps), False
    turn.queue[0] = START
    visited, queued = 0, 1
    while visited < queued:
        parent, first = turn.queue[visited], steps
        visited += 1
        steps, omitted = _list_steps(turn, parent, first, moves, deep, quiet, reach)
        if parent == START:
            limit = min(steps + later_steps, limit - omitted)
            moves, reach = False, later_reach
        elif steps == first and turn.steps[parent, TARGET] >= 0:
            _record_step(turn, parent, placed, best, landings)
        if first >= min(steps, limit):
            continue
        departure = single_like(quiet, turn.steps[parent, CELL])
        lines, may_claim = _leave_marker(turn, parent, departure)
        for step in range(first, min(steps, limit)):
            current = turn.steps[step]
            is_move = current[TARGET] < 0
            continues, ends = not is_move or (deep and turn.weakest[current[CELL]] <= cap), True
            if placed > 0 and current[IS_QUIET]:
                ends, has_quiet = not has_quiet, True
                if continues and current[DISTANCE] > exact_distance:
                    merge_max(turn.onward[current[CELL]], best)
                    continues = False
                if not (ends or continues):
                    continue
            if current[IS_QUIET] and not (continues or may_claim):
                _record_quiet_move(turn, best)
                if placed == 0:
                    _record_quiet_move(turn, landings[current[CELL]])
                continue
            _apply_step(turn, step, departure, lines, may_claim)
            continues &= (current[HEIGHT] > 0) & (current[PILE] & 3 == 0)
            continues = continues and turn.sight[current[CELL]] != 0
            turn.queue[queued] = step
            queued += continues
            if ends and (is_move or not continues):
                _record_step(turn, step, placed, best, landings)
