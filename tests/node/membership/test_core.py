"""The SWIM protocol on a single, manually driven node."""

import random
from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from ringrift.node.membership.member_state import MAX_ACCUSERS, MemberStates, Peer, precedence
from ringrift.node.membership.swim import Gossip
from ringrift.wire.peer import (
    Ack,
    GossipPacket,
    IndirectPing,
    MemberUpdate,
    Nack,
    Ping,
    SoftStateUpdate,
    Status,
    SyncReply,
    SyncRequest,
)
from tests.support.node.membership.gossip import (
    SOFT,
    TIMING,
    GossipHarness,
    make_message,
    make_peer_table,
    make_statement,
)

STATUSES: list[Status] = ["alive", "suspect", "dead"]
FOUR = make_peer_table("a", "b", "c", "d")
STATEMENTS = st.lists(
    st.builds(
        lambda about, boot, incarnation, status, by: MemberUpdate(
            about, boot, incarnation, status, about if status == "alive" else by
        ),
        st.sampled_from("bcd"),
        st.integers(1, 3),
        st.integers(0, 3),
        st.sampled_from(STATUSES),
        st.sampled_from("abcd"),
    ).filter(lambda said: said.status == "alive" or said.by != said.about),
    max_size=12,
)


@pytest.mark.extended
@given(STATEMENTS, st.randoms())
def test_merge_is_commutative_and_idempotent(
    statements: list[MemberUpdate], rng: random.Random
) -> None:
    one, other = MemberStates(), MemberStates()
    for update in statements:
        one.merge(update, 0.0, 0.0)
    again = statements * 2
    rng.shuffle(again)
    for update in again:
        other.merge(update, 0.0, 0.0)
    assert one.by_node.keys() == other.by_node.keys()
    for about, state in one.by_node.items():
        strongest = max(precedence(update) for update in statements if update.about == about)
        assert (
            precedence(state.statement) == precedence(other.by_node[about].statement) == strongest
        )
        if state.status == "suspect":
            assert set(state.accusers) == set(other.by_node[about].accusers)
            assert len(state.accusers) <= MAX_ACCUSERS


@pytest.mark.extended
@given(STATEMENTS, st.lists(st.floats(0, 20), max_size=12))
def test_higher_incarnation_always_wins(statements: list[MemberUpdate], waits: list[float]) -> None:
    harness = GossipHarness(FOUR, "bcd")
    for update, wait in zip(statements, waits, strict=False):
        harness.receive("b", update)
        harness.wait(wait)
    for name in "bcd":
        before = harness.core.member_statuses(harness.now)[name]
        harness.receive(
            "c", make_statement(name, "alive", name, before.boot, before.incarnation + 1)
        )
        assert harness.status(name) == "alive"
        harness.receive("c", make_statement(name, "dead", "c", before.boot, before.incarnation))
        assert harness.status(name) == "alive"
        harness.receive("c", make_statement(name, "alive", name, before.boot + 1))
        now = harness.core.member_statuses(harness.now)[name]
        assert (now.status, now.boot, now.incarnation) == ("alive", before.boot + 1, 0)


@pytest.mark.extended
@settings(max_examples=40)
@given(st.integers(0, 5), st.floats(0.0, 3.5), st.sets(st.sampled_from("cd"), max_size=2))
def test_member_that_refutes_suspicion_is_not_declared_dead(
    incarnation: int, after: float, more: set[str]
) -> None:
    harness = GossipHarness(FOUR, "bcd")
    harness.receive("b", make_statement("b", "alive", "b", incarnation=incarnation))
    harness.receive("c", make_statement("b", "suspect", "c", incarnation=incarnation))
    for accuser in sorted(more):
        harness.receive(accuser, make_statement("b", "suspect", accuser, incarnation=incarnation))
    assert harness.status("b") == "suspect"
    harness.wait(min(after, TIMING.compute_suspicion_timeout(4, 2, 2) - 0.1), answering="bcd")
    harness.receive("b", make_statement("b", "alive", "b", incarnation=incarnation + 1))
    for _ in range(20):
        harness.wait(1.0, answering="bcd")
        assert harness.status("b") == "alive"
    assert harness.core.counters.declared == 0


