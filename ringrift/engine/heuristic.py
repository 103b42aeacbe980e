"""Three heuristic players that use a static evaluation instead of a model.

- heuristic-1 greedily plays the move with the best immediate evaluation.
- heuristic-2 searches its whole turn and plays the first move towards the best end-of-turn
  position.
- heuristic-3 rescores its best end-of-turn positions after the next seat's best turn. With more
  than two players, that seat maximizes its own score and later seats are not searched.

See docs/reference/heuristic.md.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.compiler.jit import copy, int64, kernel
from ringrift.engine.kernels.phases import advance, apply_move, is_over
from ringrift.engine.kernels.position import INCOMPLETE, choose, list_choices
from ringrift.engine.kernels.symmetry import position_hash
from ringrift.engine.moves import SKIP_PLACEMENT, SWAP_SIDES, encode, move_kind
from ringrift.engine.rng import Rng, randbelow, uniform
from ringrift.engine.state import (
    CELLS,
    COLLAPSED,
    ELIM,
    GAME_OVER,
    HAND,
    MARKER,
    PHASE,
    RING_PLACEMENT,
    RINGS,
    SEAT,
    STACK,
    STACKS,
    SWAP,
    TERR,
    TURN,
    WINNER,
    Moves,
    Row,
    Scratch,
    Tables,
    new_scratch,
)

HEURISTIC_NAME = "heuristic-1"
TURN_NAME = "heuristic-2"
REPLY_NAME = "heuristic-3"

# Evaluation weights of heuristic-1, scaled so that reaching the elimination threshold scores 100.
# Tuned by coarse coordinate search on the small two-player boards, against random play and earlier
# weights.
_W_ELIMINATED = 100.0
_W_TERRITORY = 60.0
_W_STACK = 6.0
_W_BURIED = -3.0
_W_MOBILITY = 0.1
_W_PAIR = 1.2
_W_ALIVE = 0.3
WIN = 10_000.0
"""Score of a won game, larger than any static evaluation."""

# Above this many moves, only a random sample is evaluated. Large boards have many similar
# placements.
_MAX_EVALUATED_MOVES = 96


@kernel
def _count_marker_pairs(t: Tables, s: Row, seat: int) -> int:
    """Count the seat's adjacent marker pairs along line axes, as a measure of potential lines."""
    n = 0
    for c in range(t.cells):
        if s[CELLS + c] == MARKER + seat:
            for axis in range(t.axes):
                other = t.nbr[c, t.axis[axis, 0]]
                if other >= 0 and s[CELLS + other] == MARKER + seat:
                    n += 1
    return n


@kernel
def _count_landings_and_threats(t: Tables, s: Row, cell: int) -> tuple[int, int]:
    """Return (reachable cells, capturable enemy stacks) for a stack, regardless of the mover."""
    own, height, cap = s[CELLS + cell], int64(s[t.at_height + cell]), int64(s[t.at_cap + cell])
    landings = 0
    threats = 0
    for d in range(t.directions):
        c = t.nbr[cell, d]
        distance = 1
        while c >= 0 and s[CELLS + c] < COLLAPSED:
            landings += 1 if distance >= height else 0
            c = t.nbr[c, d]
            distance += 1
        if c < 0 or s[CELLS + c] < STACK or s[t.at_cap + c] > cap:
            continue
        is_enemy = s[CELLS + c] != own
        reached = landings
        c = t.nbr[c, d]
        distance += 1
        while c >= 0 and s[CELLS + c] < COLLAPSED:
            landings += 1 if distance >= height else 0
            c = t.nbr[c, d]
            distance += 1
        threats += 1 if is_enemy and landings > reached else 0
    return landings, threats


