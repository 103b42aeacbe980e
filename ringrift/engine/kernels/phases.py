"""The turn state machine: legal moves, phase transitions and victory conditions.

Victory checks, the last-player-standing counter and seat rotation run between turns.
"""

from ringrift.engine import moves
from ringrift.engine.compiler.jit import int64, kernel
from ringrift.engine.kernels.board import eliminate_cap, eliminate_top, extract_bottommost, push_top
from ringrift.engine.kernels.movement import (
    apply_recovery,
    apply_stack_move,
    can_capture_from,
    can_recover,
    has_real_action,
    list_movement,
    list_placement_phase,
    list_recovery,
    list_stack_moves,
)
from ringrift.engine.kernels.territory import (
    claim_region,
    collapse_line,
    has_line,
    list_line_phase,
    list_regions,
    list_territory_phase,
)
from ringrift.engine.moves import encode, field_a, field_b, move_kind
from ringrift.engine.state import (
    ACT,
    CAPTURE,
    CELLS,
    CHAIN_CAPTURE,
    COLLAPSED,
    ELIM,
    EMPTY,
    FORCED_ELIMINATION,
    GAME_OVER,
    GONE,
    HAND,
    LINE_PROCESSING,
    LPS_FIRST,
    LPS_HOLDER,
    LPS_MASK,
    LPS_ROUNDS,
    MARKERS,
    MOVEMENT,
    MUST,
    PEND,
    PEND_LINE,
    PEND_NONE,
    PEND_TERRITORY,
    PHASE,
    REASON,
    REASON_ELIMINATION,
    REASON_LAST_SURVIVOR,
    REASON_LPS_ROUNDS,
    REASON_STALEMATE,
    REASON_TERRITORY,
    REC,
    RING_PLACEMENT,
    RINGS,
    SEAT,
    STACK,
    STACKS,
    SWAP,
    TERR,
    TERRITORY_PROCESSING,
    TURN,
    WINNER,
    Moves,
    Row,
    Scratch,
    Tables,
)


@kernel
def _credited_eliminations(s: Row, seat: int) -> int:
    if s[REASON] == REASON_STALEMATE:
        return int64(s[ELIM + seat]) + int64(s[HAND + seat])
    return int64(s[ELIM + seat])


@kernel
def _outranks(s: Row, a: int, b: int) -> bool:
    """Return whether `a` outranks `b` by territory, eliminations, markers, then survival time."""
    if s[TERR + a] != s[TERR + b]:
        return s[TERR + a] > s[TERR + b]
    if _credited_eliminations(s, a) != _credited_eliminations(s, b):
        return _credited_eliminations(s, a) > _credited_eliminations(s, b)
    if s[MARKERS + a] != s[MARKERS + b]:
        return s[MARKERS + a] > s[MARKERS + b]
    if s[GONE + a] == 0 or s[GONE + b] == 0:
        return s[GONE + a] == 0 and s[GONE + b] != 0
    return s[GONE + a] > s[GONE + b]


@kernel
def ranking(t: Tables, s: Row, out: Moves) -> None:
    """Write each seat's final rank to `out`. The winner has rank 1 and ties share a rank.

    State notation omits when each seat lost its last ring, so the survival tie-break considers only
    the turns played since the position was created or parsed.
    """
    winner = int64(s[WINNER])
    for a in range(t.players):
        rank = 1
        if a != winner:
            rank = 2
            for b in range(t.players):
                if winner != b != a and _outranks(s, b, a):
                    rank += 1
        out[a] = rank


@kernel
def has_rings(s: Row, seat: int) -> bool:
    """Return whether `seat` has any ring in hand or on the board."""
    return s[HAND + seat] > 0 or s[RINGS + seat] > 0


