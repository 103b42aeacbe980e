"""A voter's persistent storage: the vote file, the Raft log and snapshots.

    bootstrap_storage / bootstrap_empty_storage ─> recover_in_steps ─> Storage
    Storage.write(ready)   vote ─> reset ─> truncate ─> append
    Storage.sync()         makes all earlier writes durable

The vote file holds the hard state, which must be durable before any message depends on it. A node
that lost this file could vote twice in one term, so a log without a vote file is rejected.

These rules make a crash at any point recoverable:

- A new cluster writes its vote file before entry 1.
- A new segment starts only after the previous one is synced.
- A truncation is first recorded in the vote file, so that it is not mistaken for corruption.
- A snapshot is read back before it replaces anything.

All calls block and must not run concurrently. After a `DiskFullError`, the same call can be retried
once there is free space; completed steps are not repeated. After any other error the disk state is
unknown and the process must exit.

A snapshot file is a sequence of chunks, each with a 4-byte length prefix. It is named after its
last index and is created atomically.
"""

import zlib
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field

import msgspec
from msgspec.structs import replace

from ringrift.base.disk import TEMP_SUFFIX, Disk, DiskFullError, write_atomically
from ringrift.cluster.state.commands import ChangeVoters, encode_command
from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.snapshot import MAX_CHUNK_BYTES, Loader, SnapshotError
from ringrift.cluster.state.state import ClusterState
from ringrift.node.raft.log import (
    CORRUPTION_ADVICE,
    HEADER_BYTES,
    SEGMENT_BYTES,
    SEGMENT_SUFFIX,
    Log,
    LogCorruptError,
    read_record,
)
from ringrift.node.raft.ready import HardState, Ready, SnapshotMetadata
from ringrift.node.raft.replica import DiscardedRows
from ringrift.wire.decoding import msgpack_decoder
from ringrift.wire.join import Timing
from ringrift.wire.raft import MAX_VOTERS, NO_SESSION, Entry, Voters

VOTE_FILE = "vote"
FORMAT = 1


class Vote(msgspec.Struct, frozen=True, kw_only=True):
    """The contents of the vote file.

    Attributes:
        incarnation: The cluster ID.
        term: The current term. It never decreases.
        voted_for: The candidate that `node` voted for in `term`.
        sealed: An index known to be durable when the file was written. A shorter log has lost data.
        cutting: Whether entries after `sealed` are being truncated. If so, damage to them is
            attributed to a crash even though they were once durable.
    """

    format: int = FORMAT
    incarnation: str
    node: str
    term: int
    voted_for: str | None
    sealed: int
    cutting: bool = False

    @property
    def hard_state(self) -> HardState:
        return HardState(self.term, self.voted_for)


def read_vote(disk: Disk) -> Vote | None:
    """Read the vote file, or return None if it is missing. Raises LogCorruptError if corrupt."""
    if VOTE_FILE not in disk.names():
        return None
    data = disk.read(VOTE_FILE)
    body = data[4:]
    if zlib.crc32(body) != int.from_bytes(data[:4], "big"):
        raise LogCorruptError(f"The vote file is damaged; {CORRUPTION_ADVICE}.")
    try:
        vote = msgpack_decoder(Vote).decode(body)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise LogCorruptError(
            f"The vote file cannot be read: {error}; {CORRUPTION_ADVICE}."
        ) from error
    if vote.format != FORMAT:
        raise LogCorruptError(
            f"The vote file has format {vote.format}, but this version reads {FORMAT}; "
            "run the version that wrote it."
        )
    return vote


def write_vote(disk: Disk, vote: Vote) -> None:
    """Replace the vote file atomically and durably."""
    body = msgspec.msgpack.encode(vote)
    write_atomically(disk, VOTE_FILE, [zlib.crc32(body).to_bytes(4, "big") + body])


SNAPSHOT_SUFFIX = ".snap"
RETAINED_SNAPSHOTS = 2
"""Number of snapshots kept on disk.

The log is kept from the older snapshot onward, so a node can start from it if the newest snapshot
is corrupt and has been removed.
"""


def list_snapshots(disk: Disk) -> list[int]:
    """Return the indexes of the snapshots on disk, oldest first."""
    return [
        int(n.removesuffix(SNAPSHOT_SUFFIX)) for n in disk.names() if n.endswith(SNAPSHOT_SUFFIX)
    ]


