"""On simulated clusters, every view gives the same figures, and the estimates hold."""

import dataclasses
import random
import re
from contextlib import nullcontext
from types import SimpleNamespace
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from ringrift.cli import health
from ringrift.node.api.views import build_status_view
from ringrift.node.health.next_step import find_next_step
from ringrift.node.health.reports import ReceivedReport
from ringrift.present.status_report import format_full_report
from ringrift.sim.pipeline.hardware.simulation import HardwareSimulation
from ringrift.stats.scores import Score
from ringrift.wire.reports import NodeReport
from ringrift.wire.views import StatusView
from tests.support.node.api.views import PROCESS, FakeHistory
from tests.support.tui.dashboard import PureDashboard
from tests.support.tui.synthetic_cluster import SyntheticCluster

FLEET = "3xcpu:2,hex8_2p,hex8_3p,square8_3p"
SAMPLE_INTERVAL_S = 60


class Sample(NamedTuple):
    at: float
    status: StatusView
    test_games: dict[str, int]
    trainings: dict[str, int]
    etas_s: dict[str, float | None]


class SampledSimulation(HardwareSimulation):
    """Records the status every minute. Its nodes report random speeds, or none."""

    def __init__(self, seed: int, fleet: str, hours: float) -> None:
        super().__init__(seed, fleet, hours, age_days=0)
        self.samples: list[Sample] = []
        self._rng = random.Random(seed)

    def _step(self) -> None:
        super()._step()
        if self.cluster.now % SAMPLE_INTERVAL_S:
            return
        state = self.cluster.state
        rng = self._rng
        history = FakeHistory()
        history.games_per_s = dict.fromkeys(state.configs.rows, rng.choice((None, 0.3, 9))).get
        reports = {
            node: ReceivedReport(
                NodeReport(
                    boot=1,
                    at_ms=0,
                    slots_busy=rng.randrange(3),
                )
            )
            for node in self.cluster.nodes
            if rng.random() < 0.7
        }
        observed = self._inspector._observe(self._leader)
        observed = dataclasses.replace(observed, reports=reports, history=history)
        status = build_status_view(state, self._leader.models, PROCESS, observed, ())
        games = {
            model.sha256: Score(match.histogram).games
            for model in state.models.rows.values()
            for opponent, match in model.matches.items()
            if opponent in state.models.rows
        }
        trainings = {
            name: max((item.id for item in state.work.matching(name, "training")), default=0)
            for name in state.configs.rows
        }
        # These fleets nearly always have a test, which would hide the estimate for training.
        etas_s = {
            it.name: find_next_step(state, replace(it, candidates=()), observed.now_ms).eta_s
            for it in status.configs
        }
        self.samples.append(Sample(self.cluster.now, status, games, trainings, etas_s))


def simulate(seed: int, fleet: str, hours: float) -> list[Sample]:
    simulation = SampledSimulation(seed, fleet, hours)
    simulation.run()
    return simulation.samples


def disturb(status: StatusView, rng: random.Random) -> StatusView:
    """Pause some or all configurations, and stop a voter or let it never have started."""
    paused = rng.choice((0, 0, 0.5, 1))
    configs = (replace(it, mode="paused") if rng.random() < paused else it for it in status.configs)
    changes = rng.choice(({}, {"alive": False}, {"alive": None, "version": None}))
    nodes = (replace(it, **changes) if it.id == "v2" else it for it in status.nodes)
    return replace(status, configs=tuple(configs), nodes=tuple(nodes))


def read_health(status: StatusView, capsys, monkeypatch) -> str:
    client = SimpleNamespace(status=lambda: status)
    monkeypatch.setattr(health, "open_client", lambda target: nullcontext(client))
    with pytest.raises(SystemExit):
        health.health()
    return capsys.readouterr().out


def read_summary(line: str) -> list[str]:
    states = r"Healthy|Paused|\d+ paused|\d+ never started|standalone|unknown"
    return re.findall(rf"{states}|health \d+|\d+/\d+ nodes|\S+ games/h", line)


def add_column(text: str, names: tuple, after: str) -> int:
    """Add up the GAMES/H column in the first table whose heading contains `after`."""
    lines = text.splitlines()
    start = next(n for n, line in enumerate(lines) if re.search(f"{after}.*GAMES/H", line))
    end = re.search(f"{after}.*?GAMES/H", lines[start]).end()
    cells = (line[:end].rpartition(" ")[2] for line in lines[start + 1 :][: len(names)])
    return sum(int(cell.replace(",", "")) for cell in cells if cell[-1].isdigit())


@pytest.mark.extended
def test_header_rows_status_and_health_agree(capsys, monkeypatch):
    rng = random.Random(0)
    cluster = SyntheticCluster(generations=0)
    speeds = set()
    for sample in simulate(0, FLEET, hours=0.15):
        status = disturb(sample.status, rng)
        cluster.status = lambda status=status: status
        overview = PureDashboard(cluster, size=(160, 50)).text
        report = "\n".join(format_full_report(status, status.work))
        summary = read_summary(overview.splitlines()[1])
        assert summary == read_summary(report.splitlines()[0])
        assert summary == read_summary(read_health(status, capsys, monkeypatch).splitlines()[0])
        total = int(summary[-1].split()[0].replace(",", "").replace("–", "0"))
        speeds.add(total)
        for text in (overview, report):
            for heading, rows in (("CONFIG ", status.configs), ("NODE ", status.nodes)):
                # Each figure is rounded to three digits.
                assert add_column(text, rows, heading) == pytest.approx(total, rel=0.01)
        for pattern in (r"(\d+) running", r"(\d+) pending", r"([\d,]+) games (?:·|in total)"):
            assert re.search(pattern, overview)[1] == re.search(f"Work .*?{pattern}", report)[1]
        assert sum(node.items for node in status.nodes) == status.work_counts["claimed"]
    assert len(speeds) > 5


def check_estimates(samples: list[Sample]) -> tuple[list[bool], list[bool]]:
    """Return whether each time was within a factor of two, and each test kept to its games.

    A test is checked between stages, so it can overrun its limit by a quarter.
    """
    times: list[bool] = []
    limits: list[bool] = []
    for number, sample in enumerate(samples):
        for config in sample.status.configs:
            job = sample.trainings[config.name]
            queued = next((it.at for it in samples[number:] if it.trainings[config.name] > job), 0)
            if queued and (eta_s := sample.etas_s[config.name]) is not None:
                shown_s = max(60, eta_s)
                times.append(0.5 <= shown_s / (queued - sample.at) <= 2)
            for test in config.candidates:
                if test.games_left and (final := samples[-1].test_games.get(test.sha256)):
                    limit = sample.test_games.get(test.sha256, 0) + test.games_left
                    limits.append(final <= 1.25 * limit)
    return times, limits


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fleet", "hours", "has_times"),
    [
        (FLEET, 1, True),
        ("cpu:2", 4, False),  # With twelve configurations, its tests wait up to three hours.
        ("cpu:2,hex8_2p,square19_2p", 1, False),
        ("cpu:4,hex8_2p,square19_2p", 1, True),
    ],
)
def test_estimates_hold(fleet, hours, has_times):
    times, limits = check_estimates(simulate(2, fleet, hours))
    print(f"{sum(times)} of {len(times)} times and {sum(limits)} of {len(limits)} limits held")
    assert limits and bool(times) == has_times
    assert sum(times) >= 0.8 * len(times) and sum(limits) >= 0.8 * len(limits)
