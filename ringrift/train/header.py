"""Reads how large a network is from the first bytes of its file, without loading it."""

import json
from pathlib import Path
from typing import Any, Final, cast

import msgspec

from ringrift.wire.decoding import convert

_LENGTH_BYTES: Final = 8
_MOST_BYTES: Final = 1 << 20


class _Sizes(msgspec.Struct, frozen=True):
    """What presets differ by; `train.network.Architecture` has all of it."""

    blocks: int
    channels: int
    attention: int = 0
    scalars: int = 0
    outlook: bool = False


def architecture_in(path: Path) -> str | None:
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


def has_outlook(path: Path) -> bool:
    """Whether a file says that its network has an outlook."""
    sizes = _sizes_in(path)
    return sizes is not None and sizes.outlook


def _sizes_in(path: Path) -> _Sizes | None:
    try:
        with path.open("rb") as file:
            length = int.from_bytes(file.read(_LENGTH_BYTES), "little")
            header = cast(dict[str, Any], json.loads(file.read(min(length, _MOST_BYTES))))
        return convert(json.loads(header["__metadata__"]["ringrift"])["architecture"], _Sizes)
    except (OSError, ValueError, KeyError, TypeError, RecursionError):
        return None
