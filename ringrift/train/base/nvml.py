"""Read the GPUs through NVIDIA's management library, without initializing CUDA."""

from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from importlib import import_module
from typing import Any

from ringrift.wire.peer import Gpu

MAX_GPU_NAME_CHARS = 64
TEMPERATURE_GPU = 0
THRESHOLD_SLOWDOWN = 1
"""NVML sensor and threshold identifiers."""
COMPUTE_MODE_EXCLUSIVE_PROCESS = 3
OS_MANAGED_GPUS = ("GH200", "GB200", "GB300")
"""GPUs whose memory the operating system manages, so that NVML counts cached files as used.

For other GPUs, the total is more reliable, because a container sees only its own processes.
"""

_initialized: set[Any] = set()
"""The bindings that are initialized. Repeated initialization can hang (NVIDIA/go-nvml#152)."""


@dataclass(frozen=True, slots=True)
class GpuReading:
    """One reading of a GPU or MIG instance.

    A value is None if NVML does not report it, such as the utilization of a MIG instance.

    Attributes:
        throttle_c: The temperature at which the GPU starts to throttle.
        number: The device index. MIG instances share the index of their GPU.
        id: The UUID of the GPU or MIG instance.
        is_exclusive: Whether its compute mode admits only one process.
        process_bytes: The memory that its processes use, if NVML reports that for all of them.
    """

    name: str
    busy_percent: float | None = None
    memory_used_bytes: int | None = None
    memory_bytes: int | None = None
    temperature_c: int | None = None
    throttle_c: int | None = None
    number: int = 0
    id: str = ""
    is_exclusive: bool = False
    process_bytes: int | None = None

    @property
    def usage(self) -> Gpu | None:
        """The usage to report to other nodes, or None if any value is unknown."""
        busy = self.busy_percent
        used = self.memory_used_bytes
        size = self.memory_bytes
        return None if busy is None or used is None or size is None else Gpu(busy, used, size)

    @property
    def is_os_managed(self) -> bool:
        """Whether cached files count as used memory, although the kernel gives it back."""
        return any(model in self.name for model in OS_MANAGED_GPUS)

    def matches(self, name: str) -> bool:
        """Return whether a device index or UUID prefix identifies this GPU."""
        is_id = name.startswith(("GPU-", "MIG-"))
        return self.id.startswith(name) if is_id else name == str(self.number)

    def is_selected_by(self, visible: str) -> bool:
        """Return whether a CUDA_VISIBLE_DEVICES value includes this GPU."""
        return any(self.matches(name.strip()) for name in visible.split(","))


def query_gpus(library: Any = None) -> tuple[GpuReading, ...]:
    """Read every GPU that responds. A GPU in MIG mode is replaced by its instances.

    The result is empty if there is no GPU, no driver or no `pynvml` package, which can be missing
    if a checkout was updated without reinstalling.

    Args:
        library: The NVML binding. Defaults to `pynvml`.
    """
    if library is None:
        try:
            library = import_module("pynvml")
        except ImportError:
            return ()
    readings: tuple[GpuReading, ...] = ()
    count = 0
    with suppress(library.NVMLError):
        if library not in _initialized:
            library.nvmlInit()
            _initialized.add(library)
        count = library.nvmlDeviceGetCount()
        readings = tuple(it for number in range(count) for it in _read_instances(library, number))
    # Only a new initialization finds a GPU that was missing or has recovered.
    if library in _initialized and len({it.number for it in readings}) < max(1, count):
        _initialized.discard(library)
        with suppress(library.NVMLError):
            library.nvmlShutdown()
    return readings


def _read_instances(library: Any, number: int) -> Iterator[GpuReading]:
    """Yield a GPU or its MIG instances, or nothing if the GPU does not respond."""
    try:
        handle = library.nvmlDeviceGetHandleByIndex(number)
        whole = _read_device(library, handle, number)
    except library.NVMLError:
        return
    try:
        mig_enabled = bool(library.nvmlDeviceGetMigMode(handle)[0])
        parts = range(library.nvmlDeviceGetMaxMigDeviceCount(handle) if mig_enabled else 0)
    except library.NVMLError:  # Most GPUs do not support MIG.
        mig_enabled = False
        parts = range(0)
    if not mig_enabled:
        yield whole
    for part in parts:
        with suppress(library.NVMLError):  # Some instance slots may be empty.
            readings = _read_device(
                library, library.nvmlDeviceGetMigDeviceHandleByIndex(handle, part), number
            )
            yield replace(readings, temperature_c=whole.temperature_c, throttle_c=whole.throttle_c)


def _read_device(library: Any, handle: Any, number: int) -> GpuReading:
    """Read one NVML device. Raises `NVMLError` if even its name is unavailable."""
    name = _decode(library.nvmlDeviceGetName(handle))

    def try_query(query: Callable[[], Any]) -> Any:
        try:
            return query()
        except library.NVMLError, AttributeError:  # Newer bindings drop deprecated functions.
            return None

    memory = try_query(lambda: library.nvmlDeviceGetMemoryInfo(handle))
    load = try_query(lambda: library.nvmlDeviceGetUtilizationRates(handle))
    temperature = try_query(lambda: library.nvmlDeviceGetTemperature(handle, TEMPERATURE_GPU))
    threshold = try_query(
        lambda: library.nvmlDeviceGetTemperatureThreshold(handle, THRESHOLD_SLOWDOWN)
    )
    mode = try_query(lambda: library.nvmlDeviceGetComputeMode(handle))
    processes = try_query(lambda: library.nvmlDeviceGetComputeRunningProcesses(handle))
    sizes: list[Any] = [None] if processes is None else [it.usedGpuMemory for it in processes]
    return GpuReading(
        name=name[:MAX_GPU_NAME_CHARS] or "unnamed",
        busy_percent=None if load is None else float(load.gpu),
        memory_used_bytes=None if memory is None else int(memory.used),
        memory_bytes=None if memory is None else int(memory.total),
        temperature_c=None if temperature is None else int(temperature),
        throttle_c=None if threshold is None else int(threshold),
        number=number,
        id=_decode(try_query(lambda: library.nvmlDeviceGetUUID(handle)) or ""),
        is_exclusive=mode == COMPUTE_MODE_EXCLUSIVE_PROCESS,
        process_bytes=None if None in sizes else sum(sizes),
    )


def _decode(value: Any) -> str:
    return value.decode(errors="replace") if isinstance(value, bytes) else str(value)
