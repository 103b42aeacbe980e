"""The heuristic player in three strengths: a step, a whole turn, and the best reply to it.

There is no network and no search tree. Strength 1 judges every choice by where it leads at once.
Strength 2 follows its own turn to all its ends and takes the first step towards the best. Strength
3 takes, of the best ends of its own turn, the one that the best reply leaves best. The reply is the
next seat's whole turn; with more than two seats it is what is best for that seat, and the seats
after it are not asked. docs/heuristic.md has what each is worth.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.jit import copy, int64, kernel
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

# Weights of the evaluation, where the whole way to victory by eliminations is 100. Found by a
# coarse coordinate search on the 2-seat small boards, against random and against earlier weights.
_W_ELIMINATED = 100.0
_W_TERRITORY = 60.0
_W_STACK = 6.0
_W_BURIED = -3.0
_W_MOBILITY = 0.1
_W_PAIR = 1.2
_W_ALIVE = 0.3
WIN = 10_000.0
"""Value of a won game: more than all that evaluations can add up to."""

# With more choices than this a random subset is weighed: placements on the large boards are many
# and alike.
_MOST_WEIGHED = 96


@kernel
def _marker_pairs(t: Tables, s: Row, seat: int) -> int:
    """Adjacent pairs of own markers along the line axes: lines in the making."""
    n = 0
    for c in range(t.cells):
        if s[CELLS + c] == MARKER + seat:
            for axis in range(t.axes):
                other = t.nbr[c, t.axis[axis, 0]]
                if other >= 0 and s[CELLS + other] == MARKER + seat:
                    n += 1
    return n


@kernel
def _reach(t: Tables, s: Row, cell: int) -> tuple[int, int]:
    """(landings, threats) of the stack on `cell`, whoever is to act: ways to move or capture, and
    opponents' stacks that it could capture.
    """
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
        foreign = s[CELLS + c] != own
        reached = landings
        c = t.nbr[c, d]
        distance += 1
        while c >= 0 and s[CELLS + c] < COLLAPSED:
            landings += 1 if distance >= height else 0
            c = t.nbr[c, d]
            distance += 1
        threats += 1 if foreign and landings > reached else 0
    return landings, threats


@kernel
def _standing(t: Tables, s: Row, seat: int) -> float:
    """How well `seat` stands, whoever is to act."""
    score = _W_ELIMINATED * s[ELIM + seat] / t.threshold
    score += _W_TERRITORY * s[TERR + seat] / t.territory
    score += _W_ALIVE * (s[HAND + seat] + s[RINGS + seat])
    covered = int64(s[RINGS + seat])  # what is left of them after all caps lies under others
    for c in range(t.cells):
        if s[CELLS + c] != STACK + seat:
            continue
        covered -= int64(s[t.at_cap + c])
        score += _W_STACK
        score += _W_MOBILITY * _reach(t, s, c)[0]
    score += _W_BURIED * covered
    return score + _W_PAIR * _marker_pairs(t, s, seat)


@kernel
def evaluate_advantage(t: Tables, s: Row, seat: int) -> float:
    """Advantage of `seat` over its best opponent; a decided game outweighs everything."""
    if s[PHASE] == GAME_OVER:
        return WIN if s[WINNER] == seat else -WIN
    best = -WIN
    for q in range(t.players):
        if q != seat:
            best = max(best, _standing(t, s, q))
    return _standing(t, s, seat) - best


@kernel
def heuristic_choice(t: Tables, s: Row, moves: Moves, n: int, scratch: Scratch, rng: Rng) -> int:
    """Index of the choice whose outcome, forced steps included, evaluates best; ties at random.

    `moves` must not be scratch.moves, which is overwritten.
    """
    seat = int64(s[SEAT])
    trial = scratch.rows[0]
    weighed = min(n, _MOST_WEIGHED)
    best = 0
    best_value = -2.0 * WIN
    ties = 1.0
    for k in range(weighed):
        # k-th of `weighed` strata, a random member of it: all of them when few.
        low, high = k * n // weighed, (k + 1) * n // weighed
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
    """Strength 1 at the boards of one config."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables
        self._scratch = new_scratch(tables)

    def choose(self, s: Row, moves: Moves, rng: Rng) -> int:
        return heuristic_choice(self._tables, s, moves, len(moves), self._scratch, rng)


Scores = NDArray[np.float64]

_SMALL_RINGS = 18.0


