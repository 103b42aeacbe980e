"""Snapshot files: their encoding, their names in a backup and their manifests."""

import hashlib
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import NamedTuple

import msgspec

from ringrift.cluster.state.snapshot import MAX_CHUNK_BYTES, Loader, SnapshotError
from ringrift.cluster.state.state import ClusterState
from ringrift.wire.decoding import json_decoder

_NAME = re.compile(r"snapshots/([0-9]{16})-([0-9a-f]{32})\.snap")
LENGTH_BYTES = 4


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A decoded and verified snapshot; `incarnation` is its cluster ID."""

    incarnation: str
    state: ClusterState


class SnapshotId(NamedTuple):
    """Identifies a snapshot by its cluster and its last Raft log index."""

    cluster: str
    entry: int

    def __str__(self) -> str:
        return f"{self.entry}-{self.cluster[:8]}"

    @property
    def name(self) -> str:
        """The snapshot's object name."""
        return f"snapshots/{self.entry:016d}-{self.cluster}.snap"

    @property
    def manifest_name(self) -> str:
        """The manifest's object name."""
        return f"manifests/{self.entry:016d}-{self.cluster}.json"

    @staticmethod
    def parse(name: str) -> SnapshotId | None:
        """Return the ID of a stored snapshot, or None for any other object."""
        match = _NAME.fullmatch(name)
        return None if match is None else SnapshotId(match[2], int(match[1]))


class Manifest(msgspec.Struct, frozen=True, kw_only=True):
    """An optional summary of a snapshot. Unlike a modification time, `at` survives copying."""

    at: float
    games: int
    size: int
    sha256: str
    complete: bool


class _Checksummed(msgspec.Struct, frozen=True):
    manifest: msgspec.Raw
    checksum: str


def encode_manifest(manifest: Manifest) -> bytes:
    """Encode a manifest as JSON with a checksum."""
    body = msgspec.json.encode(manifest)
    return msgspec.json.encode(_Checksummed(msgspec.Raw(body), hashlib.sha256(body).hexdigest()))


def decode_manifest(data: bytes) -> Manifest | None:
    """Decode a manifest, or return None if it is corrupt."""
    try:
        outer = json_decoder(_Checksummed).decode(data)
        if hashlib.sha256(outer.manifest).hexdigest() != outer.checksum:
            return None
        return json_decoder(Manifest).decode(outer.manifest)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return None


def decode_snapshot(blocks: Iterable[bytes]) -> Snapshot:
    """Decode a snapshot file from blocks of any size. Raises `SnapshotError` or `FormatError`."""
    loader = Loader(None)
    for chunk in _iter_chunks(blocks):
        loader.feed(chunk)
    return Snapshot(loader.finish()[0].incarnation, ClusterState.from_snapshot(loader))


def count_games(state: ClusterState) -> int:
    """Return the number of games across all game configurations."""
    return sum(state.shards.totals_for(config).games for config in state.configs.rows)


def _iter_chunks(blocks: Iterable[bytes]) -> Iterator[bytes]:
    buffer = bytearray()
    for block in blocks:
        buffer += block
        while len(buffer) >= LENGTH_BYTES:
            length = int.from_bytes(buffer[:LENGTH_BYTES], "big")
            if length > MAX_CHUNK_BYTES:
                raise SnapshotError("Invalid chunk length.")
            end = LENGTH_BYTES + length
            if len(buffer) < end:
                break
            yield bytes(buffer[LENGTH_BYTES:end])
            del buffer[:end]
    if buffer:
        raise SnapshotError("The file is truncated.")
