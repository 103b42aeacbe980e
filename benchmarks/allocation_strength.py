"""What it is worth to divide time by need: networks of one node that learns several configurations,
against those of nodes that each learn one of them for an equal part of the time.

    .venv/bin/python benchmarks/allocation_strength.py --out DIR [--minutes 60] [--openings 100] [CONFIG ...]

Both sides have one core, at the same time. Then for each configuration the network that played
selfplay at the end of the one meets that of the other. Prints a row for each: games and networks of
both sides, and the share of games that the first side won, with its 95 % bounds; the raw matches go
to DIR/results.
"""

import argparse
import shutil
import subprocess
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from churn import RINGRIFT
from multi_config import SMALL, START_S, learning

from ringrift.client import Client, ClientError
from ringrift.engine.config import Config
from ringrift.train.stats.rating import build_histogram, confidence_interval
from ringrift.train.stats.results import read_raw
from ringrift.wire.views import StatusView

ONE_CORE = "[worker]\nslots = 1\n"


class Reached(NamedTuple):
    """What a side has of one configuration."""

    games: int
    networks: int
    generator: Path


def told(client: Client) -> StatusView:
    until = time.monotonic() + START_S
    while True:
        try:
            return client.status()
        except ClientError:
            if time.monotonic() > until:
                raise
            time.sleep(1.0)


def learn(data: Path, configs: Sequence[str], minutes: float, offset: int) -> dict[str, Reached]:
    """Have one core learn these configurations for so long, from its first work on."""
    found = dict[str, Reached]()
    with learning(data, configs, offset, ONE_CORE) as client:
        told(client)
        time.sleep(60 * minutes)
        models = client.models().models
        for config in told(client).configs:
            assert config.generator, f"{config.name} has no network yet; give more --minutes"
            file = data / f"{config.name}.safetensors"  # `match` tells a network by its ending
            shutil.copyfile(data / "d" / "blobs" / config.generator[:2] / config.generator, file)
            made = sum(model.config == config.name for model in models)
            found[config.name] = Reached(config.games, made, file)
    return found


def one_by_one(out: Path, configs: Sequence[str], minutes: float) -> dict[str, Reached]:
    found = dict[str, Reached]()
    for config in configs:
        found |= learn(out / config, [config], minutes / len(configs), 2000)
    return found


def meet(out: Path, config: str, needs: Path, equal: Path, openings: int) -> str:
    """Play the two networks against each other; returns who won how much."""
    command = [*RINGRIFT, "match", "--config", config, "--model", str(needs), "--cores", "1"]
    command += ["--against", str(equal), "--openings", str(openings), "--out", str(out / config)]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    # With more than two seats a second match follows, in which the other one plays alone.
    blocks = read_raw(out / config / "matches.jsonl")[0].blocks
    score, low, high = confidence_interval(build_histogram(blocks, Config.parse(config).players))
    return f"{score:.1%} [{low:.1%}, {high:.1%}]"


def main() -> None:
    parser = argparse.ArgumentParser(description="Compare shares by need with equal ones.")
    parser.add_argument("configs", nargs="*", default=SMALL)
    parser.add_argument("--out", type=Path, required=True)
    parser.add_argument("--minutes", type=float, default=60.0)
    parser.add_argument("--openings", type=int, default=100)
    options = parser.parse_args()
    configs = options.configs
    with ThreadPoolExecutor(2) as pool:
        by_need = pool.submit(learn, options.out / "by-need", configs, options.minutes, 1800)
        equal = pool.submit(one_by_one, options.out, configs, options.minutes)
        sides = by_need.result(), equal.result()
        met = {
            config: pool.submit(
                meet, options.out / "results", config, *(side[config].generator for side in sides),
                options.openings,
            )
            for config in configs
        }  # fmt: skip
        print("| config | by need | equal | won by the network of the first |")
        print("| --- " * 4 + "|")
        for config in configs:
            each = (f"{side[config].games:,} games, {side[config].networks}" for side in sides)
            print("|", " | ".join((config, *each, met[config].result())), "|", flush=True)


if __name__ == "__main__":
    main()