def test_only_unresponsive_member_is_declared_dead() -> None:
    harness = GossipHarness(FOUR, "bcd")
    harness.wait(300.0, answering="bcd")
    assert harness.core.counters.failed == 0
    assert harness.core.counters.probes > 200
    assert {harness.status(name) for name in "bcd"} == {"alive"}
    harness.wait(60.0, answering="bc")
    assert harness.status("d") == "dead"
    assert {harness.status(name) for name in "bc"} == {"alive"}
    assert harness.core.member_statuses(harness.now)["d"].accusers == ("a",)


def test_confirmations_shorten_suspicion_timeout() -> None:
    durations: list[float] = []
    for accusers in ("c", "cccc", "cd", "cde", "cdef"):
        harness = GossipHarness(make_peer_table(*"abcdef"), "bcdef")
        for accuser in accusers:
            harness.receive(accuser, make_statement("b", "suspect", accuser))
        began = harness.now
        while harness.status("b") == "suspect":
            # Acks prevent this node from adding its own confirmation.
            harness.wait(0.1, answering="bcdef")
        durations.append(harness.now - began)
    assert durations == sorted(durations, reverse=True)
    assert abs(durations[0] - TIMING.compute_suspicion_timeout(6, 0, 3)) < 0.2
    assert abs(durations[1] - durations[0]) < 0.2, "repeats are not confirmations"
    assert abs(durations[-1] - TIMING.compute_suspicion_timeout(6, 3, 3)) < 0.2


def test_suspect_is_notified_in_every_message() -> None:
    harness = GossipHarness(FOUR, "bcd")
    harness.sent.clear()
    accused = make_statement("b", "suspect", "c")
    harness.receive("c", accused)
    harness.wait(1.0)
    assert accused in harness.statements_sent_to("b")
    for to, message in harness.sent:
        if to == "b":
            assert accused in message.statements[:2]


def test_suspected_node_refutes_once_in_its_reply() -> None:
    harness = GossipHarness(FOUR, "bcd")
    update = GossipPacket(
        Ping(9), (make_statement("b", "alive", "b"), make_statement("a", "dead", "b"))
    )
    ((to, reply),) = harness.core.receive("b", update, harness.now)
    assert to == "b"
    assert isinstance(reply, GossipPacket) and reply.word == Ack(9)
    assert [s for s in reply.statements if s.about == "a"] == [
        make_statement("a", "alive", "a", incarnation=1)
    ]
    harness.receive("c", make_statement("a", "suspect", "c"))
    assert harness.core.counters.denied == 1, "already refuted"
    harness.receive("c", make_statement("a", "suspect", "c", boot=2))
    assert harness.core.counters.denied == 1, "the statement is about another boot"
    assert harness.core.health.score == 1


def test_indirect_ping_always_gets_ack_or_nack() -> None:
    harness = GossipHarness(FOUR, "bc")
    harness.sent.clear()
    sent = harness.core.receive("b", GossipPacket(IndirectPing(5, "d", 1000), ()), harness.now)
    assert [(to, m.word) for to, m in sent if isinstance(m, GossipPacket)] == [("b", Nack(5))]
    ((to, ping),) = harness.core.receive(
        "b", GossipPacket(IndirectPing(6, "c", 1000), ()), harness.now
    )
    assert isinstance(ping, GossipPacket) and isinstance(ping.word, Ping) and to == "c"
    harness.wait(0.6)
    probes = [(to, m.word) for to, m in harness.sent if isinstance(m, GossipPacket)]
    assert ("b", Nack(6)) in probes
    reply = GossipPacket(Ack(ping.word.probe), ())
    assert harness.core.receive("b", reply, harness.now) == [], "b is not the target"
    ((to, passed),) = harness.core.receive("c", reply, harness.now)
    assert isinstance(passed, GossipPacket) and (to, passed.word) == ("b", Ack(6))


