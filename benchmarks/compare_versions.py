"""Compare single-core self-play throughput between this checkout and another.

    git worktree add ../baseline REVISION
    python benchmarks/compare_versions.py ../baseline [CONFIG ...]

The checkouts alternately run the same job with an untrained `tiny` network. CPU time is measured
from the first throughput report, which excludes startup and compilation. The script uses only the
JSON job protocol, so it also works with earlier releases.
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

ROOT = Path(__file__).parents[1]


def measure_throughput(checkout: Path, config: str, seconds: float) -> float:
    """Run a checkout's self-play job for `seconds` of CPU time. Return evaluations per second."""
    with (
        tempfile.TemporaryDirectory() as out,
        subprocess.Popen(
            [sys.executable, "-m", "ringrift.train.job"],
            cwd=checkout,
            env=os.environ | {"PYTHONPATH": str(checkout)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        ) as process,
    ):
        job = {"kind": "selfplay", "config": config, "run_id": "1" * 32, "out_dir": out}
        job |= {"games": 100_000, "parallel_games": 64}
        print(json.dumps(job), file=process.stdin, flush=True)
        first = None
        for line in process.stdout:
            if rate := json.loads(line).get("figures", {}).get("evaluations_per_s"):
                now, cpu_s = time.monotonic(), sum(psutil.Process(process.pid).cpu_times()[:2])
                first = first or (now, cpu_s)
                if cpu_s - first[1] >= seconds:
                    # Convert the job's wall-clock rate to a rate per CPU second.
                    return rate * (now - first[0]) / (cpu_s - first[1])
    sys.exit(f"The self-play job in {checkout} exited early.")


def main() -> None:
    parser = argparse.ArgumentParser(
        description="Compare self-play throughput between two checkouts."
    )
    parser.add_argument("other", type=Path)
    parser.add_argument("configs", nargs="*", default=["hex8_2p", "square8_2p"])
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=8.0)
    options = parser.parse_args()
    checkouts = ROOT, options.other.resolve()
    for config in options.configs:
        rounds = [
            [measure_throughput(checkout, config, options.seconds) for checkout in checkouts]
            for _ in range(options.rounds)
        ]
        ours, theirs = map(statistics.median, zip(*rounds, strict=True))
        ratios = ", ".join(f"{a / b:.2f}" for a, b in rounds)
        print(f"{config}: {ours:.0f} vs {theirs:.0f} evaluations/s; ratios {ratios}", flush=True)


if __name__ == "__main__":
    main()
