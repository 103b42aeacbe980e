"""Measures this machine: processor, memory, disk and graphics cards, off the event loop."""

import os
import shutil
import subprocess
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from importlib import import_module
from pathlib import Path
from typing import Any

import msgspec
import psutil

from ringrift.node.health.resilience import MemoryPressure, Tier
from ringrift.node.runtime.clock import BlockingRunner, Clock
from ringrift.node.runtime.limits import get_open_file_limit, usable_memory
from ringrift.node.runtime.loops import LoopReporter
from ringrift.node.runtime.settings import NodeSettings
from ringrift.processes import PYTHON, existing_cwd
from ringrift.train.base.gpus import VISIBLE_DEVICES_VARIABLE
from ringrift.wire.peer import MAX_GPUS, MAX_REASON_CHARS, MAX_UNHEALTHY_LOOPS, Gpu, SoftState
from ringrift.wire.views import LoopView

MAX_GPU_NAME_CHARS = 64
TEMPERATURE_GPU, THRESHOLD_SLOWDOWN = 0, 1
"""What NVIDIA's library calls them."""
MAX_OPEN_FILES_FRACTION = 0.8
"""When so many of the files are open that may be, connections will soon be refused."""
MIN_GPU_FREE_BYTES = 1_000_000_000
"""A child that starts needs up to this much of a card for CUDA alone. It is no share of the card:
4 % of a large one are room for several, and PyTorch keeps what it once took, needed or not."""


@dataclass(frozen=True, slots=True)
class GpuReading:
    """A graphics card of this machine, or a part of one that is shared out (MIG), as it is now.

    None is what it does not tell, as a part its load. `temperature_c` is its temperature, and from
    `throttle_c` on it computes more slowly. Parts have the `number` of their card, and each an `id`
    of its own.
    """

    name: str
    busy_percent: float | None = None
    memory_used_bytes: int | None = None
    memory_bytes: int | None = None
    temperature_c: int | None = None
    throttle_c: int | None = None
    number: int = 0
    id: str = ""

    @property
    def usage(self) -> Gpu | None:
        """What other nodes are told of it: nothing unless all of that is known."""
        busy, used, size = self.busy_percent, self.memory_used_bytes, self.memory_bytes
        return None if busy is None or used is None or size is None else Gpu(busy, used, size)

    def matches(self, name: str) -> bool:
        """Whether CUDA_VISIBLE_DEVICES means this card by `name`: a number, or an id cut short."""
        is_id = name.startswith(("GPU-", "MIG-"))
        return self.id.startswith(name) if is_id else name == str(self.number)

    def is_selected_by(self, chosen: str) -> bool:
        """Whether an operator who named some cards so has children use this one."""
        return any(self.matches(name.strip()) for name in chosen.split(","))


def query_gpus(library: Any = None) -> tuple[GpuReading, ...]:
    """Every card that answers; `library` is `pynvml`, imported when not given.

    Of one that is shared out these are its parts. Without the package, as after an update of the
    checkout alone, a driver or a card there are none.
    """
    if library is None:
        try:
            library = import_module("pynvml")
        except ImportError:
            return ()
    try:
        library.nvmlInit()
    except library.NVMLError:
        return ()
    try:
        numbers = range(library.nvmlDeviceGetCount())
        return tuple(card for number in numbers for card in _cards(library, number))
    except library.NVMLError:
        return ()
    finally:
        library.nvmlShutdown()


def _cards(library: Any, number: int) -> Iterator[GpuReading]:
    """The card of a number or its parts; nothing when it does not answer: the others may."""
    try:
        handle = library.nvmlDeviceGetHandleByIndex(number)
        whole = _card(library, handle, number)
    except library.NVMLError:
        return
    try:
        shared_out = bool(library.nvmlDeviceGetMigMode(handle)[0])
        parts = range(library.nvmlDeviceGetMaxMigDeviceCount(handle) if shared_out else 0)
    except library.NVMLError:  # most models cannot be shared out
        shared_out, parts = False, range(0)
    if not shared_out:
        yield whole
    for part in parts:
        with suppress(library.NVMLError):  # fewer may be made than there can be
            found = _card(
                library, library.nvmlDeviceGetMigDeviceHandleByIndex(handle, part), number
            )
            yield replace(found, heat_c=whole.temperature_c, slows_at_c=whole.throttle_c)


