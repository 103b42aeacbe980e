"""Run evaluation jobs: load the players, play the match and report progress."""

import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path

import msgspec

from ringrift import builtin
from ringrift.engine.board_sizes import is_large_board
from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.train.base.context import JobContext, ProgressReporter, derive_seed
from ringrift.train.base.model_export import inspect_model_file
from ringrift.train.games.match import Match, play_games, play_match
from ringrift.train.games.match_log import MatchLog, MeteredPlayer
from ringrift.train.games.openings import (
    Opening,
    SearchFunction,
    derive_even_openings,
    derive_openings,
    make_value_function,
    random_openings,
)
from ringrift.train.games.player import NetworkPlayer, Player, ServedPlayer, baseline, match_player
from ringrift.train.games.server_player import ServerPlayer
from ringrift.train.games.timed_player import TimedPlayer
from ringrift.train.inference.autotune import Precision
from ringrift.train.inference.evaluator import Device, Evaluator, load_evaluator
from ringrift.train.inference.serving.client import SharedEvaluator
from ringrift.train.onnx.evaluator import OnnxEvaluator
from ringrift.train.onnx.session import OnnxNetwork
from ringrift.train.onnx.signature import is_onnx_name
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
from ringrift.wire.match_details import MatchDetails

# Larger inference batches use more memory and are no faster on a CPU.
_MAX_SLOTS = 128
# Concurrent games per job. A stopped job loses its unfinished games, so each limit is the smallest
# that keeps the inference backend efficient.
_SERVER_CONCURRENCY, _DEFAULT_CONCURRENCY, _FUSED_CONCURRENCY = 256, 64, 32
_LARGE_BOARD_CONCURRENCY = 8
_OPENING_ALLOWANCE = 32
"""A timed match selects its openings with the search of a default promotion test."""

EvaluatorLoader = Callable[[Weights, int], SearchEvaluator]
"""Function that loads an evaluator, given its weights and batch size."""


def run_evaluation(
    job: EvaluationJob, context: JobContext, networks: EvaluatorLoader | None = None
) -> Finished:
    """Run an evaluation job.

    A stopped match returns its first complete blocks as a partial result. A stopped list of games
    has no result.

    `networks` loads the evaluators. By default, inference runs in this process.

    Raises:
        ValueError: A model or baseline is invalid, or too few openings were found.
    """
    started = context.clock()

    def load_locally(weights: Weights, _slots: int) -> SearchEvaluator:
        return _load_local_evaluator(job, weights, "auto")

    with ExitStack() as stack:
        arena = _Arena(job, context, networks or load_locally, stack)
        if job.games:
            listed = arena.play_listed_games()
            return Finished(result=listed, partial=listed is None)
        match = arena.play_blocks()
    if match is None:
        return Finished(result=None, partial=True)
    if job.details_path is not None:
        Path(job.details_path).write_bytes(msgspec.json.encode(arena.describe(match)))
    done = EvaluationDone(
        opponent=_get_name(job.opponent),
        blocks=match.blocks,
        rotations=match.rotations,
        distinct_openings=match.distinct_openings,
        distinct_games=match.distinct_games,
        seconds=context.clock() - started,
        reverse=job.reverse,
        first_opening=job.first_opening,
        openings=tuple(f"{key:016x}" for key in match.openings),
        finals=tuple(tuple(f"{final:016x}" for final in block) for block in match.finals),
        unbalanced_openings=sum(key in match.unbalanced for key in match.openings),
    )
    return Finished(result=done, partial=len(match.blocks) < job.openings)


