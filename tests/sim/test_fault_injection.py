"""Injection, overlap and cleanup of faults."""

import random

import pytest

from ringrift.cluster.state.commands import OpenSession, encode_command
from ringrift.sim.clients import Propose, Request
from ringrift.sim.faults import FAULT_PROBABILITIES, Fault, generate_fault_plan
from ringrift.sim.machine import Machine
from ringrift.sim.network import NetworkConditions, links_between_sides
from ringrift.wire.raft import NO_SESSION
from tests.support.sim.faults import FaultHarness

pytestmark = pytest.mark.usefixtures("newest_format")


def test_strongest_overlapping_fault_applies() -> None:
    harness = FaultHarness(Fault("loss", 1, 4, 1.0, 0.9), Fault("loss", 2, 3, 0.0, 0.9))
    harness.events.run(2.5)
    assert harness.network.conditions.loss_rate == 0.32
    harness.events.run(3.5)
    assert harness.network.conditions.loss_rate == 0.32
    harness.events.run(4.5)
    assert harness.network.conditions == NetworkConditions()


def test_partition_persists_when_overlapping_fault_ends() -> None:
    harness = FaultHarness(Fault("partition", 1, 4, 0.5, 0.9), Fault("one_way", 2, 3, 0.5, 0.9))
    harness.events.run(3.5)
    assert harness.network.is_partitioned
    harness.events.run(4.5)
    assert not harness.network.is_partitioned


def test_partition_cuts_links_between_sides_in_both_directions() -> None:
    assert sorted(links_between_sides({"a": 0, "b": 1, "c": 1})) == [
        ("a", "b"),
        ("a", "c"),
        ("b", "a"),
        ("c", "a"),
    ]


def _arm_power_cut_on_leader() -> tuple[FaultHarness, Machine]:
    harness = FaultHarness(Fault("power_cut", 5, 9, 0.9, 0.1))
    harness.events.run(5.5)
    (leader,) = [machine for machine in harness.machines.values() if machine.is_leader]
    return harness, leader


def test_power_is_cut_between_write_and_fsync() -> None:
    harness, leader = _arm_power_cut_on_leader()
    assert leader.process is not None
    last = leader.process.core.raft.durable_index
    command = encode_command(OpenSession(owner="w", boot=1))
    leader.deliver("w", Request(1, Propose(NO_SESSION, 0, command)))
    harness.events.run(5.6)
    assert leader.process is None
    harness.events.run(9.0)
    lines = [line for line in harness.trace.lines if line.split()[1] == leader.name]
    assert any("loses power" in line for line in lines)
    assert f"log to {last}" in lines[-2] or f"log to {last + 1}" in lines[-2]


def test_power_cut_is_skipped_if_fault_ends_first() -> None:
    harness, leader = _arm_power_cut_on_leader()
    leader.disk_slowdown = 1e4
    command = encode_command(OpenSession(owner="w", boot=1))
    harness.events.call_at(8.99, leader.deliver, "w", Request(1, Propose(NO_SESSION, 0, command)))
    harness.events.run(30.0)
    assert leader.process is not None


def test_power_cut_is_skipped_without_a_write() -> None:
    harness, leader = _arm_power_cut_on_leader()
    assert leader.on_next_write is not None
    harness.events.run(9.5)
    assert leader.process is not None and leader.on_next_write is None


def test_every_fault_kind_is_reverted() -> None:
    harness = FaultHarness(*(Fault(kind, 2, 6, 0.1, 0.1) for kind in FAULT_PROBABILITIES))
    harness.events.run(12.0)
    assert harness.network.conditions == NetworkConditions()
    assert not harness.network.is_partitioned
    for machine in harness.machines.values():
        assert machine.process is not None
        assert (machine.disk_slowdown, machine.on_next_write) == (1.0, None)
        assert (machine.disk.capacity, machine.disk.fsync_fails) == (None, False)


def test_fault_plans_vary_by_seed_and_together_cover_every_kind() -> None:
    plans = [generate_fault_plan(random.Random(seed), 38.0) for seed in range(100)]
    kinds = [{fault.kind for fault in plan} for plan in plans]
    assert set().union(*kinds) == set(FAULT_PROBABILITIES)
    assert all(1 <= len(some) < len(FAULT_PROBABILITIES) for some in kinds)
    assert all(0 <= fault.start < fault.end <= 38.0 for plan in plans for fault in plan)
