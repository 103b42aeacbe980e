"""Gossip components: topology, timers, broadcasts, soft state and the sync schedule."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.cluster.state.members import Member, Reach
from ringrift.node.membership.member_state import (
    BroadcastQueue,
    Peer,
    SoftStates,
    Topology,
    build_peer_table,
)
from ringrift.node.membership.timing import SyncSchedule, Timers, classify_partition
from ringrift.wire.peer import SoftState, SoftStateUpdate
from tests.support.cluster.state.cluster import make_boot

TABLE = {
    "v1": Peer(is_voter=True),
    "v2": Peer(is_voter=True),
    "n3": Peer(),
    "far": Peer(inbound=False, relays=frozenset({"v1", "v2"})),
}


def test_member_is_probed_only_by_nodes_that_can_connect_to_it() -> None:
    topology = Topology("v1", TABLE)
    assert topology.probers("n3") == {"v1", "v2"}
    assert topology.probers("v1") == {"v2", "n3", "far"}
    assert topology.probers("far") == {"v1", "v2"}
    assert topology.probers("gone") == frozenset()
    assert topology.probe_targets == {"v2", "n3", "far"}
    assert topology.relay_clients == {"far"}
    assert Topology("far", TABLE).probe_targets == {"v1", "v2"}
    assert Topology("n3", TABLE).probe_targets == {"v1", "v2"}


def test_peer_table_contains_only_booted_nodes() -> None:
    rows = [
        Member(id="v", name="v", role="voter", boot_record=make_boot(1), joined_at_ms=0),
        Member(id="n", name="n", role="node"),
        Member(id="o", name="o", role="operator"),
        Member(id="r", name="r", role="node", boot_record=make_boot(1), joined_at_ms=0, revoked=7),
        Member(
            id="f", name="f", role="node", joined_at_ms=0,
            boot_record=make_boot(1, reach=Reach(inbound=False, anchors=("v",))),
        ),
    ]  # fmt: skip
    assert build_peer_table(rows) == {
        "v": Peer(is_voter=True),
        "f": Peer(inbound=False, relays=frozenset({"v"})),
    }


def test_timers_exclude_paused_time() -> None:
    timers = Timers(0.0, pause_threshold=0.5, grace=0.3)
    done: list[str] = []
    timers.call_later(1.0, done.append, "soon")
    timers.call_later(9.0, done.append, "later")
    assert not timers.advance(1.4)
    timers.run_due()
    assert done == ["soon"]
    assert timers.advance(1000.0)
    timers.run_due()
    assert done == ["soon"]
    assert timers.next_at == 1000.0 + 0.3 + (9.0 - 1.4)
    assert not timers.advance(timers.next_at)
    timers.run_due()
    assert done == ["soon", "later"]


def test_broadcast_is_limited_but_always_reaches_dependents() -> None:
    queue: BroadcastQueue[str] = BroadcastQueue(2)
    queue.dependents = frozenset({"far"})
    queue.put(("x", "x"), "news", 2)
    queue.mark_known("b", ("x", "x"))
    assert queue.pending_peers(["b", "c", "d", "far"]) == ["c", "d", "far"]
    assert queue.take("c", 5) == queue.take("d", 5) == ["news"]
    assert queue.take("e", 5) == []
    assert queue.take("far", 5) == queue.take("far", 5) == ["news"]
    assert queue.pending_peers(["c", "e", "far"]) == []


def test_least_transmitted_broadcast_is_sent_first() -> None:
    queue: BroadcastQueue[str] = BroadcastQueue(1)
    queue.put(("x", "x"), "old", 5)
    queue.take("b", 1)
    queue.put(("y", "y"), "new", 5)
    assert queue.take("c", 1) == ["new"]


SOFT_UPDATES = st.builds(
    lambda node, boot, version: SoftStateUpdate(
        node, boot, version, 0, SoftState(slots=boot * 10 + version)
    ),
    st.sampled_from("bcd"),
    st.integers(1, 3),
    st.integers(0, 5),
)


@pytest.mark.extended
@given(st.lists(SOFT_UPDATES), st.randoms())
def test_soft_state_merge_is_commutative_and_idempotent(
    updates: list[SoftStateUpdate], rng: object
) -> None:
    one, other = SoftStates(), SoftStates()
    for soft in updates:
        one.merge(soft, 5.0)
    for soft in sorted(updates + updates, key=lambda _: rng.random()):  # type: ignore[attr-defined]
        other.merge(soft, 5.0)
    assert one.by_node == other.by_node
    for soft in updates:
        assert one.version(soft.node) >= (soft.boot, soft.version)
        assert not one.merge(soft, 5.0)


def test_forwarded_soft_state_keeps_its_age() -> None:
    states = SoftStates()
    states.merge(SoftStateUpdate("b", 1, 1, 1500, SoftState(slots=1)), 10.0)
    assert states.by_node["b"].published_at == 8.5
    assert states.by_node["b"].to_message("b", 12.0).age_ms == 3500


def test_partition_detection_ignores_long_dead_members() -> None:
    alive, gone, retired = (True, 9.0), (False, 9.0), (False, 301.0)
    assert classify_partition([]) == "none"
    assert classify_partition([alive, gone]) == "none"
    assert classify_partition([gone]) == "minority", "one of two is not more than half"
    assert classify_partition([gone] * 4) == "isolated"
    assert classify_partition([alive, *[gone] * 4]) == "minority"
    assert classify_partition([alive, *[retired] * 9]) == "none"
    assert classify_partition([retired] * 2) == "isolated"


def test_schedule_is_stable_after_five_healthy_rounds() -> None:
    schedule = SyncSchedule()
    assert (schedule.mode, schedule.interval) == ("partitioned", 5.0)
    schedule.update("none")
    assert (schedule.mode, schedule.interval) == ("recovering", 10.0)
    for _ in range(4):
        schedule.finish_round("none")
    assert schedule.mode == "recovering"
    schedule.finish_round("none")
    assert (schedule.mode, schedule.interval) == ("stable", 30.0)
    schedule.update("minority")
    assert schedule.mode == "partitioned"
    schedule.finish_round("none")
    assert schedule.mode == "recovering", "the count restarts"
