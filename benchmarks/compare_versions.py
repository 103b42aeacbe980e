"""How fast this checkout plays beside another one: the same job of selfplay in turns, on one core.

    git worktree add ../before 64d2d05
    .venv/bin/python benchmarks/compare_versions.py ../before [CONFIG ...]

The untrained `tiny` plays. Counted are the processor's seconds of the whole process, from its first
report of evaluations on: the start of Python and compiling are left out.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import psutil

HERE = Path(__file__).parents[1]


def evaluations_a_second(checkout: Path, config: str, seconds: float) -> float:
    """Have the job of a checkout play for so long."""
    with (
        tempfile.TemporaryDirectory() as out,
        subprocess.Popen(
            [sys.executable, "-m", "ringrift.train.job"],
            cwd=checkout,
            env=os.environ | {"PYTHONPATH": str(checkout)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        ) as child,
    ):
        job = {"kind": "selfplay", "config": config, "run_id": "1" * 32, "out_dir": out}
        job |= {"games": 100_000, "parallel_games": 64}
        print(json.dumps(job), file=child.stdin, flush=True)
        first = None
        for line in child.stdout:
            if rate := json.loads(line).get("figures", {}).get("evaluations_per_s"):
                now, spent = time.monotonic(), sum(psutil.Process(child.pid).cpu_times()[:2])
                first = first or (now, spent)
                if spent - first[1] >= seconds:
                    return rate * (now - first[0]) / (spent - first[1])  # its rate is by the clock
    sys.exit(f"The job of {checkout} ended early.")


def main() -> None:
    parser = argparse.ArgumentParser(description="Compare the speed of selfplay of two checkouts.")
    parser.add_argument("other", type=Path)
    parser.add_argument("configs", nargs="*", default=["hex8_2p", "square8_2p"])
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=8.0)
    options = parser.parse_args()
    checkouts = HERE, options.other.resolve()
    for config in options.configs:
        rounds = [
            [evaluations_a_second(each, config, options.seconds) for each in checkouts]
            for _ in range(options.rounds)
        ]
        ours, theirs = map(statistics.median, zip(*rounds, strict=True))
        ratios = ", ".join(f"{a / b:.2f}" for a, b in rounds)
        print(f"{config}: {ours:.0f} against {theirs:.0f} evaluations/s; × {ratios}", flush=True)


if __name__ == "__main__":
    main()