class Weights(NamedTuple):
    """Points of a seat, where the whole way to victory by eliminations is 100 on a small board.

    On a large board, whose way has more rings, it is longer in proportion.
    """

    eliminated: float  # the whole way to victory by eliminations
    territory: float  # the whole way to victory by territory
    hand: float  # a ring in hand
    buried: float  # a ring on the board that is in no cap of its owner's
    stack: float  # a stack under control
    cap: float  # a ring of its cap
    mobility: float  # a cell where a stack could land, by move or capture
    threat: float  # an opponent's stack that a stack could capture
    strike: float  # besides, if its seat is the next to act
    marker: float  # a marker
    pair: float  # two adjacent markers on a line axis
    triple: float  # three in a row on a line axis
    bare: float  # to have neither a stack nor a ring in hand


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
"""Found by `benchmarks/tune_heuristic.py` (docs/heuristic.md says how)."""


@kernel
def _stack(t: Tables, s: Row, cell: int, w: Weights) -> float:
    """What the stack on `cell` is worth to its controller."""
    threat = w.threat + (w.strike if s[CELLS + cell] == STACK + s[SEAT] else 0.0)
    score = w.stack + (w.cap - w.buried) * int64(s[t.at_cap + cell])
    landings, threats = _reach(t, s, cell)
    for _ in range(threats):  # a product would round differently, and make another player
        score += threat
    return score + w.mobility * landings


@kernel
def _marker(t: Tables, s: Row, cell: int, w: Weights) -> float:
    """What the marker on `cell` is worth to its owner, with those that follow it on line axes."""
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
    """Advantage of `seat` over its best opponent, in points; a decided game outweighs everything.

    `scores` has room for a number a seat.
    """
    if s[PHASE] == GAME_OVER:
        return WIN if s[WINNER] == seat else -WIN
    way = t.rings / _SMALL_RINGS
    for q in range(t.players):
        score = way * w.eliminated * s[ELIM + q] / t.threshold
        score += way * w.territory * s[TERR + q] / t.territory
        score += w.hand * s[HAND + q]
        # A stack takes back what its cap is not: buried.
        score += w.buried * s[RINGS + q]
        score += w.bare if s[STACKS + q] == 0 and s[HAND + q] == 0 else 0.0
        scores[q] = score
    for c in range(t.cells):
        content = int64(s[CELLS + c])
        if content >= STACK:
            scores[content - STACK] += _stack(t, s, c, w)
        elif MARKER <= content < COLLAPSED:
            scores[content - MARKER] += _marker(t, s, c, w)
    best = -WIN
    for q in range(t.players):
        if q != seat:
            best = max(best, scores[q])
    return scores[seat] - best


NO_CUTOFF = np.inf
"""No end is good enough to stop the walk."""

_PLACEMENTS = 64
# Regions take longer to find with more than two colours of borders.
_PLACEMENTS_MANY = 40
_NODES = 6_000
# A node costs several times as much on the large boards.
_NODES_LARGE = 3_000
_LARGE_CELLS = 100

# Less than any weight could make a difference: equal ends are told apart by chance.
_TIE = 1e-6


class TurnSearch(NamedTuple):
    """Work arrays of `search_turn` and what it found. All but the ends is meaningless between calls.

    No array can overflow: a row is stacked, and a hash kept, only for a node that is counted.
    """

    weights: Weights
    placements: int  # followed, of those that strength 1 likes best
    nodes: int  # positions within the turn and at its end that are looked at
    rows: NDArray[np.int16]  # [nodes + 1, state_size] still to be followed
    first: Moves  # [nodes + 1] the turn's first move on the way to each of them
    here: Row  # [state_size] the one that is followed
    choices: Moves  # [max_moves] its choices
    values: Scores  # [3 x cells + 2] of placements: three counts a cell, to skip and to swap
    seen: NDArray[np.uint64]  # [a power of two >= 2 x nodes] hash table of positions met; 0 is free
    scores: Scores  # [players]
    ends: NDArray[np.int16]  # [kept, state_size] the best first
    end_moves: Moves  # [kept] the turn's first move on the way to each end
    end_values: Scores  # [kept] points for the seat whose turn it is


def new_turn_search(
    t: Tables,
    *,
    kept: int = 1,
    weights: Weights = WEIGHTS,
    placements: int | None = None,
    nodes: int | None = None,
) -> TurnSearch:
    """Work arrays for turns of `t` that keep the `kept` best ends."""
    if placements is None:
        placements = _PLACEMENTS if t.players == 2 else _PLACEMENTS_MANY
    if nodes is None:
        nodes = _NODES if t.cells < _LARGE_CELLS else _NODES_LARGE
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
def _meet(seen: NDArray[np.uint64], h: np.uint64) -> bool:
    """Remember a position; whether it was met before."""
    mask = np.uint64(len(seen) - 1)
    i = h & mask
    while seen[i] != np.uint64(0):
        if seen[i] == h:
            return True
        i = (i + np.uint64(1)) & mask
    seen[i] = h
    return False


