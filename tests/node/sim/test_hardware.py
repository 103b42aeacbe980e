"""The pipeline tier on modeled hardware meets its targets, and notices when a limit is removed."""

import pytest

from ringrift.node.data.disk_budget import DiskBudget
from ringrift.node.sim.pipeline.hardware.fleets import FLEETS, GB
from ringrift.node.sim.pipeline.hardware.sharing import Demand, compute_rates
from ringrift.node.sim.pipeline.hardware.simulation import HardwareSimulation


def simulate(fleet="h100"):
    simulation = HardwareSimulation(seed=0, fleet=fleet, hours=1, age_days=30)
    simulation.run()
    return simulation.recorder.build_report(0)


@pytest.fixture
def small_disk(monkeypatch):
    """Leave the H100 room for a part of its caches."""
    [host] = FLEETS["h100"]
    monkeypatch.setitem(FLEETS, "h100", (host._replace(disk_bytes=34 * GB),))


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
