"""Play the pie rule, which tree search cannot do because it values seats and not players.

If seat 1 wins with probability v after the first turn, its opponent takes the better seat, so the
first player wins with probability min(v, 1 - v). The best first turn is the most even one. The
policy proposes the strongest moves instead, so whole turns are compared by their values.
"""

from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import islice

from ringrift.engine.config import Config
from ringrift.engine.kernels import canonical_hash
from ringrift.engine.kernels.symmetry import symmetries_for
from ringrift.engine.notation import format_move, get_board_name
from ringrift.engine.rng import Rng, randbelow, seed_rng
from ringrift.engine.state import SEAT, SWAP, WINNER, Row, new_state
from ringrift.player.analysis import Analysis, RankedMove
from ringrift.train.data.replay import Referee
from ringrift.train.games.openings import ValueFunction

SWAP_MOVE = "swap_sides"

MAX_TURNS = 1024
"""The most turns to evaluate. This covers all distinct first turns of the small boards."""
TURNS_PER_SIMULATION = 16
"""The default budget of 64 simulations reaches `MAX_TURNS`."""
SEARCHED_TURNS = 4
"""Few, because each turn gets the whole budget, as in seat 2's decision whether to swap."""
_BATCH_SIZE = 32  # limits the memory of the input planes and logits on the large boards


@dataclass(frozen=True, slots=True)
class _Turn:
    """A way to finish seat 1's turn: its next move and its last position, without the swap flag."""

    move: int
    end: Row

    def score(self, seat_1_wins: float) -> float:
        """Return the win probability of the player who makes this turn."""
        if self.end[WINNER] >= 0:  # The game ended before seat 2 could swap.
            return float(self.end[WINNER] == 0)
        return min(seat_1_wins, 1 - seat_1_wins)


def add_swap(analysis: Analysis, seat_1_wins: float) -> Analysis:
    """Add the pie rule's move, which gives the player in seat 2 the chances of seat 1."""
    swap = RankedMove(SWAP_MOVE, seat_1_wins, analysis.moves[0].visits)
    if seat_1_wins > 0.5:
        return Analysis((swap, *analysis.moves), (seat_1_wins, 1 - seat_1_wins), forced=False)
    return Analysis((*analysis.moves, swap), analysis.win_probabilities, forced=False)


def analyze_first_turn(
    referee: Referee,
    row: Row,
    simulations: int,
    rng: Rng | None,
    *,
    evaluate: ValueFunction,
    search: Callable[[Row, int], float],
) -> Analysis:
    """Rank seat 1's moves in a turn after which seat 2 may swap sides.

    Args:
        referee: Applies the moves.
        row: The position, with seat 1 to act and the swap flag set.
        simulations: The search budget, which also limits the number of turns to evaluate.
        rng: Varies the sample of turns. None uses a fixed sample.
        evaluate: Selects the most even turns without search.
        search: Returns seat 1's win probability after a selected turn, given a budget.
    """
    generated = _generate_turns(referee, row, seed_rng(0) if rng is None else rng)
    turns = list(islice(generated, min(MAX_TURNS, TURNS_PER_SIMULATION * simulations)))
    selected = _select_even_turns(turns, evaluate)
    searched = [(turn, search(turn.end, simulations)) for turn in selected]
    searched.sort(key=lambda pair: -pair[0].score(pair[1]))
    moves: dict[int, RankedMove] = {}
    for turn, value in searched:
        if turn.move not in moves:
            text = format_move(referee.tables, row, turn.move)
            moves[turn.move] = RankedMove(text, turn.score(value), simulations)
    forced = len(referee.legal_moves(row)) == 1
    _, seat_1_wins = searched[0]
    return Analysis(tuple(moves.values()), (seat_1_wins, 1 - seat_1_wins), forced)


def _select_even_turns(turns: list[_Turn], evaluate: ValueFunction) -> list[_Turn]:
    running = [turn for turn in turns if turn.end[WINNER] < 0]
    scored = [(turn.score(0), turn) for turn in turns if turn.end[WINNER] >= 0]
    for first in range(0, len(running), _BATCH_SIZE):
        batch = running[first : first + _BATCH_SIZE]
        values = evaluate([turn.end for turn in batch])  # seat 2, the mover, comes first
        scored += [(t.score(v), t) for t, v in zip(batch, values[:, 1].tolist(), strict=True)]
    scored.sort(key=lambda pair: -pair[0])
    return [turn for _, turn in scored[:SEARCHED_TURNS]]


def _generate_turns(referee: Referee, row: Row, rng: Rng) -> Iterator[_Turn]:
    """Yield the turns that are distinct under symmetry, in random order.

    The next moves alternate, so that a prefix covers as many of them as possible. Turns are
    generated lazily, because a large board has thousands, and a custom position can have far more.
    """
    t = referee.tables
    symmetries = symmetries_for(Config(get_board_name(t), t.players))
    spare = new_state(t)
    seen: set[int] = set()

    def shuffle_moves(state: Row) -> list[int]:
        return sorted(referee.legal_moves(state).tolist(), key=lambda _: randbelow(rng, 1 << 30))

    def generate_ends(before: Row, move: int) -> Iterator[Row]:
        state = before.copy()
        referee.play(state, move)
        key = int(canonical_hash(t, symmetries, state, spare))
        if key in seen:
            return
        seen.add(key)
        if state[SEAT] == 0:
            for following in shuffle_moves(state):
                yield from generate_ends(state, following)
        else:
            state[SWAP] = 0
            yield state

    pending = deque((move, generate_ends(row, move)) for move in shuffle_moves(row))
    while pending:
        move, ends = pending.popleft()
        if (end := next(ends, None)) is not None:
            yield _Turn(move, end)
            pending.append((move, ends))