class _Arena:
    """The players and progress reporting of one evaluation job."""

    def __init__(
        self, job: EvaluationJob, context: JobContext, load: EvaluatorLoader, stack: ExitStack
    ) -> None:
        self.tables = tables_for(Config.parse(job.config))
        self._job, self._context, self._load = job, context, load
        self._seed, self._started = derive_seed(job.seed or job.run_id, "match"), context.clock()
        self._model_players: list[NetworkPlayer] = []
        self._concurrent_games = 1
        self._server: ServerPlayer | None = None
        self._search_function: SearchFunction | None = None
        self._log = MatchLog(self.tables)
        candidate = self._create_player(self._load_model(job.candidate), job.simulations)
        self._candidate = MeteredPlayer(candidate)
        self._opponent = self._create_opponent(stack)
        self._lone: Player = self._opponent if job.reverse else self._candidate
        self._others: Player = self._candidate if job.reverse else self._opponent
        self._value_function = None
        if job.judge is not None:
            # With float32 on the local CPU, every node and release selects the same openings.
            judge = _load_local_evaluator(job, job.judge, "cpu", "float32")
            self._value_function = make_value_function(self.tables, judge)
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
            on_game=self._log.add,
        )

    def describe(self, match: Match) -> MatchDetails:
        """Return the details of the result of `play_blocks`."""
        job = self._job
        openings = range(match.first_opening, match.first_opening + len(match.blocks))
        names = [job.candidate.sha256, _get_name(job.opponent)][:: -1 if job.reverse else 1]
        return MatchDetails(
            self._log.list_endings(openings),
            self._candidate.times,
            self._opponent.times,
            self._log.build_records(openings, *names) if job.record_games else (),
            0 if self._server is None else self._server.rejected,
            "" if self._server is None else self._server.first_rejection,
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

    def _create_opponent(self, stack: ExitStack) -> MeteredPlayer:
        job = self._job
        if job.opponent_url is not None:
            self._server = stack.enter_context(closing(ServerPlayer(self.tables, job.opponent_url)))
            # A job stops only between rounds, and a slow server would make them long.
            self._concurrent_games = 1
            return MeteredPlayer(self._server, time.perf_counter)
        named = _resolve_opponent(job)
        if isinstance(named, str):
            return MeteredPlayer(baseline(named, self.tables))
        evaluator = self._load_model(named)
        own = job.opponent_simulations
        player = self._create_player(evaluator, job.simulations if own is None else own)
        # The opponent's own search selects the openings, so they are as reproducible as its games.
        if isinstance(player, ServedPlayer):
            self._search_function = player.estimate
        elif job.move_ms is not None and job.judge is None:
            selector = ServedPlayer(self.tables, evaluator, _OPENING_ALLOWANCE, slots=1)
            self._search_function = selector.estimate
        return MeteredPlayer(player)

    @property
    def _slots(self) -> int:
        return min(self._job.openings * self.tables.players, _MAX_SLOTS)

    def _load_model(self, weights: Weights) -> SearchEvaluator:
        # CPU time would not include the work of a GPU.
        if self._job.move_ms is not None or is_onnx_name(weights.path):
            return _load_local_evaluator(self._job, weights, "cpu")
        return self._load(weights, self._slots)

    def _create_player(self, evaluator: SearchEvaluator, simulations: int) -> NetworkPlayer:
        if self._job.move_ms is not None:
            player = TimedPlayer(self.tables, evaluator, self._job.move_ms / 1000)
        else:
            concurrent_games = _choose_concurrency(self._job.config, evaluator)
            # With a CPU opponent's limit, a GPU model would wait for the server with tiny batches.
            self._concurrent_games = max(self._concurrent_games, concurrent_games)
            # Each slot has a search tree, which takes megabytes on a large board.
            slots = min(self._slots, concurrent_games)
            create = ServedPlayer if self._job.served else match_player
            player = create(self.tables, evaluator, simulations, slots=slots)
        self._model_players.append(player)
        return player


def _get_name(player: Weights | str) -> str:
    return player if isinstance(player, str) else player.sha256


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
    if is_onnx_name(path.name):
        return OnnxEvaluator(OnnxNetwork.read(path), tables_for(config))
    return load_evaluator(
        config, path, seed=0, sha256=weights.sha256, precision=precision, device=device
    )
