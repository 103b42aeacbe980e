"""Machines are ended at the moments that count, for as long as an ambush lasts."""

from test_fault_injection import Stage

from ringrift.node.raft.ready import Envelope, Ready, StoreChunk, WriteLog
from ringrift.node.raft.voter_core import ReadBarrier, Step
from ringrift.node.sim.faults import Fault
from ringrift.node.sim.machine import WEIGHTED_TRIGGERS, Trigger, find_triggers
from ringrift.wire.raft import Entry, VoteReply


def ambush(moment: Trigger) -> Fault:
    return Fault(
        "ambush", 0.0, 20.0, (WEIGHTED_TRIGGERS.index(moment) + 0.5) / len(WEIGHTED_TRIGGERS), 0.5
    )


def test_a_step_tells_which_moments_it_brings() -> None:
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


def test_whoever_comes_to_lead_falls_until_the_ambush_ends() -> None:
    stage = Stage(ambush("leadership"))
    stage.agenda.run(19.9)
    fallen = [line for line in stage.trace.lines if "is killed" in line or "loses power" in line]
    assert len(fallen) >= 3
    stage.agenda.run(30.0)
    assert all(not machine.trigger_hooks for machine in stage.machines.values())
    assert sum(machine.is_leader for machine in stage.machines.values()) == 1


def test_a_moment_that_does_not_come_ends_nobody() -> None:
    stage = Stage(ambush("snapshot"))
    stage.agenda.run(19.9)
    assert all(machine.boot == 1 for machine in stage.machines.values())