def snapshot_name(index: int) -> str:
    """Return the file name of the snapshot that ends at `index`."""
    return f"{index:020d}{SNAPSHOT_SUFFIX}"


class SnapshotWriter:
    """A writer for one snapshot file. Call `add` for each chunk in order, then `commit`.

    After a DiskFullError or SnapshotError, the only valid call is `discard`.
    """

    def __init__(self, disk: Disk, index: int, loader: Loader | None = None) -> None:
        """Start a snapshot, discarding any partial file for the same index.

        Each chunk is read back into `loader`, if given, as soon as it is written. Reading the whole
        file at the end would delay the log's writes by seconds.
        """
        self.index = index
        self.chunks = 0
        self._disk = disk
        self._name = snapshot_name(index) + TEMP_SUFFIX
        self._loader = loader
        self._size = 0
        self.discard()

    def add(self, chunk: bytes) -> None:
        prefix = len(chunk).to_bytes(4, "big")
        self._disk.append(self._name, prefix + chunk)
        if self._loader is not None:
            written = self._disk.read(self._name, self._size)
            if not written.startswith(prefix):
                raise SnapshotError(f"Chunk {self.chunks} of the snapshot has a damaged length.")
            self._loader.feed(written[len(prefix) :])
        self._size += len(prefix) + len(chunk)
        self.chunks += 1

    def commit(self) -> None:
        """Sync the snapshot, rename it into place and delete all but the two newest."""
        if self._loader is not None:
            rows = DiscardedRows(ClusterState.from_snapshot(self._loader))
            self._loader = None
            # Freeing all rows in one step would hold the GIL, and so block the event loop.
            while rows:
                rows.free_batch()
        self._disk.fsync(self._name)
        self._disk.rename(self._name, self._name.removesuffix(TEMP_SUFFIX))
        self._disk.fsync_dir()
        for index in list_snapshots(self._disk)[:-RETAINED_SNAPSHOTS]:
            self._disk.remove(snapshot_name(index))
        self._disk.fsync_dir()

    def discard(self) -> None:
        if self._name in self._disk.names():
            self._disk.remove(self._name)


@dataclass(slots=True)
class SnapshotReader:
    """A random-access reader for snapshot chunks. Caches offsets, so sequential reads are O(1)."""

    disk: Disk
    index: int
    _offsets: list[int] = field(default_factory=lambda: [0])

    def read_chunk(self, number: int) -> tuple[bytes, bool]:
        """Return chunk `number` (zero-based) and whether it is the final chunk.

        Raises:
            SnapshotError: The file is corrupt or truncated.
        """
        while len(self._offsets) <= number:
            offset = self._offsets[-1]
            self._offsets.append(offset + 4 + self._read_length(offset))
        offset = self._offsets[number]
        length = self._read_length(offset)
        data = self.disk.read(snapshot_name(self.index), offset + 4, length + 1)
        if len(data) < length:
            raise self._make_error("truncated", offset)
        return data[:length], len(data) == length

    def _read_length(self, offset: int) -> int:
        prefix = self.disk.read(snapshot_name(self.index), offset, 4)
        if len(prefix) < 4:
            raise self._make_error("truncated", offset)
        length = int.from_bytes(prefix, "big")
        if length > MAX_CHUNK_BYTES:
            raise self._make_error("damaged", offset)
        return length

    def _make_error(self, problem: str, offset: int) -> SnapshotError:
        return SnapshotError(f"Snapshot {snapshot_name(self.index)} is {problem} at byte {offset}.")


def read_snapshot_chunks(disk: Disk, index: int) -> Iterator[bytes]:
    """Yield the chunks of a stored snapshot. Raises SnapshotError if the file is truncated."""
    reader, number, final = SnapshotReader(disk, index), 0, False
    while not final:
        chunk, final = reader.read_chunk(number)
        number += 1
        yield chunk


BOOTSTRAP_TERM = 1
RECOVERY_BATCH_ENTRIES = 512
"""Number of entries read per recovery step."""


@dataclass(frozen=True, slots=True)
class RecoveredState:
    """The state recovered from a voter's directory.

    Attributes:
        origin: The snapshot position. `state` ends there and `entries` follow it.
        chunk_count: Number of chunks in the snapshot, or 0 if there is no snapshot.
        torn: Whether recovery truncated a torn write.
    """

    hard_state: HardState
    origin: SnapshotMetadata
    chunk_count: int
    state: ClusterState
    entries: list[Entry]
    torn: bool


