"""Atomicity and corruption detection of snapshot files and the vote file."""

import random
import zlib

import pytest

from ringrift.cluster.state.snapshot import SnapshotError
from ringrift.node.raft import storage
from ringrift.node.raft.log import LogCorruptError
from ringrift.node.raft.ready import HardState
from ringrift.node.raft.storage import VOTE_FILE, Vote, read_vote, write_vote
from ringrift.sim.disk import MemoryDisk


def write_snapshot(disk: MemoryDisk, index: int, *chunks: bytes) -> None:
    writer = storage.SnapshotWriter(disk, index)
    for chunk in chunks:
        writer.add(chunk)
    writer.commit()


def test_two_newest_snapshots_are_kept() -> None:
    disk = MemoryDisk(random.Random(0))
    for index in (7, 100, 30_000):
        write_snapshot(disk, index, b"one", b"", b"%d" % index)
    assert storage.list_snapshots(disk) == [100, 30_000]
    assert list(storage.read_snapshot_chunks(disk, 30_000)) == [b"one", b"", b"30000"]


def test_partial_snapshot_is_hidden_and_overwritten() -> None:
    disk = MemoryDisk(random.Random(0))
    storage.SnapshotWriter(disk, 7).add(b"of a dead process")
    assert storage.list_snapshots(disk) == []
    write_snapshot(disk, 7, b"whole")
    assert list(storage.read_snapshot_chunks(disk, 7)) == [b"whole"]


def test_committed_snapshot_survives_crash() -> None:
    for seed in range(30):
        disk = MemoryDisk(random.Random(seed))
        write_snapshot(disk, 7, b"x" * 300, b"y" * 300)
        disk.crash()
        assert list(storage.read_snapshot_chunks(disk, 7)) == [b"x" * 300, b"y" * 300]


@pytest.mark.parametrize("size", [3, 6, 9])
def test_truncated_snapshot_is_rejected(size: int) -> None:
    disk = MemoryDisk(random.Random(0))
    write_snapshot(disk, 7, b"abc", b"defg")
    disk.truncate(disk.names()[0], size)
    with pytest.raises(SnapshotError, match="truncated"):
        list(storage.read_snapshot_chunks(disk, 7))


def test_oversized_chunk_length_is_rejected() -> None:
    disk = MemoryDisk(random.Random(0))
    write_snapshot(disk, 7, b"abc")
    disk.flip_bits(disk.names()[0], 0, 0x40)
    with pytest.raises(SnapshotError, match="damaged at byte 0"):
        list(storage.read_snapshot_chunks(disk, 7))


def test_chunks_can_be_read_in_any_order() -> None:
    disk = MemoryDisk(random.Random(0))
    write_snapshot(disk, 7, b"zero", b"", b"two", b"three")
    reader = storage.SnapshotReader(disk, 7)
    assert reader.read_chunk(2) == (b"two", False)
    assert reader.read_chunk(0) == (b"zero", False)
    assert reader.read_chunk(3) == (b"three", True)
    assert reader.read_chunk(1) == (b"", False)
    with pytest.raises(SnapshotError, match="truncated"):
        reader.read_chunk(4)


def test_vote_round_trips_and_detects_bit_flips() -> None:
    disk = MemoryDisk(random.Random(0))
    assert read_vote(disk) is None
    vote = Vote(incarnation="ab" * 16, node="n", term=7, voted_for="m", sealed=12, cutting=True)
    write_vote(disk, vote)
    assert read_vote(disk) == vote and vote.hard_state == HardState(7, "m")
    for position in range(len(disk.read(VOTE_FILE))):
        write_vote(disk, vote)
        disk.flip_bits(VOTE_FILE, position, 1)
        with pytest.raises(LogCorruptError, match="vote file"):
            read_vote(disk)


def test_newer_vote_format_is_rejected_with_advice() -> None:
    disk = MemoryDisk(random.Random(0))
    vote = Vote(format=2, incarnation="ab" * 16, node="n", term=7, voted_for=None, sealed=0)
    write_vote(disk, vote)
    with pytest.raises(LogCorruptError, match="format 2, but this version reads 1; run the"):
        read_vote(disk)


def test_undecodable_vote_file_is_rejected() -> None:
    disk = MemoryDisk(random.Random(0))
    body = b"\x93123"
    disk.append(VOTE_FILE, zlib.crc32(body).to_bytes(4, "big") + body)
    with pytest.raises(LogCorruptError, match="vote file cannot be read"):
        read_vote(disk)
