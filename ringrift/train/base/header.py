"""Reads how large a network is from the first bytes of its file, without loading it."""

import json
import os
from pathlib import Path
from typing import Any, BinaryIO, Final, cast

import msgspec

from ringrift.wire.decoding import convert

_LENGTH_BYTES: Final = 8
MAX_HEADER_BYTES: Final = 1 << 20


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
    length = int.from_bytes(file.read(_LENGTH_BYTES), "little")
    try:
        header = convert(json.loads(file.read(min(length, MAX_HEADER_BYTES))), dict[str, Any])
        tensors = [convert(header[name], _Tensor) for name in header.keys() - {"__metadata__"}]
    except (ValueError, RecursionError) as error:
        raise HeaderError("no valid safetensors header") from error
    declared = _LENGTH_BYTES + length + max((t.data_offsets[1] for t in tensors), default=0)
    if declared != size:
        raise HeaderError(f"its header declares {declared} bytes, but it has {size}")
    return header


class _Sizes(msgspec.Struct, frozen=True):
    """What presets differ by; `train.network.Architecture` has all of it."""

    blocks: int
    channels: int
    attention: int = 0
    scalars: int = 0
    outlook: bool = False


def read_architecture(path: Path) -> str | None:
    """The trunk of a network in words, as docs/networks.md lists presets: "4 × 48".

    None when the file is none of ours, or cannot be read.
    """
    sizes = _sizes_in(path)
    if sizes is None:
        return None
    parts = [f"{sizes.blocks} × {sizes.channels}"]
    parts += [f"{sizes.attention} attention"] if sizes.attention else []
    parts += [f"{sizes.scalars} scalars"] if sizes.scalars else []
    parts += ["outlook"] if sizes.outlook else []
    return ", ".join(parts)


def has_lookahead(path: Path) -> bool:
    """Whether a file says that its network has an outlook."""
    sizes = _sizes_in(path)
    return sizes is not None and sizes.outlook


def _sizes_in(path: Path) -> _Sizes | None:
    try:
        with path.open("rb") as file:
            length = int.from_bytes(file.read(_LENGTH_BYTES), "little")
            header = cast(dict[str, Any], json.loads(file.read(min(length, MAX_HEADER_BYTES))))
        return convert(json.loads(header["__metadata__"]["ringrift"])["architecture"], _Sizes)
    except (OSError, ValueError, KeyError, TypeError, RecursionError):
        return None
