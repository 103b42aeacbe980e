"""Play evaluation matches between two players.

A *block* is one opening played once per seat, with a lone player facing copies of its opponent.
Games in a block are correlated, so the block is the statistical unit. With more than two seats,
either the candidate or its opponent can be the lone player.

Players use no noise, so diversity comes from the openings. These consist of seeded random turns,
are distinct under board symmetry, and can be filtered for balance by a model (the `judge`). The
k-th opening of a seed does not depend on how many openings are requested.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import count as numbers
from itertools import islice, product
from pathlib import Path
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.config import Config
from ringrift.engine.kernels import canonical_hash, new_scratch, position_hash
from ringrift.engine.kernels.encoding import write_batch
from ringrift.engine.kernels.symmetry import symmetries_for
from ringrift.engine.notation import get_board_name
from ringrift.engine.rng import Rng, randbelow, seed_rng
from ringrift.engine.state import SEAT, Moves, Row, Tables, new_state, tables_for
from ringrift.train.base.boards import is_large_board
from ringrift.train.base.context import JobContext, ProgressReporter, derive_seed
from ringrift.train.data.replay import Referee, play_random_turns, winning_seat
from ringrift.train.games.player import NetworkPlayer, Player, Position, baseline, match_player
from ringrift.train.inference.evaluator import Device, Evaluator, load_evaluator
from ringrift.train.inference.serving.client import SharedEvaluator
from ringrift.train.search.search import SearchEvaluator
from ringrift.train.search.tree import WIN_SHARE
from ringrift.train.stats.promotion import SequentialTest, find_stopping_point
from ringrift.train.stats.rating import Histogram, Score, build_histogram, check_diversity
from ringrift.wire.job import (
    GAMES_UNIT,
    EvaluationDone,
    EvaluationJob,
    Finished,
    GamesDone,
    Weights,
)

ValueFunction = Callable[[Sequence[Row]], NDArray[np.float32]]
"""Function from B states to utilities [B, players], relative to the player to move."""

MAX_OPENING_IMBALANCE = 0.3
"""Maximum difference between any seat's utility and `even_utility` in an accepted opening."""

_MAX_OPENING_TURNS = 3
_ATTEMPTS_PER_OPENING = 50
# Openings are evaluated in fixed batches. Model outputs vary slightly with the batch size, which
# could otherwise change which openings are kept.
_OPENING_BATCH_SIZE = 64
# Larger inference batches use more memory and are no faster on a CPU.
_MAX_SLOTS = 128
# Number of games between checks of the sequential test. A lower value shrinks inference batches,
# and a higher value wastes games after the test has stopped.
_GAMES_PER_CHUNK = 64
# Concurrent games per job. A stopped job loses its unfinished games, so each limit is the smallest
# that keeps the inference backend efficient.
_SERVER_CONCURRENCY, _DEFAULT_CONCURRENCY, _FUSED_CONCURRENCY = 256, 64, 32
_LARGE_BOARD_CONCURRENCY = 8


@dataclass(frozen=True, slots=True)
class Opening:
    """A starting position and its symmetry-invariant hash."""

    start: Row
    key: int


def make_value_function(tables: Tables, evaluator: SearchEvaluator) -> ValueFunction:
    """Return a function that evaluates positions with a model, without search."""

    scratch = new_scratch(tables)

    def evaluate(states: Sequence[Row]) -> NDArray[np.float32]:
        shape = (len(states), tables.planes, tables.height, tables.width)
        planes = np.zeros(shape, dtype=np.float32)
        write_batch(tables, np.stack(states), planes, scratch)
        return evaluator.evaluate(planes)[1]

    return evaluate


def even_utility(players: int) -> float:
    """Return each seat's utility in a balanced position: 0.5, or 0.8 / n + 0.1 for n >= 3."""
    return 0.5 if players == 2 else WIN_SHARE / players + (1 - WIN_SHARE) / 2


def random_openings(
    tables: Tables, seed: int, count: int, *, first: int = 0, judge: ValueFunction | None = None
) -> list[Opening]:
    """Generate `count` openings of 1 to 3 random turns per seat, starting at index `first`.

    If `judge` is given, unbalanced openings are skipped.

    Raises:
        ValueError: Too few suitable openings were found.
    """
    limit = (first + count) * _ATTEMPTS_PER_OPENING
    found = list(islice(_generate_openings(tables, seed, judge, limit), first + count))
    if len(found) < first + count:
        kept = "distinct" if judge is None else "distinct, balanced"
        raise ValueError(
            f"Found only {len(found)} of {first + count} {kept} openings in {limit} attempts."
        )
    return found[first:]


