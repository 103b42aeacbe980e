"""Whole clusters under faults: no rule is broken, enough happens, and a seed decides everything."""

import os
import subprocess
import sys
from unittest import mock

import pytest
from replacing import ConstantPatcher

from ringrift.node.raft.voter_core import VoterCore
from ringrift.node.sim.network import EventQueue
from ringrift.node.sim.runner import Summary, run_seed, run_seeds
from ringrift.node.sim.simulation import Tier
from ringrift.node.sim.trace import Detail

JOBS = 2
SHORT_S = 20.0
"""A story of ten seconds with faults: enough where only two tellings of it are compared."""
CHECKSUMS = f"""
from ringrift.node.sim import campaign, story
campaign.RUN_DURATION_S = story.RUN_DURATION_S = {SHORT_S}
campaign.FAULT_FREE_S = story.FAULT_FREE_S = {SHORT_S / 2}
play_one = campaign.run_seed
core, driver = [(1, 5), (4, 7)], [(2, 3)]
print(*(play_one("core", seed, size).checksum for seed, size in core))
print(*(play_one("driver", seed, size).checksum for seed, size in driver))
"""


@pytest.mark.parametrize(
    ("tier", "seeds", "size"), [("core", 8, 5), ("core", 2, 7), ("driver", 2, 5)]
)
def test_no_seed_breaks_a_rule_and_enough_happens(tier: Tier, seeds: int, size: int) -> None:
    summary = Summary()
    for played in run_seeds(tier, range(seeds), size, JOBS):
        summary.add(played)
    broken = [
        f"ringrift sim --replay {o.seed} --nodes {size} --tier {tier}: {o.violation}"
        for o in summary.failures
    ]
    assert broken == []
    assert summary.coverage_gaps() == []
    print(f"{tier}: {seeds} seeds, {size} nodes, {summary.speedup:.0f} times real time a core")
    print("\n".join(summary.format_counts()))


def _checksums_under(hash_seed: int) -> str:
    return subprocess.run(
        [sys.executable, "-c", CHECKSUMS],
        env=os.environ | {"PYTHONHASHSEED": str(hash_seed)},
        capture_output=True,
        text=True,
        check=True,
    ).stdout


def test_a_seed_gives_the_same_run_in_any_process() -> None:
    one = _checksums_under(1)
    assert len(set(one.split())) == 3
    assert one == _checksums_under(2)


@pytest.mark.parametrize("tier", ["core", "driver"])
def test_reading_along_changes_nothing(tier: Tier, bounds: ConstantPatcher) -> None:
    bounds(RUN_DURATION_S=SHORT_S, FAULT_FREE_S=SHORT_S / 2)
    details: tuple[Detail, ...] = ("none", "plain", "verbose")
    silent, plain, verbose = (run_seed(tier, 5, 3, detail) for detail in details)
    assert silent.checksum == plain.checksum == verbose.checksum
    assert (len(silent.trace) == 0) and (100 < len(plain.trace) < len(verbose.trace))


@pytest.mark.parametrize("tier", ["core", "driver"])
def test_whatever_production_code_raises_is_held_against_the_seed(tier: Tier) -> None:
    receive, calls = VoterCore.receive, 0

    def stumbles(host: VoterCore, *arguments: object) -> None:
        nonlocal calls
        calls += 1
        if calls == 100:
            raise AssertionError("the log is upside down")
        receive(host, *arguments)  # type: ignore[arg-type]

    with mock.patch.object(VoterCore, "receive", stumbles):
        outcome = run_seed(tier, 1, 3, "plain")
    violation = outcome.violation
    assert violation is not None
    assert violation.rule == "nothing unexpected is raised"
    assert violation.node in ("a", "b", "c")
    assert violation.text == "AssertionError: the log is upside down"
    assert str(violation) in outcome.trace[-1]
    assert any("in stumbles" in line for line in outcome.trace)


def test_a_cluster_that_talks_in_circles_is_stopped(bounds: ConstantPatcher) -> None:
    agenda = EventQueue()

    def again() -> None:
        agenda.call_later(0.0, again)

    again()
    bounds(MAX_ACTIONS=1_000)
    with pytest.raises(AssertionError, match="more than 1000 actions"):
        agenda.run(1.0)