class Storage:
    """Persistent storage for one Raft member. Create it with `recover` or `recover_in_steps`."""

    def __init__(self, disk: Disk, vote: Vote, log: Log) -> None:
        self._disk = disk
        self._vote = vote
        self._log = log
        self._writer: SnapshotWriter | None = None
        self._readers: dict[int, SnapshotReader] = {}

    @staticmethod
    def recover(
        disk: Disk, cluster_id: str, node_id: str, segment_bytes: int = SEGMENT_BYTES
    ) -> tuple[Storage, RecoveredState]:
        """Run `recover_in_steps` to completion."""
        return next(filter(None, recover_in_steps(disk, cluster_id, node_id, segment_bytes)))

    def write(self, ready: Ready) -> None:
        """Write a batch. Entries are durable after `sync`; everything else is durable on return."""
        self._persist_hard_state(ready)
        if ready.reset_to is not None:
            self._log.reset(ready.reset_to.index, ready.reset_to.term)
        if ready.truncate_after is not None and ready.truncate_after < self._log.last_index:
            self._log.truncate(ready.truncate_after)
        if self._vote.cutting:
            self._save_vote(replace(self._vote, cutting=False))
        assert all(entry.term <= self._vote.term for entry in ready.entries), ready.number
        self._log.append(ready.entries)

    def sync(self) -> None:
        """Make all earlier writes durable. Never raises `DiskFullError`."""
        self._log.sync()

    def seal(self) -> None:
        """Record the durable index at clean shutdown.

        Recovery then treats a damaged final record as corruption rather than a torn write. On a
        full disk the previous record stays, as it would after a crash.
        """
        with suppress(DiskFullError):
            self._save_vote(replace(self._vote, sealed=self._log.synced_index))

    def store_chunk(
        self, index: int, number: int, chunk: bytes, *, final: bool, read_back: bool = False
    ) -> bool:
        """Store chunk `number` of the local or received snapshot that ends at `index`.

        Chunk 0 starts a new snapshot and discards any unfinished one. The final chunk makes it
        durable. Store the final chunk of a received snapshot only after a `Loader` has validated
        every chunk, and before writing the batch whose `reset_to` refers to it.

        Returns:
            False if the disk filled up on this or an earlier chunk. The partial file is deleted.

        Raises:
            SnapshotError: `read_back` was set for chunk 0, and the file does not load. It is
                deleted, and the earlier snapshots are kept.
        """
        if number == 0:
            self._discard_partial_snapshot()
            loader = Loader(self._vote.incarnation) if read_back else None
            self._writer = SnapshotWriter(self._disk, index, loader)
        writer = self._writer
        if writer is None or (writer.index, writer.chunks) != (index, number):
            return False
        try:
            writer.add(chunk)
            if final:
                writer.commit()
        except DiskFullError:
            self._discard_partial_snapshot()
            return False
        except SnapshotError:
            self._discard_partial_snapshot()
            raise
        if final:
            self._writer = None
            self._readers.pop(index, None)
        return True

    def read_chunk(self, index: int, number: int) -> bytes | None:
        """Return chunk `number` (zero-based) of a snapshot, or None if the snapshot was deleted.

        Raises:
            SnapshotError: The chunk does not exist or the snapshot is corrupt.
        """
        kept = list_snapshots(self._disk)
        if index not in kept:
            return None
        if index not in self._readers:
            self._readers = {i: r for i, r in self._readers.items() if i in kept}
            self._readers[index] = SnapshotReader(self._disk, index)
        return self._readers[index].read_chunk(number)[0]

    def compact(self, through: int) -> None:
        """Compact the log up to `through`, keeping all entries after the older snapshot.

        Does nothing while there is only one snapshot, because the log is then the only fallback.
        """
        snapshots = list_snapshots(self._disk)
        if len(snapshots) >= RETAINED_SNAPSHOTS:
            self._log.compact(min(snapshots[-RETAINED_SNAPSHOTS], through))

    def _discard_partial_snapshot(self) -> None:
        if self._writer is not None:
            self._writer.discard()
            self._writer = None

    def _persist_hard_state(self, ready: Ready) -> None:
        """Update the vote file before modifying the log.

        Records the term, the vote and the highest durable index that the write will preserve.
        """
        kept = self._log.synced_index
        if ready.reset_to is not None:
            kept = min(kept, ready.reset_to.index)
        cutting = ready.truncate_after is not None and ready.truncate_after < kept
        if ready.truncate_after is not None:
            kept = min(kept, ready.truncate_after)
        hard, persisted = ready.hard_state or self._vote.hard_state, self._vote.hard_state
        assert hard.term > persisted.term or (
            hard.term == persisted.term and persisted.voted_for in (None, hard.voted_for)
        ), (hard, persisted)
        if hard != persisted or kept < self._vote.sealed or cutting:
            vote = replace(self._vote, term=hard.term, voted_for=hard.voted_for)
            self._save_vote(replace(vote, sealed=kept, cutting=cutting))

    def _save_vote(self, vote: Vote) -> None:
        if vote != self._vote:
            write_vote(self._disk, vote)
            self._vote = vote


