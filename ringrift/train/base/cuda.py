"""CUDA graphs and pinned memory.

For small networks, launching kernels layer by layer takes longer than running them. A CUDA graph
needs only one launch but has a fixed shape, so batches are padded to the next captured size.

All graphs share one memory pool. Destroying any graph releases the cuBLAS workspace that the others
still use (pytorch/pytorch#193402), so the pool must never be returned to the driver. Sharing is
safe because graphs replay one at a time and their outputs are copied immediately. The pool cannot
merge its blocks, so each model captures its largest graph first, and the others reuse that memory.
The pool reuses only what is freed, so all graphs also share one buffer for inputs and outputs.

This module has run only on a simulated CUDA device. `train.check.gpu` tests it on real hardware.
"""

import gc
import logging
import math
from collections.abc import Callable, Generator, Sequence
from contextlib import contextmanager, suppress
from functools import cache
from typing import Any, cast

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor

from ringrift.base.forking import ForkSafeLock
from ringrift.train.base.gpus import GPU_FULL_PATTERNS, assigned_gpus
from ringrift.train.base.nvml import query_gpus

GRAPH_BATCH_SIZES = (64, 128, 256, 512, 768, 1024, 1536, 2048)
"""Batch sizes for which CUDA graphs are captured. Larger batches are split.

For batches of more than 64 positions, padding makes up at most half of the padded batch.
"""
MAX_GRAPH_MEMORY_FRACTION = 1 / 8
"""The share of a GPU's memory that one batch may allocate.

The pool reserves more than it allocates and never shrinks, and training runs on the same GPU.
"""
_BUFFER_FRACTION = 1 / 4
"""The part of that share that holds inputs and outputs, which take up to 500 kB per position."""
_MAX_BUFFER_BYTES = 1 << 30
"""Enough for the largest batch on the largest board."""
_ALIGNMENT_BYTES = 512
"""As in PyTorch's allocator. The fastest kernels need aligned tensors."""
INFERENCE_MEMORY_FRACTION = 2 * MAX_GRAPH_MEMORY_FRACTION
"""What training leaves free: a server needs its graphs, and as much again to warm up a model."""
MEMORY_RETRY_BATCHES = 1000
"""Batches until an allocation that failed is tried again. Each failure synchronizes the GPU."""
_WARMUP_RUNS = 3
_OUT_OF_MEMORY_PATTERNS = (*GPU_FULL_PATTERNS, "can't allocate memory")
_LOG = logging.getLogger(__name__)
_BUFFER_LOCK = ForkSafeLock()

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


def is_out_of_memory(error: RuntimeError) -> bool:
    """Detect an out-of-memory error. MPS, cuDNN and the CPU have no exception type for it."""
    return isinstance(error, torch.OutOfMemoryError) or any(
        pattern in str(error) for pattern in _OUT_OF_MEMORY_PATTERNS
    )


def limit_training_memory() -> None:
    """Make this process run out of GPU memory while the inference server still has room.

    Otherwise PyTorch's cache keeps all that a batch has touched, even if that batch did not fit.
    """
    free_bytes, total_bytes = torch.cuda.mem_get_info()
    assigned = assigned_gpus()
    gpu = next((it for it in query_gpus() if not assigned or it.matches(assigned[0])), None)
    if gpu is not None and gpu.is_os_managed:
        free_bytes = max(free_bytes, total_bytes - (gpu.process_bytes or 0))
    available = min(total_bytes, free_bytes + torch.cuda.memory_reserved())
    spared = min(INFERENCE_MEMORY_FRACTION * total_bytes, available / 2)
    cast(Any, torch.cuda).set_per_process_memory_fraction((available - spared) / total_bytes)


def enable_tf32() -> None:
    """Use tensor cores for float32 matrix products on GPUs, in the whole process.

    PyTorch does so by default only for convolutions, but hexagonal convolutions are products.
    """
    torch.backends.cuda.matmul.allow_tf32 = True


def upload(tensor: Tensor, device: torch.device) -> Tensor:
    """Move a tensor to a device. A copy to a GPU goes through pinned memory and does not block."""
    if device.type != "cuda" or tensor.device.type == "cuda":
        return tensor.to(device)
    return tensor.pin_memory().to(device, non_blocking=True)