def _card(library: Any, handle: Any, number: int) -> GpuReading:
    """What answers to a handle; raises NVMLError when it does not even say who it is."""
    name = _text(library.nvmlDeviceGetName(handle))

    def ask(question: Callable[[], Any]) -> Any:
        try:
            return question()
        except library.NVMLError:
            return None

    memory = ask(lambda: library.nvmlDeviceGetMemoryInfo(handle))
    load = ask(lambda: library.nvmlDeviceGetUtilizationRates(handle))
    heat = ask(lambda: library.nvmlDeviceGetTemperature(handle, TEMPERATURE_GPU))
    slows = ask(lambda: library.nvmlDeviceGetTemperatureThreshold(handle, THRESHOLD_SLOWDOWN))
    return GpuReading(
        name=name[:MAX_GPU_NAME_CHARS] or "unnamed",
        busy_percent=None if load is None else float(load.gpu),
        memory_used_bytes=None if memory is None else int(memory.used),
        memory_bytes=None if memory is None else int(memory.total),
        temperature_c=None if heat is None else int(heat),
        throttle_c=None if slows is None else int(slows),
        number=number,
        id=_text(ask(lambda: library.nvmlDeviceGetUUID(handle)) or ""),
    )


def _text(told: Any) -> str:
    return told.decode(errors="replace") if isinstance(told, bytes) else str(told)


TORCH_TIMEOUT_S = 30.0
EXIT_NO_CUDA = 3
"""The exit status that says so, and no other trouble."""
CUDA_PROBE_SCRIPT = f"""
import sys
from ringrift.train.base.cuda import can_compute
sys.exit(0 if can_compute() else {EXIT_NO_CUDA})
"""


def torch_can_use_gpus(program: str = CUDA_PROBE_SCRIPT) -> bool:
    """Whether PyTorch can use the cards that the driver lists: a build for processors, or one that
    is newer than the driver, cannot.

    Only a clear no counts. Where the disk is too slow for an answer, the first fit will tell.
    """
    try:
        asked = subprocess.run(
            [*PYTHON, "-c", program],
            cwd=existing_cwd(),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            check=False,
            timeout=TORCH_TIMEOUT_S,
        )
    except subprocess.TimeoutExpired:
        return True
    return asked.returncode != EXIT_NO_CUDA


def diagnose_host(
    found: Sequence[GpuReading], open_now: int, may_be_open: int, *, gpu: bool = False
) -> str:
    """What is wrong with this machine beside main memory and disk, in a few words; else nothing.

    `gpu` is whether it should have a card.
    """
    if gpu and not found:
        return "no NVIDIA card answers: install its driver, until `nvidia-smi` lists one"
    for card in found:
        heat, slows = card.temperature_c, card.throttle_c
        if heat is not None and slows is not None and heat >= slows:
            return f"{card.name} is at {heat} °C: it slows down from {slows} °C on"
        used, size = card.memory_used_bytes, card.memory_bytes
        free = None if used is None or size is None else size - used
        if free is not None and free < MIN_GPU_FREE_BYTES:
            return (
                f"{card.name} has {free / 1e9:.1f} GB of its memory free, too little for another "
                "child: end other programs on it, or set fewer worker.slots"
            )
    if open_now >= MAX_OPEN_FILES_FRACTION * may_be_open:
        return f"{open_now:,} files and connections are open, {may_be_open:,} may be"
    return ""


