"""A simulated CUDA device for the CPU build of PyTorch.

Tensors stay ordinary CPU tensors, so values, autograd and gloo all work. A flag on the storage says
that a tensor is "on the device". A TorchFunctionMode translates the Python-level device API, and a
TorchDispatchMode checks every ATen operator, including those of the backward pass.

Detected: mixed devices, `.numpy()` on the device, host syncs (counted by source line), syncs during
graph capture, asynchronous copies from pageable memory, results read before their event, a pending
error after a failed cudaHostRegister, and graphs that outlive their cuBLAS workspace.
Modeled: the pool of 32 streams, TF32 rounding, exclusive-process mode, the graphs' random generator
state as in PyTorch 2.9, and the growth of graph pools, where a computation's memory is that of its
largest tensor.
Not modeled: CUDA kernels and their dtype support, CUDA's autocast lists, NCCL, speed.

Faults can be planted by name: `wrong_results`, `wrong_gradients`, `wrong_bfloat16`, `stale_graphs`,
`graph_crash`, `nccl` and `busy` (another process holds the GPU in exclusive-process mode).
"""

import itertools
import os
import sys
import weakref
from collections import Counter
from contextlib import ExitStack, contextmanager
from functools import cache, wraps
from types import SimpleNamespace
from unittest.mock import patch

import numpy as np
import torch
from torch import Tensor
from torch.nn.parallel import DistributedDataParallel
from torch.nn.utils import clip_grad
from torch.overrides import TorchFunctionMode
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves

from ringrift.train.base import cuda

aten = torch.ops.aten
CUDA = torch.device("cuda", 0)
SYNCING = {aten._local_scalar_dense, aten.item, aten.is_nonzero, aten.equal, aten.nonzero}
PRODUCTS = {aten.mm, aten.addmm, aten.linear, aten.matmul}
STREAM_POOL_SIZE = 32


def on_device(tensor):
    return getattr(tensor.untyped_storage(), "fake_cuda", False)


def _tensors(tree):
    return [leaf for leaf in tree_leaves(tree) if isinstance(leaf, Tensor)]


def _caller():
    frame = sys._getframe()
    while frame and "/ringrift/" not in frame.f_code.co_filename:
        frame = frame.f_back
    if frame is None:
        return "elsewhere"
    return f"{frame.f_code.co_filename.rpartition('/ringrift/')[2]}:{frame.f_lineno}"


