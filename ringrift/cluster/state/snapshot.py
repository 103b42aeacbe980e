"""Serialize the state as checksummed chunks, and compute its digest.

    chunk = CRC-32 of the body (4 bytes, big-endian) + MessagePack body (Head | Rows | Tail)

`Head` is followed by each table's rows in key order, then by `Tail`, whose digest detects missing,
repeated, foreign or corrupt chunks. Chunks are at most 256 KiB and are encoded lazily, so the
caller can yield to the event loop between them. This is safe because rows are immutable and the
tables are copied first.
"""

import hashlib
import zlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import msgspec

from ringrift.cluster.state import formats
from ringrift.cluster.state import tables as checks
from ringrift.cluster.state.audit import AuditLine
from ringrift.cluster.state.failures import FailureStreak
from ringrift.cluster.state.members import Member
from ringrift.cluster.state.models import ConfigRow, EvidenceFile, Model, TitleHistory, TitleTests
from ringrift.cluster.state.oversized_rows import decode_oversized_row
from ringrift.cluster.state.panels import Abandonments, Panel
from ringrift.cluster.state.parameters import ClusterParameters
from ringrift.cluster.state.passed_checks import PassedCheck
from ringrift.cluster.state.sessions import Session
from ringrift.cluster.state.shards import Retired, Shard, Totals
from ringrift.cluster.state.shared_settings import SharedSetting
from ringrift.cluster.state.table import Table, encode_row, fingerprint_row
from ringrift.cluster.state.tables import Tables
from ringrift.cluster.state.tallies import DecidedTest, UncertifiedTest
from ringrift.cluster.state.tokens import Token
from ringrift.cluster.state.work import Item, Kind
from ringrift.wire.decoding import msgpack_decoder
from ringrift.wire.raft import Voters

MAX_CHUNK_BYTES = 256 * 1024
_ROWS_BYTES = 64 * 1024
"""Target size of a chunk's rows. The largest single row still fits in `MAX_CHUNK_BYTES`."""

_ROW_TYPES: dict[str, Any] = {
    "charter": tuple[str, ClusterParameters],
    "members": tuple[str, Member],
    "tokens": tuple[str, Token],
    "sessions": tuple[int, Session],
    "models": tuple[str, Model],
    "totals": tuple[str, Totals],
    "shards": tuple[str, Shard],
    "configs": tuple[str, ConfigRow],
    "work": tuple[int, Item],
    "audit": tuple[int, AuditLine],
    "retired": tuple[int, Retired],
    "settings": tuple[str, SharedSetting],
    "panels": tuple[str, Panel],
    "abandonments": tuple[str, Abandonments],
    "tallies": tuple[str, UncertifiedTest],
    "failures": tuple[str, dict[Kind, FailureStreak]],
    "evidence_files": tuple[str, EvidenceFile],
    "passed_checks": tuple[str, PassedCheck],
    "decided_tallies": tuple[str, DecidedTest],
    "cpu_histories": tuple[str, TitleHistory],
    "title_tests": tuple[str, TitleTests],
}
"""Row types in snapshot order. A table precedes the tables that refer to it."""


class SnapshotError(ValueError):
    """A snapshot is corrupt, incomplete or from another cluster."""


@dataclass(frozen=True, slots=True)
class RaftPosition:
    """The last applied entry and the voters at that entry, which are not stored in tables."""

    index: int
    term: int
    voters: Voters


class Head(msgspec.Struct, frozen=True, tag="head", tag_field="chunk"):
    """The first chunk: state format, cluster ID (`incarnation`), last entry and voters."""

    format: int
    incarnation: str
    index: int
    term: int
    voters: Voters


class Rows(msgspec.Struct, frozen=True, tag="rows", tag_field="chunk"):
    """A chunk of (key, row) pairs from one table."""

    table: str
    rows: list[msgspec.Raw]


class Tail(msgspec.Struct, frozen=True, tag="tail", tag_field="chunk"):
    """The last chunk: the number of preceding chunks and the state digest."""

    chunks: int
    digest: str


