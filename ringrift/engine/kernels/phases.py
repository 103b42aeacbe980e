"""The phases of a turn as one machine: what is legal now, what follows, and who won.

Between turns lie the victory tests, the last-player-standing counter and the rotation of seats.
"""

from ringrift.engine import moves
from ringrift.engine.jit import int64, kernel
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
def _credit(s: Row, seat: int) -> int:
    if s[REASON] == REASON_STALEMATE:
        return int64(s[ELIM + seat]) + int64(s[HAND + seat])
    return int64(s[ELIM + seat])


@kernel
def _better(s: Row, a: int, b: int) -> bool:
    """Whether seat `a` compares better than `b`: territory, eliminations, markers, time."""
    if s[TERR + a] != s[TERR + b]:
        return s[TERR + a] > s[TERR + b]
    if _credit(s, a) != _credit(s, b):
        return _credit(s, a) > _credit(s, b)
    if s[MARKERS + a] != s[MARKERS + b]:
        return s[MARKERS + a] > s[MARKERS + b]
    if s[GONE + a] == 0 or s[GONE + b] == 0:
        return s[GONE + a] == 0 and s[GONE + b] != 0
    return s[GONE + a] > s[GONE + b]


@kernel
def ranking(t: Tables, s: Row, out: Moves) -> None:
    """Write the rank of every seat of a finished game: 1 for the winner, ties share a rank.

    When a seat lost its last ring is known from the turns played on this row.
    """
    winner = int64(s[WINNER])
    for a in range(t.players):
        rank = 1
        if a != winner:
            rank = 2
            for b in range(t.players):
                if winner != b != a and _better(s, b, a):
                    rank += 1
        out[a] = rank


@kernel
def has_rings(s: Row, seat: int) -> bool:
    """Whether `seat` still has a ring in hand or anywhere on the board."""
    return s[HAND + seat] > 0 or s[RINGS + seat] > 0


@kernel
def _finish(s: Row, winner: int, reason: int) -> None:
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
def _reach_thresholds(t: Tables, s: Row) -> bool:
    """Victory by eliminations, then by territory."""
    for q in range(t.players):
        if s[ELIM + q] >= t.threshold:
            _finish(s, q, REASON_ELIMINATION)
            return True
    total = 0
    for q in range(t.players):
        total += int64(s[TERR + q])
    for q in range(t.players):
        if s[TERR + q] >= t.territory and 2 * s[TERR + q] > total:
            _finish(s, q, REASON_TERRITORY)
            return True
    return False


@kernel
def _survive(t: Tables, s: Row) -> bool:
    """Victory of the only seat that controls a stack when no other seat has any ring."""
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
    _finish(s, survivor, REASON_LAST_SURVIVOR)
    return True


@kernel
def _bare_board_playable(t: Tables, s: Row) -> bool:
    """Whether some seat could place a ring that can move, on a board without stacks."""
    holding = 0
    for q in range(t.players):
        holding += int64(s[HAND + q])
    if holding == 0:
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
def _rung_score(s: Row, seat: int, rung: int) -> int:
    if rung == 0:
        return int64(s[TERR + seat])
    if rung == 1:
        return int64(s[ELIM + seat]) + int64(s[HAND + seat])
    return int64(s[MARKERS + seat])


@kernel
def _stalemate(t: Tables, s: Row) -> None:
    """Tie-breaks on a dead bare board; the mover is the seat whose turn just ended."""
    tied = (1 << t.players) - 1
    for rung in range(3):
        best = -1
        for q in range(t.players):
            if (tied >> q) & 1:
                best = max(best, _rung_score(s, q, rung))
        for q in range(t.players):
            if (tied >> q) & 1 and _rung_score(s, q, rung) < best:
                tied &= ~(1 << q)
    # One seat left or several: either way the first one met going backwards.
    q = int64(s[SEAT])
    while not (tied >> q) & 1:
        q = (q + t.players - 1) % t.players
    _finish(s, q, REASON_STALEMATE)