def delete_log_and_snapshots(disk: Disk) -> None:
    """Delete the log and snapshots of a former voter.

    Its removal has been committed, so every committed entry also exists on other nodes. The vote
    file is kept so that the node cannot vote twice in a term if it becomes a voter again.

    Raises:
        LogCorruptError: The vote file is corrupt.
    """
    vote = read_vote(disk)
    segments = sorted(name for name in disk.names() if name.endswith(SEGMENT_SUFFIX))
    snapshots = [snapshot_name(index) for index in list_snapshots(disk)]
    if vote is None or not segments + snapshots:
        return
    write_vote(disk, replace(vote, sealed=0, cutting=False))
    # Delete segments newest first, then snapshots, so a crash leaves a recoverable directory.
    for name in [*reversed(segments), *reversed(snapshots)]:
        disk.remove(name)
        disk.fsync_dir()


def recover_in_steps(
    disk: Disk, cluster_id: str, node_id: str, segment_bytes: int = SEGMENT_BYTES
) -> Iterator[tuple[Storage, RecoveredState] | None]:
    """Recover Raft storage in bounded steps, so the caller can yield to the event loop.

    Yields None until the last step, which yields the result. Repairs operations that a crash
    interrupted.

    Raises:
        LogCorruptError: The damage cannot be explained by a crash.
        DiskFullError: The disk is full. Recovery can be started again.
    """
    vote = _read_own_vote(disk, cluster_id, node_id)
    for name in disk.names():
        if name.endswith(TEMP_SUFFIX):
            disk.remove(name)
    snapshots = list_snapshots(disk)
    log = Log.recover(
        disk,
        bytes.fromhex(cluster_id),
        # Entries covered by the snapshot may be missing, because the log is about to be reset.
        sealed=vote.sealed if not snapshots or vote.sealed > snapshots[-1] else 0,
        cut_after=vote.sealed if vote.cutting else None,
        segment_bytes=segment_bytes,
    )
    yield None
    state, chunk_count = ClusterState(), 0
    if snapshots:
        loader = Loader(cluster_id)
        try:
            for chunk in read_snapshot_chunks(disk, snapshots[-1]):
                loader.feed(chunk)
                chunk_count += 1
                yield None
            state = ClusterState.from_snapshot(loader)
            if state.index != snapshots[-1]:
                name = snapshot_name(snapshots[-1])
                raise SnapshotError(f"Snapshot {name} unexpectedly ends at entry {state.index}.")
        except SnapshotError as error:
            raise _make_snapshot_error(str(error), snapshots, log) from error
    vote = _align_log_with_snapshot(disk, vote, state, log)
    entries: list[Entry] = []
    for entry in log.entries(state.index):
        entries.append(entry)
        if len(entries) % RECOVERY_BATCH_ENTRIES == 0:
            yield None
    origin = SnapshotMetadata(state.index, state.term, state.voters)
    recovered = RecoveredState(vote.hard_state, origin, chunk_count, state, entries, log.torn)
    yield Storage(disk, vote, log), recovered


def _read_own_vote(disk: Disk, cluster_id: str, node_id: str) -> Vote:
    vote = read_vote(disk)
    if vote is None:
        raise LogCorruptError(f"The directory has no vote file; {CORRUPTION_ADVICE}.")
    if vote.incarnation != cluster_id:
        raise LogCorruptError(
            f"The directory belongs to cluster {vote.incarnation}, expected {cluster_id}; "
            f"{CORRUPTION_ADVICE}."
        )
    if vote.node != node_id:
        raise LogCorruptError(
            f"The directory belongs to node {vote.node}, expected {node_id}; {CORRUPTION_ADVICE}."
        )
    return vote


