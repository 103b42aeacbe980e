"""Encoding, validation and size limits of gossip messages."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.node.net.link import MAX_FRAME_BYTES, FrameError, FrameReader, encode_frame
from ringrift.wire import peer as g
from ringrift.wire import peer as p

CLUSTER = bytes(16)
NUMBERS = st.integers(0, 2**53)
NAMES = st.text(min_size=1, max_size=48)
PERCENT = st.floats(0, 100)
STATEMENTS = st.lists(
    st.builds(
        g.MemberUpdate,
        NAMES,
        NUMBERS,
        NUMBERS,
        st.sampled_from(["alive", "suspect", "dead"]),
        NAMES,
    ),
    max_size=4,
).map(tuple)
SOFT_STATES = st.builds(
    g.SoftState,
    cpu_percent=st.none() | PERCENT,
    memory_tier=st.none() | st.sampled_from(["NORMAL", "EMERGENCY"]),
    gpus=st.lists(st.builds(g.Gpu, PERCENT, NUMBERS, NUMBERS), max_size=3).map(tuple),
    sick_loops=st.none() | st.lists(NAMES, max_size=3).map(tuple),
)
SOFT_UPDATES = st.lists(
    st.builds(g.SoftStateUpdate, NAMES, NUMBERS, NUMBERS, NUMBERS, SOFT_STATES), max_size=3
)
PROBES = st.one_of(
    st.none(),
    st.builds(g.Ping, NUMBERS),
    st.builds(g.Ack, NUMBERS),
    st.builds(g.IndirectPing, NUMBERS, NAMES, st.integers(1, 60_000)),
    st.builds(g.Nack, NUMBERS),
)
MESSAGES = st.one_of(
    st.builds(g.GossipPacket, PROBES, STATEMENTS, SOFT_UPDATES.map(tuple)),
    st.builds(
        g.SyncRequest,
        STATEMENTS,
        st.lists(st.tuples(NAMES, NUMBERS, NUMBERS), max_size=3).map(tuple),
    ),
    st.builds(
        g.SyncReply, STATEMENTS, SOFT_UPDATES.map(tuple), st.lists(NAMES, max_size=3).map(tuple)
    ),
)


@pytest.mark.extended
@given(MESSAGES)
def test_message_round_trips(message: g.GossipMessage) -> None:
    assert FrameReader(CLUSTER).feed(encode_frame(CLUSTER, p.Gossip(message))) == [
        p.Gossip(message)
    ]


@pytest.mark.extended
@given(MESSAGES, st.data())
def test_corrupt_frame_decodes_or_raises_frame_error(
    message: g.GossipMessage, data: st.DataObject
) -> None:
    frame = bytearray(encode_frame(CLUSTER, p.Gossip(message)))
    at = data.draw(st.integers(20, len(frame) - 1))
    frame[at] = data.draw(st.integers(0, 255))
    try:
        (read,) = FrameReader(CLUSTER).feed(bytes(frame))
    except FrameError:
        return
    assert isinstance(read, p.PeerMessage)


ALIVE = ["b", 1, 0, "alive", "b"]


@pytest.mark.parametrize(
    "payload",
    [
        {"say": "talk", "word": None, "statements": [], "more": 1},
        {"say": "talk", "word": {"say": "ping", "probe": -1}, "statements": []},
        {"say": "talk", "word": {"say": "pong", "probe": 1}, "statements": []},
        {"say": "talk", "word": None, "statements": [ALIVE] * (g.MAX_GOSSIP_UPDATES + 1)},
        {"say": "talk", "word": None, "statements": [["b", 1, 0, "well", "b"]]},
        {"say": "talk", "word": None, "statements": [["b" * 65, 1, 0, "alive", "b"]]},
        {"say": "talk", "word": None, "statements": [[*ALIVE, 1]]},
        {"say": "compare", "statements": [ALIVE] * (g.MAX_MEMBERS + 1), "versions": []},
        {"say": "fill", "statements": [], "wants": ["b"] * (g.MAX_SYNC_SOFT_STATES + 1)},
    ],
)
def test_out_of_range_message_is_rejected(payload: object) -> None:
    with pytest.raises(msgspec.ValidationError):
        msgspec.msgpack.decode(msgspec.msgpack.encode(payload), type=g.GossipMessage)


def test_largest_messages_fit_in_one_frame() -> None:
    largest = 2**53
    name, label = "😀" * 64, "😀" * 48
    statement = g.MemberUpdate(name, largest, largest, "suspect", name)
    state = g.SoftState(
        cpu_percent=99.9,
        memory_percent=99.9,
        memory_tier="EMERGENCY",
        disk_free_bytes=largest,
        loop_lag_ms=largest,
        gpus=(g.Gpu(99.9, largest, largest),) * 16,
        sick_loops=(label,) * 16,
        hindered=((label, "😀" * g.MAX_REASON_CHARS),) * 3,
    )
    soft = g.SoftStateUpdate(name, largest, largest, largest, state)
    for message in (
        g.GossipPacket(
            g.IndirectPing(largest, name, 60_000),
            (statement,) * g.MAX_GOSSIP_UPDATES,
            (soft,) * g.MAX_GOSSIP_SOFT_STATES,
        ),
        g.SyncRequest((statement,) * g.MAX_MEMBERS, ((name, largest, largest),) * g.MAX_MEMBERS),
        g.SyncReply(
            (statement,) * g.MAX_MEMBERS,
            (soft,) * g.MAX_SYNC_SOFT_STATES,
            (name,) * g.MAX_SYNC_SOFT_STATES,
        ),
    ):
        frame = encode_frame(CLUSTER, p.Gossip(message))
        assert len(frame) < MAX_FRAME_BYTES
        assert FrameReader(CLUSTER).feed(frame) == [p.Gossip(message)]