class Device:
    """State of the simulated device, and the counters that tests assert on."""

    def __init__(self, faults, capability):
        self.faults, self.capability = set(faults), capability
        self.stream = "default"
        self.released_workspaces, self.pool_blocks = [], []
        self.peak_bytes = 0
        self.syncs, self.pageable, self.collectives = Counter(), Counter(), Counter()
        self.graphs = weakref.WeakSet()
        self.refuse_pinning = False
        self.memory_fraction = 1.0
        self.generator_state = None
        self.capturing = self.target = self.pending_error = None
        self.registered, self.workspaces, self.in_flight = {}, {}, []

    def sync(self):
        if self.capturing is not None:
            raise RuntimeError(f"host sync during graph capture at {_caller()}")
        self.syncs[_caller()] += 1
        self.land(self.in_flight)

    def land(self, copies):
        for copy in copies:
            if copy:
                destination, source = copy
                destination[...] = source
                copy.clear()
        self.in_flight = [copy for copy in self.in_flight if copy]

    def use_workspace(self):
        """Allocate the stream's cuBLAS workspace on first use: in a graph's pool during capture."""
        graph = self.capturing
        new = SimpleNamespace(pool=graph and graph.pool, is_mapped=True)
        workspace = self.workspaces.setdefault(self.stream, new)
        if graph is not None:
            graph.workspace = workspace

    def write_generator_state(self):
        """Fail if the first graph was captured in inference mode and this call is outside it."""
        if self.generator_state is None:
            self.generator_state = torch.empty(1)
        self.generator_state.fill_(0)

    def empty_cache(self):
        for workspace in self.released_workspaces:
            workspace.is_mapped = workspace.pool is not None
        self.released_workspaces.clear()

    def allocate(self, size):
        self.peak_bytes = max(self.peak_bytes, size)
        if self.capturing is not None:
            self.capturing.size = max(self.capturing.size, size)

    def reserve(self, graph):
        """Grow the graph's pool, unless it has a large enough block. Blocks are never merged."""
        if not any(pool is graph.pool and size >= graph.size for pool, size in self.pool_blocks):
            self.pool_blocks.append((graph.pool, graph.size))

    def count_reserved_bytes(self):
        return sum(size for _, size in self.pool_blocks)

    def reset_peak(self):
        self.peak_bytes = 0

    def is_pinned(self, tensor):
        return getattr(tensor.untyped_storage(), "fake_pinned", False) or any(
            start <= tensor.data_ptr() < start + size for start, size in self.registered.items()
        )

    @contextmanager
    def placing(self, target):
        before, self.target = self.target, target
        try:
            yield
        finally:
            self.target = before

    def transfer(self, tensor, upload, non_blocking=False, **how):
        if not non_blocking:
            self.sync()
        elif upload and not self.is_pinned(tensor):
            self.pageable[_caller()] += 1
        with self.placing(upload):
            moved = tensor.to(copy=True, **how)
        if non_blocking and not upload:  # NaN until the host waits for the copy
            array = moved.numpy()
            self.in_flight.append([array, array.copy()])
            array.fill(np.nan if moved.is_floating_point() else -1)
        return moved

    def cudaHostRegister(self, address, size, _flags):  # noqa: N802
        if self.refuse_pinning:
            self.pending_error = "invalid argument"
            return 1
        self.registered[address] = size
        return 0

    def cudaHostUnregister(self, address):  # noqa: N802
        del self.registered[address]
        return 0


class _Api(TorchFunctionMode):
    def __init__(self, device):
        super().__init__()
        self.device = device

    def __torch_function__(self, func, _types, args=(), kwargs=None):
        device, kwargs = self.device, dict(kwargs or {})
        there = bool(args) and isinstance(args[0], Tensor) and on_device(args[0])
        if there and func == Tensor.device.__get__:
            return CUDA
        if there and func == Tensor.is_cpu.__get__:
            return False
        if there and func is Tensor.numpy:
            raise TypeError(f"numpy() of a device tensor at {_caller()}")
        if there and func is Tensor.tolist:
            device.sync()
        if there and func is Tensor.cpu:
            return device.transfer(args[0], False)
        if there and func is Tensor.__deepcopy__:
            return args[0].clone()
        if func is Tensor.to:
            place, dtype, non_blocking, layout = torch._C._nn._parse_to(*args[1:], **kwargs)
            upload = there if place is None else place.type == "cuda"
            if args[1:] and isinstance(args[1], Tensor):
                upload = on_device(args[1])
            how = {"dtype": dtype, "memory_format": layout or torch.preserve_format}
            if upload == there:
                return args[0].to(**how)
            return device.transfer(args[0], upload, non_blocking, **how)
        if str(kwargs.get("device")).startswith("cuda"):
            kwargs["device"] = "cpu"
            if func in (torch.tensor, torch.as_tensor):
                return device.transfer(func(*args, **kwargs), True)
            with device.placing(True):
                return func(*args, **kwargs)
        return func(*args, **kwargs)


def _round_to_tf32(value):
    if not isinstance(value, Tensor) or value.dtype != torch.float32 or value.dim() < 2:
        return value
    return ((value.contiguous().view(torch.int32) + 0x1000) & ~0x1FFF).view(torch.float32)


def _corrupt(faults, func, result):
    is_product = func.overloadpacket in (aten.mm, aten.addmm, aten.linear)
    if (
        (is_product and "wrong_results" in faults)
        or (is_product and "wrong_bfloat16" in faults and result.dtype == torch.bfloat16)
        or (func.overloadpacket is aten.threshold_backward and "wrong_gradients" in faults)
    ):
        result.neg_()


def _pin(tensor):
    tensor.untyped_storage().fake_pinned = True
    return tensor