@cache
def _create_streams() -> tuple[torch.cuda.Stream, torch.cuda.Stream]:
    """Return the process's warm-up stream and capture stream.

    PyTorch hands out 32 streams in rotation, so a new stream would eventually be the capture
    stream. A warm-up there would allocate the graphs' cuBLAS workspace outside their pool.
    """
    return torch.cuda.Stream(), torch.cuda.Stream()


@cache
def _create_graph_pool() -> tuple[Any, torch.cuda.CUDAGraph]:
    """Return the process's graph memory pool, and the permanent graph that keeps it alive."""
    pool, keeper = torch.cuda.graph_pool_handle(), torch.cuda.CUDAGraph()
    with _capture(keeper, pool):
        torch.zeros(1, device="cuda")
    return pool, keeper


@contextmanager
def _capture(graph: torch.cuda.CUDAGraph, pool: Any) -> Generator[None]:
    _, stream = _create_streams()
    # In the default mode, a copy by another thread's evaluator would abort the capture.
    capture = torch.cuda.graph(graph, pool=pool, stream=stream, capture_error_mode="thread_local")
    with _pause_garbage_collection(), capture:
        yield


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


@torch.inference_mode()
def capture_graph(forward: Forward, given: Tensor) -> Replay:
    """Capture `forward(given)` as a CUDA graph. Captures and replays run in inference mode.

    They all write to the random generator's state, which the first capture creates. Before
    pytorch/pytorch#172706, a state from inference mode cannot be written outside that mode.
    """
    side_stream, _ = _create_streams()
    side_stream.wait_stream(torch.cuda.current_stream())
    with torch.cuda.stream(side_stream):  # warm up: select algorithms and allocate memory
        for _ in range(_WARMUP_RUNS):
            forward(given)
    torch.cuda.current_stream().wait_stream(side_stream)
    (pool, _), graph = _create_graph_pool(), torch.cuda.CUDAGraph()
    with _capture(graph, pool):
        outputs = forward(given)

    @torch.inference_mode()
    def replay() -> tuple[Tensor, Tensor]:
        graph.replay()
        return outputs

    return replay


def get_graph_memory_limit() -> float:
    """Return the number of bytes that one batch may allocate on this GPU."""
    _, total_bytes = torch.cuda.mem_get_info()
    return MAX_GRAPH_MEMORY_FRACTION * total_bytes


def _measure_max_rows(forward: Forward, inputs: Tensor) -> float:
    """Extrapolate from one batch to the batch size that reaches the memory limit."""
    # The first run also allocates workspaces, which do not grow with the batch.
    buffer_bytes = sum(_align(tensor.nbytes) for tensor in (inputs, *forward(inputs)))
    torch.cuda.reset_peak_memory_stats()
    before = torch.cuda.memory_allocated()
    forward(inputs)
    used_bytes = max(1, torch.cuda.max_memory_allocated() - before)
    capacity = _get_buffer_capacity()
    pool_bytes = get_graph_memory_limit() - capacity
    return len(inputs) * min(pool_bytes / used_bytes, capacity / buffer_bytes)


def _align(size: int) -> int:
    return _ALIGNMENT_BYTES * math.ceil(size / _ALIGNMENT_BYTES)


def _get_buffer_capacity() -> int:
    return min(_MAX_BUFFER_BYTES, _align(int(_BUFFER_FRACTION * get_graph_memory_limit())))


@cache
def _create_buffer(device: torch.device, size: int) -> Tensor:
    """Return the process's buffer. It cannot grow, because graphs keep its address."""
    return torch.empty(size, dtype=torch.uint8, device=device)


