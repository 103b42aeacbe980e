"""Generate and apply placements, stack moves, captures and recovery slides.

A seat that has markers and buried rings but controls no stack can recover by sliding a marker.
"""

from ringrift.engine import moves
from ringrift.engine.compiler.jit import int64, kernel
from ringrift.engine.kernels.board import (
    clear_marker,
    collapse,
    eliminate_top,
    extract_bottommost,
    has_buried_ring,
    pop_top,
    relocate,
    set_marker,
    slide_under,
)
from ringrift.engine.kernels.territory import collapse_run, run_length
from ringrift.engine.moves import encode, field_a, field_b, field_c, field_d, move_kind
from ringrift.engine.state import (
    CELLS,
    CHAIN_CAPTURE,
    COLLAPSED,
    ELIM,
    EMPTY,
    HAND,
    MARKER,
    MARKERS,
    MOVEMENT,
    MUST,
    PHASE,
    RINGS,
    SEAT,
    STACK,
    STACKS,
    SWAP,
    Moves,
    Row,
    Scratch,
    Tables,
)


@kernel
def can_capture(t: Tables, s: Row, cell: int, height: int, cap: int) -> bool:
    """Return whether a stack with this height and cap could capture from `cell`."""
    for d in range(t.directions):
        target = t.nbr[cell, d]
        distance = 1
        while target >= 0 and s[CELLS + target] < COLLAPSED:
            target = t.nbr[target, d]
            distance += 1
        if target < 0 or s[CELLS + target] < STACK or s[t.at_cap + target] > cap:
            continue
        landing = t.nbr[target, d]
        distance += 1
        while landing >= 0 and s[CELLS + landing] < COLLAPSED:
            if distance >= height:
                return True
            landing = t.nbr[landing, d]
            distance += 1
    return False


@kernel
def longest_open_run(t: Tables, s: Row, cell: int, enough: int) -> int:
    """Return the length of the longest unobstructed ray from `cell`, up to `enough`."""
    best = 0
    for d in range(t.directions):
        run = 0
        c = t.nbr[cell, d]
        while c >= 0 and s[CELLS + c] < COLLAPSED:
            run += 1
            if run >= enough:
                return run
            c = t.nbr[c, d]
        best = max(best, run)
    return best


@kernel
def can_move_or_capture(t: Tables, s: Row, cell: int, height: int, cap: int) -> bool:
    """Return whether a stack with this height and cap could move or capture from `cell`."""
    return longest_open_run(t, s, cell, height) >= height or can_capture(t, s, cell, height, cap)


@kernel
def has_move_or_capture(t: Tables, s: Row, seat: int) -> bool:
    """Return whether any stack controlled by `seat` can move or capture."""
    for c in range(t.cells):
        if s[CELLS + c] == STACK + seat and can_move_or_capture(
            t, s, c, int64(s[t.at_height + c]), int64(s[t.at_cap + c])
        ):
            return True
    return False


@kernel
def list_stack_moves(t: Tables, s: Row, cell: int, out: Moves, n: int) -> int:
    """Append the moves and captures of the stack on `cell` to `out` and return the new count.

    Non-capturing moves are included only in the movement phase.
    """
    moving = s[PHASE] == MOVEMENT
    capture = moves.CAPTURE_NEXT if s[PHASE] == CHAIN_CAPTURE else moves.CAPTURE_FIRST
    height = int64(s[t.at_height + cell])
    cap = int64(s[t.at_cap + cell])
    for d in range(t.directions):
        c = t.nbr[cell, d]
        distance = 1
        while c >= 0 and s[CELLS + c] < COLLAPSED:
            if moving and distance >= height:
                out[n] = encode(moves.MOVE, cell, int64(c), 0, d)
                n += 1
            c = t.nbr[c, d]
            distance += 1
        if c < 0 or s[CELLS + c] < STACK or s[t.at_cap + c] > cap:
            continue
        target = c
        c = t.nbr[c, d]
        distance += 1
        while c >= 0 and s[CELLS + c] < COLLAPSED:
            if distance >= height:
                out[n] = encode(capture, cell, int64(c), int64(target), d)
                n += 1
            c = t.nbr[c, d]
            distance += 1
    return n