def _make_snapshot_error(error: str, snapshots: list[int], log: Log) -> LogCorruptError:
    """Build the error for an unreadable newest snapshot, including how to recover."""
    newest, *older = reversed(snapshots)
    if older and log.first_index <= older[0] + 1 and log.last_index >= newest:
        return LogCorruptError(
            f"{error.removesuffix('.')}; remove {snapshot_name(newest)} to start from "
            f"{snapshot_name(older[0])} and the log."
        )
    return LogCorruptError(f"{error.removesuffix('.')}; {CORRUPTION_ADVICE}.")


def _align_log_with_snapshot(disk: Disk, vote: Vote, state: ClusterState, log: Log) -> Vote:
    """Align the log with the snapshot, completing a reset that a crash interrupted.

    Returns the updated contents of the vote file.
    """
    if vote.term < log.last_term:
        raise LogCorruptError(
            f"The vote file has term {vote.term}, but the log has term {log.last_term}; "
            f"{CORRUPTION_ADVICE}."
        )
    if log.first_index > state.index + 1:
        raise LogCorruptError(
            f"The log begins at entry {log.first_index}, but the snapshot ends at "
            f"{state.index}; {CORRUPTION_ADVICE}."
        )
    if log.first_index == state.index + 1:
        log.set_base_term(state.index, state.term)
    needs_reset = log.term_at(state.index) != state.term
    updated = replace(vote, cutting=False)
    if needs_reset:
        updated = replace(updated, sealed=min(updated.sealed, state.index))
    if vote.term < state.term:
        updated = replace(updated, term=state.term, voted_for=None)
    if updated != vote:
        write_vote(disk, updated)
    if needs_reset:
        log.reset(state.index, state.term)
    return updated


def is_bootstrapped(disk: Disk) -> bool:
    """Return whether the directory holds Raft state. An interrupted bootstrap does not count."""
    vote = read_vote(disk)
    if vote is None:
        return any(not name.endswith(TEMP_SUFFIX) for name in disk.names())
    new = (vote.term, vote.voted_for, vote.sealed) == (BOOTSTRAP_TERM, None, 1)
    return not new or _has_first_entry(disk)


def bootstrap_storage(
    disk: Disk,
    cluster_id: str,
    node_id: str,
    voters: Voters,
    *,
    timing: Timing = "local",
    state_format: int = NEWEST,
) -> None:
    """Bootstrap a new cluster in an unused directory, with its voters and parameters in entry 1.

    Entry 1 is identical on every voter, so each voter can bootstrap independently.
    """
    assert not is_bootstrapped(disk)
    assert node_id in voters and list(voters) == sorted(set(voters)), voters
    assert len(voters) <= MAX_VOTERS, voters
    for name in disk.names():
        if name.endswith(SEGMENT_SUFFIX):
            disk.remove(name)
    # Write the vote first, sealed at entry 1. A vote without that entry identifies an interrupted
    # bootstrap, whereas an entry without a vote could mean that the vote file was lost.
    vote = Vote(incarnation=cluster_id, node=node_id, term=BOOTSTRAP_TERM, voted_for=None, sealed=1)
    write_vote(disk, vote)
    log = Log(disk, bytes.fromhex(cluster_id))
    command = encode_command(ChangeVoters(format=state_format, timing=timing))
    log.append([Entry(1, BOOTSTRAP_TERM, 0, NO_SESSION, 0, command, voters)])
    log.sync()


def bootstrap_empty_storage(disk: Disk, cluster_id: str, node_id: str) -> None:
    """Initialize an empty directory for a node that joins an existing cluster."""
    assert not is_bootstrapped(disk)
    vote = Vote(incarnation=cluster_id, node=node_id, term=0, voted_for=None, sealed=0)
    write_vote(disk, vote)


def _has_first_entry(disk: Disk) -> bool:
    logs = [name for name in disk.names() if name.endswith(SEGMENT_SUFFIX)]
    return bool(logs) and read_record(disk.read(logs[0]), HEADER_BYTES) is not None
