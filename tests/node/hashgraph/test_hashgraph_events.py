"""Event encoding, validation, fork proofs and the gossip protocol's handling of bad input."""

from contextlib import suppress
from dataclasses import replace

import msgspec
import pytest
import trio
import trio.testing
from hypothesis import given
from hypothesis import strategies as st

from ringrift.consensus import ConsensusSession
from ringrift.node.hashgraph.agreement import RESULT_PREFIX, STOP_WAITING, Tally
from ringrift.node.hashgraph.consensus import Consensus
from ringrift.node.hashgraph.graph import MAX_SEQUENCE, Graph
from ringrift.node.hashgraph.participant import (
    MAX_EVENTS_PER_RESPONSE,
    Participant,
)
from ringrift.wire.hashgraph import (
    MAX_PAYLOAD_BYTES,
    Event,
    InvalidEventError,
    verify_fork_proof,
)
from ringrift.wire.panels import MIN_STRAGGLER_TIMEOUT_S
from tests.support.node.hashgraph.panel_trials import KEYS

GRAPH = bytes(16)
PUBLIC = [key.public_key for key in KEYS[:4]]


def make_event(creator: int = 1, sequence: int = 0, **fields) -> Event:
    return Event(fields.pop("graph", GRAPH), creator, sequence, 0, **fields).sign(
        KEYS[creator].sign
    )


def make_participant() -> Participant:
    return Participant(Consensus(Graph(GRAPH, PUBLIC)), 0, KEYS[0].sign, 0.0)


def respond_with(*events: Event | bytes) -> bytes:
    return msgspec.msgpack.encode([it if isinstance(it, bytes) else it.encode() for it in events])


def sized(length: int):
    return st.binary(min_size=length, max_size=length)


EVENTS = st.builds(
    Event,
    sized(16),
    st.integers(0, 255),
    st.integers(0, 2**32 - 1),
    st.integers(-(2**63), 2**63 - 1),
    sized(32),
    sized(32),
    st.binary(max_size=MAX_PAYLOAD_BYTES),
    sized(64),
)
FIRST = make_event(payload=RESULT_PREFIX + b"first")


@given(EVENTS)
def test_encoding_round_trips(event: Event) -> None:
    assert Event.decode(event.encode()) == event


@pytest.mark.extended
@given(EVENTS, st.integers(0, 1300), st.integers(0, 8), st.binary(max_size=8))
def test_parser_accepts_only_canonical_encodings(event, at, removed, inserted) -> None:
    data = event.encode()[:at] + inserted + event.encode()[at + removed :]
    with suppress(InvalidEventError):
        assert Event.decode(data).encode() == data


@pytest.mark.extended
@given(st.integers(0, len(respond_with(FIRST)) - 1), st.integers(1, 255))
def test_any_changed_byte_is_rejected(at: int, mask: int) -> None:
    response, participant = bytearray(respond_with(FIRST)), make_participant()
    response[at] ^= mask
    assert participant.receive(bytes(response)) is not None
    assert participant.rejections.total() == 1 and not participant.graph.vertices


@given(st.binary(max_size=300))
def test_arbitrary_requests_and_responses_do_not_raise(data: bytes) -> None:
    participant = make_participant()
    participant.receive(data)
    assert not participant.graph.vertices
    assert msgspec.msgpack.decode(participant.respond(data)) == []


