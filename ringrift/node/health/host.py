"""Monitor the host's CPU, memory, disk and GPUs without blocking the event loop."""

import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

import psutil

from ringrift.base.clock import BlockingRunner, Clock
from ringrift.base.format import format_size
from ringrift.base.limits import PSUTIL_ERRORS, detect_usable_memory, get_open_file_limit
from ringrift.base.processes import PYTHON, existing_cwd
from ringrift.base.subprocesses import RunError, run_command
from ringrift.node.health.macos import detect_max_memory_tier, read_kernel_tier
from ringrift.node.health.resilience import MemoryEmergency, MemoryPressure, Tier
from ringrift.node.runtime.loops import LoopReporter
from ringrift.settings.disk_space import DiskSpace, find_fullest_disk
from ringrift.settings.schema import NodeSettings
from ringrift.train.base.gpus import VISIBLE_DEVICES_VARIABLE
from ringrift.train.base.nvml import GpuReading, query_gpus
from ringrift.wire.peer import MAX_GPUS, SoftState
from ringrift.wire.problems import kinds
from ringrift.wire.views import ProblemView

MAX_OPEN_FILES_FRACTION = 0.8
"""Fraction of the open-file limit at which to warn, before connections start to fail."""
MIN_GPU_FREE_BYTES = 1_000_000_000
"""GPU memory that a new job process needs to initialize CUDA.

This is an absolute size because 4% of a large GPU fits several processes, and because PyTorch's
caching allocator holds on to unused memory.
"""


TORCH_TIMEOUT_S = 30.0
EXIT_NO_CUDA = 3
"""The probe's exit code if CUDA is unavailable, as opposed to any other failure."""
CUDA_PROBE_SCRIPT = f"""
import sys
from ringrift.train.base.cuda import is_gpu_usable
sys.exit(0 if is_gpu_usable() else {EXIT_NO_CUDA})
"""


def torch_can_use_gpus(program: str = CUDA_PROBE_SCRIPT, *, if_unknown: bool = True) -> bool:
    """Return whether PyTorch can use the GPUs that the driver lists.

    A CPU-only build cannot, nor can a build that needs a newer driver. An inconclusive probe, such
    as a timeout on a slow disk, returns `if_unknown`. At startup, the self-test then reveals any
    problem.
    """
    try:
        command = [*PYTHON, "-c", program]
        result = run_command(command, timeout_s=TORCH_TIMEOUT_S, cwd=existing_cwd())
    except RunError:
        return if_unknown
    return result.returncode == 0 or (if_unknown and result.returncode != EXIT_NO_CUDA)


def diagnose_host(
    readings: Sequence[GpuReading],
    open_files: int | None,
    open_file_limit: int,
    *,
    gpu: bool = False,
) -> ProblemView | None:
    """Return a problem with the GPUs or the open-file limit, if there is one.

    `gpu` is whether the host is expected to have a GPU.
    """
    if gpu and not readings:
        return kinds.GPU_MISSING.build("no NVIDIA GPU detected, but its profile sets node.gpu")
    for device in readings:
        if device.is_exclusive:
            return kinds.GPU_EXCLUSIVE.build(f"{device.name} is in exclusive-process mode")
        temperature = device.temperature_c
        threshold = device.throttle_c
        if temperature is not None and threshold is not None and temperature >= threshold:
            because = f"{device.name} is at {temperature} °C and throttles at {threshold} °C"
            return kinds.GPU_HOT.build(because)
        used = device.process_bytes if device.is_os_managed else device.memory_used_bytes
        size = device.memory_bytes
        free = None if used is None or size is None else size - used
        if free is not None and free < MIN_GPU_FREE_BYTES:
            because = f"{device.name} has {format_size(free)} of free memory"
            return kinds.GPU_MEMORY_SHORT.build(because)
    if open_files is not None and open_files >= MAX_OPEN_FILES_FRACTION * open_file_limit:
        because = f"{open_files:,} files and connections are open; the limit is {open_file_limit:,}"
        return kinds.OPEN_FILES_HIGH.build(because)
    return None


def cpu_percent(before: Mapping[str, float], after: Mapping[str, float]) -> float | None:
    """Return CPU usage between two readings of `psutil.cpu_times`, or None if no time passed."""
    spent = {
        name: max(0.0, after[name] - before[name])
        for name in after
        if name not in ("guest", "guest_nice")  # Linux includes these in user and nice.
    }
    total = sum(spent.values())
    idle = spent["idle"] + spent.get("iowait", 0.0)
    return round(100 * (total - idle) / total, 1) if total else None


