"""Compare the single-core cost of self-play and training between this checkout and another.

    git worktree add ../baseline REVISION
    python -m benchmarks.compare_versions ../baseline [CONFIG ...] [--model FILE] [--jobs training]

The checkouts alternately run the same job. The model is a `hex8_2p` file, which is transferred to
each configuration. Without one, self-play uses an untrained `tiny` and training an untrained
`scout`.

CPU time is measured from the first throughput report, which excludes startup and compilation. For
training it runs to the end of the job, so it covers loading, augmentation, the forward and backward
passes, the optimizer, weight averaging, validation and publishing. Memory is the peak resident
size. The script needs Linux. It uses only the JSON job protocol, so it works with earlier releases.
"""

import argparse
import hashlib
import json
import os
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import psutil

from tests.support.paths import ROOT

BATCH_SIZE = 128
Message = dict[str, Any]


class Usage(NamedTuple):
    """A job process's CPU time so far, and its peak memory."""

    cpu_s: float
    megabytes: float


class Cost(NamedTuple):
    """CPU time per evaluation or sample, and peak memory."""

    microseconds: float
    megabytes: float


def run_job(checkout: Path, job: Message) -> Iterator[tuple[Message, Usage]]:
    """Run a job in a checkout, and yield each of its messages."""
    with subprocess.Popen(
        [sys.executable, "-m", "ringrift.train.job"],
        cwd=checkout,
        env=os.environ | {"PYTHONPATH": str(checkout)},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        print(json.dumps({"run_id": "1" * 32} | job), file=process.stdin, flush=True)
        megabytes = 0.0
        for line in process.stdout:
            if (message := json.loads(line))["line"] == "failed":
                sys.exit(f"{checkout}: {message['reason']}")
            status = Path(f"/proc/{process.pid}/status").read_text().split()
            if "VmHWM:" in status:  # absent once the process has exited
                megabytes = int(status[status.index("VmHWM:") + 1]) / 1024
            yield message, Usage(sum(psutil.Process(process.pid).cpu_times()[:2]), megabytes)


def measure_selfplay(job: Message, seconds: float, checkout: Path) -> Cost:
    """Run a self-play job for `seconds` of CPU time."""
    first = None
    with (
        tempfile.TemporaryDirectory() as out,
        closing(run_job(checkout, job | {"out_dir": out})) as messages,
    ):
        for message, usage in messages:
            if evaluations := message.get("figures", {}).get("evaluations"):
                first = first or (evaluations, usage.cpu_s)
                if (cpu_s := usage.cpu_s - first[1]) >= seconds:
                    return Cost(1e6 * cpu_s / (evaluations - first[0]), usage.megabytes)
    sys.exit(f"The self-play job in {checkout} exited early.")


def measure_training(job: Message, checkout: Path) -> Cost:
    """Run a training job to its end."""
    first = None
    with tempfile.TemporaryDirectory() as out:
        for message, usage in run_job(checkout, job | {"out_dir": out}):
            if first is None and "policy_loss" in message.get("figures", {}):
                first = message["total"] - message["done"], usage.cpu_s
    if first is None or first[0] == 0:
        sys.exit(f"The training job in {checkout} was too short to measure. Raise --samples.")
    return Cost(1e6 * (usage.cpu_s - first[1]) / first[0], usage.megabytes)


def select_file(message: Message) -> Message:
    return {"path": message["path"], "sha256": message["sha256"]}


def transfer_model(checkout: Path, job: Message, model: Path) -> Message:
    """Return the `hex8_2p` model as a file for the job's configuration."""
    source = {
        "path": str(model.resolve()),
        "sha256": hashlib.sha256(model.read_bytes()).hexdigest(),
    }
    if job["config"] == "hex8_2p":
        return source
    transfer = {"kind": "transfer", "source": source, "source_config": "hex8_2p"}
    *_, (finished, _) = run_job(checkout, job | transfer)
    return select_file(finished["result"])


def build_training_job(checkout: Path, selfplay: Message, games: int, samples: int) -> Message:
    """Play a few games, and return a job that trains on them with the pipeline's defaults."""
    search = {"games": games, "full_fraction": 1.0, "full_simulations": 4, "full_considered": 2}
    messages = [message for message, _ in run_job(checkout, selfplay | search)]
    return {
        "kind": "training",
        "config": selfplay["config"],
        "shards": [select_file(message) for message in messages if message["line"] == "shard"],
        "parent": selfplay["weights"],
        "preset": "scout",
        "lookahead": True,
        "new_rows": samples,
        "max_reuse": 1.0,
        "batch_size": BATCH_SIZE,
    }


def compare(label: str, measure: partial[Cost], other: Path, rounds: int) -> None:
    pairs = [(measure(ROOT), measure(other)) for _ in range(rounds)]
    ours, theirs = (
        Cost(*map(statistics.median, zip(*costs, strict=True)))
        for costs in zip(*pairs, strict=True)
    )
    ratios = ", ".join(f"{a.microseconds / b.microseconds:.2f}" for a, b in pairs)
    print(
        f"{label}: {ours.microseconds:.0f} vs {theirs.microseconds:.0f} µs, ratios {ratios}; "
        f"{ours.megabytes:.0f} vs {theirs.megabytes:.0f} MB, "
        f"ratio {ours.megabytes / theirs.megabytes:.2f}",
        flush=True,
    )


def main() -> None:
    parser = argparse.ArgumentParser(description="Compare the cost of jobs between two checkouts.")
    parser.add_argument("other", type=Path)
    parser.add_argument("configs", nargs="*", default=["hex8_2p", "square8_2p", "square19_2p"])
    parser.add_argument("--model", type=Path, help="a hex8_2p model")
    kinds = ["selfplay", "training"]
    parser.add_argument("--jobs", nargs="+", choices=kinds, default=kinds)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=8.0, help="CPU time per self-play job")
    parser.add_argument(
        "--samples", type=int, default=32_768, help="per training job; a quarter on large boards"
    )
    options = parser.parse_args()
    other = options.other.resolve()
    for config in options.configs:
        with tempfile.TemporaryDirectory() as out:
            job = {"config": config, "out_dir": out}
            weights = options.model and transfer_model(other, job, options.model)
            job |= {"kind": "selfplay", "weights": weights, "games": 100_000, "parallel_games": 64}
            if "selfplay" in options.jobs:
                measure = partial(measure_selfplay, job, options.seconds)
                compare(f"{config} self-play evaluation", measure, other, options.rounds)
            if "training" in options.jobs:
                is_large = not config.startswith(("hex8", "square8"))
                games, samples = (8, options.samples // 4) if is_large else (64, options.samples)
                measure = partial(measure_training, build_training_job(other, job, games, samples))
                compare(f"{config} training sample", measure, other, options.rounds)


if __name__ == "__main__":
    main()