@pytest.mark.parametrize(
    ("event", "code"),
    [
        (b"short", "malformed"),
        (make_event(2).encode() + b"x", "malformed"),
        (make_event(2, payload=bytes(MAX_PAYLOAD_BYTES + 1)), "oversized"),
        (make_event(2, MAX_SEQUENCE), "oversized"),
        (FIRST, "replayed"),
        (make_event(2, graph=b"another graph id"), "replayed"),
        (replace(make_event(3), creator=2), "signature"),
        (make_event(4), "signature"),
        (make_event(2, 1), "ancestry"),
        (make_event(2, 1, self_parent=FIRST.hash), "ancestry"),
        (make_event(1, 2, self_parent=FIRST.hash), "ancestry"),
        (make_event(1, 1, self_parent=FIRST.hash, other_parent=FIRST.hash), "ancestry"),
        (make_event(2, other_parent=b"x" * 32), "ancestry"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_invalid_event_is_rejected_and_counted(event: Event | bytes, code: str) -> None:
    participant = make_participant()
    assert participant.receive(respond_with(FIRST, event)).code == code
    assert participant.rejections == {code: 1}
    assert [vertex.event for vertex in participant.graph.vertices] == [FIRST]


def test_oversized_response_is_rejected_before_any_signature_is_checked() -> None:
    participant = make_participant()
    assert participant.receive(respond_with(*[FIRST] * (MAX_EVENTS_PER_RESPONSE + 1))) is not None
    assert not participant.graph.vertices


def test_graph_size_is_limited_despite_forks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ringrift.node.hashgraph.graph.MAX_EVENTS", 10)
    participant = make_participant()
    forks = [make_event(payload=bytes([number])) for number in range(20)]
    assert participant.receive(respond_with(*forks)).code == "oversized"
    assert len(participant.graph.vertices) == 10


def test_fork_has_a_portable_proof_and_its_descendants_are_accepted() -> None:
    participant, twin = make_participant(), make_event(payload=RESULT_PREFIX + b"second")
    descendant = make_event(2, other_parent=twin.hash)
    assert participant.receive(respond_with(FIRST, twin, descendant)) is None
    proof = participant.graph.forks[1]
    assert verify_fork_proof(proof, PUBLIC[1])
    assert not verify_fork_proof(proof, PUBLIC[2])
    assert participant.list_peers() == [2, 3]


@pytest.mark.parametrize(
    "other",
    [
        FIRST.encode(),
        make_event(1, 1, self_parent=FIRST.hash).encode(),
        make_event(graph=b"another graph id").encode(),
        replace(FIRST, payload=b"forged").encode(),
        b"",
    ],
    ids=["same event", "next event", "other graph", "forged", "malformed"],
)
def test_honest_events_do_not_prove_a_fork(other: bytes) -> None:
    assert not verify_fork_proof((FIRST.encode(), other), PUBLIC[1])


def test_faulty_members_cannot_close_the_tally_on_a_slow_member() -> None:
    tally = Tally(PUBLIC)
    for member in range(3):
        tally.record(make_event(member, payload=RESULT_PREFIX))
    tally.record(make_event(0, 1, payload=STOP_WAITING))
    tally.record(make_event(0, 2, payload=STOP_WAITING))
    assert not tally.is_complete
    tally.record(make_event(1, 1, payload=STOP_WAITING))
    assert tally.is_complete


@pytest.mark.extended
@pytest.mark.parametrize("is_known_dead", [False, True])
def test_sessions_agree_without_a_silent_member(is_known_dead: bool) -> None:
    sessions, agreements = [], []

    async def send(peer: int, request: bytes) -> bytes:
        if peer == 3:
            await trio.sleep_forever()
        return sessions[peer].handle_request(request)

    async def take_part(session: ConsensusSession) -> None:
        session.submit_result(bytes([session.participant.me]))
        agreements.append(await session.wait_for_consensus())

    async def run() -> float:
        dead, started = {3} if is_known_dead else set(), trio.current_time()
        sessions.extend(
            ConsensusSession(GRAPH, PUBLIC, key, send, unavailable=lambda: dead) for key in KEYS[:3]
        )
        async with trio.open_nursery() as nursery:
            for session in sessions:
                nursery.start_soon(take_part, session)
        return trio.current_time() - started

    elapsed_s = trio.run(run, clock=trio.testing.MockClock(autojump_threshold=0))
    assert [it.results for it in agreements] == [{0: b"\0", 1: b"\1", 2: b"\2"}] * 3
    assert (elapsed_s < MIN_STRAGGLER_TIMEOUT_S) == is_known_dead
