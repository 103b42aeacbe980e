"""Score the end of a turn in the lookahead: its lines, claims and costs, as a gains vector."""

from ringrift.engine.compiler.bitboards import (
    CORNERS,
    SIDES,
    Bitboard,
    Bitboards,
    dilate,
    empty_like,
    lowest_square,
    popcount,
    read_window,
    remove_lowest,
    single_like,
)
from ringrift.engine.compiler.jit import inline_kernel, int64, kernel, uint64
from ringrift.engine.compiler.vectors import Integers
from ringrift.train.lookahead.areas import (
    find_equivalent,
    find_first_area,
    find_whole_slot,
    flood_fill,
    may_cut,
)
from ringrift.train.lookahead.turns import (
    CELL,
    ELIMINATED,
    GAINS,
    HEIGHT,
    HELD,
    LEAD,
    LEAD_OFFSET,
    LINES,
    MAX_AREAS,
    MAX_CELLS,
    MAY_CLAIM,
    OTHER_MARKERS,
    OWED,
    OWN_COLOR,
    OWN_MARKERS,
    PILE,
    POSSIBLE,
    RINGS,
    SEATS,
    START,
    TERRITORY,
    WALLS,
    WINS,
    Turn,
    find_inside,
    find_lines,
    find_quiet_cells,
    get_cap_height,
    get_stack,
    largest_cap,
)


@kernel
def _record_gains(turn: Turn, gains: Integers, rings: int, walls: Bitboard) -> None:
    """Merge an end-of-turn result into `gains`. Stacks inside `walls` count as eliminated."""
    territory = popcount(walls & ~turn.boards[START, WALLS])
    others = turn.held[1] | turn.held[2] | turn.held[3]
    lead = popcount(turn.held[0] & ~walls) - popcount(others & ~walls)
    merge_result(turn, gains, rings, territory, LEAD_OFFSET + lead)


@inline_kernel
def merge_result(turn: Turn, gains: Integers, rings: int, territory: int, lead: int) -> None:
    """Merge what a turn gains into `gains`. `lead` includes `LEAD_OFFSET`."""
    gains[POSSIBLE] = 1
    gains[WINS] |= (rings >= turn.lacking[RINGS]) | (territory >= turn.lacking[TERRITORY])
    gains[RINGS] = max(gains[RINGS], rings)
    gains[TERRITORY] = max(gains[TERRITORY], territory)
    gains[LEAD] = max(gains[LEAD], lead)


@inline_kernel
def record_result(turn: Turn, row: int, rings: int, territory: int, lead: int) -> None:
    """Merge what a turn gains into a row of `turn.results`."""
    result = turn.results[uint64(row)]
    result[RINGS] = max(result[RINGS], rings)
    result[TERRITORY] = max(result[TERRITORY], territory)
    result[LEAD] = max(result[LEAD], lead)


@kernel
def record_elimination(turn: Turn, gains: Integers, rings: int) -> None:
    """Merge into `gains` a turn that only eliminates rings, if that wins."""
    if rings >= turn.lacking[RINGS]:
        for seat in range(SEATS):
            turn.held[seat] = turn.boards[START, HELD + seat]
        _record_gains(turn, gains, rings, turn.boards[START, WALLS])


@kernel
def _can_claim(turn: Turn, held: Bitboards, area: Bitboard) -> bool:
    """Return whether an active seat has no stack in `area`, and a stack outside it can pay."""
    misses = not held[0] & area
    for seat in range(1, SEATS):
        misses |= turn.rings[seat] > 0 and not held[seat] & area
    return misses and bool(held[0] & ~area)


@kernel
def _count_rings(turn: Turn, step: int, area: Bitboard) -> int:
    """Return the number of rings in `area` before any cost is paid."""
    stacks = (turn.held[0] | turn.held[1] | turn.held[2] | turn.held[3]) & area
    rings = 0
    while stacks:
        rings += get_stack(turn, step, lowest_square(stacks))[1]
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
        pile, height = get_stack(turn, step, cell)
        if get_cap_height(pile, height) == cap:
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
    for seat in range(SEATS):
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
        rest = find_inside(turn, step, color) & ~walls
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
def score_turn_end(turn: Turn, step: int) -> None:
    """Write to `turn.end` the maximum gains if the stack stops moving at `step`."""
    current, boards = turn.steps[step], turn.boards[step]
    for seat in range(SEATS):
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
        if turn.is_whole[color] and others_unchanged and color != OWN_COLOR:
            continue
        inside, original = find_inside(turn, step, color), turn.insides[color]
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
                if count < MAX_AREAS and (count == 0 or turn.claimable[count - 1] != area):
                    turn.claimable[count] = area
                    count += 1
    if turn.version > 1 and not turn.end[WINS] and popcount(turn.held[0]) > 1:
        _try_sequences(turn, step, count, rings, walls)


@kernel
def assess_departure(turn: Turn, cell: int) -> tuple[Bitboard, int]:
    """Assess the marker that a stack leaves on its first cell.

    Returns:
        The quiet cells, and the distance within which a second marker could enclose an area or
        complete a line with this marker.
    """
    start, inside = turn.boards[START], turn.insides[OWN_COLOR]
    window = read_window(inside, cell, turn.areas.windows)
    if window & turn.ring == turn.ring and turn.is_whole[OWN_COLOR]:
        return turn.quiet[0], 0
    marker = single_like(inside, cell)
    markers = start[OWN_MARKERS] | marker
    lines = find_lines(turn, markers, marker)
    is_sharp = bool(lines) or may_cut(turn.areas, inside, cell)
    distance = MAX_CELLS if is_sharp else int64(window & turn.ring != turn.ring)
    if turn.is_whole[OWN_COLOR] and not is_sharp:
        return turn.quiet[0], distance
    return find_quiet_cells(turn, start[WALLS] | start[LINES] | lines, markers), distance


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
