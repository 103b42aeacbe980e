"""Files that are whole on disk or not there, most of them named by the sha256 of their bytes.

Shards, exports, weights and checkpoints are all written and checked through here.

A sealed file (a shard, or games that go on later) also says what it is: a magic of eight bytes,
the format version (u16), the sha256 of version and body, and the body, a zstandard frame around
msgpack, all little-endian.
"""

import errno
import fcntl
import hashlib
import os
import re
import struct
import tempfile
from collections.abc import Callable, Collection
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, Final, Literal

import zstandard

from ringrift.bounded import GIB, MIB, read_bounded

MAX_ARTIFACT_BYTES = GIB
"""Nodes do not transfer larger files."""
MAX_SEALED_BYTES = 256 * MIB
"""Limit for an imported shard or a file of unfinished games."""


class ArtifactError(ValueError):
    """A file that is not what its hash says: one sentence that names it."""


@dataclass(frozen=True, slots=True)
class Artifact:
    """A written file, the hash of its bytes, which mostly names it, and its size."""

    path: Path
    sha256: str
    bytes: int


def write_artifact(directory: Path, kind: str, write: Callable[[BinaryIO], object]) -> Artifact:
    """Let `write` fill a file durably: it is complete under its final name or not at all.

    The directory is made if needed. Raises OSError (disk full, no permission) with nothing left.
    """
    return _write(directory, write, lambda sha256: f"{sha256}.{kind}")


def write_file(path: Path, write: Callable[[BinaryIO], object]) -> Artifact:
    """Like `write_artifact`, under a name of the caller's: what was there stays or is replaced."""
    return _write(path.parent, write, lambda sha256: path.name)


def _write(
    directory: Path, write: Callable[[BinaryIO], object], name: Callable[[str], str]
) -> Artifact:
    create_directory(directory)
    descriptor, draft = tempfile.mkstemp(dir=directory, prefix=".", suffix=".partial")
    temporary = Path(draft)
    try:
        with os.fdopen(descriptor, "w+b") as file:
            write(file)
            file.flush()
            fsync_descriptor(file.fileno())
            size = file.seek(0, os.SEEK_END)
            file.seek(0)
            sha256 = hashlib.file_digest(file, "sha256").hexdigest()
        path = temporary.replace(directory / name(sha256))
    except BaseException:
        temporary.unlink(missing_ok=True)
        raise
    fsync_path(directory)
    return Artifact(path, sha256, size)


def read_artifact(path: Path, sha256: str | None = None) -> bytes:
    """The bytes of a file, which must hash to `sha256` where that is known.

    Raises ArtifactError if the file is missing, unreadable or has other bytes.
    """
    try:
        content = read_bounded(path, MAX_ARTIFACT_BYTES)
    except OSError as error:
        raise ArtifactError(f"{path} cannot be read ({error.strerror}).") from error
    if sha256 is not None and hashlib.sha256(content).hexdigest() != sha256:
        raise ArtifactError(f"{path} is damaged: it does not hash to {sha256}; fetch it again.")
    return content


def hash_in_name(path: Path) -> str | None:
    """Return the SHA-256 that a file is named after, if any."""
    return path.stem if re.fullmatch("[0-9a-f]{64}", path.stem) else None


def check_artifact(path: Path, sha256: str) -> None:
    """Raise ArtifactError unless the file is there and hashes to `sha256`; holds little memory."""
    try:
        with path.open("rb") as file:
            found = hashlib.file_digest(file, "sha256").hexdigest()
    except OSError as error:
        raise ArtifactError(f"{path} cannot be read ({error.strerror}).") from error
    if found != sha256:
        raise ArtifactError(f"{path} is damaged: it does not hash to {sha256}; fetch it again.")


def create_directory(directory: Path, mode: int = 0o777) -> None:
    """Make a directory, and those above it, outlast a loss of power; one that is there stays."""
    if not directory.is_dir():
        create_directory(directory.parent)
        directory.mkdir(mode, exist_ok=True)
        fsync_path(directory.parent)


def sync_directory(directory: Path) -> None:
    """Make a directory outlast a loss of power; the name under which programs know `fsync_path`."""
    fsync_path(directory)


def fsync_path(path: Path) -> None:
    """Make durable what a file holds, or which names a directory has."""
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        fsync_descriptor(descriptor)
    finally:
        os.close(descriptor)


def fsync_descriptor(descriptor: int) -> None:
    """Make an open file or directory durable.

    On macOS `fsync` leaves it in the memory of the disk, which a loss of power empties; F_FULLFSYNC
    does not, where the file system knows it.
    """
    full: int | None = getattr(fcntl, "F_FULLFSYNC", None)
    if full is not None:
        try:
            fcntl.fcntl(descriptor, full)
        except OSError as error:
            if error.errno not in (errno.ENOTSUP, errno.ENOTTY, errno.EINVAL):
                raise
        else:
            return
    os.fsync(descriptor)


Kind = Literal["shard", "carry"]

_MAGICS: Final[dict[Kind, bytes]] = {"shard": b"RRSHARD\n", "carry": b"RRCARRY\n"}
_PREFIX = struct.Struct("<8sH32s")
_LEVEL = 10
_LARGEST_BODY = 1 << 30
# A body may always expand to _SMALL_BODY. Beyond that, a higher ratio means a decompression bomb.
_SMALL_BODY = 32 * MIB
_MAX_COMPRESSION_RATIO = 100


class SealError(ValueError):
    """Content that is not what it should be; words that follow the name of the file."""


def seal(kind: Kind, version: int, packed: bytes) -> bytes:
    """The content of a file of `kind` that holds the msgpack value `packed`."""
    body = zstandard.ZstdCompressor(level=_LEVEL, write_checksum=True).compress(packed)
    return _PREFIX.pack(_MAGICS[kind], version, _digest(version, body)) + body


def unseal(kind: Kind, content: bytes, readable: Collection[int]) -> tuple[int, bytes]:
    """(format version, msgpack value) of a file's content; at most 1 GiB is unpacked.

    Raises SealError on any damage, and when the version is not among the `readable` ones.
    """
    if len(content) < _PREFIX.size or not content.startswith(_MAGICS[kind]):
        raise SealError(f"is not a ringrift {kind}, or only its beginning.")
    _, version, digest = _PREFIX.unpack_from(content)
    body = memoryview(content)[_PREFIX.size :]
    if _digest(version, body) != digest:
        raise SealError("is damaged: its checksum does not hold.")
    if version not in readable:
        raise SealError(
            f"has format version {version}; this ringrift reads up to {max(readable)}: upgrade it."
        )
    limit = min(_LARGEST_BODY, max(_SMALL_BODY, _MAX_COMPRESSION_RATIO * len(body)))
    try:
        if zstandard.get_frame_parameters(body).content_size > limit:
            raise SealError(f"unpacks to more than {limit} bytes.")
        return version, zstandard.ZstdDecompressor().decompress(body, max_output_size=limit)
    except zstandard.ZstdError as error:
        raise SealError(f"cannot be used: {error}.") from error


def _digest(version: int, body: bytes | memoryview) -> bytes:
    digest = hashlib.sha256(version.to_bytes(2, "little"))
    digest.update(body)
    return digest.digest()