class _Operators(TorchDispatchMode):
    def __init__(self, device):
        super().__init__()
        self.device = device

    def __torch_dispatch__(self, func, _types, args=(), kwargs=None):
        with torch._C.DisableTorchFunction():
            return self._run(func, args, kwargs or {})

    def _run(self, func, args, kwargs):
        device, inputs = self.device, _tensors((args, kwargs))
        there = any(map(on_device, inputs))
        mixed = there and any(not on_device(t) and t.dim() and t.numel() for t in inputs)
        if func.namespace == "c10d":
            device.collectives[_caller()] += 1
        if func.overloadpacket is aten.copy_:
            if mixed:
                device.sync()
            there = on_device(args[0])
        elif mixed:
            raise RuntimeError(f"{func} got tensors on both cuda and cpu at {_caller()}")
        if there and device.pending_error and not func.is_view:
            error, device.pending_error = device.pending_error, None
            raise RuntimeError(f"CUDA error: {error}")
        if there and func.overloadpacket in SYNCING:
            device.sync()
        if "busy" in device.faults and (there or device.target):
            raise RuntimeError("CUDA error: CUDA-capable device(s) is/are busy or unavailable")
        operands = args
        if there and func.overloadpacket in PRODUCTS:
            device.use_workspace()
            if device.capability >= (8, 0) and torch.backends.cuda.matmul.allow_tf32:
                operands = tuple(map(_round_to_tf32, args))
        result = func(*operands, **kwargs)
        if there and device.faults:
            _corrupt(device.faults, func, result)
        if there if device.target is None else device.target:
            for tensor in _tensors(result):
                if not on_device(tensor):
                    device.allocate(tensor.untyped_storage().nbytes())
                tensor.untyped_storage().fake_cuda = True
            if device.capturing is not None:
                device.capturing.steps.append((func, args, kwargs, result))
        return result


