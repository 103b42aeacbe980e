"""Measure whether the CPU side can keep a GPU busy. No GPU is needed.

    python -m benchmarks.gpu_feeding [--config hex8_2p] [--peer OLD_CHECKOUT/.venv/bin/python]

Prints three Markdown tables. Rates are per CPU second, so they describe one core.

- Window: the time until a training job's first step ends, and its private memory, for 100 and 1,000
  shards whose samples are already cached. A new process starts like a node's job, with modules and
  kernels loaded. A warm process has also run a training job before, which removes PyTorch's
  one-time initialization from the measurement. The best of three runs counts.
- Loader: samples/s for batches of 1,024, with and without lookahead features. `--peer` names the
  Python of another version, whose loader is measured on the same games.
- Inference: positions/s of a search process and of the inference server, with a stand-in network
  that responds immediately.
"""

import argparse
import gc
import multiprocessing
import os
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import closing
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import psutil
import torch

from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.train.base.process import retain_freed_memory
from ringrift.train.data.dataset import build_dataset
from ringrift.train.data.loader import BatchLoader, BatchPlan
from ringrift.train.data.sample_cache import encode_export, export_path
from ringrift.train.data.shards import ShardHeader, read_shard, write_shard
from ringrift.train.data.window import open_window
from ringrift.train.games.batch import Budgets, ExplorationSettings, GameBatch
from ringrift.train.inference.serving.batching import BatchingPolicy
from ringrift.train.inference.serving.client import SharedEvaluator
from ringrift.train.inference.serving.memory import Hello
from ringrift.train.inference.serving.server import InferenceServer
from ringrift.train.network.features import new_lookahead_scratch
from ringrift.train.network.inputs import pack_inputs
from ringrift.train.runner.precompile import UniformEvaluator, load_kernels
from ringrift.train.search.search import Budget
from ringrift.train.training.trainer import TrainingContext, train_model
from ringrift.wire.job import TrainingJob, Weights

RUN_ID = "0" * 32
BATCH_SIZE, LOADER_SAMPLES, SECONDS = 1_024, 32_768, 3.0
SHARD_COUNTS = (100, 1_000)
SHARD_DECISIONS = 2_000

PEER_LOADER = f"""
import sys, time, numpy as np, torch
from pathlib import Path
from ringrift.engine.config import Config
from ringrift.train.batches import Batches
from ringrift.train.dataset import join, rows_of
from ringrift.train.job import keep_memory
from ringrift.train.records import read_shard
from ringrift.train.sampling import draw_rows, row_weights
torch.set_num_threads(1), keep_memory()
header, games = read_shard(Path(sys.argv[1]))
data = join([rows_of(Config.parse(header.config), header, games)] * {SHARD_COUNTS[0]})
batches, rng = Batches(data), np.random.default_rng(0)
drawn = draw_rows(row_weights(data, np.ones(data.rows, "f")), {LOADER_SAMPLES}, seed=1)
for _ in range(2):
    started = time.process_time()
    for rows in drawn.reshape(-1, {BATCH_SIZE}):
        batch = batches.of(rows, 0.3, rng.integers(8, size=len(rows)))
print(len(drawn) / (time.process_time() - started))
"""


def start_games(config: Config, evaluator, budgets: Budgets, slots: int) -> GameBatch:
    return GameBatch(
        tables_for(config), evaluator, budgets, ExplorationSettings(),
        run_id=RUN_ID, source="untrained", games=10**6, slots=slots,
    )  # fmt: skip


def create_shards(config: Config, directory: Path) -> list[Weights]:
    """Play one shard of nearly random games, and cache its samples under many names."""
    minimal = Budgets(Budget(2, 2), Budget(2, 2), 0.25)
    batch, games = start_games(config, UniformEvaluator(tables_for(config)), minimal, 1), []
    while sum(len(game.rows) for game in games) < SHARD_DECISIONS:
        games += batch.step()
    header = ShardHeader(
        config=config.name, run_id=RUN_ID, first_game=0, games=len(games), source="untrained",
        full_simulations=2, full_considered=2, cheap_simulations=2, cheap_considered=2,
        full_fraction=0.25,
    )  # fmt: skip
    path = write_shard(directory, header, games).path
    data = build_dataset(config, *read_shard(path))
    shards = [Weights(f"{number:064x}", str(path)) for number in range(SHARD_COUNTS[-1])]
    for shard in shards:
        export_path(directory, shard).write_bytes(encode_export(data, shard.sha256, header.source))
    return shards


def measure_new_and_warm(job: TrainingJob) -> tuple[float, float, int]:
    """Return the first step's CPU seconds in a new and a warm process, and the private memory."""
    torch.set_num_threads(1)
    retain_freed_memory()
    load_kernels()
    gc.collect()
    gc.freeze()  # as in the fork server
    new_s, private_bytes = measure_first_step(job)
    return new_s, measure_first_step(job)[0], private_bytes


