"""Run stages of the known-answer check in a job process, so that a crash fails only one stage."""

import math
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from ringrift.base.clock import AwakeClock
from ringrift.node.worker.check_work import build_worker_jobs
from ringrift.node.worker.process import JobProcess, ProcessLimits
from ringrift.wire.check import Stage, StageResult
from ringrift.wire.job import CheckJob, CheckWorkload, Failed, JobLine
from ringrift.wire.redaction import REDACTOR

STAGE_TIMEOUT_S = 180.0
"""Long enough to import PyTorch and initialize the driver from a slow disk.

As for any job, time spent waiting for a CPU does not count, and compilation may take longer.
"""
_STOP_GRACE_S: Final = 1.0
_MAX_ERROR_CHARS: Final = 200


def with_variables(command: Sequence[str], variables: Mapping[str, str]) -> tuple[str, ...]:
    """Return a command line that runs with additional environment variables."""
    assignments = [f"{name}={value}" for name, value in variables.items()]
    return ("env", *assignments, *command) if assignments else tuple(command)


async def run_stages(
    command: Sequence[str],
    stages: Sequence[Stage],
    directory: Path,
    gpus: str | None,
    on_result: Callable[[StageResult], object] = lambda _: None,
    workload: CheckWorkload | UnsetType = UNSET,
) -> list[StageResult]:
    """Run stages in one process, and return their results up to the first failure.

    Args:
        command: The command that starts a job process.
        stages: The stages, in order.
        directory: The job's working directory.
        gpus: The job's `CUDA_VISIBLE_DEVICES`, or None to inherit it.
        on_result: Called as each stage finishes.
        workload: What `THROUGHPUT_STAGES` measure.
    """
    results: list[StageResult] = []

    def record(result: StageResult) -> None:
        results.append(replace(result, error=REDACTOR.redact(result.error)[:_MAX_ERROR_CHARS]))
        on_result(results[-1])

    async def on_start(_pid: int) -> None:
        return

    async def on_line(line: JobLine) -> None:
        if isinstance(line, StageResult):
            record(line)

    limits = ProcessLimits(STAGE_TIMEOUT_S, math.inf, _STOP_GRACE_S, stall_s=STAGE_TIMEOUT_S)
    worker_jobs = build_worker_jobs() if "variants" in stages else UNSET
    job = CheckJob(tuple(stages), workload=workload, worker_jobs=worker_jobs)
    process = JobProcess(command, job, directory, limits, AwakeClock())
    try:
        ending = await process.run(on_start, on_line, gpus)
    except OSError as error:
        ending = Failed(f"cannot start the job: {error}")
    if len(results) < len(stages) and not any(result.error for result in results):
        cause = ending.reason if isinstance(ending, Failed) else "the job ended without a result"
        record(StageResult(stages[len(results)], cause))
    return results
