"""Compare playing strength under demand-based and equal allocation of training time.

    python -m benchmarks.experiments.allocation_strength --out DIR [--minutes 60] [--openings 100]
        [CONFIG ...]

One node trains all configurations together. Concurrently, a series of nodes trains one
configuration each for an equal share of the time. Both sides use one core. Their final self-play
models then play a match per configuration. Prints the demand-based side's win rate with a 95%
confidence interval, and writes raw matches to DIR/results.
"""

import argparse
import shutil
import subprocess
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from benchmarks.experiments.multi_config import DEFAULT_CONFIGS, STARTUP_TIMEOUT_S, start_node
from ringrift.client import Client, ClientError
from ringrift.engine.config import Config
from ringrift.train.stats.results import read_raw
from ringrift.train.stats.scores import build_histogram, confidence_interval
from ringrift.wire.views import StatusView
from tests.soak.churn import RINGRIFT

ONE_CORE = "[worker]\nslots = 1\n"


class TrainingResult(NamedTuple):
    """The result of training one configuration."""

    games: int
    models: int
    weights: Path


def wait_for_status(client: Client) -> StatusView:
    deadline = time.monotonic() + STARTUP_TIMEOUT_S
    while True:
        try:
            return client.status()
        except ClientError:
            if time.monotonic() > deadline:
                raise
            time.sleep(1.0)


def train(
    data: Path, configs: Sequence[str], minutes: float, offset: int
) -> dict[str, TrainingResult]:
    """Train the configurations on one core for `minutes` after the node starts responding."""
    results = dict[str, TrainingResult]()
    with start_node(data, configs, offset, ONE_CORE) as client:
        wait_for_status(client)
        time.sleep(60 * minutes)
        models = client.models().models
        for config in wait_for_status(client).configs:
            assert config.generator, f"{config.name} has no model yet; increase --minutes"
            file = data / f"{config.name}.safetensors"  # `match` requires this file extension
            shutil.copyfile(data / "d" / "blobs" / config.generator[:2] / config.generator, file)
            model_count = sum(model.config == config.name for model in models)
            results[config.name] = TrainingResult(config.games, model_count, file)
    return results


def train_sequentially(
    out: Path, configs: Sequence[str], minutes: float
) -> dict[str, TrainingResult]:
    results = dict[str, TrainingResult]()
    for config in configs:
        results |= train(out / config, [config], minutes / len(configs), 2000)
    return results


def play_match(out: Path, config: str, demand_based: Path, equal: Path, openings: int) -> str:
    """Play a match and return the formatted win rate of the demand-based model."""
    command = [*RINGRIFT, "match", "--config", config, "--model", str(demand_based), "--cores", "1"]
    command += ["--against", str(equal), "--openings", str(openings), "--out", str(out / config)]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    # With more than two players, a second match swaps the roles. Use only the first.
    blocks = read_raw(out / config / "matches.jsonl")[0].blocks
    score, low, high = confidence_interval(build_histogram(blocks, Config.parse(config).players))
    return f"{score:.1%} [{low:.1%}, {high:.1%}]"


def main() -> None:
    parser = argparse.ArgumentParser(description="Compare demand-based and equal allocation.")
    parser.add_argument("configs", nargs="*", default=DEFAULT_CONFIGS)
    parser.add_argument("--out", type=Path, required=True)
    parser.add_argument("--minutes", type=float, default=60.0)
    parser.add_argument("--openings", type=int, default=100)
    options = parser.parse_args()
    configs = options.configs
    with ThreadPoolExecutor(2) as pool:
        demand_based = pool.submit(
            train, options.out / "demand-based", configs, options.minutes, 1800
        )
        equal = pool.submit(train_sequentially, options.out, configs, options.minutes)
        sides = demand_based.result(), equal.result()
        matches = {
            config: pool.submit(
                play_match,
                options.out / "results",
                config,
                *(side[config].weights for side in sides),
                options.openings,
            )
            for config in configs
        }
        print("| config | demand-based | equal | demand-based win rate |")
        print("| --- " * 4 + "|")
        for config in configs:
            cells = (
                f"{side[config].games:,} games, {side[config].models} models" for side in sides
            )
            print("|", " | ".join((config, *cells, matches[config].result())), "|", flush=True)


if __name__ == "__main__":
    main()
