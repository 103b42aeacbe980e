"""Run the GPU self-test at startup, and report GPUs and features that are not in use."""

from collections.abc import Sequence
from typing import Final

from ringrift.node.runtime.clock import Clock
from ringrift.node.runtime.gpu_check import COMMAND, check_gpus
from ringrift.node.runtime.gpu_features import FALLBACKS
from ringrift.node.runtime.loops import LoopReporter
from ringrift.node.worker.devices import GpuAllocator
from ringrift.wire.views import Advice, FixStep

REPORT_INTERVAL_S: Final = 2.0
_DIAGNOSE: Final = FixStep(text="Repeat the self-test", command=("doctor", "gpu"))


class GpuMonitor:
    """The background loop that applies the self-test's result to a `GpuAllocator`."""

    def __init__(
        self, devices: GpuAllocator, clock: Clock, command: Sequence[str] = COMMAND
    ) -> None:
        self._devices, self._clock, self._command = devices, clock, command

    async def run(self, reporter: LoopReporter) -> None:
        devices = self._devices
        if devices.awaits_self_test:
            reporter.report({}, "running the self-test")
            devices.apply_self_test(
                await check_gpus(devices.available, devices.disabled_features, self._command)
            )
        while True:
            reason, advice = describe_gpu_faults(devices)
            metrics = {"gpus": len(devices.available), "gflops": devices.gflops}
            reporter.report(metrics, reason or "running", healthy=advice is None, advice=advice)
            await self._clock.sleep(REPORT_INTERVAL_S)


def describe_gpu_faults(devices: GpuAllocator) -> tuple[str, Advice | None]:
    """Return the cause and the advice for failed GPUs or features, or ("", None)."""
    if devices.rejected:
        reason = "; ".join(f"{gpu}: {error}" for gpu, error in devices.rejected.items())
        return reason, Advice(
            kind="gpu_self_test_failed",
            what="a GPU failed its self-test",
            so=f"{len(devices.available)} of {len(devices.names)} GPUs are in use",
            fix=(
                _DIAGNOSE,
                FixStep(text="Fix the driver or replace the GPU, then restart the node"),
            ),
            severity="problem",
        )
    if not devices.fallbacks:
        return "", None
    reason = "; ".join(f"{feature}: {error}" for feature, error in devices.fallbacks.items())
    variables = " ".join(f"RINGRIFT_GPU_{feature.upper()}=false" for feature in devices.fallbacks)
    return reason, Advice(
        kind="gpu_fallback",
        what="a GPU feature failed",
        so="jobs use " + " and ".join(FALLBACKS[feature] for feature in devices.fallbacks),
        fix=(_DIAGNOSE, FixStep(text=f"To accept the fallback, start the node with {variables}")),
    )