def test_local_health_degrades_on_timeouts_but_not_on_nacks() -> None:
    harness = GossipHarness(FOUR, "bcd")
    harness.wait(20.0, answering="bc")
    assert harness.core.counters.failed >= 1
    assert harness.core.health.score == 0, "b and c sent nacks"
    harness.wait(60.0)
    assert harness.core.health.score == TIMING.max_health_score
    probes = harness.core.counters.probes
    harness.wait(60.0)
    assert harness.core.counters.probes - probes < 60 * 3 / TIMING.max_health_score
    harness.wait(120.0, answering="bcd")
    assert harness.core.health.score == 0


def test_paused_node_does_not_suspect_peers() -> None:
    harness = GossipHarness(FOUR, "bcd")
    harness.receive("c", make_statement("b", "suspect", "c"), make_statement("b", "suspect", "d"))
    harness.now += 1000.0
    harness.record(harness.core.tick(harness.now))
    assert harness.status("b") == "suspect"
    assert (harness.core.counters.stopped, harness.core.health.score) == (1, 1)
    harness.receive("b", make_statement("b", "alive", "b", incarnation=1))
    harness.wait(60.0, answering="bcd")
    assert harness.core.counters.accused == harness.core.counters.declared == 0


def test_failed_redial_detects_death_within_five_seconds() -> None:
    harness = GossipHarness(FOUR, "bcd")
    harness.record(harness.core.on_disconnected("d", harness.now))
    harness.wait(0.5, answering="bc")
    harness.record(harness.core.on_redial_failed("d", harness.now))
    harness.wait(4.4, answering="bc")
    assert harness.status("d") == "dead"


def test_failed_redial_needs_confirmation_from_peers() -> None:
    harness = GossipHarness(FOUR, "bcd")
    harness.record(harness.core.on_disconnected("d", harness.now))
    harness.record(harness.core.on_redial_failed("d", harness.now))
    sent = [(to, m.word) for to, m in harness.sent if isinstance(m, GossipPacket)]
    ((helper, probe),) = [(to, w) for to, w in sent if isinstance(w, IndirectPing)][:1]
    harness.core.receive(helper, GossipPacket(Ack(probe.probe), ()), harness.now)
    harness.wait(0.9)
    assert harness.status("d") == "alive", "a helper reached it"
    isolated = GossipHarness(FOUR, "bcd")
    for peer in "bcd":
        isolated.core.on_disconnected(peer, isolated.now)
        isolated.record(isolated.core.on_redial_failed(peer, isolated.now))
    isolated.wait(1 + TIMING.disconnect_timeout)
    assert "dead" not in {isolated.status(name) for name in "bcd"}, "the local network is down"


def test_only_relays_can_suspect_a_relayed_member() -> None:
    table = {**make_peer_table("a", "v", "w"), "far": Peer(inbound=False, relays=frozenset("vw"))}
    harness = GossipHarness(table, "vw")
    harness.receive("v", make_statement("far", "alive", "far"))
    harness.receive("v", make_statement("far", "suspect", "a"), make_statement("far", "dead", "b"))
    assert harness.status("far") == "alive"
    harness.receive("v", make_statement("far", "suspect", "v"))
    harness.wait(200.0, answering="vw")
    assert harness.status("far") == "suspect", "no relay has declared it dead"
    harness.receive("w", make_statement("far", "dead", "w"))
    assert harness.status("far") == "dead"
    harness.receive("w", make_statement("far", "alive", "far", incarnation=1))
    harness.receive("w", make_statement("v", "dead", "w"), make_statement("w", "dead", "v"))
    assert harness.status("far") == "unknown", "all its relays are dead"


