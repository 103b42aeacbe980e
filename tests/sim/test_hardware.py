"""The pipeline tier on modeled hardware meets its targets, and notices when a limit is removed."""

import math

import pytest

from ringrift.cluster.pipeline.selfplay import usage
from ringrift.cluster.pipeline.training import training_jobs
from ringrift.node.data.disk_budget import SELFPLAY_FLOOR_FACTOR, DiskBudget
from ringrift.sim.pipeline.hardware import host
from ringrift.sim.pipeline.hardware.fleets import FLEETS, GB
from ringrift.sim.pipeline.hardware.sharing import Demand, compute_rates
from ringrift.sim.pipeline.hardware.simulation import HardwareSimulation

SPARE_BYTES = (SELFPLAY_FLOOR_FACTOR - 1) * 10 * GB
"""The free space that training needs above a server's disk floor of 10 GB."""


def simulate(fleet="h100"):
    simulation = HardwareSimulation(seed=0, fleet=fleet, hours=1, age_days=30)
    simulation.run()
    return simulation.recorder.build_report(0)


@pytest.fixture
def small_disk(monkeypatch):
    """Leave the H100 room for a part of its caches."""
    [h100] = FLEETS["h100"]
    monkeypatch.setitem(FLEETS, "h100", (h100._replace(disk_bytes=30 * GB),))


def test_match_overtakes_self_play_on_a_busy_gpu():
    selfplay = Demand(seconds=1e-4, gpu_s=5e-5, positions=64, model="a")
    match = selfplay._replace(model="b", is_urgent=True)
    *others, urgent = rates = compute_rates([*[selfplay] * 60, match])
    assert sum(rates) * selfplay.gpu_s == pytest.approx(1.0)
    assert urgent > 5 * max(others)


@pytest.mark.extended
@pytest.mark.usefixtures("small_disk")
def test_h100_trains_within_its_disk():
    report = simulate()
    assert min(report.min_free_bytes.values()) > SPARE_BYTES
    assert report.cache_bytes > GB and 0 < report.longest_training_s < 1800


@pytest.mark.slow
@pytest.mark.usefixtures("small_disk")
def test_disk_fills_without_a_budget(monkeypatch):
    monkeypatch.setattr(DiskBudget, "total_bytes", 10**15)
    # The node then stops training, so its caches do not grow to the floor itself.
    assert simulate().min_free_bytes["h100"] < SPARE_BYTES


def train_anywhere(monkeypatch):
    monkeypatch.setattr(training_jobs, "choose_trainer", lambda *_: None)
    monkeypatch.setattr(host, "MAX_TRAINING_S", math.inf)


def charge_slot_time(monkeypatch):
    def ignore_cost(shard):
        return usage._ShardGroup(shard.at_ms, shard.facts.games, priced_games=0, cost_s=0.0)

    monkeypatch.setattr(usage._ShardGroup, "from_shard", ignore_cost)
    monkeypatch.setattr(usage, "estimate_simulation_cost_s", lambda *_: 0.0)


def simulate_small_fleet():
    """Simulate an hour of one GH200, one H100 and two rented hosts."""
    gh200, h100, rented, *_ = dict.fromkeys(FLEETS["fleet"])
    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setitem(FLEETS, "fleet", (gh200, h100, rented, rented))
        report = simulate("fleet")
    print(*report.format_lines(), sep="\n")
    return report


@pytest.fixture(scope="module")
def baseline():
    return simulate_small_fleet()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("add_defect", "measure_harm"),
    [
        (train_anywhere, lambda it: it.replays),
        (charge_slot_time, lambda it: it.worst_share_factor),
    ],
    ids=["placement", "shares"],
)
def test_report_shows_a_defect(baseline, monkeypatch, add_defect, measure_harm):
    add_defect(monkeypatch)
    assert measure_harm(simulate_small_fleet()) > 1.2 * measure_harm(baseline)
