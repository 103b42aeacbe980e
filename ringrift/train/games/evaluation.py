"""Run evaluation jobs: load the players, play the match and report progress."""

from collections.abc import Callable
from pathlib import Path

from ringrift import builtin
from ringrift.engine.board_sizes import is_large_board
from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.train.base.context import JobContext, ProgressReporter, derive_seed
from ringrift.train.base.model_export import inspect_model_file
from ringrift.train.games.match import Match, play_games, play_match
from ringrift.train.games.openings import (
    Opening,
    derive_even_openings,
    derive_openings,
    make_value_function,
    random_openings,
)
from ringrift.train.games.player import NetworkPlayer, Player, ServedPlayer, baseline, match_player
from ringrift.train.inference.autotune import Precision
from ringrift.train.inference.evaluator import Device, Evaluator, load_evaluator
from ringrift.train.inference.serving.client import SharedEvaluator
from ringrift.train.search.search import SearchEvaluator
from ringrift.wire.job import (
    GAMES_UNIT,
    INDEXED_SEED_PREFIX,
    SERVED_SEED_PREFIX,
    UNDECIDED_SEED_PREFIX,
    EvaluationDone,
    EvaluationJob,
    Finished,
    GamesDone,
    Weights,
)

# Larger inference batches use more memory and are no faster on a CPU.
_MAX_SLOTS = 128
# Concurrent games per job. A stopped job loses its unfinished games, so each limit is the smallest
# that keeps the inference backend efficient.
_SERVER_CONCURRENCY, _DEFAULT_CONCURRENCY, _FUSED_CONCURRENCY = 256, 64, 32
_LARGE_BOARD_CONCURRENCY = 8

EvaluatorLoader = Callable[[Weights, int], SearchEvaluator]
"""Function that loads an evaluator, given its weights and batch size."""