@kernel
def _sift(w: TurnSearch, n: int) -> int:
    """Sort the best placements of n choices to the front, to skip behind them; how many remain."""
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
def _keep(w: TurnSearch, found: int, end: Row, move: int, value: float) -> int:
    """Insert an end among the best, if it is one; how many there are now."""
    kept = w.end_values.shape[0]
    if found == kept and value <= w.end_values[kept - 1]:
        return found
    found = min(found + 1, kept)
    k = found - 1
    while k > 0 and w.end_values[k - 1] < value:
        w.end_values[k] = w.end_values[k - 1]
        w.end_moves[k] = w.end_moves[k - 1]
        w.ends[k] = w.ends[k - 1]
        k -= 1
    w.end_values[k] = value
    w.end_moves[k] = move
    w.ends[k] = end
    return found


@kernel
def search_turn(
    t: Tables, s: Row, w: TurnSearch, scratch: Scratch, rng: Rng, enough: float
) -> tuple[int, int]:
    """Follow the turn of a running game to its ends: (ends kept, at least one; nodes looked at).

    An end is where another turn begins or the game is over; it is evaluated for the seat whose turn
    it was. When the nodes run out, what has not been followed is left out, but for the last one,
    which is evaluated as it stands. An end worth more than `enough` stops the walk. To swap sides
    is no part of a turn and not followed.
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
        # Backwards, so that what is best comes to lie on top.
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
                    n = _sift(w, n)
                    i = n
                    ranking = False
                continue
            if first != INCOMPLETE:
                move = first
            goes_on = False
            while child[TURN] == turn and child[PHASE] != GAME_OVER:
                goes_on = list_choices(t, child, scratch.moves, scratch) > 1
                if goes_on:
                    break
                forced = choose(t, child, scratch.moves[0], scratch)
                if move == INCOMPLETE:
                    move = forced
            if _meet(w.seen, position_hash(t, child)):
                continue
            nodes += 1
            if goes_on and nodes < w.nodes:
                w.first[top] = move
                top += 1
                assert top <= nodes < len(w.rows)
                continue
            value = evaluate(t, child, seat, w.weights, w.scores) + _TIE * uniform(rng)
            found = _keep(w, found, child, move, value)
            if value > enough:
                return found, nodes
    return found, nodes


def find_move_index(moves: Moves, move: int) -> int:
    """Where `move` lies in `moves`, which have it."""
    return int(np.flatnonzero(moves == move)[0])


def maybe_swap_sides(moves: Moves, move: int, value: float) -> int:
    """`move`, or to swap sides where that is legal and the turn's best `value` is a disadvantage.

    Who swaps leaves this turn and what comes of it to the opponent.
    """
    swap = int(encode(SWAP_SIDES))
    return swap if value < 0 and swap in moves else move


class TurnPlayer:
    """Strength 2 at the boards of one config."""

    def __init__(self, tables: Tables, weights: Weights = WEIGHTS) -> None:
        self._tables = tables
        self._scratch = new_scratch(tables)
        self._walk = new_turn_search(tables, weights=weights)

    def choose(self, s: Row, moves: Moves, rng: Rng) -> int:
        search_turn(self._tables, s, self._walk, self._scratch, rng, NO_CUTOFF)
        move, value = int(self._walk.end_moves[0]), float(self._walk.end_values[0])
        return find_move_index(moves, maybe_swap_sides(moves, move, value))


_ENDS = 16


class ReplyPlayer:
    """Strength 3 at the boards of one config."""

    def __init__(self, tables: Tables, weights: Weights = WEIGHTS, ends: int = _ENDS) -> None:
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
                value = self._after_reply(own.ends[k], seat, rng, best_value)
            if value > best_value:
                best, best_value = k, value
            if best_value >= WIN:
                break
        return find_move_index(moves, maybe_swap_sides(moves, int(own.end_moves[best]), best_value))

    def _after_reply(self, end: Row, seat: int, rng: Rng, beaten: float) -> float:
        """Points for `seat` after the best reply; some number <= `beaten` if they are not more."""
        t, reply = self._tables, self._reply
        # Between two seats, one's advantage is the other's disadvantage.
        search_turn(t, end, reply, self._scratch, rng, -beaten if t.players == 2 else NO_CUTOFF)
        if t.players > 2:
            return float(evaluate(t, reply.ends[0], seat, reply.weights, reply.scores))
        value = -float(reply.end_values[0])
        return min(value, -value) if end[SWAP] == 1 else value