def _generate_openings(
    tables: Tables, seed: int, judge: ValueFunction | None, limit: int
) -> Iterator[Opening]:
    referee = Referee(tables)
    symmetries, spare = (
        symmetries_for(Config(get_board_name(tables), tables.players)),
        new_state(tables),
    )
    seen: set[int] = set()
    for begin in numbers(0, _OPENING_BATCH_SIZE):
        if begin >= limit:
            return
        fresh: list[Opening] = []
        for attempt in range(begin, begin + _OPENING_BATCH_SIZE):
            rng, start = seed_rng(derive_seed(seed, "opening", attempt)), new_state(tables)
            turns = (1 + randbelow(rng, _MAX_OPENING_TURNS)) * tables.players
            if len(play_random_turns(referee, start, turns, rng)[0]) == 0:
                continue  # the game ended during the opening
            key = int(canonical_hash(tables, symmetries, start, spare))
            if key not in seen:
                seen.add(key)
                fresh.append(Opening(start, key))
        yield from (
            fresh if judge is None or not fresh else _filter_balanced(fresh, judge, tables.players)
        )


def _filter_balanced(openings: list[Opening], judge: ValueFunction, players: int) -> list[Opening]:
    edges = np.abs(judge([opening.start for opening in openings]) - even_utility(players))
    kept = edges.max(axis=1) <= MAX_OPENING_IMBALANCE
    return [opening for opening, even in zip(openings, kept.tolist(), strict=True) if even]


@dataclass(frozen=True, slots=True)
class Match:
    """The results of consecutive blocks.

    Attributes:
        blocks: The lone player's wins in each block.
        openings: Symmetry-invariant hash of each block's opening.
        finals: Final position hashes, indexed by block and the lone player's seat.
        first_opening: Index of the first block's opening.
        early: Whether early stopping was enabled, which biases the score away from even.
    """

    blocks: tuple[int, ...]
    openings: tuple[int, ...]
    finals: tuple[tuple[int, ...], ...]
    first_opening: int = 0
    early: bool = False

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

    def truncate(self, blocks: int) -> "Match":
        return replace(
            self,
            blocks=self.blocks[:blocks],
            openings=self.openings[:blocks],
            finals=self.finals[:blocks],
        )


def merge_matches(parts: Sequence[Match]) -> Match:
    """Merge consecutive parts of a match. Raise ValueError if there are none or there is a gap."""
    if not parts:
        raise ValueError("A match must have at least one part.")
    due = parts[0].first_opening
    for part in parts:
        if part.first_opening != due:
            raise ValueError(
                f"Expected a part starting at opening {due}, got {part.first_opening}."
            )
        due += len(part.blocks)
    return Match(
        tuple(wins for part in parts for wins in part.blocks),
        tuple(key for part in parts for key in part.openings),
        tuple(block for part in parts for block in part.finals),
        parts[0].first_opening,
        any(part.early for part in parts),
    )


