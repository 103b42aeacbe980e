"""One core, told things by hand: whom it probes, what it believes, what it tells whom."""

import random
from dataclasses import replace

from gossip_support import (
    SOFT,
    TIMING,
    GossipHarness,
    make_message,
    make_peer_table,
    make_statement,
)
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


@given(STATEMENTS, st.randoms())
def test_beliefs_are_the_same_in_any_order_and_however_often_heard(
    statements: list[MemberUpdate], rng: random.Random
) -> None:
    one, other = MemberStates(), MemberStates()
    for said in statements:
        one.merge(said, 0.0, 0.0)
    again = statements * 2
    rng.shuffle(again)
    for said in again:
        other.merge(said, 0.0, 0.0)
    assert one.by_node.keys() == other.by_node.keys()
    for about, belief in one.by_node.items():
        strongest = max(precedence(said) for said in statements if said.about == about)
        assert (
            precedence(belief.statement) == precedence(other.by_node[about].statement) == strongest
        )
        if belief.status == "suspect":
            assert set(belief.accusers) == set(other.by_node[about].accusers)
            assert len(belief.accusers) <= MAX_ACCUSERS


@given(STATEMENTS, st.lists(st.floats(0, 20), max_size=12))
def test_a_higher_incarnation_always_wins(
    statements: list[MemberUpdate], waits: list[float]
) -> None:
    here = GossipHarness(FOUR, "bcd")
    for said, wait in zip(statements, waits, strict=False):
        here.receive("b", said)
        here.wait(wait)
    for name in "bcd":
        held = here.core.member_statuses(here.now)[name]
        here.receive("c", make_statement(name, "alive", name, held.boot, held.incarnation + 1))
        assert here.status(name) == "alive"
        here.receive("c", make_statement(name, "dead", "c", held.boot, held.incarnation))
        assert here.status(name) == "alive"
        here.receive("c", make_statement(name, "alive", name, held.boot + 1))
        now = here.core.member_statuses(here.now)[name]
        assert (now.status, now.boot, now.incarnation) == ("alive", held.boot + 1, 0)


@settings(max_examples=40)
@given(st.integers(0, 5), st.floats(0.0, 3.5), st.sets(st.sampled_from("cd"), max_size=2))
def test_a_refuted_suspicion_never_becomes_a_death(
    incarnation: int, after: float, more: set[str]
) -> None:
    here = GossipHarness(FOUR, "bcd")
    here.receive("b", make_statement("b", "alive", "b", incarnation=incarnation))
    here.receive("c", make_statement("b", "suspect", "c", incarnation=incarnation))
    for accuser in sorted(more):
        here.receive(accuser, make_statement("b", "suspect", accuser, incarnation=incarnation))
    assert here.status("b") == "suspect"
    here.wait(min(after, TIMING.suspicion_timeout(4, 2, 2) - 0.1), answering="bcd")
    here.receive("b", make_statement("b", "alive", "b", incarnation=incarnation + 1))
    for _ in range(20):
        here.wait(1.0, answering="bcd")
        assert here.status("b") == "alive"
    assert here.core.counters.declared == 0


def test_who_answers_is_never_accused_and_who_does_not_dies() -> None:
    here = GossipHarness(FOUR, "bcd")
    here.wait(300.0, answering="bcd")
    assert here.core.counters.failed == 0
    assert here.core.counters.probes > 200
    assert {here.status(name) for name in "bcd"} == {"alive"}
    here.wait(60.0, answering="bc")
    assert here.status("d") == "dead"
    assert {here.status(name) for name in "bc"} == {"alive"}
    assert here.core.member_statuses(here.now)["d"].accusers == ("a",)


def test_a_suspicion_lasts_the_shorter_the_more_confirm_it() -> None:
    lasted: list[float] = []
    for accusers in ("c", "cccc", "cd", "cde", "cdef"):
        here = GossipHarness(make_peer_table(*"abcdef"), "bcdef")
        for accuser in accusers:
            here.receive(accuser, make_statement("b", "suspect", accuser))
        began = here.now
        while here.status("b") == "suspect":
            # Answers keep this observer from confirming it, too.
            here.wait(0.1, answering="bcdef")
        lasted.append(here.now - began)
    assert lasted == sorted(lasted, reverse=True)
    assert abs(lasted[0] - TIMING.suspicion_timeout(6, 0, 3)) < 0.2
    assert abs(lasted[1] - lasted[0]) < 0.2, "who repeats itself confirms nothing"
    assert abs(lasted[-1] - TIMING.suspicion_timeout(6, 3, 3)) < 0.2


