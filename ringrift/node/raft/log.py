"""The write-ahead log: append-only segments on a `Disk`, fully verified at startup.

    segment = header, record, record, …       named after its first index: 00000000000000000001.log
    header  = magic, format, cluster ID, first index, previous record's checksum, checksum
    record  = magic, payload length, index, term, synced, previous checksum, checksum, payload
    payload = msgpack of (at_ms, session, seq, command, voters)

Integers are big-endian. A checksum covers the rest of its header or record. `synced` is the highest
index that was durable when the record was written, so an intact record proves that all entries up
to `synced` were once intact on this disk. This distinguishes torn writes from corruption. A damaged
tail of the newest segment is treated as unacknowledged and truncated, unless there is evidence that
it was synced. Any other damage is corruption, and the node must not use the log.

Checksums use zlib's CRC-32. CRC-32C would need a dependency (a table-driven Python version ran at 4
MB/s, against 2,000 MB/s for zlib), and both detect all burst errors of up to 32 bits.

Callers append a batch and then call `sync`. A `DiskFullError` from `append` leaves the log
unchanged. Any other error leaves it unusable, and the process must exit.
"""

import struct
import zlib
from bisect import bisect_right
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

import msgspec

from ringrift.base.disk import Disk, DiskFullError
from ringrift.wire.decoding import msgpack_decoder
from ringrift.wire.raft import MAX_COMMAND_BYTES, MAX_VOTERS, Entry, Voters

FORMAT = 1
_HEADER = struct.Struct(">8sH16sQI")
_RECORD = struct.Struct(">4sIQQQI")
_CHECKSUM = struct.Struct(">I")
_SEGMENT_MAGIC = b"RRIFTLOG"
RECORD_MAGIC = b"\xf1RR\n"
HEADER_BYTES = _HEADER.size + _CHECKSUM.size
_PREFIX_BYTES = _RECORD.size + _CHECKSUM.size
_MAX_VOTER_BYTES = 64 * 4 + 3
MAX_PAYLOAD_BYTES = MAX_COMMAND_BYTES + MAX_VOTERS * _MAX_VOTER_BYTES + 64

_Payload = tuple[int, int, int, bytes, Voters | None]
_encode_payload = msgspec.msgpack.Encoder().encode
_decode_payload = msgpack_decoder(_Payload).decode


@dataclass(frozen=True, slots=True)
class SegmentHeader:
    """A segment header. `previous` is the checksum of the previous segment's last record."""

    cluster_id: bytes
    first_index: int
    previous: int
    version: int = FORMAT


@dataclass(frozen=True, slots=True)
class Record:
    """A decoded log record.

    `previous` is the checksum of the preceding record. `end` is the offset just past this record.
    """

    entry: Entry
    synced: int
    previous: int
    checksum: int
    end: int


def pack_header(header: SegmentHeader) -> bytes:
    body = _HEADER.pack(
        _SEGMENT_MAGIC, header.version, header.cluster_id, header.first_index, header.previous
    )
    return body + _CHECKSUM.pack(zlib.crc32(body))


def read_header(data: bytes) -> SegmentHeader | None:
    """Parse a segment header, or return None if it is truncated or corrupt."""
    if len(data) < HEADER_BYTES:
        return None
    (checksum,) = _CHECKSUM.unpack_from(data, _HEADER.size)
    if zlib.crc32(data[: _HEADER.size]) != checksum:
        return None
    magic, version, cluster_id, first_index, previous = _HEADER.unpack_from(data)
    if magic != _SEGMENT_MAGIC:
        return None
    return SegmentHeader(cluster_id, first_index, previous, version)


def pack_record(entry: Entry, synced: int, previous: int) -> tuple[bytes, int]:
    """Encode a record and return it with its checksum, which the next record includes."""
    payload = _encode_payload((entry.at_ms, entry.session, entry.seq, entry.command, entry.voters))
    assert len(payload) <= MAX_PAYLOAD_BYTES
    prefix = _RECORD.pack(RECORD_MAGIC, len(payload), entry.index, entry.term, synced, previous)
    checksum = zlib.crc32(payload, zlib.crc32(prefix))
    return prefix + _CHECKSUM.pack(checksum) + payload, checksum


