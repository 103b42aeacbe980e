"""Measure the CPU costs of the modeled hardware, and derive the cores that an H100 needs.

    python -m benchmarks.simulator_costs [CONFIG ...] [--scale 1]

Prints definitions for `ringrift/sim/pipeline/hardware/costs.py`, and the sizing table of the
GPU guide. The built-in models play with a node's default settings, as in `ringrift doctor gpu`.
The inference server runs on the CPU, and its time is not counted. The GPU's times are estimates,
which are copied from `costs.py`. Startup times and `GPU_STEP_S` are assumptions, and not printed.
"""

import argparse
import math
import socket
import sys
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from pathlib import Path
from statistics import mean
from typing import NamedTuple
from unittest.mock import patch

import numpy as np
import torch
from msgspec.structs import replace
from torch import Tensor

from benchmarks.inference import BATCH, time_calls
from ringrift.doctor.gpu_worth import GpuSupply
from ringrift.engine.config import Config
from ringrift.node.runtime.speed import measure_core_gflops
from ringrift.node.worker.gpu_diagnosis import build_sample_job
from ringrift.settings.schema import PipelineSettings
from ringrift.sim.pipeline.hardware import costs
from ringrift.train.base.process import retain_freed_memory
from ringrift.train.check import throughput
from ringrift.train.check.throughput import JobMeter, PlayedGames
from ringrift.train.data.batches import prepare_for_gpu
from ringrift.train.data.loader import BatchLoader, BatchPlan
from ringrift.train.data.positions import generate_positions
from ringrift.train.data.sample_cache import export_shard
from ringrift.train.data.shards import GameRecord
from ringrift.train.data.window import open_window
from ringrift.train.inference.evaluator import Evaluator, load_evaluator
from ringrift.train.inference.serving.batching import BatchingPolicy
from ringrift.train.inference.serving.client import ServerLostError, SharedEvaluator
from ringrift.train.inference.serving.memory import Hello
from ringrift.train.inference.serving.server import InferenceServer
from ringrift.train.job import run_job
from ringrift.train.runner.precompile import ALL, compile_kernels
from ringrift.wire.job import SAMPLES_UNIT, SelfplayJob, TrainingJob, Weights

PIPELINE = PipelineSettings()
SERVER_IDLE_S = 60.0
GUIDE_CORES = 16
"""The cores of the simulator's `h100` host."""


class Measurement(NamedTuple):
    """A configuration's costs, and the rest of a client's microseconds beside `lookahead_us`."""

    game: costs.GameCost
    search_us: float


class TimedClient(SharedEvaluator):
    """A client that adds up the CPU time of its requests, which is spent on lookahead features."""

    request_s = 0.0
    positions = 0

    def ask(self, group: int, rows: int, wanted: int) -> None:
        started = time.thread_time()
        super().ask(group, rows, wanted)
        self.request_s += time.thread_time() - started
        self.positions += rows


class WantedLogits:
    """A model for a server on the CPU. Computing every logit would take most of this benchmark."""

    def __init__(self, hello: Hello) -> None:
        assert hello.weights is not None
        config = Config.parse(hello.config)
        self._evaluator = load_evaluator(config, Path(hello.weights.path), seed=0, device="cpu")
        self.architecture = self._evaluator.architecture

    def start(self, given: Sequence[Tensor], wanted: Tensor) -> Callable[[], tuple[Tensor, Tensor]]:
        shape = self.architecture.planes, self.architecture.height, self.architecture.width
        planes = torch.cat([packed[:, : math.prod(shape)] for packed in given]).view(-1, *shape)
        logits, values = self._evaluator.evaluate_wanted(planes.numpy(), wanted.numpy())
        return lambda: (torch.as_tensor(logits).take(wanted), torch.as_tensor(values))


