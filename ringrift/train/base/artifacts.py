"""Atomic, durable writes and verified reads of shards, sample caches, weights and checkpoints.

Most artifacts are named after the SHA-256 of their contents. Shards and carry files (unfinished
games) also use a self-describing *sealed* format: an 8-byte magic number, the format version
(little-endian u16), the SHA-256 of version and body, and a body of zstandard-compressed msgpack.
"""

import hashlib
import io
import os
import re
import struct
from collections.abc import Callable, Collection
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, Final, Literal, cast

import zstandard

from ringrift.base.bounded import GIB, MIB, read_bounded
from ringrift.base.versions import explain_newer
from ringrift.base.writing import PRIVATE, atomic_write, create_directory, pending_file
from ringrift.train.base.header import remove_export_entry

MAX_ARTIFACT_BYTES = GIB
"""Maximum size of an artifact. Nodes do not transfer larger files."""
MAX_SEALED_BYTES = 256 * MIB
"""Maximum size of an imported shard or a file of unfinished games."""


class ArtifactError(ValueError):
    """A file is unreadable or does not match its hash."""


@dataclass(frozen=True, slots=True)
class Artifact:
    """The path, SHA-256 and size of a written file."""

    path: Path
    sha256: str
    bytes: int


def write_artifact(directory: Path, kind: str, write: Callable[[BinaryIO], object]) -> Artifact:
    """Atomically and durably create `<sha256>.<kind>` in `directory`, using `write` to fill it.

    The directory is created if necessary. On OSError, no partial file remains.
    """
    create_directory(directory)
    with pending_file(directory, PRIVATE) as pending:
        sha256, size = _write_and_hash(pending.file, write)
        path = directory / f"{sha256}.{kind}"
        pending.commit(path)
    return Artifact(path, sha256, size)


def write_file(path: Path, write: Callable[[BinaryIO], object]) -> Artifact:
    """Atomically and durably create or replace `path`, using `write` to fill it."""
    create_directory(path.parent)
    with atomic_write(path, mode=PRIVATE) as file:
        sha256, size = _write_and_hash(file, write)
    return Artifact(path, sha256, size)


def _write_and_hash(file: BinaryIO, write: Callable[[BinaryIO], object]) -> tuple[str, int]:
    write(file)
    size = file.seek(0, os.SEEK_END)
    file.seek(0)
    return hashlib.file_digest(cast(io.BufferedRandom, file), "sha256").hexdigest(), size


def read_artifact(
    path: Path, sha256: str | None = None, max_bytes: int = MAX_ARTIFACT_BYTES
) -> bytes:
    """Return a file's contents, verifying `sha256` if given.

    An exported model also matches the hash of the model that it was exported from.

    Raises:
        ArtifactError: The file is missing, unreadable or does not match the hash.
    """
    try:
        content = read_bounded(path, max_bytes)
    except OSError as error:
        raise ArtifactError(f"{path} cannot be read ({error.strerror}).") from error
    if sha256 is None or hashlib.sha256(content).hexdigest() == sha256:
        return content
    original = remove_export_entry(content)
    if hashlib.sha256(original).hexdigest() != sha256:
        raise ArtifactError(f"{path} is damaged: expected SHA-256 {sha256}. Fetch it again.")
    return original


def hash_in_name(path: Path) -> str | None:
    """Return the SHA-256 that a file is named after, if any."""
    return path.stem if re.fullmatch("[0-9a-f]{64}", path.stem) else None


Kind = Literal["shard", "carry"]

_MAGICS: Final[dict[Kind, bytes]] = {"shard": b"RRSHARD\n", "carry": b"RRCARRY\n"}
_PREFIX = struct.Struct("<8sH32s")
_COMPRESSION_LEVEL = 10
_MAX_BODY_BYTES = 1 << 30
# To stop decompression bombs, limit the compression ratio of bodies larger than _SMALL_BODY.
_SMALL_BODY = 32 * MIB
_MAX_COMPRESSION_RATIO = 100


class SealError(ValueError):
    """A sealed file is invalid. The caller prefixes the message with the file name."""


def seal(kind: Kind, version: int, packed: bytes) -> bytes:
    """Compress the msgpack value `packed` and wrap it in the sealed format."""
    body = zstandard.ZstdCompressor(level=_COMPRESSION_LEVEL, write_checksum=True).compress(packed)
    return _PREFIX.pack(_MAGICS[kind], version, _digest(version, body)) + body


def unseal(kind: Kind, content: bytes, readable: Collection[int]) -> tuple[int, bytes]:
    """Return the format version and msgpack body of a sealed file, decompressing at most 1 GiB.

    Raises:
        SealError: The content is damaged, or its version is not in `readable`.
    """
    if len(content) < _PREFIX.size or not content.startswith(_MAGICS[kind]):
        raise SealError(f"is not a ringrift {kind} file, or is truncated.")
    _, version, digest = _PREFIX.unpack_from(content)
    body = memoryview(content)[_PREFIX.size :]
    if _digest(version, body) != digest:
        raise SealError("is damaged: checksum mismatch.")
    if version > max(readable):
        raise SealError(explain_newer("", f"format version {version}").lstrip())
    if version not in readable:
        raise SealError(f"has format version {version}, which is no longer supported.")
    limit = min(_MAX_BODY_BYTES, max(_SMALL_BODY, _MAX_COMPRESSION_RATIO * len(body)))
    try:
        if zstandard.get_frame_parameters(body).content_size > limit:
            raise SealError(f"decompresses to more than {limit} bytes.")
        return version, zstandard.ZstdDecompressor().decompress(body, max_output_size=limit)
    except zstandard.ZstdError as error:
        raise SealError(f"cannot be decompressed: {error}.") from error


def _digest(version: int, body: bytes | memoryview) -> bytes:
    digest = hashlib.sha256(version.to_bytes(2, "little"))
    digest.update(body)
    return digest.digest()