def read_record(data: bytes, offset: int) -> Record | None:
    """Parse the record at `offset`, or return None if it is truncated or corrupt."""
    start = offset + _PREFIX_BYTES
    if start > len(data):
        return None
    magic, length, index, term, synced, previous = _RECORD.unpack_from(data, offset)
    (checksum,) = _CHECKSUM.unpack_from(data, offset + _RECORD.size)
    if magic != RECORD_MAGIC or length > MAX_PAYLOAD_BYTES or start + length > len(data):
        return None
    view = memoryview(data)
    prefix = zlib.crc32(view[offset : offset + _RECORD.size])
    if zlib.crc32(view[start : start + length], prefix) != checksum:
        return None
    at_ms, session, seq, command, voters = _decode_payload(view[start : start + length])
    entry = Entry(index, term, at_ms, session, seq, command, voters)
    return Record(entry, synced, previous, checksum, start + length)


def find_max_synced_index(data: bytes, offset: int) -> int:
    """Return the highest `synced` value in any intact record from `offset` onward, or 0."""
    newest = 0
    position = data.find(RECORD_MAGIC, offset)
    while position >= 0:
        record = read_record(data, position)
        if record is not None:
            newest = max(newest, record.synced)
        position = data.find(RECORD_MAGIC, position + 1)
    return newest


SEGMENT_SUFFIX = ".log"
CORRUPTION_ADVICE = "restore the directory from a backup or create a new one"
SEGMENT_BYTES = 4 * 1024 * 1024


class LogCorruptError(Exception):
    """Persistent Raft state is corrupt. The message gives the location and how to recover."""


@dataclass(slots=True)
class _Segment:
    """A verified segment holding entries `first_index` to `last_index` in `size` bytes."""

    name: str
    first_index: int
    size: int
    last_index: int


