"""Read and edit a model's safetensors header without loading the weights."""

import json
import os
import re
from pathlib import Path
from typing import Any, BinaryIO, Final, cast

import msgspec

from ringrift.wire.decoding import convert
from ringrift.wire.presets import is_cpu_sized

_LENGTH_BYTES: Final = 8
MAX_HEADER_BYTES: Final = 1 << 20
EXPORT_KEY: Final = "ringrift.export"
"""The metadata key that `ringrift models export` adds."""

_METADATA_START = re.compile(rb'"__metadata__"\s*:\s*\{')
_EXPORT_ENTRY = re.compile(rb'"ringrift\.export":"(?:[^"\\]|\\.)*+" *,')
_OTHER_CONTENTS = {
    b"version ": "it is a Git LFS pointer; run `git lfs pull`",
    b"\x1f\x8b\x08": "it is compressed; run `gunzip`",
}
"""The causes of common mistakes, by the start of the file."""


class HeaderError(ValueError):
    """A file is not a complete safetensors file."""


class _Tensor(msgspec.Struct, frozen=True):
    data_offsets: tuple[int, int]


def read_header(file: BinaryIO) -> dict[str, Any]:
    """Return the header of a safetensors file without reading its tensors.

    Raises:
        HeaderError: The header is invalid or does not match the size of the file.
    """
    size = file.seek(0, os.SEEK_END)
    file.seek(0)
    start = file.read(_LENGTH_BYTES)
    for signature, cause in _OTHER_CONTENTS.items():
        if start.startswith(signature) and int.from_bytes(start, "little") > size:
            raise HeaderError(cause)
    length = int.from_bytes(start, "little")
    try:
        header = convert(json.loads(file.read(min(length, MAX_HEADER_BYTES))), dict[str, Any])
        tensors = [convert(header[name], _Tensor) for name in header.keys() - {"__metadata__"}]
    except (ValueError, RecursionError) as error:
        raise HeaderError("no valid safetensors header") from error
    declared = _LENGTH_BYTES + length + max((t.data_offsets[1] for t in tensors), default=0)
    if declared != size:
        raise HeaderError(f"its header declares {declared} bytes, but it has {size}")
    return header


def add_export_entry(head: bytes, value: str) -> bytes:
    """Insert the `EXPORT_KEY` entry into the start of a file, which must include its whole header.

    Raises:
        HeaderError: The header has no metadata.
    """
    length = int.from_bytes(head[:_LENGTH_BYTES], "little")
    start = _METADATA_START.search(head, _LENGTH_BYTES, _LENGTH_BYTES + length)
    if start is None:
        raise HeaderError("no ringrift metadata")
    entry = f'"{EXPORT_KEY}":{json.dumps(value)}'.encode()
    entry += b" " * (-(len(entry) + 1) % _LENGTH_BYTES) + b","  # Keep the tensors aligned.
    return _splice_header(head, start.end(), start.end(), entry)


def remove_export_entry(head: bytes) -> bytes:
    """Undo `add_export_entry`. Other content is returned unchanged."""
    end = _LENGTH_BYTES + min(int.from_bytes(head[:_LENGTH_BYTES], "little"), MAX_HEADER_BYTES)
    start = _METADATA_START.search(head, _LENGTH_BYTES, end)
    entry = None if start is None else _EXPORT_ENTRY.match(head, start.end(), end)
    return head if entry is None else _splice_header(head, entry.start(), entry.end(), b"")


def _splice_header(head: bytes, start: int, end: int, text: bytes) -> bytes:
    length = int.from_bytes(head[:_LENGTH_BYTES], "little") + len(text) - (end - start)
    return length.to_bytes(_LENGTH_BYTES, "little") + head[_LENGTH_BYTES:start] + text + head[end:]


class _TrunkSpec(msgspec.Struct, frozen=True):
    """The fields of `train.network.Architecture` that distinguish the presets."""

    blocks: int
    channels: int
    attention: int = 0
    scalars: int = 0
    outlook: bool = False
    lookahead_version: int = 1


def read_architecture(path: Path) -> str | None:
    """Describe a model's trunk in the notation of `wire.presets`, such as "4 × 48".

    Return None if the file is unreadable or is not a ringrift model.
    """
    trunk = _read_trunk_spec(path)
    if trunk is None:
        return None
    parts = [f"{trunk.blocks} × {trunk.channels}"]
    parts += [f"{trunk.attention} attention"] if trunk.attention else []
    parts += [f"{trunk.scalars} scalars"] if trunk.scalars else []
    parts += ["outlook"] if trunk.outlook else []
    return ", ".join(parts)


def has_lookahead(path: Path) -> bool:
    """Return whether the model at `path` uses lookahead features."""
    return read_lookahead_version(path) is not None


def read_lookahead_version(path: Path) -> int | None:
    """Return the version of a model's lookahead features, or None if it has none."""
    trunk = _read_trunk_spec(path)
    return trunk.lookahead_version if trunk is not None and trunk.outlook else None


def benefits_from_gpu(path: Path) -> bool:
    """Return whether inference for the model at `path` should run on a GPU if there is one."""
    t = _read_trunk_spec(path)
    return t is None or not is_cpu_sized(t.blocks + t.attention, t.channels, lookahead=t.outlook)


def _read_trunk_spec(path: Path) -> _TrunkSpec | None:
    try:
        with path.open("rb") as file:
            length = int.from_bytes(file.read(_LENGTH_BYTES), "little")
            header = cast(dict[str, Any], json.loads(file.read(min(length, MAX_HEADER_BYTES))))
        return convert(json.loads(header["__metadata__"]["ringrift"])["architecture"], _TrunkSpec)
    except OSError, ValueError, KeyError, TypeError, RecursionError:
        return None