def test_a_suspect_is_told_first_of_all() -> None:
    here = GossipHarness(FOUR, "bcd")
    here.sent.clear()
    accused = make_statement("b", "suspect", "c")
    here.receive("c", accused)
    here.wait(1.0)
    assert accused in here.statements_sent_to("b")
    for to, message in here.sent:
        if to == "b":
            assert accused in message.statements[:2]


def test_an_accusation_is_denied_once_in_the_answer_to_it() -> None:
    here = GossipHarness(FOUR, "bcd")
    said = GossipPacket(
        Ping(9), (make_statement("b", "alive", "b"), make_statement("a", "dead", "b"))
    )
    ((to, answer),) = here.core.receive("b", said, here.now)
    assert to == "b"
    assert isinstance(answer, GossipPacket) and answer.word == Ack(9)
    assert [s for s in answer.statements if s.about == "a"] == [
        make_statement("a", "alive", "a", incarnation=1)
    ]
    here.receive("c", make_statement("a", "suspect", "c"))
    assert here.core.counters.denied == 1, "it was denied already"
    here.receive("c", make_statement("a", "suspect", "c", boot=2))
    assert here.core.counters.denied == 1, "it is another life that is meant"
    assert here.core.health.score == 1


def test_those_who_are_asked_to_ping_answer_in_any_case() -> None:
    here = GossipHarness(FOUR, "bc")
    here.sent.clear()
    asked = here.core.receive("b", GossipPacket(IndirectPing(5, "d", 1000), ()), here.now)
    assert [(to, m.word) for to, m in asked if isinstance(m, GossipPacket)] == [("b", Nack(5))]
    ((to, ping),) = here.core.receive("b", GossipPacket(IndirectPing(6, "c", 1000), ()), here.now)
    assert isinstance(ping, GossipPacket) and isinstance(ping.word, Ping) and to == "c"
    here.wait(0.6)
    words = [(to, m.word) for to, m in here.sent if isinstance(m, GossipPacket)]
    assert ("b", Nack(6)) in words
    answer = GossipPacket(Ack(ping.word.probe), ())
    assert here.core.receive("b", answer, here.now) == [], "it was not asked"
    ((to, passed),) = here.core.receive("c", answer, here.now)
    assert isinstance(passed, GossipPacket) and (to, passed.word) == ("b", Ack(6))


def test_local_health_falls_by_silence_and_not_by_nacks() -> None:
    here = GossipHarness(FOUR, "bcd")
    here.wait(20.0, answering="bc")
    assert here.core.counters.failed >= 1
    assert here.core.health.score == 0, "b and c said that they had no answer either"
    here.wait(60.0)
    assert here.core.health.score == TIMING.max_health_score
    probes = here.core.counters.probes
    here.wait(60.0)
    assert here.core.counters.probes - probes < 60 * 3 / TIMING.max_health_score
    here.wait(120.0, answering="bcd")
    assert here.core.health.score == 0


def test_who_stood_still_blames_nobody_for_it() -> None:
    here = GossipHarness(FOUR, "bcd")
    here.receive("c", make_statement("b", "suspect", "c"), make_statement("b", "suspect", "d"))
    here.now += 1000.0
    here.record(here.core.tick(here.now))
    assert here.status("b") == "suspect"
    assert (here.core.counters.stopped, here.core.health.score) == (1, 1)
    here.receive("b", make_statement("b", "alive", "b", incarnation=1))
    here.wait(60.0, answering="bcd")
    assert here.core.counters.accused == here.core.counters.declared == 0


def test_a_closed_stream_that_cannot_be_redialled_is_death_within_five_seconds() -> None:
    here = GossipHarness(FOUR, "bcd")
    here.record(here.core.on_disconnected("d", here.now))
    here.wait(0.5, answering="bc")
    here.record(here.core.on_redial_failed("d", here.now))
    here.wait(4.4, answering="bc")
    assert here.status("d") == "dead"


def test_a_closed_stream_is_not_enough_where_nobody_agrees() -> None:
    here = GossipHarness(FOUR, "bcd")
    here.record(here.core.on_disconnected("d", here.now))
    here.record(here.core.on_redial_failed("d", here.now))
    asked = [(to, m.word) for to, m in here.sent if isinstance(m, GossipPacket)]
    ((helper, word),) = [(to, w) for to, w in asked if isinstance(w, IndirectPing)][:1]
    here.core.receive(helper, GossipPacket(Ack(word.probe), ()), here.now)
    here.wait(0.9)
    assert here.status("d") == "alive", "a helper reached it"
    alone = GossipHarness(FOUR, "bcd")
    for peer in "bcd":
        alone.core.on_disconnected(peer, alone.now)
        alone.record(alone.core.on_redial_failed(peer, alone.now))
    alone.wait(1 + TIMING.disconnect_timeout)
    assert "dead" not in {alone.status(name) for name in "bcd"}, "its own network is cut"


