"""Choose the first turn of a two-player game by comparing whole turns.

Self-play starts most games with random turns, so the value head has seen every first turn, while
the policy has had little reason to prefer one. Tree search follows the policy, and its first turn
scores less than a random one.

The comparison also plays the pie rule. If seat 1 wins with probability v after the first turn, its
opponent takes the better seat, so the first player wins with probability min(v, 1 - v).
"""

import math
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import islice

from ringrift.engine.config import Config
from ringrift.engine.kernels import canonical_hash
from ringrift.engine.kernels.symmetry import symmetries_for
from ringrift.engine.notation import format_move, get_board_name
from ringrift.engine.rng import Rng, randbelow, seed_rng, uniform
from ringrift.engine.state import HAND, SEAT, SWAP, WINNER, Row, Tables, new_state
from ringrift.player.analysis import Analysis, RankedMove
from ringrift.player.options import Deadline, SearchOptions
from ringrift.train.data.replay import Referee
from ringrift.train.games.openings import ValueFunction
from ringrift.train.search.policy import C_VISIT

MAX_TURNS = 1024
"""The most turns to evaluate. This covers all distinct first turns of the small boards."""
TURNS_PER_SIMULATION = 16
"""The default budget of 64 simulations reaches `MAX_TURNS`."""
SEARCHED_TURNS = 4
"""Few, because each turn gets the whole budget, as in seat 2's decision whether to swap."""
MAX_SIMULATIONS_PER_TURN = 512
"""With more, the first turn of level 10 would take several times as long as any other move."""
_NOISE_SCALE = 1 / C_VISIT  # the weight that search gives to noise, relative to values
_BATCH_SIZE = 32  # limits the memory of the input planes and logits on the large boards


@dataclass(frozen=True, slots=True)
class _Turn:
    """A way to finish seat 1's turn: its next move and its last position, without the swap flag."""

    move: int
    end: Row

    def score(self, seat_1_wins: float, *, can_swap: bool) -> float:
        """Return the win probability of the player who makes this turn."""
        if self.end[WINNER] >= 0:  # The game ended before seat 2 could swap.
            return float(self.end[WINNER] == 0)
        return min(seat_1_wins, 1 - seat_1_wins) if can_swap else seat_1_wins


def is_first_turn(t: Tables, row: Row) -> bool:
    """Return whether seat 1 of a two-player game is to act, and seat 2 has placed no ring."""
    return t.players == 2 and row[SEAT] == 0 and row[HAND + 1] == t.rings


def analyze_first_turn(
    referee: Referee,
    row: Row,
    moves: Sequence[int],
    options: SearchOptions,
    *,
    evaluate: ValueFunction,
    search: Callable[[Row, SearchOptions], float],
) -> Analysis:
    """Rank seat 1's moves by the best turns that start with them.

    Args:
        referee: Applies the moves.
        row: The position, with seat 1 to act. If its swap flag is set, even turns are the best.
        moves: The legal moves that the turn may start with.
        options: The search budget, which also limits the number of turns to evaluate.
        evaluate: Selects the best turns without search.
        search: Returns seat 1's win probability after a selected turn.
    """
    options = replace(options, simulations=min(options.simulations, MAX_SIMULATIONS_PER_TURN))
    can_swap = bool(row[SWAP])
    generated = _generate_turns(
        referee, row, moves, seed_rng(0) if options.rng is None else options.rng
    )
    turns = islice(generated, min(MAX_TURNS, TURNS_PER_SIMULATION * options.simulations))
    selected = _select_turns(turns, evaluate, options.deadline, can_swap=can_swap)
    searched = [(turn, search(turn.end, options)) for turn in selected]
    searched.sort(
        key=lambda pair: -pair[0].score(pair[1], can_swap=can_swap) - _draw_noise(options)
    )
    ranked: dict[int, RankedMove] = {}
    for turn, value in searched:
        if turn.move not in ranked:
            text = format_move(referee.tables, row, turn.move)
            score = turn.score(value, can_swap=can_swap)
            ranked[turn.move] = RankedMove(text, score, options.simulations)
    forced = len(referee.legal_moves(row)) == 1
    _, seat_1_wins = searched[0]
    return Analysis(tuple(ranked.values()), (seat_1_wins, 1 - seat_1_wins), forced)


def _draw_noise(options: SearchOptions) -> float:
    if options.rng is None:
        return 0.0
    gumbel = -math.log(-math.log(max(uniform(options.rng), 1e-15)))
    return _NOISE_SCALE * options.temperature * gumbel


def _select_turns(
    turns: Iterator[_Turn], evaluate: ValueFunction, deadline: Deadline, *, can_swap: bool
) -> list[_Turn]:
    scored: list[tuple[float, _Turn]] = []
    while batch := list(islice(turns, _BATCH_SIZE)):
        scored += [(t.score(0, can_swap=can_swap), t) for t in batch if t.end[WINNER] >= 0]
        if running := [turn for turn in batch if turn.end[WINNER] < 0]:
            values = evaluate([turn.end for turn in running])  # seat 2, the mover, comes first
            pairs = zip(running, values[:, 1].tolist(), strict=True)
            scored += [(turn.score(value, can_swap=can_swap), turn) for turn, value in pairs]
        if deadline.has_passed():
            break
    scored.sort(key=lambda pair: -pair[0])
    return [turn for _, turn in scored[:SEARCHED_TURNS]]


def _generate_turns(referee: Referee, row: Row, moves: Sequence[int], rng: Rng) -> Iterator[_Turn]:
    """Yield the turns that are distinct under symmetry, in random order.

    The next moves alternate, so that a prefix covers as many of them as possible. Turns are
    generated lazily, because a large board has thousands, and a custom position can have far more.
    """
    t = referee.tables
    symmetries = symmetries_for(Config(get_board_name(t), t.players))
    spare = new_state(t)
    seen: set[int] = set()

    def shuffle(codes: Sequence[int]) -> list[int]:
        return sorted(codes, key=lambda _: randbelow(rng, 1 << 30))

    def generate_ends(before: Row, move: int) -> Iterator[Row]:
        state = before.copy()
        referee.play(state, move)
        key = int(canonical_hash(t, symmetries, state, spare))
        if key in seen:
            return
        seen.add(key)
        if state[SEAT] == 0:
            for following in shuffle(referee.legal_moves(state).tolist()):
                yield from generate_ends(state, following)
        else:
            state[SWAP] = 0
            yield state

    pending = deque((move, generate_ends(row, move)) for move in shuffle(moves))
    while pending:
        move, ends = pending.popleft()
        if (end := next(ends, None)) is not None:
            yield _Turn(move, end)
            pending.append((move, ends))