@kernel
def _score_seat(t: Tables, s: Row, seat: int) -> float:
    """Return the heuristic-1 score of `seat`, regardless of the mover."""
    score = _W_ELIMINATED * s[ELIM + seat] / t.threshold
    score += _W_TERRITORY * s[TERR + seat] / t.territory
    score += _W_ALIVE * (s[HAND + seat] + s[RINGS + seat])
    covered = int64(s[RINGS + seat])  # subtracting the caps below leaves the buried rings
    for c in range(t.cells):
        if s[CELLS + c] != STACK + seat:
            continue
        covered -= int64(s[t.at_cap + c])
        score += _W_STACK
        score += _W_MOBILITY * _count_landings_and_threats(t, s, c)[0]
    score += _W_BURIED * covered
    return score + _W_PAIR * _count_marker_pairs(t, s, seat)


@kernel
def evaluate_advantage(t: Tables, s: Row, seat: int) -> float:
    """Return the seat's heuristic-1 lead over its best opponent, or ±WIN if the game is over."""
    if s[PHASE] == GAME_OVER:
        return WIN if s[WINNER] == seat else -WIN
    best = -WIN
    for q in range(t.players):
        if q != seat:
            best = max(best, _score_seat(t, s, q))
    return _score_seat(t, s, seat) - best


@kernel
def heuristic_choice(t: Tables, s: Row, moves: Moves, n: int, scratch: Scratch, rng: Rng) -> int:
    """Return the index of the move that scores best after any forced follow-up moves.

    Ties are broken at random. `moves` must not be `scratch.moves`, which is overwritten.
    """
    seat = int64(s[SEAT])
    trial = scratch.rows[0]
    sample_size = min(n, _MAX_EVALUATED_MOVES)
    best = 0
    best_value = -2.0 * WIN
    ties = 1.0
    for k in range(sample_size):
        # Stratified sampling. With few moves, each stratum holds exactly one move.
        low, high = k * n // sample_size, (k + 1) * n // sample_size
        i = low + randbelow(rng, high - low)
        copy(s, trial)
        apply_move(t, trial, moves[i], scratch)
        advance(t, trial, scratch.moves, scratch.log, scratch)
        value = evaluate_advantage(t, trial, seat)
        if value > best_value:
            best, best_value, ties = i, value, 1.0
        elif value == best_value:
            ties += 1.0
            if uniform(rng) * ties < 1.0:
                best = i
    return best