def test_who_is_no_anchor_judges_nobody_behind_anchors() -> None:
    table = {**make_peer_table("a", "v", "w"), "far": Peer(inbound=False, relays=frozenset("vw"))}
    here = GossipHarness(table, "vw")
    here.receive("v", make_statement("far", "alive", "far"))
    here.receive("v", make_statement("far", "suspect", "a"), make_statement("far", "dead", "b"))
    assert here.status("far") == "alive"
    here.receive("v", make_statement("far", "suspect", "v"))
    here.wait(200.0, answering="vw")
    assert here.status("far") == "suspect", "its anchors have not said more"
    here.receive("w", make_statement("far", "dead", "w"))
    assert here.status("far") == "dead"
    here.receive("w", make_statement("far", "alive", "far", incarnation=1))
    here.receive("w", make_statement("v", "dead", "w"), make_statement("w", "dead", "v"))
    assert here.status("far") == "unknown", "nobody is left who could tell"


def test_a_member_that_left_is_forgotten_and_nobody_is_admitted() -> None:
    here = GossipHarness(FOUR, "bcd")
    soft = SoftStateUpdate("d", 1, 1, 0, SOFT)
    here.core.receive("d", GossipPacket(None, (), (soft,)), here.now)
    assert "d" in here.core.soft_states()
    here.record(here.core.set_members(make_peer_table("a", "b", "c"), here.now))
    here.core.receive(
        "c", GossipPacket(None, (make_statement("d", "alive", "d"),), (soft,)), here.now
    )
    assert here.core.member_statuses(here.now).keys() == {"b", "c"}
    assert "d" not in here.core.soft_states()
    here.sent.clear()
    here.wait(60.0, answering="bc")
    assert "d" not in {to for to, _ in here.sent} | {
        s.about for p in "bc" for s in here.statements_sent_to(p)
    }
    here.record(here.core.set_members(FOUR, here.now))
    assert here.status("d") == "unknown"


def test_comparing_gives_each_what_it_lacked() -> None:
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
    said = [("a", m) for peer, m in one.on_connected("b", 0.0) if isinstance(m, SyncRequest)]
    assert said
    speakers = {"a": one, "b": other}
    while said:
        sender, message = said.pop()
        receiver = "b" if sender == "a" else "a"
        answers = speakers[receiver].receive(sender, message, 1.0)
        said += [(receiver, m) for _, m in answers if isinstance(m, SyncRequest | SyncReply)]
    for core in (one, other):
        soft = core.soft_states()
        assert {node: kept.version for node, kept in soft.items()} == {"a": 1, "b": 1, "c": 4}
    assert one.member_statuses(1.0)["d"].status == "dead"
    assert other.member_statuses(1.0)["c"].status == "alive"


@given(st.data())
def test_whatever_it_is_told_it_stays_bounded_and_speaks_to_the_linked_only(
    data: st.DataObject,
) -> None:
    here = GossipHarness(FOUR, "bc", replace(TIMING, worst=2))
    links = set("bc")
    for _ in range(data.draw(st.integers(1, 12))):
        peer = data.draw(st.sampled_from("bcd"))
        match data.draw(st.sampled_from(["talk", "word", "link", "lost", "redial", "wait"])):
            case "talk":
                sent = here.core.receive(peer, make_message(*data.draw(STATEMENTS)), here.now)
            case "word":
                number = data.draw(st.integers(0, 5))
                word = data.draw(
                    st.sampled_from(
                        [Ping(number), Ack(number), Nack(number), IndirectPing(1, "c", 50)]
                    )
                )
                sent = here.core.receive(peer, GossipPacket(word, ()), here.now)
            case "link":
                links.add(peer)
                sent = here.core.on_connected(peer, here.now)
            case "lost":
                links.discard(peer)
                sent = here.core.on_disconnected(peer, here.now)
            case "redial":
                sent = here.core.on_redial_failed(peer, here.now)
            case _:
                here.now += data.draw(st.floats(0, 30))
                sent = here.core.tick(here.now)
        assert {to for to, _ in sent} <= links
        assert here.core.next_at > here.now - 31
        assert 0 <= here.core.health.score <= 2
        assert here.core.member_statuses(here.now).keys() == set("bcd")