def test_gossip_cannot_restore_a_removed_member() -> None:
    harness = GossipHarness(FOUR, "bcd")
    soft = SoftStateUpdate("d", 1, 1, 0, SOFT)
    harness.core.receive("d", GossipPacket(None, (), (soft,)), harness.now)
    assert "d" in harness.core.soft_states()
    harness.record(harness.core.set_members(make_peer_table("a", "b", "c"), harness.now))
    harness.core.receive(
        "c", GossipPacket(None, (make_statement("d", "alive", "d"),), (soft,)), harness.now
    )
    assert harness.core.member_statuses(harness.now).keys() == {"b", "c"}
    assert "d" not in harness.core.soft_states()
    harness.sent.clear()
    harness.wait(60.0, answering="bc")
    assert "d" not in {to for to, _ in harness.sent} | {
        s.about for p in "bc" for s in harness.statements_sent_to(p)
    }
    harness.record(harness.core.set_members(FOUR, harness.now))
    assert harness.status("d") == "unknown"


def test_state_sync_updates_both_sides() -> None:
    one, other = (Gossip(name, 1, TIMING, random.Random(name), 0.0) for name in "ab")
    for core in (one, other):
        core.set_members(FOUR, 0.0)
        core.publish(SOFT, 0.0)
    one.receive(
        "c",
        GossipPacket(
            None, (make_statement("c", "alive", "c"),), (SoftStateUpdate("c", 1, 4, 0, SOFT),)
        ),
        0.0,
    )
    other.receive(
        "d",
        GossipPacket(
            None, (make_statement("d", "dead", "c"),), (SoftStateUpdate("c", 1, 3, 0, SOFT),)
        ),
        0.0,
    )
    other.on_connected("a", 0.0)
    pending = [("a", m) for peer, m in one.on_connected("b", 0.0) if isinstance(m, SyncRequest)]
    assert pending
    cores = {"a": one, "b": other}
    while pending:
        sender, message = pending.pop()
        receiver = "b" if sender == "a" else "a"
        replies = cores[receiver].receive(sender, message, 1.0)
        pending += [(receiver, m) for _, m in replies if isinstance(m, SyncRequest | SyncReply)]
    for core in (one, other):
        soft = core.soft_states()
        assert {node: record.version for node, record in soft.items()} == {"a": 1, "b": 1, "c": 4}
    assert one.member_statuses(1.0)["d"].status == "dead"
    assert other.member_statuses(1.0)["c"].status == "alive"


@pytest.mark.extended
@given(st.data())
def test_random_input_keeps_state_bounded_and_sends_only_to_connected_peers(
    data: st.DataObject,
) -> None:
    harness = GossipHarness(FOUR, "bc", replace(TIMING, max_health_score=2))
    links = set("bc")
    for _ in range(data.draw(st.integers(1, 12))):
        peer = data.draw(st.sampled_from("bcd"))
        match data.draw(st.sampled_from(["talk", "word", "link", "lost", "redial", "wait"])):
            case "talk":
                sent = harness.core.receive(peer, make_message(*data.draw(STATEMENTS)), harness.now)
            case "word":
                number = data.draw(st.integers(0, 5))
                probe = data.draw(
                    st.sampled_from(
                        [Ping(number), Ack(number), Nack(number), IndirectPing(1, "c", 50)]
                    )
                )
                sent = harness.core.receive(peer, GossipPacket(probe, ()), harness.now)
            case "link":
                links.add(peer)
                sent = harness.core.on_connected(peer, harness.now)
            case "lost":
                links.discard(peer)
                sent = harness.core.on_disconnected(peer, harness.now)
            case "redial":
                sent = harness.core.on_redial_failed(peer, harness.now)
            case _:
                harness.now += data.draw(st.floats(0, 30))
                sent = harness.core.tick(harness.now)
        assert {to for to, _ in sent} <= links
        assert harness.core.next_at > harness.now - 31
        assert 0 <= harness.core.health.score <= 2
        assert harness.core.member_statuses(harness.now).keys() == set("bcd")
