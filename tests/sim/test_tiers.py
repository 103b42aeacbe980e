"""Full simulations in both tiers: invariants, coverage and determinism."""

import os
import subprocess
import sys
from itertools import count, islice
from unittest import mock

import pytest

from ringrift.cluster.state.formats import MIN_WORKING_FORMAT, NEWEST
from ringrift.node.raft.voter_core import VoterCore
from ringrift.sim.checkers.work import WorkChecker
from ringrift.sim.network import EventQueue
from ringrift.sim.runner import Summary, run_seed, run_seeds
from ringrift.sim.simulation import FAULT_FREE_S, RUN_DURATION_S, Tier, choose_first_format
from ringrift.sim.trace import Detail
from ringrift.sim.workloads import Upgrader
from ringrift.wire.events import FormatRaised
from tests.support.replacing import ConstantPatcher

pytestmark = pytest.mark.extended

JOBS = 2
SHORT_S = 20.0
"""A shortened run with ten seconds of faults, which is enough to compare two runs."""
CHECKSUMS = f"""
from ringrift.sim import runner, simulation
runner.RUN_DURATION_S = simulation.RUN_DURATION_S = {SHORT_S}
runner.FAULT_FREE_S = simulation.FAULT_FREE_S = {SHORT_S / 2}
run_seed = runner.run_seed
core, driver = [(1, 5), (4, 7)], [(2, 3)]
print(*(run_seed("core", seed, size).checksum for seed, size in core))
print(*(run_seed("driver", seed, size).checksum for seed, size in driver))
"""


@pytest.mark.parametrize(
    ("tier", "seeds", "size"),
    [("core", 8, 5), pytest.param("core", 2, 7, marks=pytest.mark.slow), ("driver", 2, 5)],
)
def test_seeds_pass_with_sufficient_coverage(tier: Tier, seeds: int, size: int) -> None:
    summary = Summary()
    for result in run_seeds(tier, range(seeds), size, JOBS):
        summary.add(result)
    failures = [
        f"ringrift sim --replay {o.seed} --nodes {size} --tier {tier}: {o.violation}"
        for o in summary.failures
    ]
    assert failures == []
    assert summary.coverage_gaps() == []
    print(f"{tier}: {seeds} seeds, {size} nodes, {summary.speedup:.0f} times real time per core")
    print("\n".join(summary.format_counts()))


def test_seeds_reach_the_newest_format_during_faults(monkeypatch) -> None:
    first_format = MIN_WORKING_FORMAT
    raised_at: dict[int, float] = {}
    on_commit = WorkChecker.on_commit

    def record(checker, committed) -> None:
        for event in committed.applied.events:
            if isinstance(event, FormatRaised):
                raised_at[event.format] = checker._now()
        on_commit(checker, committed)

    monkeypatch.setattr(WorkChecker, "on_commit", record)
    seeds = (seed for seed in count() if choose_first_format(seed) == first_format)
    for seed in islice(seeds, 4):  # Severe faults can postpone the upgrade until they end.
        raised_at.clear()
        assert run_seed("core", seed, 5).violation is None
        assert list(raised_at) == list(range(first_format + 1, NEWEST + 1))
        if raised_at[NEWEST] < RUN_DURATION_S - FAULT_FREE_S:
            return
    pytest.fail("no seed upgraded during the faults")


@pytest.mark.compatibility
def test_run_that_stays_in_an_old_format_is_a_violation(monkeypatch) -> None:
    monkeypatch.setattr(Upgrader, "next_delay", lambda _: RUN_DURATION_S)
    assert run_seed("core", 1, 3).violation.rule == "upgrades finish"


def _compute_checksums(hash_seed: int) -> str:
    return subprocess.run(
        [sys.executable, "-c", CHECKSUMS],
        env=os.environ | {"PYTHONHASHSEED": str(hash_seed)},
        capture_output=True,
        text=True,
        check=True,
    ).stdout


def test_seed_is_deterministic_across_processes() -> None:
    one = _compute_checksums(1)
    assert len(set(one.split())) == 3
    assert one == _compute_checksums(2)


@pytest.mark.parametrize("tier", ["core", "driver"])
def test_trace_level_does_not_affect_the_run(tier: Tier, bounds: ConstantPatcher) -> None:
    bounds("ringrift.sim.simulation", RUN_DURATION_S=SHORT_S, FAULT_FREE_S=SHORT_S / 2)
    details: tuple[Detail, ...] = ("none", "plain", "verbose")
    silent, plain, verbose = (run_seed(tier, 5, 3, detail) for detail in details)
    assert silent.checksum == plain.checksum == verbose.checksum
    assert (len(silent.trace) == 0) and (100 < len(plain.trace) < len(verbose.trace))


@pytest.mark.parametrize("tier", ["core", "driver"])
def test_production_exception_becomes_a_violation(tier: Tier) -> None:
    receive, calls = VoterCore.receive, 0

    def failing_receive(core: VoterCore, *arguments: object) -> None:
        nonlocal calls
        calls += 1
        if calls == 100:
            raise AssertionError("injected failure")
        receive(core, *arguments)  # type: ignore[arg-type]

    with mock.patch.object(VoterCore, "receive", failing_receive):
        outcome = run_seed(tier, 0, 3, "plain")
    violation = outcome.violation
    assert violation is not None
    assert violation.rule == "no unexpected exceptions"
    assert violation.node in ("a", "b", "c")
    assert violation.text == "AssertionError: injected failure"
    assert str(violation) in outcome.trace[-1]
    assert any("in failing_receive" in line for line in outcome.trace)


def test_livelock_is_detected(bounds: ConstantPatcher) -> None:
    events = EventQueue()

    def reschedule() -> None:
        events.call_later(0.0, reschedule)

    reschedule()
    bounds("ringrift.sim.network", MAX_ACTIONS=1_000)
    with pytest.raises(AssertionError, match="more than 1000 actions"):
        events.run(1.0)
