"""Measure the cost of lookahead features and the peak memory of jobs on the large boards.

    python -m benchmarks.lookahead [CONFIG ...] [--model FILE --source CONFIG]

"ratio" is the CPU time of the features divided by that of the `scout` trunk, which includes the
stem and both heads. The positions are a random sample from `heuristic-2` games and, with --model,
from the search of that `scout` model's self-play after it is transferred to the configuration. Each
timing is the best of several interleaved runs, to reduce noise from other processes.

Peak memory is measured by running real jobs with default settings for the last configuration. It
needs Linux.
"""

import argparse
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import msgspec
import numpy as np
import torch

from ringrift.engine.config import Config, EngineError
from ringrift.engine.heuristic import heuristic_choice
from ringrift.engine.kernels import next_choice_for_move
from ringrift.engine.kernels.encoding import write_batch
from ringrift.engine.rng import seed_rng
from ringrift.engine.state import PART, new_scratch, new_state, tables_for
from ringrift.train.base.context import JobContext
from ringrift.train.base.process import retain_freed_memory
from ringrift.train.data.replay import Referee
from ringrift.train.games.batch import Budgets, ExplorationSettings, GameBatch
from ringrift.train.inference.evaluator import Evaluator
from ringrift.train.network import Network, initial_network
from ringrift.train.network.features import compute_features, new_lookahead_scratch
from ringrift.train.network.weights import WeightsError, WeightsInfo, load_weights, save_weights
from ringrift.train.runner.precompile import compile_kernels, required_kernels
from ringrift.train.search.search import Budget
from ringrift.train.training.transfer import TransferError, transfer_network
from ringrift.wire.job import EvaluationJob, JobSpec, SelfplayJob, Weights

CONFIGS = ["square19_2p", "square19_4p", "hexagonal_2p", "hexagonal_4p"]
POSITIONS, BATCH, RUNS = 320, 8, 3
HEURISTIC_DECISIONS = 2000
SELFPLAY_GAMES = 6
RUN_ID = "1" * 32


def sample_heuristic_positions(config: Config) -> np.ndarray:
    """Return encoded positions from complete games."""
    t, rng, rows = tables_for(config), seed_rng(0), []
    referee, scratch = Referee(t), new_scratch(t)
    while len(rows) < HEURISTIC_DECISIONS:
        row = new_state(t)
        choices, _ = referee.apply_forced_moves(row)
        while len(choices):
            rows.append(row.copy())
            if row[PART] == 0:
                legal = referee.legal_moves(row)
                move = int(legal[heuristic_choice(t, row, legal, len(legal), scratch, rng)])
            choices, _ = referee.play(row, next_choice_for_move(t, row, move))
    planes = np.zeros((POSITIONS, t.planes, t.height, t.width), np.float32)
    write_batch(t, np.random.default_rng(0).permutation(rows)[:POSITIONS], planes, scratch)
    return planes


class SamplingEvaluator:
    """An evaluator that keeps a uniform sample of its inputs (reservoir sampling)."""

    def __init__(self, network: Network) -> None:
        self.sample: list[np.ndarray] = []
        self._evaluator, self._rng, self._seen = Evaluator(network), np.random.default_rng(0), 0
        self.evaluate = self._evaluator.evaluate

    def evaluate_wanted(self, planes: np.ndarray, wanted: np.ndarray):
        for position in planes:
            self._seen += 1
            if len(self.sample) < POSITIONS:
                self.sample.append(position.copy())
            elif (index := self._rng.integers(self._seen)) < POSITIONS:
                self.sample[index] = position.copy()
        return self._evaluator.evaluate_wanted(planes, wanted)


def sample_selfplay_positions(config: Config, network: Network) -> np.ndarray:
    """Return encoded positions from the searches of complete games."""
    evaluator, budget = SamplingEvaluator(network), Budget(simulations=4, considered=4)
    play = GameBatch(
        tables_for(config),
        evaluator,
        Budgets(budget, budget, full_fraction=1.0),
        ExplorationSettings(),
        run_id=RUN_ID,
        source="benchmark",
        games=SELFPLAY_GAMES,
        slots=SELFPLAY_GAMES,
    )
    while not play.is_finished:
        play.step()
    return np.stack(evaluator.sample)


