"""Measure single-core inference throughput for each network preset.

    python -m benchmarks.inference [CONFIG ...] [--presets NAME ...]

Runs untrained networks on batches of 64 positions from random games. "PyTorch" is the speedup over
plain PyTorch, which is also measured on batches of 8 and 1. The exit code is 1 if any of these is
below 0.9.

The implementations run in alternation, to reduce noise from other processes. Throughput uses the
best CPU time, and each speedup is the median ratio of CPU times within a round.
"""

import argparse
import sys
import time
from collections.abc import Callable, Sequence
from functools import partial

import numpy as np
import torch

from ringrift.engine.config import Config, EngineError
from ringrift.engine.kernels.encoding import write_batch
from ringrift.engine.state import new_scratch, new_state, tables_for
from ringrift.train.base.process import retain_freed_memory
from ringrift.train.data.replay import Referee
from ringrift.train.inference.evaluator import Evaluator
from ringrift.train.network import PRESETS, Network, initial_network

BATCH = 64
SMALL_BATCHES = (8, 1)
SECONDS = 1.0
MIN_RUNS = 2
MIN_COMPARISON_RUNS = 5
MIN_SPEEDUP = 0.9
"""The margin below 1 allows for timing noise."""


def time_rounds(
    calls: Sequence[Callable[[], object]],
    min_runs: int,
    clock: Callable[[], float] = time.thread_time,
) -> np.ndarray:
    """Run the callables in alternation, and return their CPU seconds as [calls, rounds]."""
    seconds, spent = [list[float]() for _ in calls], 0.0
    while len(seconds[0]) < min_runs or spent < SECONDS * len(calls):
        for call, times in zip(calls, seconds, strict=True):
            start = clock()
            call()
            times.append(clock() - start)
            spent += times[-1]
    return np.array(seconds)


def time_calls(*calls: Callable[[], object]) -> list[float]:
    """Return the minimum CPU seconds for each callable."""
    return time_rounds(calls, MIN_RUNS).min(axis=1).tolist()


def sample_positions(config: Config) -> np.ndarray:
    """Return a batch of encoded positions, taking every fifth decision of random games."""
    t = tables_for(config)
    rng = np.random.default_rng(0)
    rows = list[np.ndarray]()
    referee = Referee(t)
    while len(rows) < 5 * BATCH:
        row = new_state(t)
        legal, _ = referee.apply_forced_moves(row)
        while len(legal):
            rows.append(row.copy())
            legal, _ = referee.play(row, int(rng.choice(legal)))
    planes = np.zeros((BATCH, t.planes, t.height, t.width), np.float32)
    write_batch(t, np.stack(rows[: 5 * BATCH : 5]), planes, new_scratch(t))
    return planes


def compare(evaluator: Evaluator, network: Network, planes: np.ndarray) -> tuple[float, float]:
    """Return the evaluator's CPU seconds, and its speedup over plain PyTorch."""
    a = network.architecture
    actions = a.policy_planes * a.height * a.width
    wanted = np.arange(0, len(planes) * actions, 100)  # about 1% of moves are legal
    evaluate = partial(evaluator.evaluate_wanted, planes, wanted)
    evaluate()  # Loading the kernels could use up the time for the measurement.
    plain = partial(network, torch.as_tensor(planes))
    with torch.inference_mode():
        ours, theirs = time_rounds([evaluate, plain], MIN_COMPARISON_RUNS)
    return float(ours.min()), float(np.median(theirs / ours))


def measure_preset(config: Config, preset: str, planes: np.ndarray) -> tuple[str, float]:
    """Return one row of the report, and the lowest speedup over plain PyTorch."""
    network = initial_network(config, 0, preset, scalars=0).eval()  # search provides no scalars
    evaluator = Evaluator(network, device="cpu")
    seconds, speedup = compare(evaluator, network, planes)
    speedups = [speedup, *(compare(evaluator, network, planes[:it])[1] for it in SMALL_BATCHES)]
    millions = sum(parameter.numel() for parameter in network.parameters()) / 1e6
    columns = " ".join(f"{speedup:8.2f}×" for speedup in speedups)
    row = (
        f"{config.name:14} {preset:16} {millions:13.2f}  {evaluator.precision:9} "
        f"{BATCH / seconds:10.0f} {columns}"
    )
    return row, min(speedups)


def main() -> None:
    parser = argparse.ArgumentParser(description=str(__doc__).splitlines()[0])
    parser.add_argument("configs", nargs="*", metavar="CONFIG", default=["hex8_2p", "square8_2p"])
    parser.add_argument("--presets", nargs="+", choices=PRESETS, default=list(PRESETS))
    arguments = parser.parse_args()
    try:
        configs = [Config.parse(name) for name in arguments.configs]
    except EngineError as error:
        parser.error(str(error))
    torch.set_num_threads(1)
    retain_freed_memory()
    small_batches = " ".join(f"batch {batch}".rjust(9) for batch in SMALL_BATCHES)
    print(
        f"{'config':14} {'preset':16} {'M parameters':>13}  {'precision':9} "
        f"{'evals/s':>10} {'PyTorch':>9} {small_batches}"
    )
    slower = list[str]()
    for config in configs:
        planes = sample_positions(config)
        for preset in arguments.presets:
            row, speedup = measure_preset(config, preset, planes)
            print(row, flush=True)
            if speedup < MIN_SPEEDUP:
                slower.append(f"{preset} on {config.name} ({speedup:.2f}×)")
    if slower:
        sys.exit(f"Slower than plain PyTorch: {', '.join(slower)}.")


if __name__ == "__main__":
    main()