def build_soft_state(
    host: SoftState,
    loops: Iterable[LoopView],
    loop_lag_ms: float | None,
    slots: int,
    slots_busy: int,
    marks: Mapping[int, str],
    hindered: Mapping[str, str] | None,
) -> SoftState:
    """How this node is: what is known of its machine, with what is known of itself.

    `hindered` is None while older nodes could not read it.
    """
    why = None
    if hindered is not None:
        why = tuple((kind, reason[:MAX_REASON_CHARS]) for kind, reason in hindered.items())
    sick = [loop.name for loop in loops if loop.healthy is False]
    return msgspec.structs.replace(
        host,
        loop_lag_ms=loop_lag_ms,
        slots=slots,
        slots_busy=slots_busy,
        sick_loops=tuple(sick[:MAX_UNHEALTHY_LOOPS]),
        mark=max(marks.items(), default=None),
        hindered=why,
    )


def cpu_percent(before: Mapping[str, float], after: Mapping[str, float]) -> float | None:
    """Return CPU usage between two readings of `psutil.cpu_times`, or None if no time passed."""
    spent = {
        name: max(0.0, after[name] - before[name])
        for name in after
        if name not in ("guest", "guest_nice")  # Linux includes these in user and nice.
    }
    total, idle = sum(spent.values()), spent["idle"] + spent.get("iowait", 0.0)
    return round(100 * (total - idle) / total, 1) if total else None


class HostMonitor:
    """Measures the machine at an interval; `host` is what came of it last.

    `heed` is told which cards answer, and returns in a few words what is wrong with those of them
    that children are given.
    """

    def __init__(
        self,
        settings: NodeSettings,
        data: Path,
        clock: Clock,
        blocking: BlockingRunner,
        check_gpus: Callable[[Sequence[GpuReading]], str] = lambda found: "",
    ) -> None:
        self._interval_s = settings.observe_interval_s
        self._pressure = MemoryPressure(
            settings.memory_tiers, settings.memory_hysteresis, settings.memory_samples
        )
        self._gpu, self._data, self._heed = settings.gpu, data, check_gpus
        self._clock = clock
        self._blocking = blocking
        self._cpu_times: Mapping[str, float] | None = None
        self.host = SoftState()

    @property
    def tier(self) -> Tier | None:
        """The memory tier, None before the first measurement."""
        return None if self.host.memory_percent is None else self._pressure.tier

    async def run(self, pulse: LoopReporter) -> None:
        while True:
            cpu, memory, disk_free, found, strained = await self._blocking(self._measure)
            strained = self._heed(found) or strained
            self._pressure = self._pressure.with_sample(memory)
            gpus = [card.usage for card in found if card.usage is not None]
            self.host = SoftState(
                cpu_percent=cpu,
                memory_percent=memory,
                memory_tier=self._pressure.tier,
                disk_free_bytes=disk_free,
                gpus=tuple(gpus[:MAX_GPUS]),
            )
            pulse.report(
                {
                    "cpu_percent": cpu,
                    "memory_percent": memory,
                    "memory_pressure_tier": self._pressure.tier,
                    "disk_free_bytes": disk_free,
                    "gpus": len(found),
                },
                strained or "running",
                healthy=not strained,
            )
            await self._clock.sleep(self._interval_s)

    def _measure(self) -> tuple[float | None, float, int, tuple[GpuReading, ...], str]:
        # psutil.cpu_percent keeps one baseline per thread, and this runs in a thread pool.
        before, self._cpu_times = self._cpu_times, psutil.cpu_times()._asdict()
        cpu = None if before is None else cpu_percent(before, self._cpu_times)
        memory, disk = usable_memory().used_percent, shutil.disk_usage(self._data).free
        found, chosen = query_gpus(), os.environ.get(VISIBLE_DEVICES_VARIABLE)
        used = [card for card in found if chosen is None or card.is_selected_by(chosen)]
        open_now = psutil.Process().num_fds()
        strained = diagnose_host(used, open_now, get_open_file_limit(), gpu=self._gpu and not found)
        return cpu, memory, disk, found, strained