@dataclass(slots=True)
class _Game:
    position: int  # in the list of games to play
    seat: int  # the lone player's seat
    state: Row
    legal: Moves
    rng: Rng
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
            are discarded even if they are complete, because they favour short games.

    Returns:
        The results, or None if `stopping` returned True and no block was kept.

    Raises:
        ValueError: Too few suitable openings were found.
    """
    starts = random_openings(tables, seed, openings, first=first_opening, judge=judge)
    games = list(product(range(first_opening, first_opening + openings), range(tables.players)))
    results = _play_games(
        tables,
        lone,
        others,
        dict(enumerate(starts, first_opening)),
        games,
        seed=seed,
        stopping=stopping,
        progress=progress,
        on_result=on_result,
        concurrent_games=concurrent_games or len(games),
    )
    complete = len(results) // tables.players
    if complete < openings and not (keep_partial and complete):
        return None
    blocks = [results[at * tables.players : (at + 1) * tables.players] for at in range(complete)]
    return Match(
        tuple(sum(game.won for game in block) for block in blocks),
        tuple(opening.key for opening in starts[:complete]),
        tuple(tuple(game.final for game in block) for block in blocks),
        first_opening,
    )


class _GameResult(NamedTuple):
    won: bool
    final: int


def _play_games(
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
) -> list[_GameResult]:
    """Play (opening, seat) pairs in order. Return the results before the first unfinished game."""
    referee = Referee(tables)

    def start_game(position: int) -> _Game:
        opening, seat = games[position]
        state = starts[opening].start.copy()
        legal, _ = referee.apply_forced_moves(state)
        return _Game(
            position, seat, state, legal, seed_rng(derive_seed(seed, "game", opening, seat))
        )

    waiting = map(start_game, range(len(games)))
    running = list(islice(waiting, concurrent_games))
    results: dict[int, _GameResult] = {}
    decisions = 0
    while running and not stopping():
        decisions += len(running)
        _play_round(referee, running, lone, others)
        for game in running:
            if len(game.legal) == 0:
                won = winning_seat(game.state) == game.seat
                results[game.position] = _GameResult(won, _hash_final_position(tables, game))
                on_result(won)
        running = [game for game in running if len(game.legal) > 0]
        running += islice(waiting, concurrent_games - len(running))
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
            Position(game.state, referee.legal_moves(game.state), game.rng) for game in due
        ]
        moves = player.choose(positions)
        for game, move in zip(due, moves, strict=True):
            game.legal, _ = referee.play(game.state, move)


EvaluatorLoader = Callable[[Weights, int], SearchEvaluator]
"""Function that loads an evaluator, given its weights and batch size."""


def run_evaluation(
    job: EvaluationJob, world: JobContext, networks: EvaluatorLoader | None = None
) -> Finished:
    """Run an evaluation job.

    A stopped fixed-length match returns its first complete blocks as a partial result. A stopped
    sequential match or list of games has no result.

    `networks` loads the evaluators. By default, inference runs in this process.

    Raises:
        ValueError: A model or baseline is invalid, or too few openings were found.
    """
    started = world.clock()
    arena = _Arena(
        job, world, networks or (lambda weights, _: _load_local_evaluator(job, weights, "auto"))
    )
    if job.games:
        listed = arena.play_listed_games()
        return Finished(result=listed, partial=listed is None)
    if job.error is None:
        match, verdict = arena.play_blocks(0, job.openings), None
    else:
        match, verdict = _play_sequential_match(
            arena, job.openings, SequentialTest(error=job.error)
        )
    if match is None:
        return Finished(result=None, partial=True)
    done = EvaluationDone(
        opponent=job.opponent if isinstance(job.opponent, str) else job.opponent.sha256,
        blocks=match.blocks,
        rotations=match.rotations,
        distinct_openings=match.distinct_openings,
        distinct_games=match.distinct_games,
        seconds=world.clock() - started,
        reverse=job.reverse,
        first_opening=job.first_opening,
        openings=tuple(f"{key:016x}" for key in match.openings),
        finals=tuple(tuple(f"{final:016x}" for final in block) for block in match.finals),
        early=match.early,
        verdict=verdict,
    )
    return Finished(result=done, partial=job.error is None and len(match.blocks) < job.openings)


class _Arena:
    """The players and progress reporting of one evaluation job."""

    def __init__(self, job: EvaluationJob, context: JobContext, load: EvaluatorLoader) -> None:
        self.tables = tables_for(Config.parse(job.config))
        self._job, self._context, self._load = job, context, load
        self._seed, self._started = derive_seed(job.seed or job.run_id, "match"), context.clock()
        self._model_players: list[NetworkPlayer] = []
        self._concurrent_games = _SERVER_CONCURRENCY
        candidate = self._create_player(job.candidate)
        opponent = (
            baseline(job.opponent, self.tables)
            if isinstance(job.opponent, str)
            else self._create_player(job.opponent)
        )
        self._lone: Player = opponent if job.reverse else candidate
        self._others: Player = candidate if job.reverse else opponent
        # Always use the local CPU, so that every node playing this match selects the same openings.
        self._value_function = (
            None
            if job.judge is None
            else make_value_function(self.tables, _load_local_evaluator(job, job.judge, "cpu"))
        )
        self._reporter = ProgressReporter(
            context, unit=GAMES_UNIT, total=len(job.games) or job.openings * self.tables.players
        )
        self._games = self._decisions = self._candidate_wins = 0

    def play_blocks(self, first: int, openings: int) -> Match | None:
        """Play `openings` blocks from offset `first` in the job, or fewer if stopped."""
        return play_match(
            self.tables,
            self._lone,
            self._others,
            seed=self._seed,
            openings=openings,
            first_opening=self._job.first_opening + first,
            judge=self._value_function,
            stopping=self._context.stopping,
            progress=partial(self._report_progress, self._games, self._decisions),
            on_result=self._count_result,
            concurrent_games=self._concurrent_games,
            keep_partial=self._job.error is None,
        )

    def play_listed_games(self) -> GamesDone | None:
        """Play the games that the job lists, or return None if stopped."""
        games = [divmod(game, self.tables.players) for game in self._job.games]
        starts = random_openings(
            self.tables, self._seed, max(games)[0] + 1, judge=self._value_function
        )
        results = _play_games(
            self.tables,
            self._lone,
            self._others,
            dict(enumerate(starts)),
            games,
            seed=self._seed,
            stopping=self._context.stopping,
            progress=partial(self._report_progress, 0, 0),
            on_result=self._count_result,
            concurrent_games=self._concurrent_games,
        )
        if len(results) < len(games):
            return None
        return GamesDone(
            wins=tuple(result.won != self._job.reverse for result in results),
            distinct_openings=len({starts[opening].key for opening, _ in games}),
            distinct_games=len({result.final for result in results}),
            seconds=self._context.clock() - self._started,
        )

    def _report_progress(
        self, earlier_games: int, earlier_decisions: int, games: int, decisions: int
    ) -> None:
        self._games, self._decisions = earlier_games + games, earlier_decisions + decisions
        counters = {
            "decisions": self._decisions,
            "evaluations": sum(player.evaluations for player in self._model_players),
        }
        # A game on a large board can take a minute, so decisions show progress in between.
        gauges = {"decisions": float(self._decisions)}
        if self._games:
            gauges["score"] = self._candidate_wins / self._games
        self._reporter.report(self._games, counters, gauges)

    def _count_result(self, lone_won: bool) -> None:
        self._candidate_wins += lone_won != self._job.reverse

    def _create_player(self, weights: Weights) -> NetworkPlayer:
        slots = min(self._job.openings * self.tables.players, _MAX_SLOTS)
        evaluator = self._load(weights, slots)
        concurrent_games = _choose_concurrency(self._job.config, evaluator)
        self._concurrent_games = min(self._concurrent_games, concurrent_games)
        # Each slot has a search tree, which takes megabytes on a large board.
        slots = min(slots, concurrent_games)
        player = match_player(self.tables, evaluator, self._job.simulations, slots=slots)
        self._model_players.append(player)
        return player


def _choose_concurrency(config: str, evaluator: SearchEvaluator) -> int:
    if isinstance(evaluator, SharedEvaluator):
        return _SERVER_CONCURRENCY
    if is_large_board(config):
        return _LARGE_BOARD_CONCURRENCY
    is_fused = isinstance(evaluator, Evaluator) and evaluator.is_fused
    return _FUSED_CONCURRENCY if is_fused else _DEFAULT_CONCURRENCY


def _load_local_evaluator(job: EvaluationJob, weights: Weights, device: Device) -> SearchEvaluator:
    config, path = Config.parse(job.config), Path(weights.path)
    return load_evaluator(config, path, seed=0, sha256=weights.sha256, device=device)


def _play_sequential_match(
    arena: _Arena, max_openings: int, test: SequentialTest
) -> tuple[Match | None, str]:
    """Play until the test stops or `max_openings` is reached. Return (match, verdict)."""
    seats = arena.tables.players
    max_openings = min(max_openings, test.max_blocks(seats))
    parts: list[Match] = []
    played, verdict = 0, "continue"
    while verdict == "continue" and played < max_openings:
        part = arena.play_blocks(
            played, min(max(1, _GAMES_PER_CHUNK // seats), max_openings - played)
        )
        if part is None:
            return None, verdict
        parts.append(part)
        played += len(part.blocks)
        counted, result = find_stopping_point(merge_matches(parts).blocks, seats, test)
        verdict = result.verdict
        if verdict != "continue":
            return replace(merge_matches(parts).truncate(counted), early=True), verdict
    return replace(merge_matches(parts), early=True), verdict
