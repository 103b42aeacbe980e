"""Test and measure the GPUs, and check the shared memory that multi-GPU training needs."""

import dataclasses
import os
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from msgspec.structs import replace

from ringrift.base.format import format_size, plural
from ringrift.base.limits import detect_usable_cores
from ringrift.doctor.check import Finding, failed, not_applicable, ok, warning
from ringrift.doctor.context import Context
from ringrift.doctor.gpu_worth import describe_worth
from ringrift.node.runtime.gpu_features import FALLBACKS, GpuCheckReport, summarize_results
from ringrift.settings import hardware
from ringrift.settings.disk_space import get_free_disk_bytes
from ringrift.settings.schema import SettingsError
from ringrift.wire.check import Stage, StageResult
from ringrift.wire.presets import PARAMETERS
from ringrift.wire.problems.kinds import GPU_MISSING

NO_GPU = "the machine has no NVIDIA GPU"
SHARED_MEMORY = Path("/dev/shm")
MIN_SHARED_MEMORY_BYTES = 1_000_000_000
_HEX8_CELLS = 61
_REPEAT_FIX = "stop other programs that use the GPU, then run this check again"
_SERVER_FIX = "run this check again with RINGRIFT_GPU_GRAPHS=false, and keep that if it passes"
_DIAGNOSTIC_FIXES: dict[Stage, str] = {
    "inference": "test the GPU, whose results worker.wrong_answers=warn accepts",
    "training": "test the GPU, whose gradients worker.wrong_answers=warn accepts",
    "speed": _REPEAT_FIX,
    "hex_speed": _REPEAT_FIX,
    "server": _SERVER_FIX,
    "server_speed": _SERVER_FIX,
    "gpu_selfplay": _SERVER_FIX,
    "cpu_selfplay": "run `ringrift doctor answers`, which tests self-play on the CPU",
    "precision": "unset NVIDIA_TF32_OVERRIDE if it is set; otherwise inference stays slower",
    "graph_memory": "stop other programs that use the GPU, or set RINGRIFT_GPU_GRAPHS=false",
    "sharing": "run `sudo nvidia-smi -c DEFAULT`, or request GPUs in the default compute mode",
}


def list_visible_gpus() -> list[str]:
    """Return the `CUDA_VISIBLE_DEVICES` entry of each GPU that this process may use."""
    count = len(hardware.detect_gpus())
    visible = os.environ.get("CUDA_VISIBLE_DEVICES")
    if visible is None or not count:
        return [str(number) for number in range(count)]
    return [name.strip() for name in visible.split(",") if name.strip() not in ("", "-1")]


def check_self_test(context: Context) -> Finding:
    """Run the self-test that a node runs at startup, and measure what the GPUs add."""
    gpus = list_visible_gpus()
    if not gpus:
        return _describe_missing_gpu(context)
    import trio  # Most machines have no GPU, and doctor should start quickly.

    from ringrift.node.worker.gpu_diagnosis import diagnose_gpus

    def report_stage(gpu: str, result: StageResult) -> None:
        context.on_stage(format_stage(gpu, result))

    settings = context.require_settings()
    variables = context.require_job_variables()
    if answers := context.checks.get("answers"):
        answers()  # Its jobs would slow the measurements.
    workload, cpu, results = trio.run(diagnose_gpus, settings, variables, gpus, report_stage)
    report = summarize_results(results, accepts_mismatch=settings.worker.wrong_answers == "warn")
    if cpu.error:
        report = dataclasses.replace(report, warnings={**report.warnings, cpu.stage: cpu.error})
    usable = [stages for gpu, stages in results.items() if gpu not in report.unusable]
    notes = describe_worth(workload, cpu, usable, detect_usable_cores())
    if context.status is not None:
        notes.append("a node is running here; stop it for accurate speeds")
    return replace(describe_report(gpus, report), notes=tuple(notes))


