"""What only CUDA devices need: recorded batches, and memory that they read by themselves.

Launched layer by layer, a small network keeps the processor busy for longer than the card. A CUDA
graph is launched as one, but has one shape: a batch is filled up to the next size.

No machine of this project has a CUDA device. What is here follows torch's documentation and
have never been run; all around them is tested with stand-ins.
"""

import logging
from collections.abc import Callable, Sequence
from typing import Any, cast

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor

GRAPH_BATCH_SIZES = (64, 128, 256, 512, 768, 1024, 1536, 2048)
"""Of a batch of more than 64 at most half is filling. Larger ones are launched layer by layer."""
_WARM_RUNS = 3
_LOG = logging.getLogger(__name__)

Forward = Callable[[Tensor], tuple[Tensor, Tensor]]
Replay = Callable[[], tuple[Tensor, Tensor]]
"""Computes the recorded batch anew from what its input holds now, into the same memory."""


def is_gpu_usable() -> bool:
    """Whether torch can use the card that this process was given, which may be out of order."""
    if not torch.cuda.is_available():
        return False
    try:
        torch.zeros(1, device="cuda")
    except RuntimeError as error:
        return "out of memory" in str(error)  # that one works, for others
    return True


def capture_graph(forward: Forward, given: Tensor) -> Replay:
    """Record what `forward` does with `given`."""
    aside = torch.cuda.Stream()
    aside.wait_stream(torch.cuda.current_stream())
    with torch.cuda.stream(aside):  # libraries choose their ways, and reserve memory, before
        for _ in range(_WARM_RUNS):
            forward(given)
    torch.cuda.current_stream().wait_stream(aside)
    graph = torch.cuda.CUDAGraph()
    with torch.cuda.graph(graph):
        made = forward(given)

    def repeat() -> tuple[Tensor, Tensor]:
        graph.replay()
        return made

    return repeat


def pin_memory(memory: NDArray[np.float32]) -> Callable[[], None]:
    """Let cards copy from this memory while the processor goes on, until what it returns is called.

    Copied by one core first, positions would take longer than to be judged.
    """
    runtime = cast(Any, torch.cuda.cudart())
    address = memory.ctypes.data
    if int(runtime.cudaHostRegister(address, memory.nbytes, 0)) != 0:
        _LOG.warning("This card cannot read shared memory by itself: judging takes longer.")
        return lambda: None

    def release() -> None:
        torch.cuda.synchronize()
        torch.cuda.check_error(runtime.cudaHostUnregister(address))

    return release


class GraphedForward:
    """Answers like `forward`, by a batch of the next larger size that was recorded once."""

    def __init__(
        self,
        forward: Forward,
        record: Callable[[Forward, Tensor], Replay] = capture_graph,
        sizes: Sequence[int] = GRAPH_BATCH_SIZES,
    ) -> None:
        self._forward, self._record, self._sizes = forward, record, sizes
        self._known: dict[int, tuple[Tensor, Replay]] = {}

    def __call__(self, planes: Tensor) -> tuple[Tensor, Tensor]:
        rows = len(planes)
        size = next((size for size in self._sizes if size >= rows), None)
        if size is None:
            return self._forward(planes)
        if size not in self._known:
            given = planes.new_zeros((size, *planes.shape[1:]))
            given = given.contiguous(memory_format=torch.channels_last)
            self._known[size] = given, self._record(self._forward, given)
        given, repeat = self._known[size]
        given[:rows] = planes
        first, second = repeat()
        return first[:rows].clone(), second[:rows].clone()