def _view_buffer(examples: Sequence[Tensor], rows: int) -> list[Tensor]:
    """Return disjoint views of the shared buffer that are like `examples`, but have `rows` rows."""
    device = examples[0].device
    sizes = [rows * example[0].nbytes for example in examples]
    capacity = _get_buffer_capacity() if device.type == "cuda" else 0
    # Only the smallest graph, which is never dropped, can exceed the capacity.
    remaining = _create_buffer(device, max(capacity, sum(map(_align, sizes))))
    views: list[Tensor] = []
    for example, size in zip(examples, sizes, strict=True):
        flat = remaining[:size].view(example.dtype)
        remaining = remaining[_align(size) :]
        if example.dim() == 4:  # channels last
            views.append(flat.view(rows, *example.shape[2:], -1).permute(0, 3, 1, 2))
        else:
            views.append(flat.view(rows, *example.shape[1:]))
    return views


def _create_inputs(planes: Tensor, rows: int) -> Tensor:
    inputs = planes.new_zeros((rows, *planes.shape[1:]))
    return inputs.contiguous(memory_format=torch.channels_last) if inputs.dim() == 4 else inputs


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
    """Wrapper that pads each batch and runs it through a cached CUDA graph of `forward`.

    The first call drops the `sizes` that need too much of the GPU's memory, except the smallest.
    """

    def __init__(
        self,
        forward: Forward,
        record: Callable[[Forward, Tensor], Replay] = capture_graph,
        sizes: Sequence[int] = GRAPH_BATCH_SIZES,
    ) -> None:
        self._forward, self._capture, self._sizes = forward, record, sizes
        self._graphs: dict[int, tuple[Tensor, Replay]] = {}
        self._batches_until_capture = 0

    def __call__(self, planes: Tensor) -> tuple[Tensor, Tensor]:
        with _BUFFER_LOCK, torch.inference_mode():
            return self._run(planes)

    def _run(self, planes: Tensor) -> tuple[Tensor, Tensor]:
        if not self._graphs:
            self._sizes = self._select_sizes(planes)
            self._capture_largest(planes)
        if len(planes) <= self._sizes[-1]:
            return self._replay(planes)
        step = self._sizes[-1]
        parts = [self._replay(planes[at : at + step]) for at in range(0, len(planes), step)]
        return torch.cat([part[0] for part in parts]), torch.cat([part[1] for part in parts])

    def _select_sizes(self, planes: Tensor) -> Sequence[int]:
        if planes.device.type != "cuda":
            return self._sizes
        smallest, *larger = self._sizes
        max_rows = _measure_max_rows(self._forward, _create_inputs(planes, smallest))
        return [smallest, *(size for size in larger if size <= max_rows)]

    def _capture_largest(self, planes: Tensor) -> None:
        """Capture the largest size that fits beside the GPU's other processes."""
        for size in reversed(self._sizes[1:]):
            if self._try_add_graph(planes, size):
                break
        else:
            self._add_graph(planes, self._sizes[0])
        self._sizes = [size for size in self._sizes if size <= max(self._graphs)]

    def _try_add_graph(self, planes: Tensor, size: int) -> bool:
        try:
            self._add_graph(planes, size)
        except RuntimeError as error:
            if not is_out_of_memory(error):
                raise
            _LOG.warning("GPU out of memory for a graph of %d positions.", size)
            return False
        return True

    def _add_graph(self, planes: Tensor, size: int) -> None:
        forward = self._forward
        inputs, first, second = _view_buffer([planes, *forward(planes[:1])], size)

        def forward_into_buffer(given: Tensor) -> tuple[Tensor, Tensor]:
            outputs = forward(given)
            return first.copy_(outputs[0]), second.copy_(outputs[1])

        self._graphs[size] = inputs, self._capture(forward_into_buffer, inputs.zero_())

    def _replay(self, planes: Tensor) -> tuple[Tensor, Tensor]:
        rows = len(planes)
        best = next(size for size in self._sizes if size >= rows)
        if self._batches_until_capture:
            self._batches_until_capture -= 1
        elif best not in self._graphs and not self._try_add_graph(planes, best):
            self._batches_until_capture = MEMORY_RETRY_BATCHES
        inputs, replay = self._graphs[min(size for size in self._graphs if size >= rows)]
        inputs[:rows] = planes
        inputs[rows:].zero_()  # Another model's bytes may be invalid inputs for this model.
        first, second = replay()
        return first[:rows].clone(), second[:rows].clone()