@dataclass(slots=True)
class Log:
    """The on-disk Raft log, holding the entries from `first_index` to `last_index`.

    The log is empty when `first_index == last_index + 1`.
    """

    disk: Disk
    cluster_id: bytes
    segment_bytes: int = SEGMENT_BYTES
    last_index: int = 0
    synced_index: int = 0
    torn: bool = False
    """Whether recovery truncated a torn write."""
    _checksum: int = 0
    _segments: list[_Segment] = field(default_factory=list[_Segment])
    _terms: list[tuple[int, int]] = field(default_factory=lambda: [(0, 0)])
    """The (index, term) at which each term starts. The first index may precede `first_index`."""

    @property
    def first_index(self) -> int:
        return self._segments[0].first_index if self._segments else self.last_index + 1

    @property
    def last_term(self) -> int:
        return self._terms[-1][1]

    def term_at(self, index: int) -> int:
        """Return the term of the entry at `index`, or 0 for index 0 and unknown entries."""
        position = bisect_right(self._terms, (index + 1,)) - 1
        return self._terms[position][1] if position >= 0 and index <= self.last_index else 0

    @staticmethod
    def recover(
        disk: Disk,
        cluster_id: bytes,
        *,
        sealed: int,
        cut_after: int | None = None,
        segment_bytes: int = SEGMENT_BYTES,
    ) -> Log:
        """Open and verify the log, truncate any torn write and sync the rest.

        Args:
            sealed: An index known to have been durable. The log must reach it.
            cut_after: If set, entries after this index were being truncated, so damage to them is
                attributed to a crash.

        Raises:
            LogCorruptError: The log is corrupt, belongs to another cluster or ends before `sealed`.
                Nothing is modified.
        """
        log = Log(disk, cluster_id, segment_bytes)
        names = [name for name in disk.names() if name.endswith(SEGMENT_SUFFIX)]
        torn = [log._scan_segment(name, name == names[-1], cut_after) for name in names]
        if log.last_index < sealed:
            raise LogCorruptError(
                f"The log ends at entry {log.last_index}, but entry {sealed} was acknowledged; "
                f"{CORRUPTION_ADVICE}."
            )
        if torn and torn[-1]:
            log._truncate_torn_tail(names[-1])
            log.torn = True
        if log._segments:
            # After a process kill, the data just read may exist only in the page cache.
            disk.fsync(log._segments[-1].name)
            disk.fsync_dir()
        log.synced_index = log.last_index
        return log

    def append(self, entries: Iterable[Entry]) -> None:
        """Append entries. They are not durable, and must not be acknowledged, until `sync`.

        Raises:
            DiskFullError: The entries do not all fit. The log is unchanged.
        """
        records: list[bytes] = []
        checksum, index, term = self._checksum, self.last_index, self.last_term
        new_terms: list[tuple[int, int]] = []
        for entry in entries:
            assert entry.index == index + 1, (entry.index, index)
            assert entry.term >= term, (entry.term, term)
            data, checksum = pack_record(entry, self.synced_index, checksum)
            records.append(data)
            if entry.term > term:
                new_terms.append((entry.index, entry.term))
            index, term = entry.index, entry.term
        if not records:
            return
        segment = self._get_writable_segment()
        data = b"".join(records)
        try:
            self.disk.append(segment.name, data)
        except DiskFullError:
            self.disk.truncate(segment.name, segment.size)
            raise
        segment.size += len(data)
        segment.last_index = self.last_index = index
        self._checksum = checksum
        self._terms += new_terms

    def sync(self) -> None:
        """Make all appended entries durable."""
        if self._segments:
            self.disk.fsync(self._segments[-1].name)
            self.synced_index = self.last_index

    def entries(self, after_index: int) -> Iterator[Entry]:
        """Yield the entries after `after_index`, reading one segment at a time."""
        for segment in list(self._segments):
            if segment.last_index <= after_index:
                continue
            data = self.disk.read(segment.name, 0, segment.size)
            offset = HEADER_BYTES
            while offset < segment.size:
                record = self._require_record(segment, data, offset)
                offset = record.end
                if record.entry.index > after_index:
                    yield record.entry

    def compact(self, through_index: int) -> None:
        """Delete segments that end at or before `through_index`, except the newest segment."""
        while len(self._segments) > 1 and self._segments[0].last_index <= through_index:
            self._remove_segment(self._segments.pop(0))
        while len(self._terms) > 1 and self._terms[1][0] < self.first_index:
            self._terms.pop(0)

    def truncate(self, after_index: int) -> None:
        """Durably delete the entries after `after_index`.

        A crash can leave the log only partly truncated, but never with gaps. Truncation of durable
        entries must first be recorded in the vote file; see `recover`.
        """
        assert self.first_index - 1 <= after_index <= self.last_index, after_index
        if after_index == self.last_index:
            return
        while self._segments and self._segments[-1].first_index > after_index:
            self._remove_segment(self._segments.pop())
        self._checksum = 0
        if self._segments:
            self._truncate_segment(self._segments[-1], after_index)
        self.last_index = self.synced_index = after_index
        while self._terms[-1][0] > after_index:
            self._terms.pop()

    def reset(self, index: int, term: int) -> None:
        """Durably delete all entries and continue after the snapshot at (`index`, `term`)."""
        while self._segments:
            self._remove_segment(self._segments.pop())
        self.last_index = self.synced_index = index
        self._terms = [(index, term)]
        self._checksum = 0

    def set_base_term(self, index: int, term: int) -> None:
        """Set the term of the entry before `first_index`, which the log does not store."""
        assert index == self.first_index - 1, (index, self.first_index)
        if len(self._terms) > 1 and self._terms[1][1] < term:
            raise LogCorruptError(
                f"Log entry {index + 1} has term {self._terms[1][1]}, but the preceding snapshot "
                f"has term {term}; {CORRUPTION_ADVICE}."
            )
        self._terms[0] = (index, term)

    def _get_writable_segment(self) -> _Segment:
        """Return the segment to append to, rotating only when all earlier entries are durable."""
        if not self._segments:
            return self._create_segment(self.last_index + 1)
        newest = self._segments[-1]
        if newest.size >= self.segment_bytes and self.synced_index == self.last_index:
            return self._create_segment(self.last_index + 1)
        return newest

    def _create_segment(self, first_index: int) -> _Segment:
        # Sync the header before writing records, so a torn header is never followed by records.
        name = f"{first_index:020d}{SEGMENT_SUFFIX}"
        header = pack_header(SegmentHeader(self.cluster_id, first_index, self._checksum))
        try:
            self.disk.append(name, header)
        except DiskFullError:
            if name in self.disk.names():
                self.disk.remove(name)
                self.disk.fsync_dir()
            raise
        self.disk.fsync(name)
        self.disk.fsync_dir()
        segment = _Segment(name, first_index, len(header), first_index - 1)
        self._segments.append(segment)
        return segment

    def _remove_segment(self, segment: _Segment) -> None:
        # Sync after each removal, so a crash cannot leave a gap between segments.
        self.disk.remove(segment.name)
        self.disk.fsync_dir()

    def _truncate_segment(self, segment: _Segment, after_index: int) -> None:
        """Truncate a segment after `after_index` and resume the checksum chain from there."""
        data = self.disk.read(segment.name, 0, segment.size)
        size, index = HEADER_BYTES, segment.first_index - 1
        while index < after_index:
            record = self._require_record(segment, data, size)
            size, index, self._checksum = record.end, record.entry.index, record.checksum
        if size < segment.size:
            self.disk.truncate(segment.name, size)
            self.disk.fsync(segment.name)
            segment.size, segment.last_index = size, after_index

    def _require_record(self, segment: _Segment, data: bytes, offset: int) -> Record:
        record = read_record(data, offset)
        if record is None:
            raise LogCorruptError(
                f"{segment.name} was modified at byte {offset} while in use; {CORRUPTION_ADVICE}."
            )
        return record

    def _scan_segment(self, name: str, newest: bool, cut_after: int | None) -> bool:
        """Load and verify a segment. Return whether it ends in a torn write."""
        data = self.disk.read(name)
        header = read_header(data)
        if header is None:
            if newest and len(data) <= HEADER_BYTES:
                return True
            raise LogCorruptError(f"The header of {name} is damaged; {CORRUPTION_ADVICE}.")
        self._verify_header(name, header)
        segment = _Segment(name, header.first_index, HEADER_BYTES, self.last_index)
        self._segments.append(segment)
        while segment.size < len(data):
            record = read_record(data, segment.size)
            if record is None or not self._is_next_record(record):
                lost = self.last_index + 1
                truncating = cut_after is not None and lost > cut_after
                if not newest or (
                    find_max_synced_index(data, segment.size) >= lost and not truncating
                ):
                    raise LogCorruptError(
                        f"Entry {lost} at byte {segment.size} of {name} is damaged and was "
                        f"acknowledged; {CORRUPTION_ADVICE}."
                    )
                return True
            self.last_index, self._checksum = record.entry.index, record.checksum
            if record.entry.term > self.last_term:
                self._terms.append((self.last_index, record.entry.term))
            segment.size, segment.last_index = record.end, self.last_index
        return False

    def _verify_header(self, name: str, header: SegmentHeader) -> None:
        """Verify that a segment continues the log read so far."""
        if header.version != FORMAT:
            raise LogCorruptError(
                f"{name} has format {header.version}, but this version reads {FORMAT}; "
                "run the version that wrote it."
            )
        if header.cluster_id != self.cluster_id:
            raise LogCorruptError(
                f"{name} belongs to another cluster ({header.cluster_id.hex()}); "
                f"{CORRUPTION_ADVICE}."
            )
        if name != f"{header.first_index:020d}{SEGMENT_SUFFIX}":
            raise LogCorruptError(
                f"{name} unexpectedly begins with entry {header.first_index}; {CORRUPTION_ADVICE}."
            )
        if not self._segments:
            self.last_index = header.first_index - 1
            self._terms = [(self.last_index, 0)]
        elif (header.first_index, header.previous) != (self.last_index + 1, self._checksum):
            raise LogCorruptError(
                f"{name} does not follow entry {self.last_index}; {CORRUPTION_ADVICE}."
            )
        self._checksum = header.previous

    def _is_next_record(self, record: Record) -> bool:
        return (
            record.entry.index == self.last_index + 1
            and record.previous == self._checksum
            and record.entry.term >= self.last_term
        )

    def _truncate_torn_tail(self, name: str) -> None:
        verified = self._segments[-1] if self._segments else None
        if verified is not None and verified.name == name:
            self.disk.truncate(name, verified.size)
            self.disk.fsync(name)
        else:
            self.disk.remove(name)
            self.disk.fsync_dir()
