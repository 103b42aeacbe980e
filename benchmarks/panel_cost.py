"""Measure the CPU time that panels add to evaluation, with four real nodes on loopback.

Usage: python -m benchmarks.panel_cost CHAMPION CANDIDATE [CANDIDATE ...]

The arguments are model files of one configuration. The peer is the same cluster with
`promotion.consensus=off`. The length of a sequential test varies too much to compare a few totals,
so this reports the CPU time per game; `panel_statistics.py` compares the number of games.
"""

import argparse
import time
from contextlib import suppress
from pathlib import Path

import psutil
from msgspec import UNSET

from ringrift.node.lifecycle.backup import load
from ringrift.node.state.models import Model
from ringrift.train.base.model_export import inspect_model_file
from tests.support.node.process_cluster import Cluster, cluster, ringrift

IDLE_S = 30
PROFILE = """
[worker]
slots = 1
kinds = ["evaluation"]
[pipeline]
configs = ["{config}"]
evaluation_share = 1.0
rating_precision = 0
[promotion]
consensus = "{consensus}"
[discovery]
mdns = false
tailscale = false
[peers]
listen = "127.0.0.1"
"""


def measure_cpu_s() -> float:
    """Return the CPU time of all descendants, including the jobs that have exited."""
    total = 0.0
    for process in psutil.Process().children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            total += sum(process.cpu_times()[:4])
    return total


def evaluate(subject: Cluster, path: Path) -> Model:
    """Import a model, and return its row once it has a verdict."""
    site, sha256 = subject.sites["first"], inspect_model_file(path).sha256
    ringrift("import", path, "--data", site.data)
    snapshot = site.profile.with_name("snapshot")
    while True:
        time.sleep(3)
        snapshot.write_bytes(b"".join(site.client.snapshot()))
        if (model := load(snapshot).state.models.rows[sha256]).verdict is not None:
            return model


def count_games(model: Model) -> int:
    assert model.verdict is not None
    evidence = model.verdict.evidence
    matches = model.matches.values() if evidence is UNSET else evidence.matches
    games = sum(sum(match.histogram) * (len(match.histogram) - 1) for match in matches)
    return games + (0 if evidence is UNSET else evidence.replayed)


def measure_cpu_s_per_game(consensus: str, champion: Path, candidates: list[Path]) -> float:
    with cluster(workers=("fourth",)) as subject:
        config = inspect_model_file(champion).config
        for site in subject.sites.values():
            site.profile.write_text(PROFILE.format(config=config, consensus=consensus))
        subject.found()
        subject.until(lambda statuses: all(it.alive_peers == 3 for it in statuses.values()))
        evaluate(subject, champion)  # Also starts the fork servers.
        before = measure_cpu_s()
        time.sleep(IDLE_S)
        idle_rate = (measure_cpu_s() - before) / IDLE_S
        before, started = measure_cpu_s(), time.monotonic()
        games = sum(count_games(evaluate(subject, path)) for path in candidates)
        cpu_s = measure_cpu_s() - before - idle_rate * (time.monotonic() - started)
        stalls = [
            line
            for site in subject.sites.values()
            for line in ringrift(
                "events", "--json", "--match", "event_loop_blocked", "--data", site.data
            ).splitlines()
        ]
    print(
        f"consensus={consensus}: {games} games, {cpu_s:.0f} CPU s, {len(stalls)} stalls", flush=True
    )
    return cpu_s / games


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("champion", type=Path)
    parser.add_argument("candidates", type=Path, nargs="+")
    arguments = parser.parse_args()
    panel, peer = (
        measure_cpu_s_per_game(consensus, arguments.champion, arguments.candidates)
        for consensus in ("required", "off")
    )
    print(
        f"CPU time per game: {panel:.3f} s with panels, {peer:.3f} s without, x{panel / peer:.2f}"
    )


if __name__ == "__main__":
    main()
