"""Search the moves and capture chains of one stack on a small board (see `turns`).

New stacks of one, two and three rings mostly take the same steps, so one breadth-first search
covers them all. It follows the tallest stack, and *variant* n is that stack without its top n
rings. Each step has a bit mask of the variants that can take it.

Nearly all steps end the turn without a line or a claim. They are scored from a few counters, and
only the others need `score_turn_end`. The result for each variant equals that of `wide_search`.
"""

from ringrift.engine.compiler.bitboards import lowest_square, popcount, remove_lowest
from ringrift.engine.compiler.jit import inline_kernel, int64, kernel, uint64
from ringrift.train.lookahead.areas import stays_whole
from ringrift.train.lookahead.plain_moves import score_plain_moves
from ringrift.train.lookahead.rays import (
    MAX_DISTANCE,
    count_longest_span,
    cut_rays,
    project_onto_rays,
)
from ringrift.train.lookahead.scoring import assess_departure, record_result, score_turn_end
from ringrift.train.lookahead.turns import (
    CELL,
    ELIMINATED,
    HEIGHT,
    HELD,
    LEAD,
    LEAD_OFFSET,
    LINES,
    MAX_PLACED,
    MAY_CLAIM,
    OTHER_MARKERS,
    OWN_MARKERS,
    PARENT,
    PILE,
    RESULT_ROW,
    RINGS,
    SEATS,
    STACK_LEAD,
    START,
    TARGET,
    TERRITORY,
    VARIANTS,
    WALLS,
    Turn,
    count_for_mover,
    find_lines,
    get_cap_height,
    get_stack,
    get_stacks,
)

# One word holds a 16-bit count of steps for each variant. A count starts below `_FULL` by the
# step limit, so that one test finds whether any variant has reached its limit.
_COUNT_BITS = 16
_FULL = 1 << _COUNT_BITS - 1
_ONE_EACH = sum(1 << _COUNT_BITS * variant for variant in range(MAX_PLACED))
_SPREAD = sum(1 << (_COUNT_BITS - 1) * variant for variant in range(MAX_PLACED))

_PILE, _HEIGHT, _CAPTORS = range(3)  # the columns of `Turn.targets`

FIRST_LANDING_ROW = 1 << MAX_PLACED
"""`Turn.results` has one row for each mask of variants, followed by one for each cell."""


@inline_kernel
def _list_landings(turn: Turn, step: int, stacks: int, variants: int) -> tuple[int, int]:
    """Return the ray sets of plain moves and of captures from `step`, at any distance.

    `turn.targets` receives each stack in line, and the variants that can capture it.
    """
    current, rays = turn.steps[uint64(step)], turn.rays
    origin = current[CELL] & 63
    cap = get_cap_height(current[PILE], current[HEIGHT])
    walls = project_onto_rays(rays, origin, turn.boards[uint64(step), WALLS])
    blockers, weak = int64(rays.edges[origin]) | walls, int64(0)
    stacks &= int64(rays.aligned[origin])
    while stacks:
        cell, stacks = lowest_square(stacks), remove_lowest(stacks)
        pile, height = get_stack(turn, step, cell)
        surplus = min(cap - get_cap_height(pile, height) + 1, MAX_PLACED)
        able = variants & (1 << max(surplus, 0)) - 1
        target, bit = turn.targets[uint64(cell)], int64(rays.bits[origin, uint64(cell)])
        target[_PILE], target[_HEIGHT], target[_CAPTORS] = pile, height, able
        blockers |= 1 << bit
        weak |= int64(able != 0) << bit
    free = cut_rays(rays, blockers)
    targets = (free << 1 | rays.adjacent) & weak
    return free, cut_rays(rays, blockers ^ targets) & ~free & ~targets


@inline_kernel
def _get_far_bits(turn: Turn, height: int) -> int:
    return turn.rays.far[uint64(min(height, MAX_DISTANCE + 1))]


