"""Measure self-play's CPU time with and without an inference server, and the server's speed.

The built-in model plays, also through the server, because the cost of the lookahead features
depends on the positions, and an untrained network reaches other positions than a trained one.
"""

import hashlib
import itertools
import math
import time
from collections.abc import Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple, get_args

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from ringrift.builtin import get_model_path
from ringrift.engine.board_sizes import is_large_board
from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.train.base.context import PROGRESS_INTERVAL_S, JobContext, derive_seed
from ringrift.train.base.gpus import assigned_gpus
from ringrift.train.base.header import has_lookahead
from ringrift.train.check.workloads import RunJob
from ringrift.train.data.positions import generate_positions
from ringrift.train.data.shards import GameRecord, read_shard
from ringrift.train.games.batch import UnfinishedGame, write_carry
from ringrift.train.games.selfplay import run_selfplay
from ringrift.train.inference.conversion import upgrade_lookahead
from ringrift.train.inference.serving import socket_name
from ringrift.train.inference.serving.client import SharedEvaluator
from ringrift.train.inference.serving.memory import GROUPS, Hello
from ringrift.train.network import Network, initial_network
from ringrift.train.network.weights import WeightsInfo, save_weights
from ringrift.wire.check import Stage, StageResult
from ringrift.wire.job import (
    ENDLESS_GAMES,
    MIN_SERVER_PARALLEL_GAMES,
    JobLine,
    LookaheadVersion,
    Preset,
    Progress,
    SelfplayJob,
    ShardWritten,
    Weights,
)
from ringrift.wire.presets import LOOKAHEAD_TRUNKS

NEWEST_LOOKAHEAD: Final[LookaheadVersion] = get_args(LookaheadVersion)[-1]
WARMUP_BATCHES = 24
"""These load the kernels, and finish a resumed game's first search, which has no tree to reuse."""
CLIENT_BATCHES = 128
"""Half as many are timed on a large board, where they take longer."""
_CLIENT_COUNTS: Final = (1, 6, 24)
"""The last count submits more than the largest batch, so the next batch is always waiting."""
_TIMING_S = 1.0
_CHOICES_PER_POSITION: Final = 64


class PlayedGames(NamedTuple):
    """The shards of a self-play job, its number of evaluated positions, and each one's CPU time."""

    shards: tuple[ShardWritten, ...]
    positions: int
    position_s: float

    def read(self) -> list[GameRecord]:
        """Return the games."""
        return [game for it in self.shards for game in read_shard(Path(it.path), it.sha256)[1]]


class JobMeter:
    """Records a job's CPU time after each batch.

    Args:
        max_batches: The number of batches after which the job is stopped.

    Attributes:
        context: The job's context. Its clock advances with each reading, so every report is due.
        readings: Each progress report, with the CPU time of the job's thread.
        shards: The shards that the job wrote.
    """

    def __init__(self, max_batches: float = math.inf) -> None:
        self.readings: list[tuple[Progress, float]] = []
        self.shards: list[ShardWritten] = []
        clock = itertools.count(0.0, PROGRESS_INTERVAL_S).__next__
        self.context = JobContext(clock, self._record, lambda: len(self.readings) >= max_batches)

    def _record(self, line: JobLine) -> None:
        if isinstance(line, Progress):
            self.readings.append((line, time.thread_time()))
        elif isinstance(line, ShardWritten):
            self.shards.append(line)

    def summarize_selfplay(self) -> PlayedGames:
        """Return the result of a self-play job. The time excludes `WARMUP_BATCHES`."""
        if len(self.readings) <= WARMUP_BATCHES + 1:
            raise ValueError("self-play ended too early to be measured; play more games")
        first, started_s = self.readings[WARMUP_BATCHES]
        last, ended_s = self.readings[-1]
        positions = int(last.metrics["evaluations"])
        position_s = (ended_s - started_s) / (positions - first.metrics["evaluations"])
        return PlayedGames(tuple(self.shards), positions, position_s)


def find_builtin_weights(config: str) -> Weights:
    """Return a reference to a game configuration's built-in model."""
    path = get_model_path(config)
    return Weights(hashlib.sha256(path.read_bytes()).hexdigest(), str(path))


def build_gpu_network(config: Config, preset: str) -> Network:
    """Return an untrained network with the inputs that a node gives it after long training."""
    inputs = {"outlook": True} if preset in LOOKAHEAD_TRUNKS else {}
    return upgrade_lookahead(initial_network(config, 0, preset, **inputs), NEWEST_LOOKAHEAD)


def measure_cpu_selfplay(job: SelfplayJob, run_job: RunJob) -> PlayedGames:
    """Play the job's games to their ends with the built-in model, as a node without a GPU does."""
    meter = JobMeter()
    run_job(replace(job, weights=find_builtin_weights(job.config)), meter.context)
    return meter.summarize_selfplay()


def build_hello(job: SelfplayJob, weights: Weights | None = None) -> Hello:
    """Return the job's handshake with the inference server, by default for the built-in model."""
    weights = weights or find_builtin_weights(job.config)
    rows = math.ceil(max(job.parallel_games, MIN_SERVER_PARALLEL_GAMES) / GROUPS)
    return Hello(job.config, rows, weights, 0, packed=has_lookahead(Path(weights.path)))


