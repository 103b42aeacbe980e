"""Split recovery moves into a sequence of smaller choices for search.

A recovery is a single move with up to 574 variants. Search chooses it in parts: the slide, then the
whole line or a window of it (if the line is overlong), then the stack that pays. Partial selections
are stored in the row's PART and OPTION slots, and the last part applies the move. All other moves
are a single choice.
"""

from ringrift.engine import moves
from ringrift.engine.compiler.jit import int64, kernel
from ringrift.engine.kernels.movement import (
    can_recover,
    find_run_after_slide,
    list_buried,
    slide_end,
)
from ringrift.engine.kernels.phases import apply_move, legal_moves
from ringrift.engine.moves import encode, field_a, field_b, field_c, field_d, move_kind
from ringrift.engine.state import (
    CELLS,
    COLLAPSED,
    EMPTY,
    MARKER,
    MOVEMENT,
    OPTION,
    PART,
    PHASE,
    SEAT,
    Moves,
    Row,
    Scratch,
    Tables,
)

INCOMPLETE = -1
"""Sentinel returned when a choice does not complete a move."""


@kernel
def slide_start(s: Row) -> int:
    """Return the origin cell of the selected recovery slide. PART must be set."""
    return int64(s[PART] - 1) >> 3


@kernel
def slide_direction(s: Row) -> int:
    """Return the direction of the selected recovery slide. PART must be set."""
    return int64(s[PART] - 1) & 7


@kernel
def _list_slides(t: Tables, s: Row, out: Moves) -> int:
    """Write the line-forming slides, or all slides if there are none, and return the count."""
    marker = MARKER + int64(s[SEAT])
    n = 0
    for lines in (True, False):
        for start in range(t.cells):
            if s[CELLS + start] != marker:
                continue
            for d in range(t.directions):
                if slide_end(t, s, start, d, lines) >= 0:
                    out[n] = encode(moves.SLIDE, start, d)
                    n += 1
        if n > 0:
            break
    return n


@kernel
def _list_recovery_options(t: Tables, s: Row, out: Moves, scratch: Scratch) -> int:
    """Write the choices that follow the selected slide and return the count."""
    start = slide_start(s)
    end = int64(t.nbr[start, slide_direction(s)])
    n = 0
    if s[OPTION] == 0 and s[CELLS + end] == EMPTY:
        first, length, axis = find_run_after_slide(t, s, start, end)
        if length > t.line:
            out[0] = encode(moves.SLIDE_WHOLE, first, axis)
            n = 1
            for _ in range(length - t.line + 1):
                out[n] = encode(moves.SLIDE_WINDOW, first, axis)
                n += 1
                first = int64(t.nbr[first, t.axis[axis, 0]])
            return n
    n = list_buried(t, s, int64(s[SEAT]), scratch.payers)
    for i in range(n):
        out[i] = encode(moves.EXTRACT, int64(scratch.payers[i]))
    return n


@kernel
def list_choices(t: Tables, s: Row, out: Moves, scratch: Scratch) -> int:
    """Write the position's choices to `out` and return the count, or 0 if the game is over.

    A choice is a legal move or part of a recovery. `out` must have at least `t.max_moves` entries.
    """
    if s[PART] != 0:
        return _list_recovery_options(t, s, out, scratch)
    if s[PHASE] == MOVEMENT and can_recover(s, int64(s[SEAT])):
        n = _list_slides(t, s, out)
        out[n] = encode(moves.SKIP_RECOVERY)
        return n + 1
    return legal_moves(t, s, out, scratch)


@kernel
def _build_recovery_move(t: Tables, s: Row, choice: int) -> int:
    start, d = slide_start(s), slide_direction(s)
    end = int64(t.nbr[start, d])
    if move_kind(choice) == moves.SLIDE_WINDOW:
        return encode(moves.RECOVER_WINDOW, start, end, field_a(choice), d + 8 * field_b(choice))
    kind = moves.RECOVER_STRIKE
    if s[CELLS + end] < COLLAPSED:
        kind = (
            moves.RECOVER_LINE
            if find_run_after_slide(t, s, start, end)[1] >= t.line
            else moves.RECOVER_FALLBACK
        )
    return encode(kind, start, end, field_a(choice), d)


@kernel
def choose(t: Tables, s: Row, choice: int, scratch: Scratch) -> int:
    """Apply a choice in place and return the move it completes, or INCOMPLETE.

    A complete recovery move is also accepted if no part has been selected yet.
    """
    kind = move_kind(choice)
    if kind == moves.SLIDE:
        s[PART] = 1 + 8 * field_a(choice) + field_b(choice)
        return INCOMPLETE
    if kind == moves.SLIDE_WHOLE:
        s[OPTION] = 1
        return INCOMPLETE
    move = choice
    if kind in (moves.SLIDE_WINDOW, moves.EXTRACT):
        move = _build_recovery_move(t, s, choice)
        s[PART] = 0
        s[OPTION] = 0
    apply_move(t, s, move, scratch)
    return move


@kernel
def next_choice_for_move(t: Tables, s: Row, move: int) -> int:
    """Return the next choice to make in this position in order to play the legal `move`."""
    kind = move_kind(move)
    if not moves.RECOVER_LINE <= kind <= moves.RECOVER_STRIKE:
        return move
    if s[PART] == 0:
        return encode(moves.SLIDE, field_a(move), field_d(move) & 7)
    if kind == moves.RECOVER_WINDOW:
        return encode(moves.SLIDE_WINDOW, field_c(move), field_d(move) >> 3)
    if kind == moves.RECOVER_LINE and s[OPTION] == 0:
        first, length, axis = find_run_after_slide(t, s, field_a(move), field_b(move))
        if length > t.line:
            return encode(moves.SLIDE_WHOLE, first, axis)
    return encode(moves.EXTRACT, field_c(move))


@kernel
def settle(t: Tables, s: Row, out: Moves, log: Moves, scratch: Scratch) -> tuple[int, int]:
    """Apply forced choices until the next decision or the end of the game.

    Returns:
        (n_choices, n_forced): the number of choices in `out` and of completed moves in `log`.
            n_choices is 0 if the game is over. It is 1 if `log` filled up; call again to continue.
    """
    forced = 0
    n = list_choices(t, s, out, scratch)
    while n == 1 and forced < log.shape[0]:
        # Slides and line options are never forced, so this always completes a move.
        log[forced] = choose(t, s, out[0], scratch)
        forced += 1
        n = list_choices(t, s, out, scratch)
    return n, forced