@kernel
def _end_game(s: Row, winner: int, reason: int) -> None:
    s[PHASE] = GAME_OVER
    s[SEAT] = -1
    s[WINNER] = winner
    s[REASON] = reason
    s[MUST] = -1
    s[PEND] = PEND_NONE
    s[REC] = 0
    s[ACT] = 0
    s[SWAP] = 0
    s[LPS_FIRST] = -1
    s[LPS_HOLDER] = -1
    s[LPS_ROUNDS] = 0
    s[LPS_MASK : LPS_MASK + 4] = -1


@kernel
def _check_threshold_victory(t: Tables, s: Row) -> bool:
    """End the game and return True if a seat has won by eliminations or else by territory."""
    for q in range(t.players):
        if s[ELIM + q] >= t.threshold:
            _end_game(s, q, REASON_ELIMINATION)
            return True
    total = 0
    for q in range(t.players):
        total += int64(s[TERR + q])
    for q in range(t.players):
        if s[TERR + q] >= t.territory and 2 * s[TERR + q] > total:
            _end_game(s, q, REASON_TERRITORY)
            return True
    return False


@kernel
def _check_last_survivor(t: Tables, s: Row) -> bool:
    """End the game and return True if one seat controls a stack and no other seat has rings."""
    survivor = -1
    for q in range(t.players):
        if s[STACKS + q] > 0:
            if survivor >= 0:
                return False
            survivor = q
    if survivor < 0:
        return False
    for q in range(t.players):
        if q != survivor and has_rings(s, q):
            return False
    _end_game(s, survivor, REASON_LAST_SURVIVOR)
    return True


@kernel
def _is_bare_board_playable(t: Tables, s: Row) -> bool:
    """Return whether any seat has a legal placement on a board with no stacks."""
    rings_in_hand = 0
    for q in range(t.players):
        rings_in_hand += int64(s[HAND + q])
    if rings_in_hand == 0:
        return False
    for c in range(t.cells):
        if s[CELLS + c] != EMPTY:
            continue
        for d in range(t.directions):
            other = t.nbr[c, d]
            if other >= 0 and s[CELLS + other] < COLLAPSED:
                return True
    return False


@kernel
def _tie_break_score(s: Row, seat: int, level: int) -> int:
    if level == 0:
        return int64(s[TERR + seat])
    if level == 1:
        return int64(s[ELIM + seat]) + int64(s[HAND + seat])
    return int64(s[MARKERS + seat])


@kernel
def _resolve_stalemate(t: Tables, s: Row) -> None:
    """End a stalemated game by tie-breaks. SEAT must be the seat whose turn just ended."""
    tied = (1 << t.players) - 1
    for level in range(3):
        best = -1
        for q in range(t.players):
            if (tied >> q) & 1:
                best = max(best, _tie_break_score(s, q, level))
        for q in range(t.players):
            if (tied >> q) & 1 and _tie_break_score(s, q, level) < best:
                tied &= ~(1 << q)
    # The winner is the first remaining seat in reverse turn order.
    q = int64(s[SEAT])
    while not (tied >> q) & 1:
        q = (q + t.players - 1) % t.players
    _end_game(s, q, REASON_STALEMATE)


@kernel
def _update_lps_round(t: Tables, s: Row, seat: int) -> None:
    """Start or complete a last-player-standing round (docs/reference/rules.md, section 8)."""
    first, holder = int64(s[LPS_FIRST]), int64(s[LPS_HOLDER])
    seen = False
    for q in range(t.players):
        seen = seen or s[LPS_MASK + q] >= 0
    if first < 0 or not has_rings(s, first):
        s[LPS_FIRST] = seat
        if holder < 0 or not has_rings(s, holder):
            s[LPS_HOLDER] = -1
            s[LPS_ROUNDS] = 0
    elif seat == first and seen:
        only = -1
        acting = 0
        for q in range(t.players):
            if s[LPS_MASK + q] == 1 and has_rings(s, q):
                only = q
                acting += 1
        if acting != 1:
            s[LPS_HOLDER] = -1
            s[LPS_ROUNDS] = 0
        elif only == holder:
            s[LPS_ROUNDS] += 1
        else:
            s[LPS_HOLDER] = only
            s[LPS_ROUNDS] = 1
    else:
        return
    s[LPS_MASK : LPS_MASK + 4] = -1


