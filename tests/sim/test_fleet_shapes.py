"""Small fleets of any shape make progress, and another host does not hold them back."""

from functools import cache
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.base.errors import UserError
from ringrift.sim.pipeline.hardware.fleets import MAX_HOSTS, draw_shape, parse_shape
from ringrift.sim.pipeline.hardware.host import Host
from ringrift.sim.pipeline.hardware.invariants import FleetInvariants
from ringrift.sim.pipeline.hardware.learning import BREAKTHROUGH_ELO
from ringrift.sim.pipeline.hardware.simulation import run_hardware

ONE_GPU = "gpu:8,hex8_2p,square19_2p"
WITH_CPUS = f"{ONE_GPU},2xcpu:4"


@cache
def simulate(shape):
    return run_hardware(0, shape, hours=1, age_days=0)


@given(st.integers(0, 2**32))
def test_drawn_shape_can_be_passed_to_the_command(seed):
    drawn = draw_shape(seed)
    parsed = parse_shape(str(drawn), 0)
    assert 1 <= len(drawn.hosts) <= MAX_HOSTS
    assert sorted(parsed.hosts) == sorted(drawn.hosts)
    assert set(parsed.configs) == set(drawn.configs)


@pytest.mark.parametrize("text", ["", "hex8_2p", "0xcpu:8", "cpu:1", "gpu:65", "cpu:8,hex9_2p"])
def test_invalid_shape_is_refused(text):
    with pytest.raises(UserError, match="--hardware"):
        parse_shape(text, 0)


@pytest.mark.extended
@pytest.mark.parametrize("shape", ["cpu:2,hex8_2p", ONE_GPU, WITH_CPUS])
def test_small_fleet_makes_progress(shape):
    assert simulate(shape).violation is None
    assert simulate(shape).coverage.hardware[0].min_curve_points >= 2


@pytest.mark.extended
def test_cpu_hosts_do_not_weaken_the_cpu_champion():
    [alone], [joined] = (simulate(it).coverage.hardware for it in (ONE_GPU, WITH_CPUS))
    # One lucky candidate in either run is not a difference between the fleets.
    assert joined.hourly_cpu_champion_gain[0] > alone.hourly_cpu_champion_gain[0] - BREAKTHROUGH_ELO
    assert joined.hourly_cpu_champion_gain[0] > 0


@pytest.mark.extended
def test_host_whose_jobs_hang_is_a_violation(monkeypatch):
    monkeypatch.setattr(Host, "advance", lambda *_: None)
    violation = run_hardware(0, "cpu:2,hex8_2p", hours=1, age_days=0).violation
    assert violation.rule == "every fleet makes progress"


@pytest.mark.parametrize(
    ("gain", "waited_s", "decided", "is_worse"),
    [
        (60, 2000, {"hex8"}, False),
        (40, 600, set(), True),
        (100, 2200, {"hex8"}, True),
        (100, 2200, set(), False),
    ],
)
def test_clearly_worse_result_with_more_hosts_is_a_violation(gain, waited_s, decided, is_worse):
    def report(gain, waited_s):
        return SimpleNamespace(
            shape="cpu:2", hourly_cpu_champion_gain=[gain], longest_verdict_s={"hex8": waited_s}
        )

    invariants = FleetInvariants(SimpleNamespace(now=3600), None)
    invariants.compare(report(gain, waited_s), report(100, 600), decided)
    assert bool(invariants.violations) == is_worse