def measure_first_step(job: TrainingJob) -> tuple[float, int]:
    """Return the CPU seconds until the first step ends, and the private memory at that point."""
    started, polls, result = time.process_time(), 0, []

    def stop() -> bool:
        nonlocal polls
        polls += 1
        if polls == len(job.shards) + 2:  # one poll per shard, and one before each step
            memory = psutil.Process().memory_info()
            result.extend((time.process_time() - started, memory.rss - memory.shared))
        return bool(result)

    train_model(job, TrainingContext(lambda _: None, stop))
    return result[0], result[1]


def benchmark_window(config: Config, shards: list[Weights], directory: Path) -> None:
    print("\n| shards | first step, new process, s | warm process, s | private memory, MB |")
    print("| --- | --- | --- | --- |")
    for count in reversed(SHARD_COUNTS):  # A job deletes the cached samples outside its window.
        job = TrainingJob(
            config.name, RUN_ID, str(directory), tuple(shards[:count]), new_rows=15_000,
            window_rows=10**7, dataset_bytes=1 << 40, preset="scout", max_reuse=8,
        )  # fmt: skip
        with multiprocessing.get_context("spawn").Pool(1, maxtasksperchild=1) as pool:
            runs = pool.map(measure_new_and_warm, [job] * 3, chunksize=1)
        new_s, warm_s, private_bytes = map(min, zip(*runs, strict=True))
        print(f"| {count:,} | {new_s:.2f} | {warm_s:.2f} | {private_bytes / 1e6:.0f} |", flush=True)


def benchmark_loader(
    config: Config, shards: list[Weights], directory: Path, peer: str | None
) -> None:
    window = open_window(
        directory, config, shards[: SHARD_COUNTS[0]], window_rows=10**7, max_bytes=1 << 40,
        progress=lambda *_: None, stop=lambda: False, note=print,
    )  # fmt: skip
    scratch = new_lookahead_scratch(config)

    def measure(samples: int, lookahead: bool) -> float:
        plan = BatchPlan(window.draw(samples, "uniform", {}, seed=1), BATCH_SIZE, 0.3, seed=1)
        for _ in range(2):  # The first pass loads kernels and pages.
            started, loader = time.process_time(), BatchLoader(window, plan)
            for step in range(plan.steps):
                [batch] = loader.load(step)
                if lookahead:
                    pack_inputs(scratch, batch.planes.numpy())
        return samples / (time.process_time() - started)

    print("\n| loader | samples/s |\n| --- | --- |")
    rate = measure(LOADER_SAMPLES, lookahead=False)
    print(f"| planes and targets | {rate:,.0f} |")
    print(f"| with lookahead features | {measure(LOADER_SAMPLES // 8, lookahead=True):,.0f} |")
    if peer:
        command = [peer, "-P", "-c", PEER_LOADER, shards[0].path]
        old = float(subprocess.check_output(command, cwd=directory))
        print(f"| peer, planes and targets | {old:,.0f} (ratio {rate / old:.1f}) |")


def serve_instantly(listener: socket.socket, parent: int, players: int) -> None:
    def start(planes, wanted):
        return lambda: (torch.zeros(len(wanted)), torch.full((sum(map(len, planes)), players), 0.5))

    network = SimpleNamespace(start=start, architecture=SimpleNamespace(outlook=True))
    InferenceServer(lambda _: network, time.monotonic, BatchingPolicy()).serve(listener, parent, 60)


def benchmark_inference(config: Config, directory: Path) -> None:
    print("\n| inputs | search process, positions/s | server, positions/s |\n| --- | --- | --- |")
    path, (parent, _) = directory / "server.sock", os.pipe()
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))
        listener.listen()
        serve = partial(serve_instantly, listener, parent, config.players)
        server = multiprocessing.get_context("fork").Process(target=serve, daemon=True)
        server.start()
    processes = psutil.Process(), psutil.Process(server.pid)
    for name, packed in (("planes", False), ("with lookahead features", True)):
        with closing(SharedEvaluator(path, Hello(config.name, 64, None, 0, packed))) as client:
            games = start_games(config, client, Budgets(Budget(32, 16), Budget(8, 8), 0.25), 128)
            for _ in range(50):
                games.step()
            before = np.array([sum(each.cpu_times()[:2]) for each in processes])
            first, deadline = games.evaluations, time.process_time() + SECONDS
            while time.process_time() < deadline:
                games.step()
            seconds = [sum(each.cpu_times()[:2]) for each in processes] - before
        search, served = (games.evaluations - first) / seconds
        print(f"| {name} | {search:,.0f} | {served:,.0f} |", flush=True)
    server.kill()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--config", default="hex8_2p", type=Config.parse)
    parser.add_argument("--peer", help="the Python executable of the version to compare with")
    options = parser.parse_args()
    torch.set_num_threads(1)
    retain_freed_memory()
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        shards = create_shards(options.config, directory)
        benchmark_window(options.config, shards, directory)
        benchmark_loader(options.config, shards, directory, options.peer)
        benchmark_inference(options.config, directory)


if __name__ == "__main__":
    sys.exit(main())