def measure_client(job: SelfplayJob, client: SharedEvaluator, games: Sequence[GameRecord]) -> float:
    """Return the CPU seconds per position of self-play through an inference server.

    Play continues from all phases of `games`. Starting from empty boards, a client would need
    minutes to reach the late positions of a large board.

    Args:
        job: The settings of self-play.
        client: A connection that was opened with `build_hello(job)`.
        games: Finished games of the built-in model.
    """
    slots = sum(len(buffer.planes) for buffer in client.desks)
    meter = JobMeter(WARMUP_BATCHES + CLIENT_BATCHES // (2 if is_large_board(job.config) else 1))
    with TemporaryDirectory(dir=job.out_dir) as directory:
        carry = Path(directory, "games.carry")
        write_carry(carry, job.config, sample_unfinished_games(games, slots))
        resumed = replace(
            job,
            weights=find_builtin_weights(job.config),
            games=ENDLESS_GAMES,
            parallel_games=slots,
            out_dir=directory,
            carry=str(carry),
        )
        run_selfplay(resumed, client, meter.context)
    return meter.summarize_selfplay().position_s


def sample_unfinished_games(games: Sequence[GameRecord], count: int) -> list[UnfinishedGame]:
    """Cut games at random moves, each as likely as a long-running job is to be searching it."""
    cuts = [(game, at) for game in games for at, row in enumerate(game.rows) if row.part == 0]
    weights = np.array([1 + game.rows[at].simulations for game, at in cuts])
    chosen: list[int] = (
        np.random.default_rng(0)
        .choice(len(cuts), count, replace=len(cuts) < count, p=weights / weights.sum())
        .tolist()
    )
    return [
        UnfinishedGame(
            opened=number,
            moves=game.moves[: game.rows[at].step],
            rows=game.rows[:at],
            models=game.models,
            opening_turns=game.opening_turns or 0,
            opponent=None,
            seed=derive_seed("seed", number),
            rng=derive_seed("rng", number),
        )
        for number, (game, at) in enumerate(cuts[index] for index in chosen)
    ]


class _RepeatingClient(SharedEvaluator):
    """A client that submits the same positions repeatedly, so one core can saturate a server."""

    def __init__(self, path: Path, hello: Hello, planes: NDArray[np.float32]) -> None:
        super().__init__(path, hello)
        actions = tables_for(Config.parse(hello.config)).actions
        wanted = np.arange(0, len(planes) * actions, max(1, actions // _CHOICES_PER_POSITION))
        self._request = len(planes), len(wanted)
        for group, buffer in enumerate(self.desks):
            assert buffer.wanted is not None
            buffer.planes[:] = planes
            buffer.wanted[: len(wanted)] = wanted
            self.submit(group)
            self.answer(group)
        self._lookahead = None  # The features stay in the shared memory.

    def submit(self, group: int) -> None:
        self.ask(group, *self._request)


def measure_server(job: SelfplayJob, preset: Preset, socket: Path) -> float:
    """Return the seconds per position of an inference server that never waits for its clients."""
    config = Config.parse(job.config)
    network = build_gpu_network(config, preset)
    info = WeightsInfo(
        config=job.config, architecture=network.architecture, parent=None, run_id=job.run_id
    )
    best_s = math.inf
    with TemporaryDirectory(dir=job.out_dir) as directory, ExitStack() as stack:
        file = save_weights(Path(directory).absolute(), network, info)
        hello = build_hello(job, Weights(file.sha256, str(file.path)))
        planes = generate_positions(config, hello.rows).numpy()
        clients: list[_RepeatingClient] = []
        for count in _CLIENT_COUNTS:
            if clients and count * GROUPS * hello.rows * best_s > _TIMING_S:
                break  # So slow a device is already saturated.
            while len(clients) < count:
                client = _RepeatingClient(socket, hello, planes)
                clients.append(stack.enter_context(closing(client)))
            for _ in range(2):  # The first run also captures the graphs of new batch sizes.
                best_s = min(best_s, _time_requests(clients) / hello.rows)
    return best_s


def _time_requests(clients: Sequence[_RepeatingClient]) -> float:
    """Keep every group of every client queued, and return the seconds per request."""
    groups = list(itertools.product(clients, range(GROUPS)))
    started = time.perf_counter()
    for client, group in groups:
        client.submit(group)
    rounds = 0
    is_last = False
    while not is_last:
        is_last = time.perf_counter() - started >= _TIMING_S
        for client, group in groups:
            client.answer(group)
            if not is_last:
                client.submit(group)
        rounds += 1
    return (time.perf_counter() - started) / (rounds * len(groups))


def measure_stage(stage: Stage, job: SelfplayJob, preset: Preset, run_job: RunJob) -> StageResult:
    """Run one of `THROUGHPUT_STAGES` in a job process."""
    if stage == "cpu_selfplay":
        played = measure_cpu_selfplay(job, run_job)
        per_game = played.positions / job.games
        return StageResult(stage, position_s=played.position_s, positions_per_game=per_game)
    socket = Path("..", socket_name(assigned_gpus()[0]))
    if stage == "server_speed":
        return StageResult(stage, position_s=measure_server(job, preset, socket))
    # The stage `cpu_selfplay` has left its games, unless it failed.
    games = [game for path in Path(job.out_dir).glob("*.shard") for game in read_shard(path)[1]]
    games = games or measure_cpu_selfplay(job, run_job).read()
    with closing(SharedEvaluator(socket, build_hello(job))) as client:
        return StageResult(stage, position_s=measure_client(job, client, games))