@kernel
def list_movement(t: Tables, s: Row, out: Moves) -> int:
    """Write the mover's stack moves and initial captures to `out` and return the count."""
    if s[MUST] >= 0:
        return list_stack_moves(t, s, int64(s[MUST]), out, 0)
    n = 0
    for c in range(t.cells):
        if s[CELLS + c] == STACK + s[SEAT]:
            n = list_stack_moves(t, s, c, out, n)
    return n


@kernel
def _move_across_markers(t: Tables, s: Row, start: int, end: int, d: int) -> bool:
    """Move a stack, update the markers on its path and return whether it landed on a marker."""
    seat = int64(s[SEAT])
    c = int64(t.nbr[start, d])
    while c != end:
        content = s[CELLS + c]
        if content == MARKER + seat:
            collapse(s, c, seat)
        elif EMPTY < content < COLLAPSED:
            clear_marker(s, c)
            set_marker(s, c, seat)
        c = int64(t.nbr[c, d])
    landed = s[CELLS + end] != EMPTY
    if landed:
        clear_marker(s, end)
    relocate(t, s, start, end)
    set_marker(s, start, seat)
    return landed


@kernel
def apply_stack_move(t: Tables, s: Row, move: int) -> None:
    """Apply a stack move or capture to the board (docs/reference/rules.md, sections 2 and 3)."""
    start, end = field_a(move), field_b(move)
    captured = -1
    if move_kind(move) != moves.MOVE:
        captured = pop_top(t, s, field_c(move))
    landed = _move_across_markers(t, s, start, end, field_d(move))
    if captured >= 0:
        slide_under(t, s, end, captured)
    if landed:
        eliminate_top(t, s, end, int64(s[SEAT]))


@kernel
def can_capture_from(t: Tables, s: Row, cell: int) -> bool:
    """Return whether the mover controls a stack on `cell` that can capture."""
    return s[CELLS + cell] == STACK + s[SEAT] and can_capture(
        t, s, cell, int64(s[t.at_height + cell]), int64(s[t.at_cap + cell])
    )


@kernel
def can_recover(s: Row, seat: int) -> bool:
    """Return whether `seat` has a marker and a buried ring but controls no stack."""
    return s[STACKS + seat] == 0 and s[MARKERS + seat] > 0 and s[RINGS + seat] > 0


@kernel
def _can_place_on_stack(t: Tables, s: Row, cell: int, seat: int) -> bool:
    cap = 1
    if s[CELLS + cell] == STACK + seat:
        cap += int64(s[t.at_cap + cell])
    return can_move_or_capture(t, s, cell, int64(s[t.at_height + cell]) + 1, cap)


@kernel
def list_placements(t: Tables, s: Row, seat: int, out: Moves, limit: int) -> int:
    """Write the seat's legal placements to `out` and return the count.

    Placements are ordered by cell, then by ring count. No further cells are examined once the
    count reaches `limit`.
    """
    max_rings = min(3, int64(s[HAND + seat]))
    n = 0
    if max_rings <= 0:
        return n
    for c in range(t.cells):
        if n >= limit:
            break
        content = s[CELLS + c]
        if content == EMPTY:
            run = longest_open_run(t, s, c, max_rings)
            for count in range(1, max_rings + 1):
                if count <= run or can_capture(t, s, c, count, count):
                    out[n] = encode(moves.PLACE, c, count)
                    n += 1
        elif content >= STACK and _can_place_on_stack(t, s, c, seat):
            out[n] = encode(moves.PLACE, c, 1)
            n += 1
    return n


@kernel
def list_placement_phase(t: Tables, s: Row, out: Moves) -> int:
    """Write the legal moves of the ring_placement phase to `out` and return the count.

    See docs/reference/rules.md, section 1.
    """
    seat = int64(s[SEAT])
    n = list_placements(t, s, seat, out, t.max_moves)
    if n > 0 and (has_move_or_capture(t, s, seat) or can_recover(s, seat)):
        out[n] = encode(moves.SKIP_PLACEMENT)
        n += 1
    if n == 0:
        out[0] = encode(moves.NO_PLACEMENT)
        n = 1
    if s[SWAP] == 1 and seat == 1:
        out[n] = encode(moves.SWAP_SIDES)
        n += 1
    return n


