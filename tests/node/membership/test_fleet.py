"""Gossip across a simulated fleet: joins, failures, refutations, partitions, NAT and starvation."""

from dataclasses import replace

import pytest

from ringrift.node.membership.member_state import Peer
from ringrift.sim.network import NetworkConditions
from tests.support.node.membership.fleet import Fleet
from tests.support.node.membership.gossip import SOFT, TIMING, collect_statuses, start_fleet

OPEN = {f"n{i}": Peer(is_voter=i < 3) for i in range(8)}
NAT = OPEN | {f"far{i}": Peer(False, False, frozenset({"n0", "n1", f"n{3 + i}"})) for i in range(5)}


@pytest.mark.extended
def test_fleet_converges_and_becomes_stable() -> None:
    fleet = start_fleet(1, NAT, lost=0.05)
    fleet.events.run(90.0)
    for name in NAT:
        assert set(collect_statuses(fleet, name).values()) == {"alive"}
    for node in fleet.nodes.values():
        assert node.core.partition(fleet.events.now) == "none"
        assert node.core.sync_schedule.mode == "stable"
        assert node.core.counters.declared == 0


@pytest.mark.extended
def test_join_propagates_within_three_seconds() -> None:
    for new in ("n7", "far4"):
        fleet = start_fleet(2, {name: peer for name, peer in NAT.items() if name != new}, lost=0.05)
        fleet.table = dict(NAT)
        fleet.start(new, lambda: 1.0)
        fleet.events.run(33.0)
        assert set(collect_statuses(fleet, new).values()) == {"alive"}


@pytest.mark.extended
def test_power_loss_and_restart_are_detected() -> None:
    for seed, victim in enumerate(("n0", "n7", "far2")):
        fleet = start_fleet(seed, NAT)
        fleet.cut_power(victim)
        fleet.events.run(45.0)
        assert set(collect_statuses(fleet, victim).values()) == {"dead"}
        fleet.start(victim)
        fleet.events.run(48.0)
        assert set(collect_statuses(fleet, victim).values()) == {"alive"}
        assert {
            n.core.member_statuses(48.0)[victim].boot
            for n in fleet.nodes.values()
            if n.name != victim
        } == {2}


@pytest.mark.extended
def test_killed_process_is_detected_within_five_seconds() -> None:
    for seed, victim in enumerate(("n0", "n7", "far2")):
        fleet = start_fleet(seed, NAT, lost=0.05)
        fleet.kill(victim)
        fleet.events.run(35.0)
        witnesses = {name for name, peer in NAT.items() if peer.is_witness}
        assert {s for name, s in collect_statuses(fleet, victim).items() if name in witnesses} == {
            "dead"
        }


def test_paused_node_refutes_its_death() -> None:
    fleet = start_fleet(3, NAT)
    node = fleet.nodes["n4"]
    fleet.pause(node, 50.0)
    fleet.events.run(49.9)
    assert set(collect_statuses(fleet, "n4").values()) == {"dead"}
    fleet.events.run(55.0)
    assert set(collect_statuses(fleet, "n4").values()) == {"alive"}
    assert node.core.counters.declared == 0


@pytest.mark.extended
def test_local_health_reduces_false_suspicions_tenfold() -> None:
    accused: list[int] = []
    for timing in (TIMING, replace(TIMING, max_health_score=0, pause_threshold=1e9)):
        fleet = Fleet(
            4, NAT, timing, NetworkConditions(loss_rate=0.05, min_delay=0.001, max_delay=0.01)
        )
        for name in NAT:
            fleet.start(name)
        fleet.events.run(30.0)
        fleet.starve("n1", 0.3, 4.0, 200.0)
        fleet.events.run(200.0)
        accused.append(fleet.nodes["n1"].core.counters.accused)
    with_health, without = accused
    assert without >= 10 * max(1, with_health)


def test_partition_is_detected_and_heals() -> None:
    fleet = start_fleet(5, OPEN)
    minority = {"n0", "n1", "n2"}
    links = [(a, b) for a in OPEN for b in OPEN if (a in minority) != (b in minority)]
    fleet.network.cut("test", links)
    fleet.events.run(120.0)
    for name, node in fleet.nodes.items():
        expected = "minority" if name in minority else "none"
        assert node.core.partition(120.0) == expected, name
        assert (node.core.sync_schedule.mode == "partitioned") == (name in minority)
    fleet.network.heal("test")
    fleet.events.run(140.0)
    for name in OPEN:
        assert set(collect_statuses(fleet, name).values()) == {"alive"}


def test_soft_state_propagates_with_its_age() -> None:
    fleet = start_fleet(6, NAT, lost=0.05)
    core = fleet.nodes["far0"].core
    fleet.dispatch(fleet.nodes["far0"], core.publish(SOFT, 30.0))
    fleet.events.run(40.0)
    for node in fleet.nodes.values():
        record = node.core.soft_states()["far0"]
        assert record.state == SOFT
        assert abs(record.published_at - 30.0) < 0.2


@pytest.mark.extended
def test_fleet_simulation_is_deterministic() -> None:
    def simulate(seed: int) -> list[object]:
        fleet = start_fleet(seed, NAT, lost=0.1)
        fleet.kill("n3")
        fleet.events.run(60.0)
        return [fleet.events.scheduled_count, *(str(n.core.counters) for n in fleet.nodes.values())]

    assert simulate(7) == simulate(7) != simulate(8)
