"""CUDA graphs and pinned memory.

For small networks, launching kernels layer by layer takes longer than running them. A CUDA graph
needs only one launch but has a fixed shape, so batches are padded to the next captured size.

All graphs share one memory pool. Destroying any graph releases the cuBLAS workspace that the others
still use (pytorch/pytorch#193402), so the pool must never be returned to the driver. Sharing is
safe because graphs replay one at a time and their outputs are copied immediately.

This module has run only on a simulated CUDA device. `train.gpu_check` tests it on real hardware.
"""

import gc
import logging
from collections.abc import Callable, Generator, Sequence
from contextlib import contextmanager, suppress
from functools import cache
from typing import Any, cast

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor

GRAPH_BATCH_SIZES = (64, 128, 256, 512, 768, 1024, 1536, 2048)
"""Batch sizes for which CUDA graphs are captured. Larger batches run in eager mode.

For batches of more than 64 positions, padding makes up at most half of the padded batch.
"""
_WARMUP_RUNS = 3
_LOG = logging.getLogger(__name__)

Forward = Callable[[Tensor], tuple[Tensor, Tensor]]
Replay = Callable[[], tuple[Tensor, Tensor]]
"""Callback that replays a captured graph on its input buffer and returns its output buffers."""


def is_gpu_usable() -> bool:
    """Return whether PyTorch can use the GPU assigned to this process."""
    if not torch.cuda.is_available():
        return False
    try:
        torch.zeros(1, device="cuda")
    except RuntimeError as error:
        return "out of memory" in str(error)  # the GPU works but is full
    return True


def upload(tensor: Tensor, device: torch.device) -> Tensor:
    """Move a tensor to a device. A copy to a GPU goes through pinned memory and does not block."""
    if device.type != "cuda" or tensor.device.type == "cuda":
        return tensor.to(device)
    return tensor.pin_memory().to(device, non_blocking=True)


@cache
def _create_graph_pool() -> tuple[Any, torch.cuda.CUDAGraph]:
    """Return the process's graph memory pool, and the permanent graph that keeps it alive."""
    pool, keeper = torch.cuda.graph_pool_handle(), torch.cuda.CUDAGraph()
    with _pause_garbage_collection(), torch.cuda.graph(keeper, pool=pool):
        torch.zeros(1, device="cuda")
    return pool, keeper


@contextmanager
def _pause_garbage_collection() -> Generator[None]:
    """Prevent collections, which would abort a capture by destroying other CUDA objects."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


def capture_graph(forward: Forward, given: Tensor) -> Replay:
    """Capture `forward(given)` as a CUDA graph."""
    side_stream = torch.cuda.Stream()
    side_stream.wait_stream(torch.cuda.current_stream())
    with torch.cuda.stream(side_stream):  # warm up: select algorithms and allocate memory
        for _ in range(_WARMUP_RUNS):
            forward(given)
    torch.cuda.current_stream().wait_stream(side_stream)
    (pool, _), graph = _create_graph_pool(), torch.cuda.CUDAGraph()
    with _pause_garbage_collection(), torch.cuda.graph(graph, pool=pool):
        outputs = forward(given)

    def replay() -> tuple[Tensor, Tensor]:
        graph.replay()
        return outputs

    return replay


def pin_memory(memory: NDArray[np.float32]) -> Callable[[], None]:
    """Pin host memory for asynchronous GPU transfers, and return a function that unpins it.

    Copying inputs to a staging buffer on one core would take longer than inference itself.
    """
    runtime = cast(Any, torch.cuda.cudart())
    address = memory.ctypes.data
    if int(runtime.cudaHostRegister(address, memory.nbytes, 0)) != 0:
        # The error stays pending until a kernel launch raises it, and PyTorch cannot clear it.
        with suppress(RuntimeError):
            torch.empty(1, device="cuda").zero_()
        _LOG.warning("Cannot pin shared memory for this GPU. Inference will be slower.")
        return lambda: None

    def release() -> None:
        torch.cuda.synchronize()
        torch.cuda.check_error(runtime.cudaHostUnregister(address))

    return release


class GraphedForward:
    """Wrapper that pads each batch and runs it through a cached CUDA graph of `forward`."""

    def __init__(
        self,
        forward: Forward,
        record: Callable[[Forward, Tensor], Replay] = capture_graph,
        sizes: Sequence[int] = GRAPH_BATCH_SIZES,
    ) -> None:
        self._forward, self._capture, self._sizes = forward, record, sizes
        self._graphs: dict[int, tuple[Tensor, Replay]] = {}

    def __call__(self, planes: Tensor) -> tuple[Tensor, Tensor]:
        rows = len(planes)
        size = next((size for size in self._sizes if size >= rows), None)
        if size is None:
            return self._forward(planes)
        if size not in self._graphs:
            inputs = planes.new_zeros((size, *planes.shape[1:]))
            if inputs.dim() == 4:
                inputs = inputs.contiguous(memory_format=torch.channels_last)
            self._graphs[size] = inputs, self._capture(self._forward, inputs)
        inputs, replay = self._graphs[size]
        inputs[:rows] = planes
        first, second = replay()
        return first[:rows].clone(), second[:rows].clone()