def format_stage(gpu: str, result: StageResult) -> str:
    """Format one line about a finished stage. `gpu` is empty for the CPU."""
    if result.error:
        outcome = f"failed: {result.error}"
    elif result.flops:
        outcome = _format_speed(result.flops)
    elif result.seconds:
        outcome = _format_hex_timings(result.seconds)
    elif result.position_s and result.stage == "server_speed":
        outcome = f"{1 / result.position_s:,.0f} positions/s"
    elif result.position_s:
        outcome = f"{1e6 * result.position_s:,.0f} µs of CPU time per position"
    else:
        outcome = "passed"
    if result.positions_per_game:
        outcome += f", {result.positions_per_game:,.0f} positions per game"
    device = f"GPU {gpu}" if gpu else "CPU"
    return f"  {device:<5}  {result.stage:<12}  {outcome}"


def _format_speed(flops: float) -> str:
    positions = flops / (2 * PARAMETERS["v3"] * _HEX8_CELLS)
    tflops = float(f"{flops / 1e12:.2g}")
    return f"v3 on hex8: {positions:,.0f} positions/s ({tflops:g} TFLOPS)"


def _format_hex_timings(seconds: Mapping[str, float]) -> str:
    timings = (f"{name} {1e6 * each:,.1f} µs" for name, each in seconds.items())
    return f"hex convolution per position: {', '.join(timings)}"


def _describe_missing_gpu(context: Context) -> Finding:
    try:
        expects_gpu = context.load_settings().node.gpu
    except SettingsError:  # The profile check reports this.
        expects_gpu = False
    # An empty CUDA_VISIBLE_DEVICES is the documented way to select the CPU.
    if not expects_gpu or os.environ.get("CUDA_VISIBLE_DEVICES") in ("", "-1"):
        return not_applicable(NO_GPU)
    return warning(
        NO_GPU,
        cause=f"profile {context.profile} expects one; its jobs would run on the CPU",
        fix=GPU_MISSING.fix[0].text,
    )


def describe_report(gpus: Sequence[str], report: GpuCheckReport) -> Finding:
    """Convert the self-test's outcome to a finding."""
    value = f"{len(gpus) - len(report.unusable)} of {plural(len(gpus), 'GPU')} passed"
    if report.flops:
        value += f"; {_format_speed(min(report.flops.values()))} per GPU"
    if report.hex_seconds:
        value += f"; {_format_hex_timings(report.hex_seconds)}"
    if report.unusable:
        cause = "; ".join(f"GPU {gpu}: {error}" for gpu, error in report.unusable.items())
        if len(report.busy) == len(report.unusable):
            return warning(value, cause=cause, fix="repeat the check when the GPU is free")
        return failed(
            value,
            cause=cause,
            fix="apply the fix of `ringrift doctor torch` if it has one; otherwise replace the "
            "GPU, or omit it from CUDA_VISIBLE_DEVICES",
        )
    fixes = list(dict.fromkeys(_DIAGNOSTIC_FIXES[stage] for stage in report.warnings))
    if report.fallbacks:
        fallback = " and ".join(FALLBACKS[feature] for feature in report.fallbacks)
        variables = " ".join(f"RINGRIFT_GPU_{name.upper()}=false" for name in report.fallbacks)
        fixes.append(f"a node uses {fallback}; to accept that, set {variables}")
    if fixes:
        errors = [*report.warnings.items(), *report.fallbacks.items()]
        cause = "; ".join(f"{stage}: {error}" for stage, error in errors)
        return warning(value, cause=cause, fix="; ".join(fixes))
    return ok(value)


def check_shared_memory(
    list_gpus: Callable[[], Sequence[str]] = list_visible_gpus,
    measure: Callable[[Path], int] = get_free_disk_bytes,
) -> Finding:
    """Check that NCCL can use /dev/shm, as it does between GPUs without peer-to-peer access."""
    if len(list_gpus()) < 2:
        return not_applicable("the machine has fewer than two NVIDIA GPUs")
    free = measure(SHARED_MEMORY)
    value = f"{format_size(free)} free in {SHARED_MEMORY}"
    if free < MIN_SHARED_MEMORY_BYTES:
        cause = "multi-GPU training may fail with less than 1 GB, and then uses one GPU"
        return warning(value, cause=cause, fix="start the container with --shm-size=1g")
    return ok(value)
