"""New code is used only after its self-test, and voters never restart together."""

import itertools
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from ringrift.cluster.state import formats
from ringrift.node.lifecycle import self_test
from ringrift.node.lifecycle.environment.installation import Fingerprint, InstallationMonitor
from ringrift.node.lifecycle.environment.turns import reason_to_wait
from ringrift.node.runtime.loops import LoopRecord, LoopReporter
from tests.support.blocking import run_inline
from tests.support.node.virtual_clock import VirtualClock


def test_fingerprint_changes_with_source_and_library_versions(tmp_path: Path) -> None:
    module = tmp_path / "package" / "module.py"
    module.parent.mkdir()
    module.write_text("A = 1")
    fingerprint = Fingerprint(module.parent, tmp_path)
    original = fingerprint()
    module.write_text("A = 22")
    assert fingerprint() != original
    module.unlink()
    assert fingerprint() != original
    module.write_text("A = 1")
    (tmp_path / "unrelated-1.0.dist-info").mkdir()
    assert fingerprint() == original
    (tmp_path / "torch-9.0.dist-info").mkdir()
    assert fingerprint() != original


async def test_upgrade_waits_for_a_stable_working_installation(
    nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    installed, error, tested = "old", "missing dependency", []

    async def run_test() -> str | None:
        tested.append(installed)
        return error

    async def settled() -> tuple[str | None, bool]:
        await trio.sleep(60)
        return record.problem and record.problem.kind, monitor.upgrade_ready

    clock, record = VirtualClock(), LoopRecord()
    monitor = InstallationMonitor(lambda: installed, run_test, str, run_inline, clock)
    nursery.start_soon(monitor.run, LoopReporter(record, clock, lambda: None))
    assert await settled() == (None, False)
    for step in range(20):
        installed = f"copying {step}"
        await trio.sleep(1)
    assert tested == []
    assert await settled() == ("code_broken", False)
    error = None
    assert await settled() == ("code_changed", True)
    installed = "old"
    assert await settled() == (None, False)


def test_self_test_checks_profile_and_state_format() -> None:
    assert self_test.main("voter", formats.NEWEST) is None
    assert self_test.main("voter", formats.NEWEST + 1) is not None
    assert self_test.main("missing.toml", formats.NEWEST) is not None


@pytest.mark.parametrize("voters", ["abc", "abcde"])
def test_voter_restarts_are_staggered(voters: str) -> None:
    turns = [
        (second, node)
        for second, node in itertools.product(range(120), voters)
        if reason_to_wait(node, tuple(voters), set(voters) - {node}, "a", 1000 * second) is None
    ]
    assert {node for _, node in turns} == set(voters)
    for (earlier, first), (later, second) in itertools.pairwise(turns):
        assert first == second or later - earlier > 10


@pytest.mark.parametrize(
    ("voters", "linked", "leader", "restarts"),
    [
        ("a", "", "a", True),
        ("bcd", "b", "b", True),
        ("bcd", "b", None, False),
        ("ab", "b", "b", False),
        ("abc", "b", "b", False),
    ],
)
def test_automatic_restart_keeps_the_quorum(
    voters: str, linked: str, leader: str | None, restarts: bool
) -> None:
    reasons = {reason_to_wait("a", tuple(voters), set(linked), leader, 1000 * s) for s in range(90)}
    assert (None in reasons) == restarts
