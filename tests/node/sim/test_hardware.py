"""The pipeline tier on modeled hardware meets its targets, and notices when a limit is removed."""

import math

import pytest

from ringrift.node.data.disk_budget import DiskBudget
from ringrift.node.pipeline.cluster import scaling
from ringrift.node.pipeline.selfplay import usage
from ringrift.node.pipeline.training import training_jobs
from ringrift.node.sim.pipeline.hardware import host
from ringrift.node.sim.pipeline.hardware.fleets import FLEETS, GB
from ringrift.node.sim.pipeline.hardware.sharing import Demand, compute_rates
from ringrift.node.sim.pipeline.hardware.simulation import HardwareSimulation


def simulate(fleet="h100", hours=1):
    simulation = HardwareSimulation(seed=0, fleet=fleet, hours=hours, age_days=30)
    simulation.run()
    return simulation.recorder.build_report(0)


@pytest.fixture
def small_disk(monkeypatch):
    """Leave the H100 room for a part of its caches."""
    [h100] = FLEETS["h100"]
    monkeypatch.setitem(FLEETS, "h100", (h100._replace(disk_bytes=34 * GB),))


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
    assert min(report.min_free_bytes.values()) > 0
    assert report.cache_bytes > GB and 0 < report.longest_training_s < 1800


@pytest.mark.slow
@pytest.mark.usefixtures("small_disk")
def test_disk_fills_without_a_budget(monkeypatch):
    monkeypatch.setattr(DiskBudget, "total_bytes", 10**15)
    assert simulate().min_free_bytes["h100"] <= 0


def train_anywhere(monkeypatch):
    monkeypatch.setattr(training_jobs, "choose_trainer", lambda *_: None)
    monkeypatch.setattr(host, "MAX_TRAINING_S", math.inf)


def ignore_surplus(monkeypatch):
    monkeypatch.setattr(scaling, "MAX_SURPLUS_SIMULATIONS", 0)


def queue_matches_behind_selfplay(monkeypatch):
    def compute_equal_rates(demands):
        return compute_rates([demand._replace(is_urgent=False) for demand in demands])

    monkeypatch.setattr(host, "compute_rates", compute_equal_rates)


def charge_slot_time(monkeypatch):
    def ignore_cost(shard):
        return usage._ShardGroup(shard.at_ms, shard.facts.games, priced_games=0, cost_s=0.0)

    monkeypatch.setattr(usage._ShardGroup, "from_shard", ignore_cost)
    monkeypatch.setattr(usage, "estimate_simulation_cost_s", lambda *_: 0.0)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("add_defect", "is_missed"),
    [
        (train_anywhere, lambda it: it.replays > 1.5 or it.longest_training_s > 1800),
        (ignore_surplus, lambda it: it.trained_share < 0.95),
        (queue_matches_behind_selfplay, lambda it: max(it.longest_verdict_s.values()) > 3600),
        (charge_slot_time, lambda it: it.worst_share_factor > 1.5),
    ],
    ids=["placement", "surplus", "matches", "shares"],
)
def test_fleet_misses_its_target_with_a_defect(monkeypatch, add_defect, is_missed):
    add_defect(monkeypatch)
    report = simulate("fleet", hours=2)
    print(*report.format_lines(), sep="\n")
    assert is_missed(report)