@kernel
def start_turn(t: Tables, s: Row, scratch: Scratch) -> None:
    """Update the last-player-standing counter and end the game if the mover wins by that rule."""
    seat = int64(s[SEAT])
    _update_lps_round(t, s, seat)
    real = has_real_action(t, s, seat, scratch.moves)
    s[LPS_MASK + seat] = 1 if real else 0
    if s[LPS_ROUNDS] < t.lps_rounds or s[LPS_HOLDER] != seat or not real:
        return
    for q in range(t.players):
        if q != seat and has_rings(s, q) and has_real_action(t, s, q, scratch.moves):
            return
    _end_game(s, seat, REASON_LPS_ROUNDS)


@kernel
def end_turn(t: Tables, s: Row, scratch: Scratch) -> None:
    """Check for victory, then pass the turn to the next seat with rings."""
    for q in range(t.players):
        if s[GONE + q] == 0 and not has_rings(s, q):
            s[GONE + q] = s[TURN]
    if _check_threshold_victory(t, s) or _check_last_survivor(t, s):
        return
    stacks = 0
    for q in range(t.players):
        stacks += int64(s[STACKS + q])
    if stacks == 0 and not _is_bare_board_playable(t, s):
        _resolve_stalemate(t, s)
        return
    seat = (int64(s[SEAT]) + 1) % t.players
    while not has_rings(s, seat):
        seat = (seat + 1) % t.players
    s[SEAT] = seat
    s[TURN] += 1
    s[PHASE] = RING_PLACEMENT
    s[MUST] = -1
    s[PEND] = PEND_NONE
    s[REC] = 0
    s[ACT] = 0
    start_turn(t, s, scratch)


@kernel
def _list_movement_phase(t: Tables, s: Row, out: Moves, scratch: Scratch) -> int:
    if can_recover(s, int64(s[SEAT])):
        return list_recovery(t, s, out, scratch)
    n = list_movement(t, s, out)
    if n == 0:
        out[0] = encode(moves.NO_MOVEMENT)
        n = 1
    return n


@kernel
def _list_forced_eliminations(t: Tables, s: Row, out: Moves) -> int:
    n = 0
    for c in range(t.cells):
        if s[CELLS + c] == STACK + s[SEAT]:
            out[n] = encode(moves.FORCED, c)
            n += 1
    return n


@kernel
def legal_moves(t: Tables, s: Row, out: Moves, scratch: Scratch) -> int:
    """Write the legal moves in a fixed order and return the count, or 0 if the game is over.

    `out` must have at least `t.max_moves` entries.
    """
    phase = s[PHASE]
    if phase == RING_PLACEMENT:
        return list_placement_phase(t, s, out)
    if phase == MOVEMENT:
        return _list_movement_phase(t, s, out, scratch)
    if phase == CAPTURE:
        n = list_stack_moves(t, s, int64(s[MUST]), out, 0)
        out[n] = encode(moves.SKIP_CAPTURE)
        return n + 1
    if phase == CHAIN_CAPTURE:
        return list_stack_moves(t, s, int64(s[MUST]), out, 0)
    if phase == LINE_PROCESSING:
        return list_line_phase(t, s, out)
    if phase == TERRITORY_PROCESSING:
        return list_territory_phase(t, s, out, scratch)
    if phase == FORCED_ELIMINATION:
        return _list_forced_eliminations(t, s, out)
    return 0


@kernel
def _enter_line_phase(s: Row) -> None:
    s[PHASE] = LINE_PROCESSING
    s[MUST] = -1


@kernel
def _advance_phase_after_move(t: Tables, s: Row, move: int) -> None:
    end = field_b(move)
    if can_capture_from(t, s, end):
        s[PHASE] = CAPTURE if move_kind(move) == moves.MOVE else CHAIN_CAPTURE
        s[MUST] = end
    else:
        _enter_line_phase(s)