_chunk_decoder: msgspec.msgpack.Decoder[Head | Rows | Tail] = msgpack_decoder(Head | Rows | Tail)
_NAMES = tuple(_ROW_TYPES)
_row_decoders = {name: msgpack_decoder(kind) for name, kind in _ROW_TYPES.items()}

_encoder = msgspec.msgpack.Encoder()

TableCopies = dict[str, Mapping[Any, Any]]


def copy_tables(tables: Tables) -> TableCopies:
    """Return a shallow copy of every table, by name."""
    return {name: dict(table) for name, table in tables_by_name(tables).items()}


def tables_by_name(tables: Tables) -> dict[str, Table[Any, Any]]:
    """Return every table by name, in snapshot order."""
    ordered = (
        tables.parameters.rows,
        tables.members.rows,
        tables.tokens.rows,
        tables.sessions.rows,
        tables.models.rows,
        tables.shards.totals,
        tables.shards.rows,
        tables.configs.rows,
        tables.work.rows,
        tables.audit.rows,
        tables.shards.retired,
        tables.settings.rows,
        tables.panels.rows,
        tables.panels.abandonments,
        tables.tallies.rows,
        tables.failures.rows,
        tables.models.evidence_files,
        tables.passed_checks.rows,
        tables.tallies.decided,
        tables.configs.cpu_histories,
        tables.models.title_tests,
    )
    return {table.name: table for table in ordered}


def compute_digest(tables: Tables, position: RaftPosition) -> str:
    """Return the state's SHA-256 hex digest, which is equal on all replicas at the same index."""
    totals = {name: table.total() for name, table in tables_by_name(tables).items()}
    return _hash_totals(tables.parameters.current.format, totals, position)


def _hash_totals(state_format: int, totals: Mapping[str, int], position: RaftPosition) -> str:
    sums = [
        total.to_bytes(32, "big")
        for name, total in totals.items()
        if formats.SINCE.get(name, 1) <= state_format
    ]
    fields = (state_format, position.index, position.term, position.voters, sums)
    return hashlib.sha256(_encoder.encode(fields)).hexdigest()


def dump(
    copied: TableCopies, state_format: int, cluster_id: str, position: RaftPosition, digest: str
) -> Iterator[bytes]:
    """Yield the snapshot chunks for tables that were copied at `position`."""
    yield _encode_chunk(
        Head(state_format, cluster_id, position.index, position.term, position.voters)
    )
    chunks = 1
    for table, contents in copied.items():
        size = 0
        rows: list[msgspec.Raw] = []
        for key in sorted(contents):
            row = encode_row(key, contents[key])
            if rows and size + len(row) > _ROWS_BYTES:
                yield _encode_chunk(Rows(table, rows))
                chunks, size, rows = chunks + 1, 0, []
            rows.append(msgspec.Raw(row))
            size += len(row)
        if rows:
            yield _encode_chunk(Rows(table, rows))
            chunks += 1
    yield _encode_chunk(Tail(chunks, digest))


def _encode_chunk(chunk: Head | Rows | Tail) -> bytes:
    body = _encoder.encode(chunk)
    assert len(body) + 4 <= MAX_CHUNK_BYTES, f"a chunk of {len(body)} bytes"
    return zlib.crc32(body).to_bytes(4, "big") + body