@contextmanager
def simulate_cuda(faults=(), *, bfloat16=True, capability=(7, 5), memory_bytes=64 << 20):
    """Make `torch.cuda` available on this thread, and yield the `Device`.

    A compute capability from 8.0 on rounds matrix products to TF32 if that is enabled. The default
    memory keeps graphs small, because the CPU computes them.
    """
    device = Device(faults, capability)
    stream_numbers = itertools.cycle(range(STREAM_POOL_SIZE))
    real_empty, real_init = torch.empty, torch.distributed.init_process_group

    def empty(*args, pin_memory=False, **kwargs):
        tensor = real_empty(*args, **kwargs)
        return _pin(tensor) if pin_memory else tensor

    def init_process_group(_backend, **options):
        if "nccl" in device.faults:
            raise torch.distributed.DistBackendError("NCCL error: unhandled system error")
        real_init("gloo", **options)

    def group_gradients(tensors, real=clip_grad._group_tensors_by_device_and_dtype):
        # C++ code reads the real device, and the norm would then be copied to the CPU.
        return {(tensors[0][0].device, dtype): group for (_, dtype), group in real(tensors).items()}

    def on_device_by_default(real):
        @wraps(real)
        def call(*args, **kwargs):
            with device.placing(True):
                return real(*args, **kwargs)

        return call

    class Stream:
        """Streams are handed out in rotation (c10/cuda/CUDAStream.h)."""

        def __init__(self, number=None):
            self.number = next(stream_numbers) if number is None else number

        def wait_stream(self, _other):
            pass

    @contextmanager
    def use_stream(stream):
        before, device.stream = device.stream, stream.number
        try:
            yield
        finally:
            device.stream = before

    get_default_capture_stream = cache(Stream)

    class Event:
        def record(self):
            self.copies = list(device.in_flight)

        def synchronize(self):
            device.land(self.copies)

    def is_mapped(workspace):
        if workspace.pool is None:
            return workspace.is_mapped
        return any(graph.pool is workspace.pool for graph in device.graphs)

    class Graph:
        """Graphs captured on one stream share its workspace. Destroying any of them releases it
        (pytorch/pytorch#193402)."""

        def __init__(self):
            self.steps, self.stream, self.workspace = [], None, None
            self.pool, self.size = None, 0
            device.graphs.add(self)

        def __del__(self):
            if workspace := device.workspaces.pop(self.stream, None):
                device.released_workspaces.append(workspace)
            if device.capturing is not None:
                device.pending_error = "a graph was destroyed during capture"

        def replay(self):
            device.write_generator_state()
            if "graph_crash" in device.faults:
                os.abort()
            if "stale_graphs" in device.faults:
                return
            if self.workspace is not None and not is_mapped(self.workspace):
                raise RuntimeError("replay of a graph whose cuBLAS workspace has been freed")
            for func, args, kwargs, result in self.steps:
                fresh = _tensors(func(*args, **kwargs))
                for old, new in zip(_tensors(result), fresh, strict=True):
                    if old.data_ptr() != new.data_ptr():
                        old.copy_(new)

    @contextmanager
    def capture(graph, pool=None, stream=None, capture_error_mode="global"):
        assert capture_error_mode == "thread_local", "another thread could abort the capture"
        device.sync()
        device.empty_cache()
        device.write_generator_state()
        stream = stream or get_default_capture_stream()
        graph.pool, graph.stream = pool or object(), stream.number
        device.capturing = graph
        try:
            with use_stream(stream):
                yield
            device.reserve(graph)
        finally:
            device.capturing = None

    def on_cpu(real):
        return lambda _kind="cpu", *args, **kwargs: real("cpu", *args, **kwargs)

    with ExitStack() as stack:
        stack.enter_context(
            patch.multiple(
                torch.cuda,
                is_available=lambda: True,
                is_bf16_supported=lambda **_: bfloat16,
                is_current_stream_capturing=lambda: device.capturing is not None,
                empty_cache=device.empty_cache,
                get_device_capability=lambda: capability,
                mem_get_info=lambda: (memory_bytes - device.count_reserved_bytes(), memory_bytes),
                memory_allocated=lambda: 0,
                max_memory_allocated=lambda: device.peak_bytes,
                memory_reserved=device.count_reserved_bytes,
                reset_peak_memory_stats=device.reset_peak,
                set_per_process_memory_fraction=lambda it: setattr(device, "memory_fraction", it),
                set_device=lambda _device: None,
                synchronize=device.sync,
                cudart=lambda: device,
                check_error=lambda _code: None,
                current_stream=lambda: Stream(device.stream),
                stream=use_stream,
                graph_pool_handle=SimpleNamespace,
                graph=capture,
                Stream=Stream,
                Event=Event,
                CUDAGraph=Graph,
            )
        )
        # In a CUDA build of PyTorch, optimizers would query the real driver through this module.
        stack.enter_context(
            patch.object(torch.accelerator, "current_accelerator", lambda *_, **__: None)
        )
        for name in ("autocast", "is_autocast_enabled", "get_autocast_dtype"):
            stack.enter_context(patch.object(torch, name, on_cpu(getattr(torch, name))))
        # These are also called on loader threads, where the modes below are not active.
        stack.enter_context(patch.object(torch, "empty", empty))
        stack.enter_context(patch.object(Tensor, "pin_memory", lambda host: _pin(host.clone())))
        stack.enter_context(
            patch.object(torch.distributed, "init_process_group", init_process_group)
        )
        for name in ("__init__", "_pre_forward"):  # C++ code allocates the gradient buckets here.
            placed = on_device_by_default(getattr(DistributedDataParallel, name))
            stack.enter_context(patch.object(DistributedDataParallel, name, placed))
        stack.enter_context(
            patch.object(clip_grad, "_group_tensors_by_device_and_dtype", group_gradients)
        )
        for value in vars(cuda).values():  # These hold the streams and the graph pool.
            if hasattr(value, "cache_clear"):
                stack.callback(value.cache_clear)
        matmul = torch.backends.cuda.matmul
        stack.callback(setattr, matmul, "allow_tf32", matmul.allow_tf32)
        matmul.allow_tf32 = False  # An earlier job in this process may have enabled it.
        stack.enter_context(_Operators(device))
        stack.enter_context(_Api(device))
        yield device