@kernel
def _advance_phase_after_line(t: Tables, s: Row, kind: int) -> None:
    if kind != moves.LINE_WINDOW and s[STACKS + s[SEAT]] > 0:
        s[PEND] = PEND_LINE
    elif not has_line(t, s):
        s[PHASE] = TERRITORY_PROCESSING


@kernel
def _apply_payment(t: Tables, s: Row, move: int, scratch: Scratch) -> None:
    cell, pend, seat = field_a(move), field_b(move), int64(s[SEAT])
    s[PEND] = PEND_NONE
    s[ACT] = 1
    if pend == PEND_LINE:
        eliminate_top(t, s, cell, seat)
        return
    if pend == PEND_TERRITORY:
        eliminate_cap(t, s, cell, seat)
    else:
        extract_bottommost(t, s, cell, seat, True)
        s[ELIM + seat] += 1
    if list_regions(t, s, scratch.moves, scratch, int64(1)) == 0:
        end_turn(t, s, scratch)


@kernel
def _apply_placement(t: Tables, s: Row, move: int) -> None:
    seat, cell, count = int64(s[SEAT]), field_a(move), field_b(move)
    for _ in range(count):
        push_top(t, s, cell, seat)
    s[HAND + seat] -= count
    s[PHASE] = MOVEMENT
    s[MUST] = cell
    s[ACT] = 1


@kernel
def apply_move(t: Tables, s: Row, move: int, scratch: Scratch) -> None:
    """Apply a legal move in place, updating the board, the phase and the seat to act."""
    kind = move_kind(move)
    if s[SEAT] == 1:
        s[SWAP] = 0
    if kind == moves.PLACE:
        _apply_placement(t, s, move)
    elif moves.MOVE <= kind <= moves.CAPTURE_NEXT:
        s[ACT] = 1
        apply_stack_move(t, s, move)
        _advance_phase_after_move(t, s, move)
    elif moves.RECOVER_LINE <= kind <= moves.RECOVER_STRIKE:
        s[ACT] = 1
        s[REC] = 1
        apply_recovery(t, s, move)
        _enter_line_phase(s)
    elif moves.LINE <= kind <= moves.LINE_WINDOW:
        s[ACT] = 1
        collapse_line(t, s, move)
        _advance_phase_after_line(t, s, kind)
    elif kind == moves.PAY:
        _apply_payment(t, s, move, scratch)
    elif kind == moves.REGION:
        s[ACT] = 1
        claim_region(t, s, move, scratch)
    elif kind == moves.FORCED:
        eliminate_cap(t, s, field_a(move), int64(s[SEAT]))
        end_turn(t, s, scratch)
    elif s[PHASE] == RING_PLACEMENT:
        if kind != moves.SWAP_SIDES:
            s[PHASE] = MOVEMENT
    elif kind == moves.NO_LINE:
        s[PHASE] = TERRITORY_PROCESSING
    elif s[PHASE] == TERRITORY_PROCESSING and s[ACT] == 0 and s[STACKS + s[SEAT]] > 0:
        s[PHASE] = FORCED_ELIMINATION
    elif s[PHASE] == TERRITORY_PROCESSING:
        end_turn(t, s, scratch)
    else:
        _enter_line_phase(s)


@kernel
def advance(t: Tables, s: Row, out: Moves, log: Moves, scratch: Scratch) -> tuple[int, int]:
    """Play forced moves until the next decision or the end of the game.

    Returns:
        (n_legal, n_forced): the number of legal moves in `out` and of forced moves in `log`.
            n_legal is 0 if the game is over. It is 1 if `log` filled up; call again to continue.
    """
    forced = 0
    n = legal_moves(t, s, out, scratch)
    while n == 1 and forced < log.shape[0]:
        log[forced] = out[0]
        forced += 1
        apply_move(t, s, out[0], scratch)
        n = legal_moves(t, s, out, scratch)
    return n, forced


@kernel
def is_over(s: Row) -> bool:
    return s[PHASE] == GAME_OVER
