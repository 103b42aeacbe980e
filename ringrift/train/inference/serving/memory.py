"""Shared memory layout and handshake messages of the inference server.

The memory is anonymous, so it is freed when both processes exit, even after a crash, and does not
count against /dev/shm. Buffers are sized for the worst case, but only written pages use memory.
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
from ringrift.train.network.inputs import packed_size
from ringrift.wire.job import ConfigName, Weights

GROUPS = 2
"""Number of game groups per client. One group is searched while the other is evaluated."""
GPU_FULL_REPLY = 255
"""Sent instead of a group's number if its request was dropped for lack of GPU memory."""
MAX_HANDSHAKE_BYTES = 16_384
_PAGE_BYTES = 4096
"""Buffers are page-aligned because memory is pinned in whole pages."""


class Hello(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The client's handshake, sent along with the shared memory descriptor.

    `rows` is the maximum number of positions per group. If `weights` is None, the server uses an
    untrained model initialized from `seed`. If `packed`, the client computes the model's lookahead
    features and sends them with the planes. The requests of an `urgent` client are served first.
    """

    config: ConfigName
    rows: Annotated[int, msgspec.Meta(ge=1, le=1 << 20)]
    weights: Weights | None
    seed: int
    packed: bool = False
    urgent: bool = False

    @property
    def model_key(self) -> str:
        """A key that is equal for clients whose requests can share a batch."""
        model = f"{self.config} {self.seed}" if self.weights is None else self.weights.sha256
        return f"{model} packed" if self.packed else model


class Welcome(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The server's handshake response. `refused` is the reason for a rejection, if any."""

    refused: str | None = None
    is_gpu_full: bool = False


@dataclass(frozen=True, slots=True)
class GroupBuffers:
    """One group's views of the shared memory.

    Attributes:
        asked: The number of positions and the number of requested logits.
        planes: Encoded positions, packed with their lookahead features if `Hello.packed`.
        wanted: Indices into the flattened [position, action] logits.
        logits: Output logits at those indices.
        values: Output utilities.
        busy_s: The request's share of its batch's time on the device.
    """

    asked: NDArray[np.int64]
    planes: NDArray[np.float32]
    wanted: NDArray[np.int64]
    logits: NDArray[np.float32]
    values: NDArray[np.float32]
    busy_s: NDArray[np.float64]


def _buffer_layout(
    t: Tables, rows: int, packed: bool
) -> Iterator[tuple[type[np.generic], tuple[int, ...]]]:
    max_logits = rows * max(t.actions, t.max_moves)
    for _ in range(GROUPS):
        yield np.int64, (2,)
        yield np.float32, (rows, packed_size(t)) if packed else (rows, t.planes, t.height, t.width)
        yield np.int64, (max_logits,)
        yield np.float32, (max_logits,)
        yield np.float32, (rows, t.players)
        yield np.float64, (1,)


def _page_aligned_size(dtype: type[np.generic], shape: tuple[int, ...]) -> int:
    exact = np.dtype(dtype).itemsize * int(np.prod(shape))
    return -(-exact // _PAGE_BYTES) * _PAGE_BYTES


def bytes_needed(t: Tables, rows: int, packed: bool = False) -> int:
    """Return the shared memory size for `rows` positions per group."""
    return sum(_page_aligned_size(*each) for each in _buffer_layout(t, rows, packed))


def map_group_buffers(
    fd: int, t: Tables, rows: int, packed: bool = False
) -> tuple[GroupBuffers, ...]:
    """Map each group's buffers from `fd`, which can be closed afterwards.

    Raises:
        ValueError: The shared memory is too small.
    """
    size = bytes_needed(t, rows, packed)
    if os.fstat(fd).st_size < size:
        raise ValueError(f"The shared memory is too small: expected at least {size} bytes.")
    shared, offset = mmap.mmap(fd, size), 0
    arrays: list[NDArray[Any]] = []
    for dtype, shape in _buffer_layout(t, rows, packed):
        arrays.append(np.ndarray(shape, dtype, shared, offset))
        offset += _page_aligned_size(dtype, shape)
    each = len(arrays) // GROUPS
    return tuple(GroupBuffers(*arrays[i * each : (i + 1) * each]) for i in range(GROUPS))


def create_shared_memory(size: int) -> int:
    """Allocate anonymous shared memory and return its file descriptor."""
    if hasattr(os, "memfd_create"):
        fd = os.memfd_create("ringrift")
    else:
        with tempfile.TemporaryFile() as file:  # already unlinked
            fd = os.dup(file.fileno())
    os.truncate(fd, size)
    return fd