def time_positions(config: Config, network: Network, planes: np.ndarray) -> tuple[float, float]:
    """Return the CPU seconds per position of the features and of the trunk."""
    evaluator, look = Evaluator(network), new_lookahead_scratch(config)
    wanted = np.arange(0, BATCH * tables_for(config).actions, 200)  # about 0.5% of moves are legal
    batches = [planes[i : i + BATCH] for i in range(0, len(planes) - BATCH + 1, BATCH)]
    seconds = np.empty((RUNS, len(batches), 2))
    for run, index in np.ndindex(RUNS, len(batches)):
        start = time.thread_time()
        compute_features(look, batches[index])
        middle = time.thread_time()
        evaluator.evaluate_wanted(batches[index], wanted)
        seconds[run, index] = middle - start, time.thread_time() - middle
    features_s, total_s = seconds.min(axis=0).mean(axis=0) / BATCH
    return features_s, total_s - features_s


def measure_peak_memory(spec: JobSpec, seconds: float) -> str:
    """Run a job for at most `seconds` and return its peak resident memory as text."""
    context = JobContext(time.monotonic, lambda _line: None, lambda: False)
    compile_kernels(context, time.sleep, required_kernels(spec))
    command, peak = [sys.executable, "-m", "ringrift.train.job"], "unknown"
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL) as job:
        job.stdin.write(msgspec.json.encode(spec) + b"\n")
        job.stdin.flush()
        deadline, status = time.monotonic() + seconds, Path(f"/proc/{job.pid}/status")
        while job.poll() is None and time.monotonic() < deadline:
            for line in status.read_text().splitlines() if status.exists() else ():
                if line.startswith("VmHWM:"):
                    peak = f"{int(line.split()[1]) * 1024 / 1e6:.0f} MB"
            time.sleep(0.2)
        if job.returncode:
            raise SystemExit(f"The job failed with exit code {job.returncode}.")
        job.kill()
    return peak


def report_memory(config: Config, network: Network, seconds: float) -> None:
    with tempfile.TemporaryDirectory() as directory:
        info = WeightsInfo(
            config=config.name, architecture=network.architecture, parent=None, run_id=RUN_ID
        )
        file = save_weights(Path(directory), network, info)
        model, job = Weights(file.sha256, str(file.path)), {"config": config.name, "run_id": RUN_ID}
        specs = {
            "self-play": SelfplayJob(**job, games=1000, out_dir=directory, weights=model),
            "evaluation": EvaluationJob(**job, candidate=model, opponent=model, judge=model),
        }
        for kind, spec in specs.items():
            peak = measure_peak_memory(spec, seconds)
            print(f"{config.name} {kind} job: peak memory {peak}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("configs", nargs="*", metavar="CONFIG", default=CONFIGS)
    parser.add_argument("--model", type=Path, metavar="FILE", help="A trained scout model.")
    parser.add_argument("--source", default="hex8_2p", help="The model's game configuration.")
    parser.add_argument("--job-seconds", type=float, default=60, help="0 skips the memory test.")
    arguments = parser.parse_args()
    torch.set_num_threads(1)
    retain_freed_memory()
    try:
        configs, source = list(map(Config.parse, arguments.configs)), Config.parse(arguments.source)
        model = initial_network(source, 0, "scout")
        if arguments.model is not None:
            model = load_weights(arguments.model, source)[1]
        networks = [transfer_network(model, source, config) for config in configs]
    except (EngineError, TransferError, WeightsError) as error:
        parser.error(str(error))
    print(f"{'config':14} {'positions':10} {'features µs':>12} {'trunk µs':>9} {'ratio':>6}")
    for config, network in zip(configs, networks, strict=True):
        samples = {"heuristic": sample_heuristic_positions(config)}
        if arguments.model is not None:
            samples["self-play"] = sample_selfplay_positions(config, network)
        for name, planes in samples.items():
            features_s, trunk_s = time_positions(config, network, planes)
            print(
                f"{config.name:14} {name:10} {features_s * 1e6:12.0f} {trunk_s * 1e6:9.0f} "
                f"{features_s / trunk_s:6.2f}",
                flush=True,
            )
    if arguments.job_seconds > 0:
        report_memory(configs[-1], networks[-1], arguments.job_seconds)


if __name__ == "__main__":
    main()
