"""The small parts: places, timers, rumours, soft states, pace."""

from cluster_support import make_boot
from hypothesis import given
from hypothesis import strategies as st

from ringrift.node.membership.member_state import (
    BroadcastQueue,
    Peer,
    SoftStates,
    Topology,
    build_peer_table,
)
from ringrift.node.membership.timing import SyncSchedule, Timers, classify_partition
from ringrift.node.state.members import Member, Reach
from ringrift.wire.peer import SoftState, SoftStateUpdate

TABLE = {
    "v1": Peer(is_voter=True),
    "v2": Peer(is_voter=True),
    "n3": Peer(),
    "far": Peer(inbound=False, relays=frozenset({"v1", "v2"})),
}


def test_who_may_have_a_stream_with_a_member_observes_it() -> None:
    places = Topology("v1", TABLE)
    assert places.probers("n3") == {"v1", "v2"}
    assert places.probers("v1") == {"v2", "n3", "far"}
    assert places.probers("far") == {"v1", "v2"}
    assert places.probers("gone") == frozenset()
    assert places.probe_targets == {"v2", "n3", "far"}
    assert places.relay_clients == {"far"}
    assert Topology("far", TABLE).probe_targets == {"v1", "v2"}
    assert Topology("n3", TABLE).probe_targets == {"v1", "v2"}


def test_places_are_those_of_members_that_are_nodes_and_have_lived() -> None:
    rows = [
        Member(id="v", name="v", role="voter", life=make_boot(1), joined_at_ms=0),
        Member(id="n", name="n", role="node"),
        Member(id="o", name="o", role="operator"),
        Member(id="r", name="r", role="node", life=make_boot(1), joined_at_ms=0, revoked=7),
        Member(
            id="f", name="f", role="node", joined_at_ms=0,
            life=make_boot(1, reach=Reach(inbound=False, anchors=("v",))),
        ),
    ]  # fmt: skip
    assert build_peer_table(rows) == {
        "v": Peer(is_voter=True),
        "f": Peer(inbound=False, relays=frozenset({"v"})),
    }


def test_time_that_a_process_slept_through_makes_nothing_due() -> None:
    timers = Timers(0.0, late=0.5, grace=0.3)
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


def test_a_rumour_is_told_so_often_and_always_to_those_who_depend() -> None:
    rumours: BroadcastQueue[str] = BroadcastQueue(2)
    rumours.dependents = frozenset({"far"})
    rumours.put(("x", "x"), "news", 2)
    rumours.mark_known("b", ("x", "x"))
    assert rumours.pending_peers(["b", "c", "d", "far"]) == ["c", "d", "far"]
    assert rumours.take("c", 5) == rumours.take("d", 5) == ["news"]
    assert rumours.take("e", 5) == []
    assert rumours.take("far", 5) == rumours.take("far", 5) == ["news"]
    assert rumours.pending_peers(["c", "e", "far"]) == []


def test_what_was_told_least_is_told_first() -> None:
    rumours: BroadcastQueue[str] = BroadcastQueue(1)
    rumours.put(("x", "x"), "old", 5)
    rumours.take("b", 1)
    rumours.put(("y", "y"), "new", 5)
    assert rumours.take("c", 1) == ["new"]


SOFTS = st.builds(
    lambda node, boot, version: SoftStateUpdate(
        node, boot, version, 0, SoftState(slots=boot * 10 + version)
    ),
    st.sampled_from("bcd"),
    st.integers(1, 3),
    st.integers(0, 5),
)


@given(st.lists(SOFTS), st.randoms())
def test_soft_states_converge_in_any_order_and_however_often(
    softs: list[SoftStateUpdate], rng: object
) -> None:
    one, other = SoftStates(), SoftStates()
    for soft in softs:
        one.merge(soft, 5.0)
    for soft in sorted(softs + softs, key=lambda _: rng.random()):  # type: ignore[attr-defined]
        other.merge(soft, 5.0)
    assert one.by_node == other.by_node
    for soft in softs:
        assert one.version(soft.node) >= (soft.boot, soft.version)
        assert not one.merge(soft, 5.0)


def test_a_soft_state_keeps_its_age_on_its_way() -> None:
    states = SoftStates()
    states.merge(SoftStateUpdate("b", 1, 1, 1500, SoftState(slots=1)), 10.0)
    assert states.by_node["b"].published_at == 8.5
    assert states.by_node["b"].to_message("b", 12.0).age_ms == 3500


def test_the_partition_is_judged_by_who_counts() -> None:
    alive, gone, retired = (True, 9.0), (False, 9.0), (False, 301.0)
    assert classify_partition([]) == "none"
    assert classify_partition([alive, gone]) == "none"
    assert classify_partition([gone]) == "minority", "one of two is not more than half"
    assert classify_partition([gone] * 4) == "isolated"
    assert classify_partition([alive, *[gone] * 4]) == "minority"
    assert classify_partition([alive, *[retired] * 9]) == "none"
    assert classify_partition([retired] * 2) == "isolated"


def test_five_healthy_rounds_make_it_stable() -> None:
    pacing = SyncSchedule()
    assert (pacing.mode, pacing.interval) == ("partitioned", 5.0)
    pacing.update("none")
    assert (pacing.mode, pacing.interval) == ("recovering", 10.0)
    for _ in range(4):
        pacing.finish_round("none")
    assert pacing.mode == "recovering"
    pacing.finish_round("none")
    assert (pacing.mode, pacing.interval) == ("stable", 30.0)
    pacing.update("minority")
    assert pacing.mode == "partitioned"
    pacing.finish_round("none")
    assert pacing.mode == "recovering", "the count begins anew"