def run_evaluation(
    job: EvaluationJob, world: JobContext, networks: EvaluatorLoader | None = None
) -> Finished:
    """Run an evaluation job.

    A stopped match returns its first complete blocks as a partial result. A stopped list of games
    has no result.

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
    match = arena.play_blocks()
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
        unbalanced_openings=sum(key in match.unbalanced for key in match.openings),
    )
    return Finished(result=done, partial=len(match.blocks) < job.openings)


class _Arena:
    """The players and progress reporting of one evaluation job."""

    def __init__(self, job: EvaluationJob, context: JobContext, load: EvaluatorLoader) -> None:
        self.tables = tables_for(Config.parse(job.config))
        self._job, self._context, self._load = job, context, load
        self._seed, self._started = derive_seed(job.seed or job.run_id, "match"), context.clock()
        self._model_players: list[NetworkPlayer] = []
        self._concurrent_games = 1
        candidate = self._create_player(job.candidate, job.simulations)
        named = _resolve_opponent(job)
        opponent = (
            baseline(named, self.tables)
            if isinstance(named, str)
            else self._create_player(named, job.opponent_simulations or job.simulations)
        )
        self._lone: Player = opponent if job.reverse else candidate
        self._others: Player = candidate if job.reverse else opponent
        self._value_function = None
        if job.judge is not None:
            # With float32 on the local CPU, every node and release selects the same openings.
            judge = _load_local_evaluator(job, job.judge, "cpu", "float32")
            self._value_function = make_value_function(self.tables, judge)
        # The opponent's own search selects them, so they are as reproducible as its games.
        self._search_function = opponent.estimate if isinstance(opponent, ServedPlayer) else None
        self._reporter = ProgressReporter(
            context, unit=GAMES_UNIT, total=len(job.games) or job.openings * self.tables.players
        )
        self._candidate_wins = 0

    def play_blocks(self) -> Match | None:
        """Play the job's openings, or fewer if stopped."""
        return play_match(
            self.tables,
            self._lone,
            self._others,
            seed=self._seed,
            openings=self._job.openings,
            first_opening=self._job.first_opening,
            judge=self._value_function,
            stopping=self._context.stopping,
            progress=self._report_progress,
            on_result=self._count_result,
            concurrent_games=self._concurrent_games,
            keep_partial=True,
            undecided=self._job.undecided_openings,
            search=self._search_function,
        )

    def play_listed_games(self) -> GamesDone | None:
        """Play the games that the job lists, or return None if stopped."""
        games = [divmod(game, self.tables.players) for game in self._job.games]
        starts = self._generate_openings([opening for opening, _ in games])
        results = play_games(
            self.tables,
            self._lone,
            self._others,
            starts,
            games,
            seed=self._seed,
            stopping=self._context.stopping,
            progress=self._report_progress,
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

    def _generate_openings(self, indices: list[int]) -> dict[int, Opening]:
        if self._search_function is not None:
            return derive_even_openings(self.tables, self._seed, indices, self._search_function)
        judge = self._value_function
        undecided = self._job.seed.startswith((UNDECIDED_SEED_PREFIX, SERVED_SEED_PREFIX))
        if undecided or self._job.seed.startswith(INDEXED_SEED_PREFIX):
            return derive_openings(
                self.tables, self._seed, indices, judge=judge, undecided=undecided
            )
        starts = random_openings(self.tables, self._seed, max(indices) + 1, judge=judge)
        return dict(enumerate(starts))

    def _report_progress(self, games: int, decisions: int) -> None:
        counters = {
            "decisions": decisions,
            "evaluations": sum(player.evaluations for player in self._model_players),
        }
        # A game on a large board can take a minute, so decisions show progress in between.
        gauges = {"decisions": float(decisions)}
        if games:
            gauges["score"] = self._candidate_wins / games
        self._reporter.report(games, counters, gauges)

    def _count_result(self, lone_won: bool) -> None:
        self._candidate_wins += lone_won != self._job.reverse

    def _create_player(self, weights: Weights, simulations: int) -> NetworkPlayer:
        slots = min(self._job.openings * self.tables.players, _MAX_SLOTS)
        evaluator = self._load(weights, slots)
        concurrent_games = _choose_concurrency(self._job.config, evaluator)
        # With a CPU opponent's limit, a GPU model would wait for the server with tiny batches.
        self._concurrent_games = max(self._concurrent_games, concurrent_games)
        # Each slot has a search tree, which takes megabytes on a large board.
        slots = min(slots, concurrent_games)
        create = ServedPlayer if self._job.served else match_player
        player = create(self.tables, evaluator, simulations, slots=slots)
        self._model_players.append(player)
        return player


def _resolve_opponent(job: EvaluationJob) -> Weights | str:
    """Return the job's opponent, with a built-in model's name replaced by its file."""
    if not isinstance(job.opponent, str) or not job.opponent.startswith(f"{builtin.NAME}-"):
        return job.opponent
    file = inspect_model_file(builtin.get_model_path(job.config))
    if (name := builtin.get_baseline_name(file.sha256)) != job.opponent:
        raise ValueError(
            f"This node's built-in model is {name}, not {job.opponent}. Install the same release "
            "on every node."
        )
    return Weights(file.sha256, str(file.path))


def _choose_concurrency(config: str, evaluator: SearchEvaluator) -> int:
    if isinstance(evaluator, SharedEvaluator):
        return _SERVER_CONCURRENCY
    if is_large_board(config):
        return _LARGE_BOARD_CONCURRENCY
    is_fused = isinstance(evaluator, Evaluator) and evaluator.is_fused
    return _FUSED_CONCURRENCY if is_fused else _DEFAULT_CONCURRENCY


def _load_local_evaluator(
    job: EvaluationJob, weights: Weights, device: Device, precision: Precision = "auto"
) -> SearchEvaluator:
    config, path = Config.parse(job.config), Path(weights.path)
    return load_evaluator(
        config, path, seed=0, sha256=weights.sha256, precision=precision, device=device
    )