class HostMonitor:
    """A background loop that measures the host and stores the latest result in `host`.

    `check_gpus` receives the GPUs that responded. It returns a short description of any problem
    with the GPUs assigned to jobs, or an empty string.
    """

    def __init__(
        self,
        settings: NodeSettings,
        data: Path,
        clock: Clock,
        blocking: BlockingRunner,
        check_gpus: Callable[[Sequence[GpuReading]], str] = lambda readings: "",
    ) -> None:
        self._interval_s = settings.observe_interval_s
        self._pressure = MemoryPressure(
            settings.memory_tiers, settings.memory_hysteresis, settings.memory_samples
        )
        self._gpu = settings.gpu
        self._data = data
        self._check_gpus = check_gpus
        self._clock = clock
        self._blocking = blocking
        self._cpu_times: Mapping[str, float] | None = None
        self._max_tier: Tier = "EMERGENCY"
        self.host = SoftState()
        self._disk: DiskSpace | None = None
        # What takes the most space on each device. The retention loop measures it.
        self.use_by_device: Mapping[int, str] = {}
        self.memory_emergency: MemoryEmergency | None = None

    @property
    def disk_bytes(self) -> int | None:
        """The size of the fullest file system."""
        return None if self._disk is None else self._disk.total_bytes

    @property
    def disk_use(self) -> str:
        """Which file system is the fullest and what fills it, as far as that is known."""
        if (disk := self._disk) is None:
            return ""
        place = "" if disk.path == self._data else f"on the disk of {disk.path.name}/"
        use = "out of inodes" if disk.lacks_inodes else self.use_by_device.get(disk.device)
        return ", ".join(filter(None, (place, use)))

    @property
    def tier(self) -> Tier | None:
        """The memory tier, None if it is unknown."""
        return self.host.memory_tier

    async def run(self, reporter: LoopReporter) -> None:
        while True:
            sampled_at = self._clock.now()
            cpu, memory, disk_free, readings, problem = await self._blocking(self._measure)
            unavailable = self._check_gpus(readings)
            # Exclusive-process mode is the cause of the unavailable GPU, and has another fix.
            if unavailable and (problem is None or problem.kind != kinds.GPU_EXCLUSIVE.code):
                problem = kinds.GPU_UNAVAILABLE.build(unavailable)
            self.memory_emergency = None
            if memory is None:
                tier = await self._blocking(read_kernel_tier)
            else:
                self._pressure = self._pressure.with_sample(memory, self._max_tier)
                tier = self._pressure.tier
                if self._pressure.is_emergency(memory):
                    self.memory_emergency = MemoryEmergency(memory, sampled_at)
            gpus = [device.usage for device in readings if device.usage is not None]
            self.host = SoftState(
                cpu_percent=cpu,
                memory_percent=memory,
                memory_tier=tier,
                disk_free_bytes=disk_free,
                gpus=tuple(gpus[:MAX_GPUS]),
            )
            reporter.report(
                {
                    "cpu_percent": cpu,
                    "memory_percent": memory,
                    "memory_pressure_tier": tier,
                    "disk_free_bytes": disk_free,
                    "gpus": len(readings),
                },
                "memory usage is unknown" if memory is None and problem is None else "",
                problem=problem,
            )
            await self._clock.sleep(self._interval_s)

    def _measure(
        self,
    ) -> tuple[float | None, float | None, int, tuple[GpuReading, ...], ProblemView | None]:
        # psutil.cpu_percent keeps one baseline per thread, and this runs in a thread pool.
        before = self._cpu_times
        cpu = None
        with suppress(*PSUTIL_ERRORS):
            self._cpu_times = psutil.cpu_times()._asdict()
            cpu = None if before is None else cpu_percent(before, self._cpu_times)
        memory = detect_usable_memory().used_percent
        self._max_tier = detect_max_memory_tier()
        disk = self._disk = find_fullest_disk(self._data)
        readings = query_gpus()
        visible = os.environ.get(VISIBLE_DEVICES_VARIABLE)
        used = [device for device in readings if visible is None or device.is_selected_by(visible)]
        open_files = None
        with suppress(*PSUTIL_ERRORS):
            open_files = psutil.Process().num_fds()
        problem = diagnose_host(
            used, open_files, get_open_file_limit(), gpu=self._gpu and not readings
        )
        return cpu, memory, disk.free_bytes, readings, problem
