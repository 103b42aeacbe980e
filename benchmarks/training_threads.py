"""Measure how much faster several threads train the built-in `hex8_2p` model than one.

    python -m benchmarks.training_threads [--threads 2] [--rounds 3]

As in a cluster, each further thread adds 64 samples to the batch.

Virtual CPUs may share a core, so each round also runs as many separate jobs concurrently. Their
speed is the most that threads could reach on this machine, and the serial fraction is Karp and
Flatt's (1990) relative to it. The machine must be idle.
"""

import argparse
import multiprocessing
import statistics
import tempfile
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from msgspec.structs import replace

from benchmarks.builtin_games import play_builtin_games
from ringrift import builtin
from ringrift.stats.schedule import compute_batch_size
from ringrift.train.base.model_export import inspect_model_file
from ringrift.train.base.process import retain_freed_memory
from ringrift.train.training.trainer import TrainingContext, train_model
from ringrift.wire.job import SAMPLES_UNIT, Progress, TrainingJob, Weights

CONFIG = "hex8_2p"
GAMES = 32


def measure_speed(job: TrainingJob) -> float:
    """Return a job's samples per second, without its startup and validation."""
    retain_freed_memory()
    reports: list[Progress] = []
    with tempfile.TemporaryDirectory() as out:
        train_model(replace(job, out_dir=out), TrainingContext(reports.append, lambda: False))
    return [report.rate for report in reports if report.unit == SAMPLES_UNIT][-1] or 0.0


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--threads", type=int, default=2, choices=(2, 3, 4))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--samples", type=int, default=16_000, help="draws per job")
    options = parser.parse_args()
    threads = options.threads
    model = builtin.get_model_path(CONFIG)
    spawn = multiprocessing.get_context("spawn")
    with tempfile.TemporaryDirectory() as out, ProcessPoolExecutor(threads, spawn) as pool:
        shards = play_builtin_games(CONFIG, GAMES, Path(out))
        job = TrainingJob(
            config=CONFIG,
            run_id="0" * 32,
            out_dir=out,
            shards=tuple(shards),
            new_rows=options.samples,
            max_reuse=1.0,
            batch_size=compute_batch_size(1),
            parent=Weights(inspect_model_file(model).sha256, str(model)),
        )
        list(pool.map(measure_speed, [replace(job, new_rows=256)] * threads))  # loads the kernels
        threaded = replace(job, threads=threads, batch_size=compute_batch_size(threads))
        speedups: list[float] = []
        limits: list[float] = []
        for _ in range(options.rounds):
            alone = pool.submit(measure_speed, job).result()
            shared = pool.submit(measure_speed, threaded).result()
            speedups.append(shared / alone)
            limits.append(sum(pool.map(measure_speed, [job] * threads)) / alone)
    speedup = statistics.median(speedups)
    limit = statistics.median(limits)
    print(
        f"{threads} threads: {speedup:.2f} times one ({min(speedups):.2f} to {max(speedups):.2f})"
    )
    print(f"{threads} separate jobs: {limit:.2f} times one")
    print(f"Serial fraction: {(limit / speedup - 1) / (threads - 1):.2f}")


if __name__ == "__main__":
    main()