@kernel
def _count_round(t: Tables, s: Row, seat: int) -> None:
    """Begin or complete a round of last player standing (docs/rules.md 8)."""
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
    """Counter update and its win test for the seat now to act."""
    seat = int64(s[SEAT])
    _count_round(t, s, seat)
    real = has_real_action(t, s, seat, scratch.moves)
    s[LPS_MASK + seat] = 1 if real else 0
    if s[LPS_ROUNDS] < t.lps_rounds or s[LPS_HOLDER] != seat or not real:
        return
    for q in range(t.players):
        if q != seat and has_rings(s, q) and has_real_action(t, s, q, scratch.moves):
            return
    _finish(s, seat, REASON_LPS_ROUNDS)


@kernel
def end_turn(t: Tables, s: Row, scratch: Scratch) -> None:
    """Victory tests, then the next seat that has rings begins its turn (docs/rules.md 8)."""
    for q in range(t.players):
        if s[GONE + q] == 0 and not has_rings(s, q):
            s[GONE + q] = s[TURN]
    if _reach_thresholds(t, s) or _survive(t, s):
        return
    stacks = 0
    for q in range(t.players):
        stacks += int64(s[STACKS + q])
    if stacks == 0 and not _bare_board_playable(t, s):
        _stalemate(t, s)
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
def _list_forced(t: Tables, s: Row, out: Moves) -> int:
    n = 0
    for c in range(t.cells):
        if s[CELLS + c] == STACK + s[SEAT]:
            out[n] = encode(moves.FORCED, c)
            n += 1
    return n


@kernel
def legal_moves(t: Tables, s: Row, out: Moves, scratch: Scratch) -> int:
    """Write every legal choice to `out` in a fixed order and return their number; 0 when over.

    `out` holds at least t.max_moves.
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
        return _list_forced(t, s, out)
    return 0


@kernel
def _enter_lines(s: Row) -> None:
    s[PHASE] = LINE_PROCESSING
    s[MUST] = -1


@kernel
def _after_travel(t: Tables, s: Row, move: int) -> None:
    end = field_b(move)
    if can_capture_from(t, s, end):
        s[PHASE] = CAPTURE if move_kind(move) == moves.MOVE else CHAIN_CAPTURE
        s[MUST] = end
    else:
        _enter_lines(s)


@kernel
def _after_line(t: Tables, s: Row, kind: int) -> None:
    if kind != moves.LINE_WINDOW and s[STACKS + s[SEAT]] > 0:
        s[PEND] = PEND_LINE
    elif not has_line(t, s):
        s[PHASE] = TERRITORY_PROCESSING


@kernel
def _pay(t: Tables, s: Row, move: int, scratch: Scratch) -> None:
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
def _place(t: Tables, s: Row, move: int) -> None:
    seat, cell, count = int64(s[SEAT]), field_a(move), field_b(move)
    for _ in range(count):
        push_top(t, s, cell, seat)
    s[HAND + seat] -= count
    s[PHASE] = MOVEMENT
    s[MUST] = cell
    s[ACT] = 1


@kernel
def apply_move(t: Tables, s: Row, move: int, scratch: Scratch) -> None:
    """Play `move`, which must be legal, on the row in place: effects, next phase, next seat."""
    kind = move_kind(move)
    if s[SEAT] == 1:
        s[SWAP] = 0
    if kind == moves.PLACE:
        _place(t, s, move)
    elif moves.MOVE <= kind <= moves.CAPTURE_NEXT:
        s[ACT] = 1
        apply_stack_move(t, s, move)
        _after_travel(t, s, move)
    elif moves.RECOVER_LINE <= kind <= moves.RECOVER_STRIKE:
        s[ACT] = 1
        s[REC] = 1
        apply_recovery(t, s, move)
        _enter_lines(s)
    elif moves.LINE <= kind <= moves.LINE_WINDOW:
        s[ACT] = 1
        collapse_line(t, s, move)
        _after_line(t, s, kind)
    elif kind == moves.PAY:
        _pay(t, s, move, scratch)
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
        _enter_lines(s)


@kernel
def advance(t: Tables, s: Row, out: Moves, log: Moves, scratch: Scratch) -> tuple[int, int]:
    """Apply forced single-choice steps until a decision or the end.

    Returns (n_legal, n_forced): the choices of the decision lie in `out`, the forced steps in
    `log`. n_legal is 0 when the game is over. Should `log` fill up, it stops early with n_legal 1,
    the next forced step in `out`; call again.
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
