"""Play evaluation matches between two players.

A *block* is one opening played once per seat, with a lone player facing copies of its opponent.
Games in a block are correlated, so the block is the statistical unit. With more than two seats,
either the candidate or its opponent can be the lone player.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from itertools import product
from typing import NamedTuple

from ringrift.engine.kernels import position_hash
from ringrift.engine.rng import Rng, seed_rng
from ringrift.engine.state import SEAT, Moves, Row, Tables
from ringrift.stats.scores import Histogram, Score, build_histogram, check_diversity
from ringrift.train.base.context import derive_seed
from ringrift.train.data.replay import Referee, winning_seat
from ringrift.train.games.match_log import FinishedGame
from ringrift.train.games.openings import (
    Opening,
    SearchFunction,
    ValueFunction,
    derive_even_openings,
    derive_openings,
)
from ringrift.train.games.player import Player, Position, Savings


@dataclass(frozen=True, slots=True)
class Match:
    """The results of consecutive blocks.

    Attributes:
        blocks: The lone player's wins in each block.
        openings: Symmetry-invariant hash of each block's opening.
        finals: Final position hashes, indexed by block and the lone player's seat.
        first_opening: Index of the first block's opening.
        unbalanced: Hashes of the openings that were played although the judge rejected them.
    """

    blocks: tuple[int, ...]
    openings: tuple[int, ...]
    finals: tuple[tuple[int, ...], ...]
    first_opening: int = 0
    unbalanced: frozenset[int] = frozenset()

    @property
    def rotations(self) -> int:
        """The number of games per block."""
        return len(self.finals[0])

    @property
    def histogram(self) -> Histogram:
        return build_histogram(self.blocks, self.rotations)

    @property
    def distinct_openings(self) -> int:
        return len(set(self.openings))

    @property
    def distinct_games(self) -> int:
        """The number of distinct final positions."""
        return len({final for block in self.finals for final in block})

    @property
    def score(self) -> Score:
        return Score(self.histogram, self.distinct_openings, self.distinct_games)

    @property
    def invalid(self) -> str | None:
        """The reason that the match is too repetitive to use, or None."""
        return check_diversity(self.score)


@dataclass(slots=True)
class _Game:
    position: int  # in the list of games to play
    slot: int
    seat: int  # the lone player's seat
    state: Row
    legal: Moves
    rng: Rng
    savings: tuple[Savings, ...]  # by seat
    moves: list[int]
    lone_has_moved: bool = False


def play_match(
    tables: Tables,
    lone: Player,
    others: Player,
    *,
    seed: int,
    openings: int,
    first_opening: int = 0,
    judge: ValueFunction | None = None,
    stopping: Callable[[], bool],
    progress: Callable[[int, int], None],
    on_result: Callable[[bool], None] = lambda won: None,
    concurrent_games: int | None = None,
    keep_partial: bool = False,
    undecided: bool = True,
    search: SearchFunction | None = None,
    on_game: Callable[[FinishedGame], None] = lambda game: None,
) -> Match | None:
    """Play each opening with `lone` in every seat. Games start in the order of their openings.

    A block depends only on the players, seed, judge and opening index, so splitting a match into
    parts does not change the result.

    Args:
        tables: Engine tables for the game configuration.
        lone: The player that takes one seat.
        others: The player that takes the remaining seats.
        seed: Random seed for the openings and games.
        openings: Number of blocks.
        first_opening: Index of the first opening.
        judge: Value function used to skip unbalanced openings.
        stopping: Polled before each round of moves.
        progress: Called with (games finished, decisions made) after each round.
        on_result: Called after each game with whether `lone` won it.
        concurrent_games: Maximum number of games in progress. By default, all games start together.
        keep_partial: If stopped, return the blocks before the first unfinished game. Later blocks
            are discarded even if they are complete, because they favor short games.
        undecided: Skip the openings that the first player can win in one turn.
        search: Selects the openings that are close to even. It replaces `judge` and `undecided`.
        on_game: Called with each finished game.

    Returns:
        The results, or None if `stopping` returned True and no block was kept.

    Raises:
        ValueError: Too few suitable openings were found.
    """
    indices = range(first_opening, first_opening + openings)
    if search is None:
        starts = derive_openings(tables, seed, indices, judge=judge, undecided=undecided)
    else:
        starts = derive_even_openings(tables, seed, indices, search)
    games = list(product(indices, range(tables.players)))
    results = play_games(
        tables,
        lone,
        others,
        starts,
        games,
        seed=seed,
        stopping=stopping,
        progress=progress,
        on_result=on_result,
        concurrent_games=concurrent_games or len(games),
        on_game=on_game,
    )
    complete = len(results) // tables.players
    if complete < openings and not (keep_partial and complete):
        return None
    blocks = [results[at * tables.players : (at + 1) * tables.players] for at in range(complete)]
    return Match(
        tuple(sum(game.won for game in block) for block in blocks),
        tuple(starts[index].key for index in indices[:complete]),
        tuple(tuple(game.final for game in block) for block in blocks),
        first_opening,
        unbalanced=frozenset(each.key for each in starts.values() if each.is_unbalanced),
    )


class GameResult(NamedTuple):
    """Whether the lone player won, and the hash of the final position."""

    won: bool
    final: int


def play_games(
    tables: Tables,
    lone: Player,
    others: Player,
    starts: Mapping[int, Opening],
    games: Sequence[tuple[int, int]],
    *,
    seed: int,
    stopping: Callable[[], bool],
    progress: Callable[[int, int], None],
    on_result: Callable[[bool], None],
    concurrent_games: int,
    on_game: Callable[[FinishedGame], None] = lambda game: None,
) -> list[GameResult]:
    """Play (opening, seat) pairs in order. Return the results before the first unfinished game."""
    referee = Referee(tables)

    def start_game(slot: int, position: int) -> _Game:
        opening, seat = games[position]
        state = starts[opening].start.copy()
        legal, forced = referee.apply_forced_moves(state)
        rng = seed_rng(derive_seed(seed, "game", opening, seat))
        savings = tuple(Savings() for _ in range(tables.players))
        return _Game(position, slot, seat, state, legal, rng, savings, forced)

    waiting = iter(range(len(games)))
    running = list(map(start_game, range(concurrent_games), waiting, strict=False))
    results: dict[int, GameResult] = {}
    decisions = 0
    while running and not stopping():
        decisions += len(running)
        _play_round(referee, running, lone, others)
        for game in running:
            if len(game.legal) == 0:
                won = winning_seat(game.state) == game.seat
                results[game.position] = GameResult(won, _hash_final_position(tables, game))
                on_result(won)
                opening = games[game.position][0]
                start = starts[opening].start
                on_game(FinishedGame(opening, game.seat, start, game.moves, game.state))
        free_slots = [game.slot for game in running if len(game.legal) == 0]
        running = [game for game in running if len(game.legal) > 0]
        running += map(start_game, free_slots, waiting, strict=False)
        progress(len(results), decisions)
    return [results[position] for position in range(running[0].position if running else len(games))]


def _hash_final_position(tables: Tables, game: _Game) -> int:
    """Return the hash by which duplicate games are counted.

    If an opening is won before the later seats move, their rotations are the same game. That does
    not indicate a repetitive match, so each of those rotations gets its own hash.
    """
    final = int(position_hash(tables, game.state))
    return final if game.lone_has_moved else derive_seed(final, game.seat)


def _play_round(referee: Referee, games: list[_Game], lone: Player, others: Player) -> None:
    own = [game for game in games if game.state[SEAT] == game.seat]
    rest = [game for game in games if game.state[SEAT] != game.seat]
    for game in own:
        game.lone_has_moved = True
    for player, due in ((lone, own), (others, rest)):
        positions = [
            Position(
                it.state,
                referee.legal_moves(it.state),
                it.rng,
                it.savings[int(it.state[SEAT])],
                it.slot,
            )
            for it in due
        ]
        moves = player.choose(positions)
        for game, move in zip(due, moves, strict=True):
            game.legal, played = referee.play(game.state, move)
            game.moves += played