def measure_client(job: SelfplayJob, games: list[GameRecord]) -> tuple[float, float]:
    """Return a client's CPU seconds per position: in total, and for the lookahead features."""
    path = Path(job.out_dir, "server.sock")
    server = InferenceServer(WantedLogits, time.monotonic, BatchingPolicy())
    theirs, ours = socket.socketpair()
    with socket.socket(socket.AF_UNIX) as listener, theirs, ThreadPoolExecutor() as pool, ours:
        listener.bind(str(path))
        listener.listen()
        serving = pool.submit(server.serve, listener, theirs.fileno(), SERVER_IDLE_S)
        with closing(TimedClient(path, throughput.build_hello(job))) as client:
            try:
                total_s = throughput.measure_client(job, client, games)
            except ServerLostError as error:
                raise error from serving.exception()
    return total_s, client.request_s / client.positions


def time_once(call: Callable[[], object]) -> float:
    started = time.thread_time()
    call()
    return time.thread_time() - started


def list_shards(played: PlayedGames) -> tuple[Weights, ...]:
    return tuple(Weights(shard.sha256, shard.path) for shard in played.shards)


def measure_loader(config: Config, played: PlayedGames, directory: Path) -> float:
    """Return the CPU seconds that preparing a sample for a GPU takes."""
    window = open_window(
        directory,
        config,
        list_shards(played),
        window_rows=sys.maxsize,
        progress=lambda _done, _total: None,
        stop=bool,
        note=print,
    )
    assert window is not None
    drawn = window.draw(int(PIPELINE.max_reuse * window.counts[0]), "uniform", {}, seed=0)
    plan = BatchPlan(drawn, PIPELINE.gpu_batch_size, root_share=0.5, seed=0)
    prepare = partial(prepare_for_gpu, config, True, version=throughput.NEWEST_LOOKAHEAD)
    empty = torch.empty
    # Pinned memory needs a GPU.
    with patch.object(torch, "empty", lambda *size, pin_memory=False, **how: empty(*size, **how)):
        warmup = BatchPlan(drawn[:1], 1, plan.root_share, plan.seed)
        BatchLoader(window, warmup, prepare=prepare).load(0)
        loader = BatchLoader(window, plan, prepare=prepare)
        seconds = sum(time_once(partial(loader.load, step)) for step in range(plan.steps))
    return seconds / len(drawn)


def measure_training(job: SelfplayJob, played: PlayedGames) -> float:
    """Return the CPU seconds per sample of training the built-in model, after the first step."""
    meter = JobMeter()
    training = TrainingJob(
        config=job.config,
        run_id=job.run_id,
        out_dir=job.out_dir,
        shards=list_shards(played),
        new_rows=sum(shard.full_rows for shard in played.shards),
        parent=throughput.find_builtin_weights(job.config),
        batch_size=PIPELINE.batch_size,
        max_reuse=PIPELINE.max_reuse,
        learning_rate=PIPELINE.learning_rate,
        precision="auto",
        lookahead_version=throughput.NEWEST_LOOKAHEAD,
    )
    run_job(training, meter.context)
    (first, started_s), *_, (last, ended_s) = (
        reading for reading in meter.readings if reading[0].unit == SAMPLES_UNIT
    )
    return (ended_s - started_s) / (last.done - first.done)


def measure_game(job: SelfplayJob, played: PlayedGames) -> Measurement:
    """Measure the remaining costs of a configuration on the games that `job` played."""
    config = Config.parse(job.config)
    directory = Path(job.out_dir)
    games = played.read()
    client_s, lookahead_s = measure_client(job, games)

    def export() -> int:
        return sum(export_shard(directory, config, shard).size for shard in list_shards(played))

    cache_bytes = export()  # This also loads the kernels.
    samples = [row for game in games for row in game.rows if row.full]
    cost = costs.GameCost(
        decisions=round(mean(len(game.rows) for game in games)),
        samples=round(len(samples) / len(games)),
        evaluations=round(played.positions / len(games)),
        choices=round(mean(len(row.actions) for row in samples)),
        shard_bytes=round(sum(shard.bytes for shard in played.shards) / len(samples)),
        cache_bytes=round(cache_bytes / len(samples)),
        scout_us=round(1e6 * played.position_s),
        lookahead_us=round(1e6 * lookahead_s),
        replay_us=round(1e6 * time_once(export) / len(samples)),
        loader_us=round(1e6 * measure_loader(config, played, directory)),
    )
    return Measurement(cost, 1e6 * (client_s - lookahead_s))


