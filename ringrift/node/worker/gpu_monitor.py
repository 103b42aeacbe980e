"""Run the GPU self-test at startup, and report GPUs and features that are not in use."""

from collections.abc import Sequence
from typing import Final

from ringrift.base.clock import Clock
from ringrift.node.runtime.gpu_features import FALLBACKS
from ringrift.node.runtime.loops import LoopReporter
from ringrift.node.worker.devices import GpuAllocator
from ringrift.node.worker.forkserver import SPAWN_COMMAND
from ringrift.node.worker.gpu_check import check_gpus
from ringrift.wire.problems import kinds
from ringrift.wire.views import FixStep, ProblemView

REPORT_INTERVAL_S: Final = 2.0
RETEST_INTERVAL_S = 60.0


class GpuMonitor:
    """The background loop that applies the self-test's result to a `GpuAllocator`."""

    def __init__(
        self,
        devices: GpuAllocator,
        clock: Clock,
        command: Sequence[str] = SPAWN_COMMAND,
        *,
        accepts_mismatch: bool = False,
    ) -> None:
        self._devices, self._clock, self._command = devices, clock, command
        self._accepts_mismatch = accepts_mismatch
        self._retest_at = 0.0

    async def run(self, reporter: LoopReporter) -> None:
        devices = self._devices
        if devices.awaits_self_test:
            reporter.report({}, "running the self-test")
            await self._test(devices.available)
        while True:
            if devices.busy and self._clock.now() >= self._retest_at:
                await self._test(devices.busy)
            metrics = {"gpus": len(devices.available), "gflops": devices.gflops}
            reporter.report(metrics, problem=describe_gpu_faults(devices))
            await self._clock.sleep(REPORT_INTERVAL_S)

    async def _test(self, gpus: Sequence[str]) -> None:
        disabled = self._devices.disabled_features
        self._devices.apply_self_test(
            await check_gpus(gpus, disabled, self._command, accepts_mismatch=self._accepts_mismatch)
        )
        self._retest_at = self._clock.now() + RETEST_INTERVAL_S


def describe_gpu_faults(devices: GpuAllocator) -> ProblemView | None:
    """Return the problem of failed GPUs or features, if there are any."""
    if devices.rejected:
        wait = FixStep("Stop other programs that use the GPU; the node repeats the test")
        is_temporary = len(devices.busy) == len(devices.rejected)
        return kinds.GPU_SELF_TEST_FAILED.build(
            "; ".join(f"{gpu}: {error}" for gpu, error in devices.rejected.items()),
            so=f"{len(devices.available)} of {len(devices.names)} GPUs are in use",
            fix=(wait,) if is_temporary else kinds.GPU_SELF_TEST_FAILED.fix,
        )
    if not devices.fallbacks:
        return None
    variables = " ".join(f"RINGRIFT_GPU_{feature.upper()}=false" for feature in devices.fallbacks)
    accept = FixStep(f"To accept the fallback, start the node with {variables}")
    return kinds.GPU_FALLBACK.build(
        "; ".join(f"{feature}: {error}" for feature, error in devices.fallbacks.items()),
        so="jobs use " + " and ".join(FALLBACKS[feature] for feature in devices.fallbacks),
        fix=(*kinds.GPU_FALLBACK.fix, accept),
    )