class StepwisePlayer:
    """heuristic-1: a greedy player that looks one move ahead."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables
        self._scratch = new_scratch(tables)

    def choose(self, s: Row, moves: Moves, rng: Rng) -> int:
        return heuristic_choice(self._tables, s, moves, len(moves), self._scratch, rng)


Scores = NDArray[np.float64]

_SMALL_BOARD_RINGS = 18.0


class Weights(NamedTuple):
    """Evaluation weights, scaled so that an elimination victory scores 100 on a small board.

    On large boards, the two victory terms grow in proportion to the number of rings.
    """

    eliminated: float  # for reaching the elimination threshold
    territory: float  # for reaching the territory threshold
    hand: float  # per ring in hand
    buried: float  # per ring on the board that is not part of a cap
    stack: float  # per controlled stack
    cap: float  # per ring in a cap
    mobility: float  # per cell that a stack can reach by moving or capturing
    threat: float  # per enemy stack that a stack can capture
    strike: float  # bonus per threat for the seat that acts next
    marker: float  # per marker
    pair: float  # per pair of adjacent markers on a line axis
    triple: float  # per three consecutive markers on a line axis
    bare: float  # for having no stacks and no rings in hand


WEIGHTS = Weights(
    eliminated=100.0,
    territory=65.0,
    hand=0.45,
    buried=-2.4,
    stack=5.0,
    cap=0.58,
    mobility=0.133,
    threat=0.32,
    strike=1.45,
    marker=0.9,
    pair=2.15,
    triple=0.8,
    bare=-3.4,
)
"""Default weights, tuned with `benchmarks/tune_heuristic.py`."""


@kernel
def _score_stack(t: Tables, s: Row, cell: int, w: Weights) -> float:
    """Return the value of the stack on `cell` to the seat that controls it."""
    threat = w.threat + (w.strike if s[CELLS + cell] == STACK + s[SEAT] else 0.0)
    score = w.stack + (w.cap - w.buried) * int64(s[t.at_cap + cell])
    landings, threats = _count_landings_and_threats(t, s, cell)
    for _ in range(threats):  # multiplying would round differently and change the chosen moves
        score += threat
    return score + w.mobility * landings


@kernel
def _score_marker(t: Tables, s: Row, cell: int, w: Weights) -> float:
    """Return the value of the marker on `cell`, including pairs and triples that start there."""
    own = s[CELLS + cell]
    score = w.marker
    for axis in range(t.axes):
        forward = t.axis[axis, 0]
        c = t.nbr[cell, forward]
        if c >= 0 and s[CELLS + c] == own:
            score += w.pair
            c = t.nbr[c, forward]
            if c >= 0 and s[CELLS + c] == own:
                score += w.triple
    return score


@kernel
def evaluate(t: Tables, s: Row, seat: int, w: Weights, scores: Scores) -> float:
    """Return the seat's lead over its best opponent, or ±WIN if the game is over.

    `scores` is a scratch buffer with one entry per seat.
    """
    if s[PHASE] == GAME_OVER:
        return WIN if s[WINNER] == seat else -WIN
    scale = t.rings / _SMALL_BOARD_RINGS
    for q in range(t.players):
        score = scale * w.eliminated * s[ELIM + q] / t.threshold
        score += scale * w.territory * s[TERR + q] / t.territory
        score += w.hand * s[HAND + q]
        # Count every ring as buried. `_score_stack` cancels this for rings in caps.
        score += w.buried * s[RINGS + q]
        score += w.bare if s[STACKS + q] == 0 and s[HAND + q] == 0 else 0.0
        scores[q] = score
    for c in range(t.cells):
        content = int64(s[CELLS + c])
        if content >= STACK:
            scores[content - STACK] += _score_stack(t, s, c, w)
        elif MARKER <= content < COLLAPSED:
            scores[content - MARKER] += _score_marker(t, s, c, w)
    best = -WIN
    for q in range(t.players):
        if q != seat:
            best = max(best, scores[q])
    return scores[seat] - best


NO_CUTOFF = np.inf
"""A cutoff value that never stops a turn search early."""

_MAX_PLACEMENTS = 64
# Region detection is slower with more than two border colors.
_MAX_PLACEMENTS_MULTIPLAYER = 40
_MAX_NODES = 6_000
# A node costs several times as much on the large boards.
_MAX_NODES_LARGE_BOARD = 3_000
_LARGE_CELLS = 100

# Scale of the tie-breaking noise, smaller than the effect of any weight.
_TIE_BREAK_NOISE = 1e-6


class TurnSearch(NamedTuple):
    """Buffers and results of `search_turn`. Only the `end*` arrays are valid after a call.

    The buffers cannot overflow, because every stored row and hash counts against `nodes`.
    """

    weights: Weights
    placements: int  # number of placements to explore, ranked by heuristic-1
    nodes: int  # maximum number of positions to visit
    rows: NDArray[np.int16]  # [nodes + 1, state_size] stack of unexpanded positions
    first: Moves  # [nodes + 1] first move on the path to each of those positions
    here: Row  # [state_size] the position being expanded
    choices: Moves  # [max_moves] choices in the position being expanded
    values: Scores  # [3 x cells + 2] placement scores: three per cell, plus skip and swap
    seen: NDArray[np.uint64]  # [power of two >= 2 x nodes] visited hashes; 0 marks a free slot
    scores: Scores  # [players]
    ends: NDArray[np.int16]  # [kept, state_size] end-of-turn positions, best first
    end_moves: Moves  # [kept] first move on the path to each end-of-turn position
    end_values: Scores  # [kept] scores for the mover


def new_turn_search(
    t: Tables,
    *,
    kept: int = 1,
    weights: Weights = WEIGHTS,
    placements: int | None = None,
    nodes: int | None = None,
) -> TurnSearch:
    """Allocate buffers for a turn search that retains the `kept` best end-of-turn positions."""
    if placements is None:
        placements = _MAX_PLACEMENTS if t.players == 2 else _MAX_PLACEMENTS_MULTIPLAYER
    if nodes is None:
        nodes = _MAX_NODES if t.cells < _LARGE_CELLS else _MAX_NODES_LARGE_BOARD
    return TurnSearch(
        weights=weights,
        placements=placements,
        nodes=nodes,
        rows=np.zeros((nodes + 1, t.state_size), dtype=np.int16),
        first=np.zeros(nodes + 1, dtype=np.int64),
        here=np.zeros(t.state_size, dtype=np.int16),
        choices=np.zeros(t.max_moves, dtype=np.int64),
        values=np.zeros(3 * t.cells + 2),
        seen=np.zeros(1 << (2 * nodes - 1).bit_length(), dtype=np.uint64),
        scores=np.zeros(t.players),
        ends=np.zeros((kept, t.state_size), dtype=np.int16),
        end_moves=np.zeros(kept, dtype=np.int64),
        end_values=np.zeros(kept),
    )


@kernel
def _mark_visited(seen: NDArray[np.uint64], h: np.uint64) -> bool:
    """Add a position hash to `seen` and return whether it was already present."""
    mask = np.uint64(len(seen) - 1)
    i = h & mask
    while seen[i] != np.uint64(0):
        if seen[i] == h:
            return True
        i = (i + np.uint64(1)) & mask
    seen[i] = h
    return False


@kernel
def _select_best_placements(w: TurnSearch, n: int) -> int:
    """Move the best placements to the front of `w.choices` and return the number of choices kept.

    If skip_placement is legal, it is kept after the placements.
    """
    choices, values = w.choices, w.values
    skips = 1 if move_kind(choices[n - 1]) == SKIP_PLACEMENT else 0
    places = n - skips
    kept = min(places, w.placements)
    for i in range(kept):
        best = i
        for j in range(i + 1, places):
            if values[j] > values[best]:
                best = j
        values[i], values[best] = values[best], values[i]
        choices[i], choices[best] = choices[best], choices[i]
    choices[kept] = choices[n - 1]
    return kept + skips


@kernel
def _insert_result(w: TurnSearch, found: int, end: Row, move: int, value: float) -> int:
    """Insert an end-of-turn position into the sorted top results and return their new count."""
    kept = w.end_values.shape[0]
    if found == kept and value <= w.end_values[kept - 1]:
        return found
    found = min(found + 1, kept)
    k = found - 1
    while k > 0 and w.end_values[k - 1] < value:
        w.end_values[k] = w.end_values[k - 1]
        w.end_moves[k] = w.end_moves[k - 1]
        copy(w.ends[k - 1], w.ends[k])
        k -= 1
    w.end_values[k] = value
    w.end_moves[k] = move
    copy(end, w.ends[k])
    return found


@kernel
def search_turn(
    t: Tables, s: Row, w: TurnSearch, scratch: Scratch, rng: Rng, enough: float
) -> tuple[int, int]:
    """Search the rest of the current turn depth-first. The game must not be over.

    Positions where the turn or game ends are scored for the mover and the best are stored in `w`.
    When the node budget runs out, the last position is scored mid-turn and unexpanded positions are
    dropped. A score above `enough` stops the search early. Swapping sides is not explored.

    Returns:
        The number of results stored (at least one) and the number of nodes visited.
    """
    turn, seat = int64(s[TURN]), int64(s[SEAT])
    w.seen[:] = np.uint64(0)
    copy(s, w.rows[0])
    w.first[0] = INCOMPLETE
    top = 1
    nodes = 0
    found = 0
    while top > 0 and nodes < w.nodes:
        top -= 1
        copy(w.rows[top], w.here)
        first = w.first[top]
        n = list_choices(t, w.here, w.choices, scratch)
        if move_kind(w.choices[n - 1]) == SWAP_SIDES:
            n -= 1
        ranking = w.here[PHASE] == RING_PLACEMENT
        # Iterate in reverse so that the best choice ends up on top of the stack.
        i = n
        while i > 0 and nodes < w.nodes:
            i -= 1
            child = w.rows[top]
            copy(w.here, child)
            move = choose(t, child, w.choices[i], scratch)
            if ranking:
                assert n <= len(w.values)
                w.values[i] = evaluate_advantage(t, child, seat)
                if i == 0:
                    n = _select_best_placements(w, n)
                    i = n
                    ranking = False
                continue
            if first != INCOMPLETE:
                move = first
            has_decision = False
            while child[TURN] == turn and child[PHASE] != GAME_OVER:
                has_decision = list_choices(t, child, scratch.moves, scratch) > 1
                if has_decision:
                    break
                forced = choose(t, child, scratch.moves[0], scratch)
                if move == INCOMPLETE:
                    move = forced
            if _mark_visited(w.seen, position_hash(t, child)):
                continue
            nodes += 1
            if has_decision and nodes < w.nodes:
                w.first[top] = move
                top += 1
                assert top <= nodes < len(w.rows)
                continue
            value = evaluate(t, child, seat, w.weights, w.scores) + _TIE_BREAK_NOISE * uniform(rng)
            found = _insert_result(w, found, child, move, value)
            if value > enough:
                return found, nodes
    return found, nodes


def find_move_index(moves: Moves, move: int) -> int:
    """Return the index of `move`, which must be present in `moves`."""
    return int(np.flatnonzero(moves == move)[0])


def maybe_swap_sides(moves: Moves, move: int, value: float) -> int:
    """Return swap_sides if it is legal and the turn's best `value` is negative, else `move`.

    Swapping gives this turn, and therefore its disadvantage, to the opponent.
    """
    swap = int(encode(SWAP_SIDES))
    return swap if value < 0 and swap in moves else move


class TurnPlayer:
    """heuristic-2: a player that searches to the end of its own turn."""

    def __init__(self, tables: Tables, weights: Weights = WEIGHTS) -> None:
        self._tables = tables
        self._scratch = new_scratch(tables)
        self._search = new_turn_search(tables, weights=weights)

    def choose(self, s: Row, moves: Moves, rng: Rng) -> int:
        search_turn(self._tables, s, self._search, self._scratch, rng, NO_CUTOFF)
        move, value = int(self._search.end_moves[0]), float(self._search.end_values[0])
        return find_move_index(moves, maybe_swap_sides(moves, move, value))


_REPLY_CANDIDATES = 16


class ReplyPlayer:
    """heuristic-3: a player that also searches the next seat's reply."""

    def __init__(
        self, tables: Tables, weights: Weights = WEIGHTS, ends: int = _REPLY_CANDIDATES
    ) -> None:
        self._tables = tables
        self._scratch = new_scratch(tables)
        self._own = new_turn_search(tables, weights=weights, kept=ends)
        self._reply = new_turn_search(tables, weights=weights)

    def choose(self, s: Row, moves: Moves, rng: Rng) -> int:
        own, seat = self._own, int(s[SEAT])
        found, _ = search_turn(self._tables, s, own, self._scratch, rng, NO_CUTOFF)
        best, best_value = 0, -np.inf
        for k in range(found):
            value = float(own.end_values[k])
            if not is_over(own.ends[k]) and own.ends[k, SEAT] != seat:
                value = self._score_after_reply(own.ends[k], seat, rng, best_value)
            if value > best_value:
                best, best_value = k, value
            if best_value >= WIN:
                break
        return find_move_index(moves, maybe_swap_sides(moves, int(own.end_moves[best]), best_value))

    def _score_after_reply(self, end: Row, seat: int, rng: Rng, alpha: float) -> float:
        """Return the seat's score after the best reply. Scores at or below `alpha` are inexact."""
        t, reply = self._tables, self._reply
        # Two-player scores are zero-sum, which allows an alpha cutoff.
        search_turn(t, end, reply, self._scratch, rng, -alpha if t.players == 2 else NO_CUTOFF)
        if t.players > 2:
            return float(evaluate(t, reply.ends[0], seat, reply.weights, reply.scores))
        value = -float(reply.end_values[0])
        return min(value, -value) if end[SWAP] == 1 else value