def measure_gpu_model_on_cpu(config: Config) -> float:
    """Return the positions per CPU second of `v3`."""
    evaluator = Evaluator(throughput.build_gpu_network(config, "v3").eval(), device="cpu")
    planes = np.asarray(generate_positions(config, BATCH))
    (seconds,) = time_calls(lambda: evaluator.evaluate(planes))
    return BATCH / seconds


def format_costs(games: Mapping[str, costs.GameCost], boards: Mapping[str, costs.BoardCost]) -> str:
    """Format the two tables of `costs.py`."""
    lines = ["GAME_COSTS: Final = {"]
    lines += [f'    "{name}": GameCost{tuple(cost)},' for name, cost in games.items()]
    lines += ["}", "_BOARD_COSTS: Final = {"]
    lines += [f'    "{name}": BoardCost{tuple(cost)},' for name, cost in boards.items()]
    return "\n".join([*lines, "}"])


def format_sizing(
    games: Mapping[str, costs.GameCost], boards: Mapping[str, costs.BoardCost]
) -> str:
    """Format the cores that one H100 needs for `v3`, with the arithmetic of `doctor gpu`."""
    columns = (
        "Configuration",
        "Cores for self-play",
        f"GPU use with {GUIDE_CORES} cores",
        "Games, relative to `scout` without the GPU",
        "Cores for training",
    )
    lines = [f"| {' | '.join(columns)} |", f"|{' --- |' * len(columns)}"]
    for name, game in games.items():
        board = boards[Config.parse(name).board]
        supply = GpuSupply((game.lookahead_us + board.search_us) / 1e6, [board.inference_us / 1e6])
        rate = supply.estimate_rate(GUIDE_CORES)
        gain = rate * game.scout_us / 1e6 / GUIDE_CORES
        training_cores = 1 + math.ceil(game.loader_us / board.training_us)
        lines.append(
            f"| `{name}` | {supply.cores_to_fill} | {rate / supply.capacity:.0%} | {gain:.1f}× "
            f"| {training_cores} |"
        )
    return "\n".join(lines)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("configs", nargs="*", metavar="CONFIG", help="default: all")
    parser.add_argument("--scale", type=float, default=1.0, help="factor on the number of games")
    options = parser.parse_args()
    if unknown := set(options.configs) - set(costs.GAME_COSTS):
        parser.error(f"unknown configuration {min(unknown)}; use {', '.join(costs.GAME_COSTS)}")
    if PIPELINE.full_simulations != costs.MEASURED_SIMULATIONS:
        sys.exit(f"Set MEASURED_SIMULATIONS in costs.py to {PIPELINE.full_simulations} first.")
    torch.set_num_threads(1)
    retain_freed_memory()  # As in a job process.
    compile_kernels(JobMeter().context, time.sleep, (*ALL, "gradients", "large"))

    games: dict[str, costs.GameCost] = {}
    search_us: dict[str, list[float]] = {}
    training_us: dict[str, float] = {}
    for name in options.configs or costs.GAME_COSTS:
        print(f"Measuring {name} …", file=sys.stderr)
        board = Config.parse(name).board
        with tempfile.TemporaryDirectory(prefix="ringrift-") as directory:
            job = build_sample_job(name, PIPELINE, Path(directory))
            job = replace(job, games=max(1, round(options.scale * job.games)))
            played = throughput.measure_cpu_selfplay(job, run_job)
            games[name], search = measure_game(job, played)
            search_us.setdefault(board, []).append(search)
            if board not in training_us:
                training_us[board] = 1e6 * measure_training(job, played)
    boards = {
        board: costs.get_board_cost(board)._replace(
            search_us=round(mean(search_us[board])), scout_training_us=round(training_us[board])
        )
        for board in search_us
    }
    small = Config("hex8", 2)
    rate, cells = round(measure_gpu_model_on_cpu(small)), small.board_spec.cells
    print(f"CORE_GFLOPS: Final = {measure_core_gflops()}")
    print(f"GPU_MODEL_CELL_S: Final = 1 / {rate} / {cells}")
    print(f'"""`v3` evaluates {rate} positions of {cells} cells per second on one core."""\n')
    print(format_costs(games, boards), end="\n\n")
    print(format_sizing(games, boards))


if __name__ == "__main__":
    main()
