"""Train several configurations on one real node and check that none is starved.

    python -m benchmarks.experiments.multi_config [--minutes 60] [--port-offset 1700] [--keep DIR]
        [CONFIG ...]

Uses default settings and, unless others are named, three small configurations. Every ten minutes,
prints each configuration's progress, its target and actual self-play shares over the last hour, and
the stage that has used the largest fraction of its deadline.

Exits with status 1 if a configuration has no evaluated model, a stage was overdue, or a share is
more than 10 percentage points off target. The tolerance is wide because two slots complete few work
items in an hour.
"""

import argparse
import subprocess
import sys
import tempfile
import time
from collections import defaultdict, deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from pathlib import Path
from statistics import fmean

from ringrift.client import Client, ClientError
from ringrift.wire.views import ConfigView, ModelView
from tests.soak.churn import RINGRIFT

DEFAULT_CONFIGS = ("hex8_2p", "square8_2p", "hex8_3p")
PROFILE = """
[peers]
listen = "127.0.0.1"
[discovery]
mdns = false
tailscale = false
[pipeline]
configs = {configs}
"""
POLL_INTERVAL_S, REPORT_INTERVAL_S, STARTUP_TIMEOUT_S = 10.0, 600.0, 60.0
MAX_SHARE_ERROR = 0.1


@contextmanager
def start_node(
    data: Path, configs: Sequence[str], offset: int, worker: str = ""
) -> Iterator[Client]:
    """Run a node that trains `configs` under the directory `data`, and yield its client."""
    data.mkdir(parents=True, exist_ok=True)
    profile = data / "profile.toml"
    profile.write_text(PROFILE.format(configs=str(list(configs)).replace("'", '"')) + worker)
    args = ("--data", data / "d", "--profile", profile, "--port-offset", offset)
    with (data / "output.log").open("wb") as log:
        node = subprocess.Popen([*RINGRIFT, "node", *map(str, args)], stdout=log, stderr=log)
        try:
            yield Client(data / "d" / "node.sock")
        finally:
            node.terminate()
            node.wait()


class ProgressTracker:
    """The worst stage delay and the last hour's target shares for each configuration."""

    def __init__(self) -> None:
        self.worst = dict[str, tuple[float, str]]()
        self.shares = defaultdict[str, deque[float]](
            lambda: deque(maxlen=int(3_600 / POLL_INTERVAL_S))
        )

    def record(self, config: ConfigView) -> None:
        if config.share is not None:
            self.shares[config.name].append(config.share.wanted)
        ages = [
            (stage.age_s / stage.limit_s, stage.name)
            for stage in config.stages or ()
            if stage.age_s is not None and not stage.busy
        ]
        self.worst[config.name] = max([self.worst.get(config.name, (0.0, "–")), *ages])

    def report(self, minute: float, config: ConfigView, models: list[ModelView]) -> bool:
        """Print a configuration's progress and return whether it meets all targets."""
        evaluated = sum(bool(model.matches) for model in models)
        deadline_used, stage = self.worst[config.name]
        actual, rating = config.share and config.share.got, config.champion_rating
        target = fmean(self.shares[config.name] or [0.0])
        cells = (
            f"{minute:.0f}",
            config.name,
            f"{config.games:,}",
            len(models),
            evaluated,
            "–" if rating is None else f"{rating.elo:.0f}",
            f"{target:.1%}",
            "–" if actual is None else f"{actual:.1%}",
            f"{stage} {deadline_used:.0%}",
        )
        print("|", " | ".join(map(str, cells)), "|", flush=True)
        fair = actual is not None and abs(actual - target) <= MAX_SHARE_ERROR
        return bool(config.games and evaluated) and deadline_used <= 1.0 and fair


def main() -> int:
    parser = argparse.ArgumentParser(description="Train several configurations on one node.")
    parser.add_argument("configs", nargs="*", default=DEFAULT_CONFIGS)
    parser.add_argument("--minutes", type=float, default=60.0)
    parser.add_argument("--port-offset", type=int, default=1700)
    parser.add_argument("--keep", type=Path, help="keep the node's data in this directory")
    options = parser.parse_args()
    directory = nullcontext(options.keep) if options.keep else tempfile.TemporaryDirectory()
    with directory as data, start_node(Path(data), options.configs, options.port_offset) as client:
        tracker, started = ProgressTracker(), time.monotonic()
        print("| min | config | games | models | evaluated | Elo | target | actual | worst stage |")
        print("| --- " * 9 + "|", flush=True)
        results, reports = [False], 0
        while (elapsed := time.monotonic() - started) < 60 * options.minutes + POLL_INTERVAL_S:
            time.sleep(POLL_INTERVAL_S)
            try:
                status, models = client.status(), client.models().models
            except ClientError:
                if elapsed > STARTUP_TIMEOUT_S:
                    raise
                continue
            for config in status.configs:
                tracker.record(config)
            if elapsed >= min(REPORT_INTERVAL_S * (reports + 1), 60 * options.minutes):
                reports += 1
                results = [
                    tracker.report(elapsed / 60, c, [m for m in models if m.config == c.name])
                    for c in status.configs
                ]
    return int(not all(results))


if __name__ == "__main__":
    sys.exit(main())
