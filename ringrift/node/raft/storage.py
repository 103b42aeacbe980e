"""What one voter keeps on disk: its vote, its log and its snapshots.

    found / found_empty ─> recovery ─> Storage
    Storage.write(ready)   vote ─> restart ─> cut ─> append
    Storage.sync()         … and all that was written is durable

The vote file holds what the voter has promised, durable before anybody hears of it. One that lost
it could vote twice in one term, so a directory with a log but without it is no longer this
member's.

Everything here blocks; make one call at a time. After a `DiskFullError` the very same call may be
made again once there is room: a step that was done is not done twice. After any other error nothing
is known of the disk: end the process.

    snapshot = (length of the chunk in 4 bytes, chunk) …     named by its last index

A snapshot appears whole or not at all.
"""

import zlib
from collections.abc import Iterator
from dataclasses import dataclass, field

import msgspec
from msgspec.structs import replace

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
from ringrift.node.runtime.disk import TEMP_SUFFIX, Disk, DiskFullError, write_atomically
from ringrift.node.state.commands import ChangeVoters, encode_command
from ringrift.node.state.snapshot import MAX_CHUNK_BYTES, Loader, SnapshotError
from ringrift.node.state.state import ClusterState
from ringrift.wire.decoding import msgpack_decoder
from ringrift.wire.raft import MAX_VOTERS, NO_SESSION, Entry, Voters

VOTE_FILE = "vote"
FORMAT = 1


