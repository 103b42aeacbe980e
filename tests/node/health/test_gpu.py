"""Test GPU monitoring and host diagnostics with a stand-in for NVML."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
import torch

from ringrift.node.health.host import diagnose_host, torch_can_use_gpus
from ringrift.train.base.nvml import GpuReading, query_gpus
from ringrift.wire.peer import Gpu

GB = 1_000_000_000


class NVMLError(Exception):
    pass


class FakeNvml:
    """A stand-in for `pynvml` with `count` GPUs.

    The query named by `fails` raises for the first GPU. The last GPU has `parts` MIG instances, out
    of a maximum of three.
    """

    NVMLError = NVMLError

    def __init__(self, fails: str = "", count: int = 1, parts: int = 0) -> None:
        self.fails, self.count, self.parts, self.open = fails, count, parts, 0

    def _maybe_fail(self, name: str, number: float = 0) -> None:
        if (name == self.fails and number == 0) or (name == "load" and number % 1):
            raise NVMLError

    def nvmlInit(self) -> None:  # noqa: N802 (NVML's name)
        self._maybe_fail("init")
        self.open += 1

    def nvmlShutdown(self) -> None:  # noqa: N802
        self.open -= 1

    def nvmlDeviceGetCount(self) -> int:  # noqa: N802
        return self.count

    def nvmlDeviceGetHandleByIndex(self, number: int) -> int:  # noqa: N802
        self._maybe_fail("handle", number)
        return number

    def nvmlDeviceGetMigMode(self, handle: int) -> list[int]:  # noqa: N802
        if not self.parts:
            raise NVMLError
        return [int(handle == self.count - 1), 0]

    def nvmlDeviceGetMaxMigDeviceCount(self, handle: int) -> int:  # noqa: N802
        return 3

    def nvmlDeviceGetMigDeviceHandleByIndex(self, handle: int, index: int) -> float:  # noqa: N802
        if index >= self.parts:
            raise NVMLError
        return handle + (index + 1) / 4

    def nvmlDeviceGetName(self, handle: float) -> bytes:  # noqa: N802
        return b"NVIDIA H100 MIG 1g.10gb" if handle % 1 else b"NVIDIA H100"

    def nvmlDeviceGetUUID(self, handle: float) -> str:  # noqa: N802
        self._maybe_fail("id", handle)
        return f"{'MIG' if handle % 1 else 'GPU'}-{handle}"

    def nvmlDeviceGetMemoryInfo(self, handle: float) -> SimpleNamespace:  # noqa: N802
        return SimpleNamespace(used=5 * GB, total=80 * GB)

    def nvmlDeviceGetUtilizationRates(self, handle: float) -> SimpleNamespace:  # noqa: N802
        self._maybe_fail("load", handle)
        return SimpleNamespace(gpu=97)

    def nvmlDeviceGetTemperature(self, handle: float, sensor: int) -> int:  # noqa: N802
        self._maybe_fail("heat", handle)
        return 71

    def nvmlDeviceGetTemperatureThreshold(self, handle: float, which: int) -> int:  # noqa: N802
        return 90


HEALTHY_GPU = GpuReading("NVIDIA H100", 97.0, 5 * GB, 80 * GB, 71, 90, id="GPU-0")
SECOND = replace(HEALTHY_GPU, number=1, id="GPU-1")


def test_query_returns_gpu_name_and_metrics() -> None:
    library = FakeNvml()
    assert query_gpus(library) == (HEALTHY_GPU,)


def test_library_is_initialized_once_and_again_after_an_error() -> None:
    library = FakeNvml()
    query_gpus(library)
    library.fails = "init"
    assert (query_gpus(library), library.open) == ((HEALTHY_GPU,), 1)
    library.fails = "handle"
    assert (query_gpus(library), library.open) == ((), 0)
    library.fails = ""
    assert (query_gpus(library), library.open) == ((HEALTHY_GPU,), 1)


def test_failing_gpu_does_not_hide_the_others() -> None:
    """A GPU that has fallen off the bus fails its queries."""
    assert query_gpus(FakeNvml("load", 2)) == (replace(HEALTHY_GPU, busy_percent=None), SECOND)
    assert query_gpus(FakeNvml("heat", 2)) == (replace(HEALTHY_GPU, temperature_c=None), SECOND)
    assert query_gpus(FakeNvml("handle", 2)) == (SECOND,)
    assert query_gpus(FakeNvml("id", 2)) == (replace(HEALTHY_GPU, id=""), SECOND)


def test_mig_gpu_is_reported_as_its_instances() -> None:
    whole, *parts = query_gpus(FakeNvml(count=2, parts=2))
    assert whole == HEALTHY_GPU and whole.usage == Gpu(97.0, 5 * GB, 80 * GB)
    assert [part.id for part in parts] == ["MIG-1.25", "MIG-1.5"]
    assert parts[0].name == "NVIDIA H100 MIG 1g.10gb"
    # Unknown utilization must not be reported as zero.
    assert (parts[0].busy_percent, parts[0].memory_bytes, parts[0].usage) == (None, 80 * GB, None)


@pytest.mark.parametrize(
    ("name", "matches"),
    [("1", True), ("0", False), ("GPU-1", True), ("GPU-", True), ("MIG-1", False)],
)
def test_gpu_matches_its_index_or_uuid_prefix(name: str, matches: bool) -> None:
    assert SECOND.matches(name) is matches


@pytest.mark.parametrize(
    ("program", "finds"), [("import sys; sys.exit(3)", False), ("", True), ("1 / 0", True)]
)
def test_only_an_explicit_probe_failure_disables_gpus(program: str, finds: bool) -> None:
    assert torch_can_use_gpus(program) is finds


@pytest.mark.extended
def test_cuda_probe_matches_pytorch_gpu_availability(monkeypatch) -> None:
    monkeypatch.setattr("ringrift.node.health.host.TORCH_TIMEOUT_S", 600)
    assert torch_can_use_gpus() is torch.cuda.is_available()


def test_overheating_missing_gpu_and_open_files_are_reported() -> None:
    unmeasured = GpuReading("NVIDIA H100")
    assert diagnose_host([unmeasured, HEALTHY_GPU], 500, 1024) is None
    hot = GpuReading("NVIDIA H100", temperature_c=91, throttle_c=90)
    problem = diagnose_host([HEALTHY_GPU, hot], 5, 1024)
    assert problem.kind == "gpu_hot"
    assert problem.because == "NVIDIA H100 is at 91 °C and throttles at 90 °C"
    assert diagnose_host([], 500, 1024) is None
    assert diagnose_host([], 500, 1024, gpu=True).kind == "gpu_missing"
    problem = diagnose_host([HEALTHY_GPU], 900, 1024)
    assert problem.kind == "open_files_high"
    assert problem.because == "900 files and connections are open; the limit is 1,024"


def test_gpu_is_full_when_another_job_would_not_fit() -> None:
    """The threshold is absolute: 5% of a large GPU is plenty."""

    def with_free(free: int, total: int = 80 * GB) -> GpuReading:
        return replace(SECOND, memory_used_bytes=total - free, memory_bytes=total)

    assert diagnose_host([HEALTHY_GPU, with_free(4 * GB)], 5, 1024) is None
    assert diagnose_host([with_free(GB, 2 * GB)], 5, 1024) is None
    assert diagnose_host([HEALTHY_GPU, with_free(GB // 2)], 5, 1024).kind == "gpu_memory_short"


@pytest.mark.parametrize("fails", ["init", "handle"])
def test_driver_failure_reports_no_gpus(fails: str) -> None:
    library = FakeNvml(fails)
    assert query_gpus(library) == ()
    assert library.open == 0


@pytest.mark.parametrize(("mode", "kind"), [(0, None), (3, "gpu_exclusive")])
def test_exclusive_process_mode_is_reported(mode: int, kind: str | None) -> None:
    library = FakeNvml()
    library.nvmlDeviceGetComputeMode = lambda _handle: mode
    problem = diagnose_host(query_gpus(library), 1, 1024)
    assert (problem and problem.kind) == kind