@kernel
def _select_first_moves(turn: Turn, free: int, variants: int, deep: bool) -> tuple[int, int, int]:
    """Omit the plain moves that need no step of their own, and that no capture can follow.

    These are the moves that `score_plain_moves` settles, if it applies, or else the quiet moves
    that are not a variant's first.

    Returns:
        The ray sets of the remaining plain moves and of the quiet moves, and the packed counts of
        the omitted moves that count towards the step limit.
    """
    start, rays = turn.steps[START], turn.rays
    origin, height = start[CELL], start[HEIGHT]
    is_new = turn.heights[origin] == 0
    useful = int64(0)
    if deep:
        attackers = int64(turn.attackers[height]) if is_new else int64(-1)
        useful = project_onto_rays(rays, origin, attackers)
    calm = counts = int64(0)
    if deep and is_new and not _leave_marker(turn, START)[1]:
        omitted = free & ~useful & ~score_plain_moves(turn, free, variants)
    else:
        loud = turn.boards[START, OWN_MARKERS] | ~assess_departure(turn, origin)[0]
        calm = cut_rays(rays, ~free | project_onto_rays(rays, origin, loud)) & free
        omitted = calm & ~useful
        for variant in range(MAX_PLACED):
            if variants >> variant & 1:
                own = calm & _get_far_bits(turn, height - variant)
                omitted &= ~own | remove_lowest(own)
    for variant in range(MAX_PLACED):
        if deep and variants >> variant & 1:
            count = popcount(omitted & _get_far_bits(turn, height - variant))
            counts += count << _COUNT_BITS * variant
    return free & ~omitted, calm, counts


@inline_kernel
def _are_open(turn: Turn, cells: int, empty: int) -> bool:
    """Return whether each of `cells` is adjacent to one of the `empty` cells."""
    while cells:
        if not turn.rays.sides[uint64(lowest_square(cells))] & empty:
            return False
        cells = remove_lowest(cells)
    return True


@inline_kernel
def _may_form_line(turn: Turn, markers: int, added: int) -> bool:
    if remove_lowest(added):
        return True
    return count_longest_span(turn.rays, markers, lowest_square(added)) >= turn.line - 1


@inline_kernel
def _splits(turn: Turn, rest: int, removed: int) -> bool:
    """Return whether the `rest` of an area is no longer one area without the `removed` cells."""
    return not stays_whole(turn.areas, rest | removed, rest)


@inline_kernel
def _splits_other_colors(turn: Turn, inside: int, others: int, collapsed: int) -> bool:
    """Return whether new walls leave more than one area to any color besides the mover's."""
    borders = ~inside | others | collapsed
    if not (
        remove_lowest(collapsed) or turn.rays.neighbors[lowest_square(collapsed) & 63] & borders
    ):
        return False
    if _splits(turn, inside & ~collapsed, collapsed):
        return True
    for seat in range(1, len(turn.markers)):
        if _splits(turn, inside & ~collapsed & ~(others & turn.markers[seat]), collapsed):
            return True
    return False


@kernel
def _score_variants(turn: Turn, step: int, variants: int, row: int) -> None:
    """Record the lines and claims of each variant that stops at `step`, in `row` if that is set."""
    current = turn.steps[step]
    pile, height = current[PILE], current[HEIGHT]
    while variants:
        variant, variants = lowest_square(variants), remove_lowest(variants)
        current[PILE], current[HEIGHT] = pile >> 2 * variant, height - variant
        score_turn_end(turn, step)
        record_result(
            turn, row or 1 << variant, turn.end[RINGS], turn.end[TERRITORY], turn.end[LEAD]
        )
    current[PILE], current[HEIGHT] = pile, height


