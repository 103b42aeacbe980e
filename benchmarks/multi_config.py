"""Have one node learn several configurations, and see whether each gets its turn in time.

    .venv/bin/python benchmarks/multi_config.py [--minutes 60] [--port-offset 1700] [--keep DIR] CONFIG ...

Without names they are the three small ones. The node plays, trains and measures as it does for its
users, with the settings that come with it. Every ten minutes a row for each configuration: games,
networks, how many of them met an opponent, its champion's Elo, the share of selfplay that it was to
have and got in the last hour, and the stage that stood still for longest, as a part of the time
after which it is late.

Exit status 1 when one of them has not played, trained and been measured, a stage was late, or a
share was wrong by more than a tenth of the time: an hour of two slots has few items.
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

from churn import RINGRIFT

from ringrift.client import Client, ClientError
from ringrift.wire.views import ConfigView, ModelView

SMALL = ("hex8_2p", "square8_2p", "hex8_3p")
PROFILE = """
[peers]
listen = "127.0.0.1"
[discovery]
mdns = false
tailscale = false
[pipeline]
configs = {configs}
"""
LOOK_S, ROW_S, START_S = 10.0, 600.0, 60.0
WRONG = 0.1


@contextmanager
def learning(data: Path, configs: Sequence[str], offset: int, worker: str = "") -> Iterator[Client]:
    """A node that learns these configurations, with its data in `data`/d."""
    data.mkdir(parents=True, exist_ok=True)
    profile = data / "three.toml"
    profile.write_text(PROFILE.format(configs=str(list(configs)).replace("'", '"')) + worker)
    place = ("--data", data / "d", "--profile", profile, "--port-offset", offset)
    with (data / "words").open("wb") as words:
        node = subprocess.Popen([*RINGRIFT, "node", *map(str, place)], stdout=words, stderr=words)
        try:
            yield Client(data / "d" / "node.sock")
        finally:
            node.terminate()
            node.wait()


class Course:
    """For each configuration the stage that came closest to being late, or was, and the shares of
    the last hour."""

    def __init__(self) -> None:
        self.worst = dict[str, tuple[float, str]]()
        self.shares = defaultdict[str, deque[float]](lambda: deque(maxlen=int(3_600 / LOOK_S)))

    def look(self, config: ConfigView) -> None:
        if config.share is not None:
            self.shares[config.name].append(config.share.wanted)
        ages = [
            (stage.age_s / stage.limit_s, stage.name)
            for stage in config.stages or ()
            if stage.age_s is not None and not stage.busy
        ]
        self.worst[config.name] = max([self.worst.get(config.name, (0.0, "–")), *ages])

    def row(self, minute: float, config: ConfigView, models: list[ModelView]) -> bool:
        """Print how far it has come; whether it did everything, and that in time."""
        measured = sum(bool(model.matches) for model in models)
        part, stage = self.worst[config.name]
        got, rating = config.share and config.share.got, config.champion_rating
        wanted = fmean(self.shares[config.name] or [0.0])
        figures = (
            f"{minute:.0f}",
            config.name,
            f"{config.games:,}",
            len(models),
            measured,
            "–" if rating is None else f"{rating.elo:.0f}",
            f"{wanted:.1%}",
            "–" if got is None else f"{got:.1%}",
            f"{stage} {part:.0%}",
        )
        print("|", " | ".join(map(str, figures)), "|", flush=True)
        fair = got is not None and abs(got - wanted) <= WRONG
        return bool(config.games and measured) and part <= 1.0 and fair


def main() -> int:
    parser = argparse.ArgumentParser(description="Learn several configurations on one node.")
    parser.add_argument("configs", nargs="*", default=SMALL)
    parser.add_argument("--minutes", type=float, default=60.0)
    parser.add_argument("--port-offset", type=int, default=1700)
    parser.add_argument("--keep", type=Path, help="the node's data, kept here")
    options = parser.parse_args()
    kept = nullcontext(options.keep) if options.keep else tempfile.TemporaryDirectory()
    with kept as data, learning(Path(data), options.configs, options.port_offset) as client:
        course, began = Course(), time.monotonic()
        print("| min | config | games | networks | measured | Elo | share | got | nearly late |")
        print("| --- " * 9 + "|", flush=True)
        good, rows = [False], 0
        while (passed := time.monotonic() - began) < 60 * options.minutes + LOOK_S:
            time.sleep(LOOK_S)
            try:
                status, models = client.status(), client.models().models
            except ClientError:
                if passed > START_S:
                    raise
                continue
            for config in status.configs:
                course.look(config)
            if passed >= min(ROW_S * (rows + 1), 60 * options.minutes):
                rows += 1
                good = [
                    course.row(passed / 60, c, [m for m in models if m.config == c.name])
                    for c in status.configs
                ]
    return int(not all(good))


if __name__ == "__main__":
    sys.exit(main())