class Vote(msgspec.Struct, frozen=True, kw_only=True):
    """What `node` promised: `term` never goes back, `voted_for` is the vote given in it.

    `sealed` is an entry up to which the log was durable when this was written: a log that ends
    before it has lost something. `cutting` says that everything above it is being cut: damage there
    is of a crash, whatever was durable once.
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
    """The vote of this directory, None when there is none; raises LogCorruptError on damage."""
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
            f"The vote file has format {vote.format}, this version reads {FORMAT}; "
            "run the version that wrote it."
        )
    return vote


def write_vote(disk: Disk, vote: Vote) -> None:
    """Replace the vote, durably and atomically."""
    body = msgspec.msgpack.encode(vote)
    write_atomically(disk, VOTE_FILE, [zlib.crc32(body).to_bytes(4, "big") + body])


SNAPSHOT_SUFFIX = ".snap"
RETAINED_SNAPSHOTS = 2
"""Snapshots, and the log from the older one on: if the newest file rots, it can be removed, and the
node starts from the one before it."""


def list_snapshots(disk: Disk) -> list[int]:
    """Indexes of the snapshots on disk, oldest first."""
    return [
        int(n.removesuffix(SNAPSHOT_SUFFIX)) for n in disk.names() if n.endswith(SNAPSHOT_SUFFIX)
    ]


def snapshot_name(index: int) -> str:
    """The file of the snapshot that ends at `index`."""
    return f"{index:020d}{SNAPSHOT_SUFFIX}"


class SnapshotWriter:
    """A snapshot that is being written: `add` every chunk in order, then `commit`.

    After a DiskFullError it can only be dropped.
    """

    def __init__(self, disk: Disk, index: int) -> None:
        """Start anew, forgetting an unfinished draft of the same snapshot."""
        self.index = index
        self.chunks = 0
        self._disk = disk
        self._name = snapshot_name(index) + TEMP_SUFFIX
        self.discard()

    def add(self, chunk: bytes) -> None:
        self._disk.append(self._name, len(chunk).to_bytes(4, "big") + chunk)
        self.chunks += 1

    def commit(self) -> None:
        """Make the snapshot durable under its name, then remove all but the newest two."""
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
    """Chunks of a stored snapshot by number, each found in one step once its predecessor was."""

    disk: Disk
    index: int
    _offsets: list[int] = field(default_factory=lambda: [0])

    def read_chunk(self, number: int) -> tuple[bytes, bool]:
        """Chunk `number` (from 0) and whether it is the last.

        Raises SnapshotError when the file is damaged, or ends before.
        """
        while len(self._offsets) <= number:
            place = self._offsets[-1]
            self._offsets.append(place + 4 + self._length(place))
        place = self._offsets[number]
        length = self._length(place)
        data = self.disk.read(snapshot_name(self.index), place + 4, length + 1)
        if len(data) < length:
            raise self._unusable("cut short", place)
        return data[:length], len(data) == length

    def _length(self, offset: int) -> int:
        prefix = self.disk.read(snapshot_name(self.index), offset, 4)
        if len(prefix) < 4:
            raise self._unusable("cut short", offset)
        length = int.from_bytes(prefix, "big")
        if length > MAX_CHUNK_BYTES:
            raise self._unusable("damaged", offset)
        return length

    def _unusable(self, how: str, offset: int) -> SnapshotError:
        return SnapshotError(f"Snapshot {snapshot_name(self.index)} is {how} at byte {offset}.")


def read_snapshot_chunks(disk: Disk, index: int) -> Iterator[bytes]:
    """The chunks of a stored snapshot; raises SnapshotError when the file is cut short."""
    reader, number, final = SnapshotReader(disk, index), 0, False
    while not final:
        chunk, final = reader.read_chunk(number)
        number += 1
        yield chunk


BOOTSTRAP_TERM = 1
RECOVERY_BATCH_ENTRIES = 512
"""Entries that one step of a recovery reads."""


@dataclass(frozen=True, slots=True)
class RecoveredState:
    """What a directory holds: `state` ends at `origin`, and `entries` follow it.

    `parts` is how many chunks the snapshot at `origin` has, 0 without one. `torn` says that a crash
    had left something unfinished, which was cut.
    """

    hard_state: HardState
    origin: SnapshotMetadata
    chunk_count: int
    state: ClusterState
    entries: list[Entry]
    torn: bool


class Storage:
    """The durable side of one Raft member; see `recover`."""

    def __init__(self, disk: Disk, vote: Vote, log: Log) -> None:
        """For `recovery` only."""
        self._disk = disk
        self._vote = vote
        self._log = log
        self._draft: SnapshotWriter | None = None
        self._readers: dict[int, SnapshotReader] = {}

    @staticmethod
    def recover(
        disk: Disk, incarnation: str, node_id: str, segment_bytes: int = SEGMENT_BYTES
    ) -> "tuple[Storage, RecoveredState]":
        """`recovery` in one go."""
        return next(filter(None, recover_in_steps(disk, incarnation, node_id, segment_bytes)))

    def write(self, ready: Ready) -> None:
        """Write a batch; its entries are durable after `sync`, all else is on return."""
        self._promise(ready)
        if ready.reset_to is not None:
            self._log.reset(ready.reset_to.index, ready.reset_to.term)
        if ready.truncate_after is not None and ready.truncate_after < self._log.last_index:
            self._log.truncate(ready.truncate_after)
        if self._vote.cutting:
            self._put(replace(self._vote, cutting=False))
        assert all(entry.term <= self._vote.term for entry in ready.entries), ready.number
        self._log.append(ready.entries)

    def sync(self) -> None:
        """Make all that was written durable; never for want of room a `DiskFullError`."""
        self._log.sync()

    def seal(self) -> None:
        """Note, at a clean end, how far the log is durable: damage to its end is then no tear."""
        self._put(replace(self._vote, sealed=self._log.synced_index))

    def store_chunk(self, index: int, number: int, chunk: bytes, *, final: bool) -> bool:
        """Keep chunk `number` of a snapshot that ends at `index`, of one's own or a received one.

        Chunk 0 begins it, and whatever else was unfinished is given up; the final one makes it
        durable. False when there was no room, now or at an earlier chunk: nothing of it is left.

        Hand over the final chunk of a received one only when a `Loader` has taken them all, and
        before the batch whose `restart` names it is written.
        """
        if number == 0:
            self._give_up()
            self._draft = SnapshotWriter(self._disk, index)
        draft = self._draft
        if draft is None or (draft.index, draft.chunks) != (index, number):
            return False
        try:
            draft.add(chunk)
            if final:
                draft.commit()
        except DiskFullError:
            self._give_up()
            return False
        if final:
            self._draft = None
            self._readers.pop(index, None)
        return True

    def read_chunk(self, index: int, number: int) -> bytes | None:
        """Chunk `number` (from 0) of a stored snapshot, None when it is no longer stored.

        Raises SnapshotError when there is no such chunk, or the snapshot is damaged.
        """
        kept = list_snapshots(self._disk)
        if index not in kept:
            return None
        if index not in self._readers:
            self._readers = {i: r for i, r in self._readers.items() if i in kept}
            self._readers[index] = SnapshotReader(self._disk, index)
        return self._readers[index].read_chunk(number)[0]

    def compact(self, through: int) -> None:
        """Forget the log up to `through`, but nothing that is needed behind the older snapshot.

        With only one snapshot nothing goes: should it rot, there is no other to start from.
        """
        taken = list_snapshots(self._disk)
        if len(taken) >= RETAINED_SNAPSHOTS:
            self._log.compact(min(taken[-RETAINED_SNAPSHOTS], through))

    def _give_up(self) -> None:
        if self._draft is not None:
            self._draft.discard()
            self._draft = None

    def _promise(self, ready: Ready) -> None:
        """Make durable, before the log changes, the vote and how much of the log will remain."""
        kept = self._log.synced_index
        if ready.reset_to is not None:
            kept = min(kept, ready.reset_to.index)
        cutting = ready.truncate_after is not None and ready.truncate_after < kept
        if ready.truncate_after is not None:
            kept = min(kept, ready.truncate_after)
        hard, promised = ready.hard_state or self._vote.hard_state, self._vote.hard_state
        assert hard.term > promised.term or (
            hard.term == promised.term and promised.voted_for in (None, hard.voted_for)
        ), (hard, promised)
        if hard != promised or kept < self._vote.sealed or cutting:
            vote = replace(self._vote, term=hard.term, voted_for=hard.voted_for)
            self._put(replace(vote, sealed=kept, cutting=cutting))

    def _put(self, vote: Vote) -> None:
        if vote != self._vote:
            write_vote(self._disk, vote)
            self._vote = vote


def delete_log_and_snapshots(disk: Disk) -> None:
    """Drop the log and the snapshots of a member that has no vote any more, if there are any.

    Others named voters without it, so nothing that was decided is only here. What it promised
    stays: should it vote again, it is told everything anew, and gives no vote twice. Raises
    LogCorruptError when the vote file is damaged.
    """
    vote = read_vote(disk)
    segments = sorted(name for name in disk.names() if name.endswith(SEGMENT_SUFFIX))
    taken = [snapshot_name(index) for index in list_snapshots(disk)]
    if vote is None or not segments + taken:
        return
    write_vote(disk, replace(vote, sealed=0, cutting=False))
    # From the end of the log on, and before the snapshots: what a crash leaves can be read.
    for name in [*reversed(segments), *reversed(taken)]:
        disk.remove(name)
        disk.fsync_dir()


def recover_in_steps(
    disk: Disk, incarnation: str, node_id: str, segment_bytes: int = SEGMENT_BYTES
) -> Iterator[tuple[Storage, RecoveredState] | None]:
    """Read a directory in bounded steps, so that the caller can pass a checkpoint in between.

    The last step gives what was found. What a crash left unfinished is put in order. Raises
    LogCorruptError, one sentence, when anything else is wrong. A DiskFullError ends this recovery,
    but another may be begun.
    """
    vote = _own_vote(disk, incarnation, node_id)
    for name in disk.names():
        if name.endswith(TEMP_SUFFIX):
            disk.remove(name)
    taken = list_snapshots(disk)
    log = Log.recover(
        disk,
        bytes.fromhex(incarnation),
        # Up to the snapshot the log may be missing: it is about to be restarted there.
        sealed=vote.sealed if not taken or vote.sealed > taken[-1] else 0,
        cut_after=vote.sealed if vote.cutting else None,
        segment_bytes=segment_bytes,
    )
    yield None
    state, parts = ClusterState(), 0
    if taken:
        loader = Loader(incarnation)
        try:
            for chunk in read_snapshot_chunks(disk, taken[-1]):
                loader.feed(chunk)
                parts += 1
                yield None
            state = ClusterState.from_snapshot(loader)
            if state.index != taken[-1]:
                name = snapshot_name(taken[-1])
                raise SnapshotError(f"Snapshot {name} ends at entry {state.index}.")
        except SnapshotError as error:
            raise _unreadable(str(error), taken, log) from error
    vote = _join(disk, vote, state, log)
    entries: list[Entry] = []
    for entry in log.entries(state.index):
        entries.append(entry)
        if len(entries) % RECOVERY_BATCH_ENTRIES == 0:
            yield None
    origin = SnapshotMetadata(state.index, state.term, state.voters)
    recovered = RecoveredState(vote.hard_state, origin, parts, state, entries, log.torn)
    yield Storage(disk, vote, log), recovered


def _own_vote(disk: Disk, incarnation: str, node_id: str) -> Vote:
    vote = read_vote(disk)
    if vote is None:
        raise LogCorruptError(f"The directory has no vote file; {CORRUPTION_ADVICE}.")
    if vote.incarnation != incarnation:
        raise LogCorruptError(
            f"The directory is of cluster {vote.incarnation}, not of {incarnation}; {CORRUPTION_ADVICE}."
        )
    if vote.node != node_id:
        raise LogCorruptError(
            f"The directory is of node {vote.node}, not of {node_id}; {CORRUPTION_ADVICE}."
        )
    return vote


def _unreadable(error: str, taken: list[int], log: Log) -> LogCorruptError:
    """Why the newest snapshot stops the node, and the way out."""
    newest, *older = reversed(taken)
    if older and log.first_index <= older[0] + 1 and log.last_index >= newest:
        return LogCorruptError(
            f"{error.removesuffix('.')}; remove {snapshot_name(newest)} to start from "
            f"{snapshot_name(older[0])} and the log."
        )
    return LogCorruptError(f"{error.removesuffix('.')}; {CORRUPTION_ADVICE}.")


def _join(disk: Disk, vote: Vote, state: ClusterState, log: Log) -> Vote:
    """Let the log follow the snapshot, restarting it where a crash came before that was done.

    Returns the vote as it then stands in its file.
    """
    if vote.term < log.last_term:
        raise LogCorruptError(
            f"The vote file is of term {vote.term}, but the log of term {log.last_term}; {CORRUPTION_ADVICE}."
        )
    if log.first_index > state.index + 1:
        raise LogCorruptError(
            f"The log begins at entry {log.first_index}, but the snapshot ends at "
            f"{state.index}; {CORRUPTION_ADVICE}."
        )
    if log.first_index == state.index + 1:
        log.set_base_term(state.index, state.term)
    restart = log.term_at(state.index) != state.term
    put = replace(vote, cutting=False)
    if restart:
        put = replace(put, sealed=min(put.sealed, state.index))
    if vote.term < state.term:
        put = replace(put, term=state.term, voted_for=None)
    if put != vote:
        write_vote(disk, put)
    if restart:
        log.reset(state.index, state.term)
    return put


def is_bootstrapped(disk: Disk) -> bool:
    """Whether a member lives in the directory; not so where a crash cut its founding short."""
    vote = read_vote(disk)
    if vote is None:
        return any(not name.endswith(TEMP_SUFFIX) for name in disk.names())
    new = (vote.term, vote.voted_for, vote.sealed) == (BOOTSTRAP_TERM, None, 1)
    return not new or _has_entry_1(disk)


def bootstrap_storage(disk: Disk, incarnation: str, node_id: str, voters: Voters) -> None:
    """Found a cluster in a directory where nobody lives: entry 1 names its voters.

    Every voter's entry 1 is the same, so that each may found its own directory.
    """
    assert not is_bootstrapped(disk)
    assert node_id in voters and list(voters) == sorted(set(voters)), voters
    assert len(voters) <= MAX_VOTERS, voters
    for name in disk.names():
        if name.endswith(SEGMENT_SUFFIX):
            disk.remove(name)
    # The vote goes first and claims the entry: without the entry the founding is seen to be cut
    # short, while an entry without a vote could be that of a member that lost its vote.
    vote = Vote(
        incarnation=incarnation, node=node_id, term=BOOTSTRAP_TERM, voted_for=None, sealed=1
    )
    write_vote(disk, vote)
    log = Log(disk, bytes.fromhex(incarnation))
    command = encode_command(ChangeVoters())
    log.append([Entry(1, BOOTSTRAP_TERM, 0, NO_SESSION, 0, command, voters)])
    log.sync()


def bootstrap_empty_storage(disk: Disk, incarnation: str, node_id: str) -> None:
    """Let a node that joins a cluster, and knows nothing yet, live in a directory."""
    assert not is_bootstrapped(disk)
    vote = Vote(incarnation=incarnation, node=node_id, term=0, voted_for=None, sealed=0)
    write_vote(disk, vote)


def _has_entry_1(disk: Disk) -> bool:
    logs = [name for name in disk.names() if name.endswith(SEGMENT_SUFFIX)]
    return bool(logs) and read_record(disk.read(logs[0]), HEADER_BYTES) is not None