@inline_kernel
def _leave_marker(turn: Turn, step: int) -> tuple[int, bool]:
    """Return the lines and `MAY_CLAIM` once the stack has left `step`, for all of its landings."""
    current, boards = turn.steps[uint64(step)], turn.boards[uint64(step)]
    origin = uint64(current[CELL])
    lines, may_claim = boards[LINES], current[MAY_CLAIM] != 0
    if not turn.rays.neighbors[origin] & (boards[OWN_MARKERS] | boards[WALLS]):
        return lines, may_claim
    marker = 1 << current[CELL]
    own = boards[OWN_MARKERS] | marker
    if _may_form_line(turn, own, marker):
        lines |= find_lines(turn, own, marker)
    if may_claim or lines:
        return lines, True
    return lines, _splits(turn, turn.board[0] & ~boards[WALLS] & ~own, marker)


@inline_kernel
def _may_split_by_crossing(turn: Turn, step: int, own: int, passed: int, cell: int) -> bool:
    """Return False if all colors stay whole when the stack leaves `step` and lands on `cell`."""
    boards = turn.boards[uint64(step)]
    inside, others = turn.board[0] & ~boards[WALLS], boards[OTHER_MARKERS]
    empty = inside & ~own & ~others
    # A cell that loses its marker joins the areas of that marker's color.
    if not turn.rays.sides[cell] & empty:
        return True
    flipped, collapsed = others & passed, own & passed
    if flipped and (
        not _are_open(turn, flipped, empty) or _splits(turn, inside & ~own & ~flipped, flipped)
    ):
        return True
    return collapsed != 0 and _splits_other_colors(turn, inside, others, collapsed)


@inline_kernel
def _get_shortest(height: int, variants: int) -> int:
    """Return the height of the shortest of `variants`, given that of variant 0."""
    return height - min(variants >> 1, MAX_PLACED - 1)


@kernel
def _find_unfinished(counts: int) -> int:
    """Return the mask of the variants that are below the step limit."""
    found = 0
    for variant in range(MAX_PLACED):
        found |= int64(counts >> _COUNT_BITS * variant & _FULL == 0) << variant
    return found


@inline_kernel
def _score_chain_end(turn: Turn, step: int, variants: int) -> None:
    """Record the `variants` that captured at `step`, and turn out to have no further capture."""
    current = turn.steps[uint64(step)]
    if current[MAY_CLAIM]:
        _score_variants(turn, step, variants, current[RESULT_ROW])
        return
    territory = popcount(turn.boards[uint64(step), WALLS] ^ turn.boards[START, WALLS])
    lead = LEAD_OFFSET + current[STACK_LEAD] + 1
    record_result(turn, current[RESULT_ROW] or variants, current[ELIMINATED], territory, lead)


