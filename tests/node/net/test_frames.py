"""Encoding and incremental decoding of peer frames."""

import itertools
import random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from ringrift.node.net.link import MAX_FRAME_BYTES, FrameError, FrameReader, encode_frame
from ringrift.wire import peer as p
from ringrift.wire.peer import GossipPacket, Ping
from ringrift.wire.raft import Append, Entry, RequestVote

CLUSTER = bytes(range(16))
NUMBERS = st.integers(0, 2**53)
NAMES = st.text(min_size=1, max_size=64)
CLAIMS = st.lists(st.tuples(NUMBERS, NUMBERS), max_size=5).map(tuple)
ENTRIES = st.builds(
    Entry, NUMBERS, NUMBERS, NUMBERS, NUMBERS, NUMBERS, st.binary(max_size=300),
    st.none() | st.lists(NAMES, max_size=7).map(tuple),
)  # fmt: skip
RAFT = st.builds(RequestVote, NUMBERS, NUMBERS, NUMBERS, st.booleans(), st.booleans()) | st.builds(
    Append, NUMBERS, NUMBERS, NUMBERS, NUMBERS, NUMBERS, st.lists(ENTRIES, max_size=3).map(tuple)
)
MESSAGES = st.one_of(
    st.builds(p.Hello, NAMES, NUMBERS, st.text(max_size=20), NUMBERS),
    st.just(p.KeepAlive()),
    st.builds(p.ClockReport, NUMBERS),
    st.builds(p.Consensus, RAFT),
    st.builds(p.Gossip, st.just(GossipPacket(Ping(1), ()))),
    st.builds(p.Propose, NUMBERS, NUMBERS, NUMBERS, st.binary(max_size=300)),
    st.builds(p.Proposed, NUMBERS, NUMBERS, st.binary(max_size=300)),
    st.builds(p.Barrier, NUMBERS),
    st.builds(p.BarrierReply, NUMBERS, NUMBERS),
    st.builds(p.RequestFailed, NUMBERS, st.sampled_from(["not_leader", "unknown", "refused"])),
    st.builds(p.Renew, NUMBERS, CLAIMS),
    st.builds(p.Renewed, NUMBERS, CLAIMS),
    st.builds(p.Subscribe, NUMBERS),
    st.builds(p.LogAck, NUMBERS),
    st.builds(
        p.LogBatch,
        st.lists(ENTRIES, max_size=3).map(tuple),
        NUMBERS,
        NUMBERS,
        st.none() | NAMES,
        st.booleans(),
        NUMBERS,
    ),
    st.builds(p.LogSnapshotChunk, st.booleans(), st.binary(max_size=300), NUMBERS),
)


@pytest.mark.extended
@settings(max_examples=300)
@given(messages=st.lists(MESSAGES, max_size=6), cuts=st.lists(st.integers(0, 4000), max_size=12))
def test_messages_round_trip_with_arbitrary_chunking(
    messages: list[p.PeerMessage], cuts: list[int]
) -> None:
    stream = b"".join(encode_frame(CLUSTER, message) for message in messages)
    offsets = sorted({0, len(stream), *(cut for cut in cuts if cut < len(stream))})
    reader = FrameReader(CLUSTER)
    read: list[p.PeerMessage] = []
    for start, end in itertools.pairwise(offsets):
        read += reader.feed(stream[start:end])
    assert read == messages


@pytest.mark.extended
def test_fuzzed_frames_decode_or_raise_frame_error() -> None:
    rng = random.Random(1)
    good = [
        encode_frame(CLUSTER, message)
        for message in (
            p.Hello("a", 1, "0.1", 1),
            p.Consensus(Append(3, 9, 2, 9, 4, (Entry(10, 3, 0, 7, 1, b"xyz" * 20),))),
            p.Propose(1, 2, 3, b"command"),
            p.LogBatch((Entry(1, 1, 0, 0, 0, b"", ("a", "b")),), 1, 1, "a"),
            p.Renew(5, ((1, 2), (3, 4))),
        )
    ]
    refused = 0
    for _ in range(100_000):
        frame = bytearray(rng.choice(good))
        for _ in range(rng.randint(1, 4)):
            frame[rng.randrange(len(frame))] = rng.randrange(256)
        if rng.random() < 0.2:
            del frame[rng.randrange(len(frame)) :]
        reader = FrameReader(CLUSTER)
        try:
            reader.feed(bytes(frame))
        except FrameError as error:
            refused += 1
            assert str(error).endswith(".") and "\n" not in str(error)
    assert refused > 50_000


@pytest.mark.extended
@pytest.mark.parametrize(
    ("data", "fragment"),
    [
        ((MAX_FRAME_BYTES + 1).to_bytes(4, "big"), "frame length"),
        (b"\xff\xff\xff\xff", "frame length"),
        (bytes(4), "frame length 0"),
        (encode_frame(bytes(16), p.Barrier(1)), "cluster ID 0000"),
        (b"\x00\x00\x00\x12" + CLUSTER + b"\x91\x91", "Cannot decode"),
        (b"\x00\x00\x00\x11" + CLUSTER + b"\xc1", "Cannot decode"),
        ((16 + 900_000).to_bytes(4, "big") + CLUSTER + b"\x91" * 900_000, "Cannot decode"),
    ],
)
def test_invalid_frame_is_rejected(data: bytes, fragment: str) -> None:
    with pytest.raises(FrameError, match=fragment):
        FrameReader(CLUSTER).feed(data)


def test_largest_messages_fit_in_a_frame() -> None:
    entries = (
        *(Entry(i, 1, 0, 1, i, b"") for i in range(1, 256)),
        Entry(256, 1, 0, 1, 1, bytes(640 * 1024)),
    )
    for message in (
        p.Consensus(Append(1, 0, 0, 0, 1, entries)),
        p.LogSnapshotChunk(True, bytes(256 * 1024)),
        p.LogBatch(entries, 1, 1, "a"),
        p.Propose(1, 1, 1, bytes(128 * 1024)),
    ):
        assert FrameReader(CLUSTER).feed(encode_frame(CLUSTER, message)) == [message]
