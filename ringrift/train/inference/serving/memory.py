"""What a selfplay process and the evaluator process share: memory without a name, and greetings.

The memory belongs to whoever has it open, so nothing of it is left when both are gone, however they
ended. It does not count as part of /dev/shm, and takes room only where something was written: there
is room for more choices than any position has.
"""

import mmap
import os
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Annotated, Any

import msgspec
import numpy as np
from numpy.typing import NDArray

from ringrift.engine.state import Tables
from ringrift.wire.job import ConfigName, Weights

GROUPS = 2
"""Games take turns: while the positions of one half are judged, the other half is searched."""
MAX_HANDSHAKE_BYTES = 16_384
_PAGE_BYTES = 4096
"""Cards are given whole pages to read."""


class Hello(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What a client says first, with the memory: its network, and `rows` of each group at most.

    Without `weights` it is the untrained network of `seed`.
    """

    config: ConfigName
    rows: Annotated[int, msgspec.Meta(ge=1, le=1 << 20)]
    weights: Weights | None
    seed: int

    @property
    def model_key(self) -> str:
        """Tells one network from another."""
        return f"{self.config} {self.seed}" if self.weights is None else self.weights.sha256


class Welcome(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The answer: positions may be handed in, unless it says why they will not be judged."""

    refused: str | None = None


@dataclass(frozen=True, slots=True)
class GroupBuffers:
    """One group's part of the memory.

    `asked` has the number of positions, then of `wanted` places in their flat logits[row, action].
    `logits` are the answers at those places.
    """

    asked: NDArray[np.int64]
    planes: NDArray[np.float32]
    wanted: NDArray[np.int64]
    logits: NDArray[np.float32]
    values: NDArray[np.float32]


def _arrays(t: Tables, rows: int) -> Iterator[tuple[type[np.generic], tuple[int, ...]]]:
    most = rows * max(t.actions, t.max_moves)
    for _ in range(GROUPS):
        yield np.int64, (2,)
        yield np.float32, (rows, t.planes, t.height, t.width)
        yield np.int64, (most,)
        yield np.float32, (most,)
        yield np.float32, (rows, t.players)


def _bytes(kind: type[np.generic], shape: tuple[int, ...]) -> int:
    exact = np.dtype(kind).itemsize * int(np.prod(shape))
    return -(-exact // _PAGE_BYTES) * _PAGE_BYTES


def bytes_needed(t: Tables, rows: int) -> int:
    """The size of the memory for so many positions a group."""
    return sum(_bytes(*each) for each in _arrays(t, rows))


def map_group_buffers(fd: int, t: Tables, rows: int) -> tuple[GroupBuffers, ...]:
    """The groups in the memory behind `fd`, which may be closed then.

    Raises ValueError when the memory is too small.
    """
    size = bytes_needed(t, rows)
    if os.fstat(fd).st_size < size:
        raise ValueError(f"the shared memory is smaller than the {size} bytes that it has to have.")
    shared, at = mmap.mmap(fd, size), 0
    arrays: list[NDArray[Any]] = []
    for kind, shape in _arrays(t, rows):
        arrays.append(np.ndarray(shape, kind, shared, at))
        at += _bytes(kind, shape)
    each = len(arrays) // GROUPS
    return tuple(GroupBuffers(*arrays[i * each : (i + 1) * each]) for i in range(GROUPS))


def create_shared_memory(size: int) -> int:
    """A file descriptor of fresh memory."""
    if hasattr(os, "memfd_create"):
        fd = os.memfd_create("ringrift")
    else:
        with tempfile.TemporaryFile() as file:  # its name is gone already
            fd = os.dup(file.fileno())
    os.truncate(fd, size)
    return fd