@kernel
def search_variants(turn: Turn, placed: int, variants: int, moves: bool, deep: bool) -> int:
    """Search from the moving stack of `START`, and merge the gains into `turn.results`.

    The rows are those of the variants' masks. If `placed` is 0, they are those of the first
    landings, and the set of these cells is returned. See `explore_stack` for the other arguments.

    A step's position stays in local variables unless the step may continue or claim, because
    storing it would cost as much as computing it.
    """
    rays, first_walls = turn.rays, turn.boards[START, WALLS]
    turn.steps[START, VARIANTS] = variants
    unfinished = variants  # below the step limit
    unscored = variants  # without a quiet move so far
    counts = _ONE_EACH * (_FULL - turn.step_limit + 1)
    first_landings, parent, rows = int64(0), int64(-1), int64(1)
    while parent + 1 < rows:
        parent += 1
        current, boards = turn.steps[uint64(parent)], turn.boards[uint64(parent)]
        origin, alive, stacks = current[CELL] & 63, current[VARIANTS], get_stacks(turn, parent)
        cap = get_cap_height(current[PILE], current[HEIGHT])
        free, landings = _list_landings(turn, parent, stacks, alive)
        calm = int64(0)
        if moves and parent == START:
            free, calm, omitted = _select_first_moves(turn, free, alive, deep)
            landings |= free
            counts += omitted
        landings &= _get_far_bits(turn, _get_shortest(current[HEIGHT], alive))
        stuck = alive if parent != START and current[TARGET] >= 0 else 0
        own = boards[OWN_MARKERS] | 1 << origin
        first_lines, may_claim = _leave_marker(turn, parent) if landings else (int64(0), False)

        while landings:
            # Find the variants that can take this step, and make its capture.
            bit, landings = lowest_square(landings), remove_lowest(landings)
            cell = int64(rays.cells[origin, uint64(bit)])
            passed = rays.between[origin, cell]
            pile, height, own_cap, lead = current[PILE], current[HEIGHT], cap, current[STACK_LEAD]
            able = alive & -1 << max(height - popcount(passed) - 1, 0)
            target, left, taken = passed & stacks, stacks, int64(0)
            if target:
                state = turn.targets[uint64(lowest_square(target))]
                taken, remaining = state[_PILE], state[_HEIGHT] - 1
                able &= state[_CAPTORS]
                lead += count_for_mover(taken >> 2, remaining) - count_for_mover(taken, int64(1))
                left ^= 0 if remaining else target
                own_cap += (own_cap == height) & (taken & 3 == 0)
                pile |= (taken & 3) << 2 * height
                height += 1
            stuck &= ~able
            able &= unfinished
            counts += able * _SPREAD & _ONE_EACH
            if counts & _FULL * _ONE_EACH:
                unfinished = _find_unfinished(counts)
            if not able:
                continue

            # Flip or collapse the passed markers, and pay for a marker on the landing.
            markers, others, walls = own, boards[OTHER_MARKERS], boards[WALLS]
            rings, lines, claims = current[ELIMINATED], first_lines, may_claim
            crossed = (own | others) & (passed | 1 << cell)
            if crossed:
                paid, flipped = crossed >> cell & 1, others & passed
                rings += paid
                pile >>= 2 * paid
                height -= paid
                own_cap -= paid
                markers = own & ~crossed | flipped
                others &= ~crossed
                walls |= own & passed
                if lines or (flipped and _may_form_line(turn, markers, flipped)):
                    lines = find_lines(turn, markers, lines & markers | flipped)
                claims = (
                    claims or lines != 0 or _may_split_by_crossing(turn, parent, own, passed, cell)
                )

            # A variant that has paid its whole cap no longer belongs to the mover.
            held = able & (1 << min(own_cap, MAX_PLACED)) - 1
            shortest = min(_get_shortest(height, held), MAX_DISTANCE + 1)
            continuing = held if left & rays.jumpable[uint64(shortest), cell] else 0
            ending = able & ~continuing
            if not target:
                ending = able  # a capture after a plain move is optional
                if not deep or turn.weakest[cell] > own_cap:
                    continuing = 0
                if placed and calm >> bit & 1:
                    ending &= unscored
                    unscored &= ~able
            row = current[RESULT_ROW]
            if not (placed or row):
                row = FIRST_LANDING_ROW + cell
                first_landings |= 1 << cell

            if continuing or claims:
                child, after = turn.steps[uint64(rows)], turn.boards[uint64(rows)]
                child[PARENT], child[CELL], child[RESULT_ROW] = parent, cell, row
                child[TARGET] = lowest_square(target) if target else -1
                child[PILE], child[HEIGHT], child[VARIANTS] = pile, height, continuing
                child[ELIMINATED], child[STACK_LEAD], child[MAY_CLAIM] = rings, lead, claims
                after[OWN_MARKERS], after[OTHER_MARKERS] = markers, others
                after[WALLS], after[LINES] = walls, lines
                for seat in range(SEATS):
                    after[HELD + seat] = boards[HELD + seat] & ~target
                after[HELD + (taken >> 2 & 3)] |= target & left
                if claims:
                    _score_variants(turn, rows, ending, row)
                    ending = 0
                rows += continuing != 0
            territory = popcount(walls ^ first_walls)
            if ending & held:
                record_result(turn, row or ending & held, rings, territory, LEAD_OFFSET + lead + 1)
            if ending & ~held:
                lead -= height > own_cap
                record_result(turn, row or ending & ~held, rings, territory, LEAD_OFFSET + lead)

        if stuck:
            _score_chain_end(turn, parent, stuck)
    return first_landings
