"""Faults triggered by protocol events."""

import pytest

from ringrift.node.raft.ready import Envelope, Ready, StoreChunk, WriteLog
from ringrift.node.raft.voter_core import ReadBarrier, Step
from ringrift.sim.faults import Fault
from ringrift.sim.machine import WEIGHTED_TRIGGERS, Trigger, find_triggers
from ringrift.wire.raft import Entry, VoteReply
from tests.support.sim.faults import FaultHarness

pytestmark = pytest.mark.usefixtures("newest_format")


def make_triggered_fault(trigger: Trigger) -> Fault:
    return Fault(
        "ambush", 0.0, 20.0, (WEIGHTED_TRIGGERS.index(trigger) + 0.5) / len(WEIGHTED_TRIGGERS), 0.5
    )


def test_fault_triggers_are_detected_in_a_voter_step() -> None:
    entry = Entry(1, 1, 0, 0, 0, b"", ("a",))
    step = Step(
        send=[Envelope("b", VoteReply(2, True)), Envelope("b", VoteReply(2, False))],
        disk_tasks=[
            WriteLog(Ready(1, truncate_after=3, entries=(entry,))),
            StoreChunk(5, 0, b"", final=True, received=True),
            StoreChunk(6, 0, b"", final=True, received=False),
        ],
        results=[ReadBarrier(1, 1)],
    )
    assert list(find_triggers(step)) == ["answer", "vote", "truncation", "change", "snapshot"]
    granted = Envelope("b", VoteReply(2, True, pre=True))
    assert list(find_triggers(Step(send=[granted]))) == []


def test_new_leaders_crash_until_fault_ends() -> None:
    harness = FaultHarness(make_triggered_fault("leadership"))
    harness.events.run(19.9)
    crashes = [line for line in harness.trace.lines if "is killed" in line or "loses power" in line]
    assert len(crashes) >= 3
    harness.events.run(30.0)
    assert all(not machine.trigger_hooks for machine in harness.machines.values())
    assert sum(machine.is_leader for machine in harness.machines.values()) == 1


def test_no_node_crashes_unless_the_trigger_fires() -> None:
    harness = FaultHarness(make_triggered_fault("snapshot"))
    harness.events.run(19.9)
    assert all(machine.boot == 1 for machine in harness.machines.values())