class Loader:
    """An incremental snapshot reader. Call `feed` with each chunk in order, then `finish`.

    Rows are inserted, indexed and checked as they arrive, so each call is short regardless of the
    state's size. The digest is verified against the bytes as written. Methods raise `SnapshotError`
    for invalid data and `FormatError` for an unsupported state format.
    """

    def __init__(self, cluster_id: str | None) -> None:
        """Accept snapshots from `cluster_id`, or from any cluster if it is None."""
        self._cluster_id = cluster_id
        self._head: Head | None = None
        self._tail: Tail | None = None
        self._chunks = 0
        self._tables = Tables.empty()
        self._rows = tables_by_name(self._tables)
        self._totals = dict.fromkeys(self._rows, 0)
        self._table_position = 0

    def feed(self, data: bytes) -> None:
        """Verify and load the next chunk."""
        chunk = self._decode_chunk(data)
        if isinstance(chunk, Head) != (self._head is None) or self._tail is not None:
            raise SnapshotError("The snapshot's chunks are out of order.")
        match chunk:
            case Head():
                self._load_head(chunk)
            case Rows():
                self._load_rows(chunk)
            case Tail():
                self._load_tail(chunk)
        self._chunks += 1

    def finish(self) -> tuple[Head, Tables]:
        """Return the header and the verified tables."""
        if self._head is None or self._tail is None:
            raise SnapshotError("The snapshot is truncated.")
        return self._head, self._tables

    def _decode_chunk(self, data: bytes) -> Head | Rows | Tail:
        if not 4 < len(data) <= MAX_CHUNK_BYTES:
            raise SnapshotError(f"Invalid snapshot chunk size: {len(data)} bytes.")
        body = data[4:]
        if zlib.crc32(body) != int.from_bytes(data[:4], "big"):
            raise SnapshotError(f"Chunk {self._chunks} of the snapshot is damaged.")
        try:
            return _chunk_decoder.decode(body)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise SnapshotError(f"Cannot decode snapshot chunk: {error}.") from error

    def _load_head(self, head: Head) -> None:
        if head.format > formats.NEWEST:
            raise formats.FormatError(head.format)
        if self._cluster_id not in (None, head.incarnation):
            raise SnapshotError(f"The snapshot belongs to another cluster, {head.incarnation}.")
        self._head = head

    def _load_tail(self, tail: Tail) -> None:
        assert self._head is not None
        position = RaftPosition(self._head.index, self._head.term, self._head.voters)
        digest = _hash_totals(self._head.format, self._totals, position)
        if tail.chunks != self._chunks or tail.digest != digest:
            raise SnapshotError("The snapshot's contents do not match its digest.")
        try:
            assert self._tables.parameters.current.format == self._head.format
            checks.check_tables(self._tables, self._head.index)
        except AssertionError as error:
            raise SnapshotError("The snapshot failed a consistency check.") from error
        self._tail = tail

    def _load_rows(self, chunk: Rows) -> None:
        name = chunk.table
        if name not in _NAMES:
            raise SnapshotError(f"The snapshot has an unknown table {name!r}.")
        if _NAMES.index(name) < self._table_position:
            raise SnapshotError(f"Snapshot table {name} is out of order.")
        self._table_position = _NAMES.index(name)
        table = self._rows[name]
        try:
            for raw in chunk.rows:
                key, row = self._decode_row(name, raw)
                if key in table:
                    raise KeyError(key)
                table[key] = row
                written = fingerprint_row(name, memoryview(raw))
                self._totals[name] = (self._totals[name] + written.hashed) % (1 << 256)
                self._index_row(key, row)
        except KeyError as error:
            raise SnapshotError(f"Duplicate row {error} in snapshot table {name}.") from error
        except AssertionError as error:
            raise SnapshotError(f"Inconsistent row in snapshot table {name}.") from error
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise SnapshotError(f"Cannot decode snapshot table {name}: {error}.") from error

    def _decode_row(self, table: str, raw: msgspec.Raw) -> tuple[Any, Any]:
        try:
            return _row_decoders[table].decode(raw)
        except msgspec.ValidationError:
            assert self._head is not None
            if self._head.format < formats.CHECKED_REPORTS and (
                oversized := decode_oversized_row(table, memoryview(raw))
            ):
                return oversized
            raise

    def _index_row(self, key: int | str, row: object) -> None:
        match row:
            case Item():
                self._tables.work.index_row(row)
            case Model():
                self._tables.models.index_row(row)
            case Shard():
                self._tables.shards.index_row(row)
            case Retired() if isinstance(key, int):
                self._tables.shards.index_retired_row(key, row)
            case AuditLine() if isinstance(key, int):
                self._tables.audit.index_row(key)
            case _:
                pass
        checks.check_row(self._tables, row)