@kernel
def has_real_action(t: Tables, s: Row, seat: int, spare: Moves) -> bool:
    """Return whether `seat` could place, move or capture, regardless of whose turn it is."""
    return has_move_or_capture(t, s, seat) or list_placements(t, s, seat, spare, int64(1)) > 0


@kernel
def list_buried(t: Tables, s: Row, seat: int, out: Row) -> int:
    """Write the cells where `seat` has a buried ring, in cell order, and return the count."""
    n = 0
    for c in range(t.cells):
        if s[CELLS + c] >= STACK and has_buried_ring(t, s, c, seat):
            out[n] = c
            n += 1
    return n


@kernel
def find_run_after_slide(t: Tables, s: Row, start: int, end: int) -> tuple[int, int, int]:
    """Return (first cell, length, axis) of the longest run formed by sliding a marker to `end`.

    Ties go to the earlier axis. `s` is the position before the slide and is restored on return.
    """
    marker = int64(s[CELLS + start])
    s[CELLS + start] = EMPTY
    s[CELLS + end] = marker
    best = 0
    best_axis = 0
    best_back = 0
    for axis in range(t.axes):
        back = run_length(t, s, end, int64(t.axis[axis, 1]), marker) - 1
        length = back + run_length(t, s, end, int64(t.axis[axis, 0]), marker)
        if length > best:
            best, best_axis, best_back = length, axis, back
    s[CELLS + start] = marker
    s[CELLS + end] = EMPTY
    first = end
    for _ in range(best_back):
        first = int64(t.nbr[first, t.axis[best_axis, 1]])
    return first, best, best_axis


@kernel
def slide_end(t: Tables, s: Row, start: int, d: int, lines: bool) -> int:
    """Return the destination of a slide from `start` in direction `d`, or -1 if it is illegal.

    A marker can slide to an empty cell or strike a stack. If `lines` is set, it must form a line.
    """
    end = int64(t.nbr[start, d])
    if end < 0 or EMPTY < s[CELLS + end] < STACK:
        return -1
    if lines and (s[CELLS + end] != EMPTY or find_run_after_slide(t, s, start, end)[1] < t.line):
        return -1
    return end


@kernel
def list_recovery(t: Tables, s: Row, out: Moves, scratch: Scratch) -> int:
    """Write all recovery moves and skip_recovery to `out` and return the count.

    See docs/reference/rules.md, section 5.
    """
    seat, payers = int64(s[SEAT]), scratch.payers
    payer_count = list_buried(t, s, seat, payers)
    n = 0
    for lines in (True, False):
        for start in range(t.cells):
            if s[CELLS + start] != MARKER + seat:
                continue
            for d in range(t.directions):
                end = slide_end(t, s, start, d, lines)
                if end < 0:
                    continue
                kind = moves.RECOVER_LINE if lines else moves.RECOVER_FALLBACK
                if s[CELLS + end] != EMPTY:
                    kind = moves.RECOVER_STRIKE
                for i in range(payer_count):
                    out[n] = encode(kind, start, end, int64(payers[i]), d)
                    n += 1
                if not lines:
                    continue
                first, length, axis = find_run_after_slide(t, s, start, end)
                if length == t.line:
                    continue
                for _ in range(length - t.line + 1):
                    out[n] = encode(moves.RECOVER_WINDOW, start, end, first, d + 8 * axis)
                    n += 1
                    first = int64(t.nbr[first, t.axis[axis, 0]])
        if n > 0:
            break
    out[n] = encode(moves.SKIP_RECOVERY)
    return n + 1


@kernel
def apply_recovery(t: Tables, s: Row, move: int) -> None:
    """Apply any of the four kinds of recovery move to the board."""
    kind, start, end = move_kind(move), field_a(move), field_b(move)
    seat = int64(s[SEAT])
    if kind == moves.RECOVER_STRIKE:
        clear_marker(s, start)
        eliminate_top(t, s, end, seat)
    else:
        first, length, axis = find_run_after_slide(t, s, start, end)
        clear_marker(s, start)
        set_marker(s, end, seat)
        if kind == moves.RECOVER_LINE:
            collapse_run(t, s, first, length, axis)
        elif kind == moves.RECOVER_WINDOW:
            collapse_run(t, s, field_c(move), t.line, field_d(move) >> 3)
            return
    extract_bottommost(t, s, field_c(move), seat, False)
    s[ELIM + seat] += 1
