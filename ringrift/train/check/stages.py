"""Run the stages of a `CheckJob`, and report one `StageResult` for each."""

import traceback
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

import torch

from ringrift.train.base.context import JobContext
from ringrift.train.base.cuda import enable_tf32, is_out_of_memory
from ringrift.train.base.gpus import is_gpu_full
from ringrift.train.check import gpu
from ringrift.train.check.answers import MismatchError, compare_answers, read_answers
from ringrift.train.check.cases import Case, list_cases
from ringrift.train.check.hex_speed import time_hex_convolutions
from ringrift.train.check.throughput import measure_stage
from ringrift.train.check.workloads import RunJob, Workloads
from ringrift.wire.check import STORED_STAGES, THROUGHPUT_STAGES, Cause, Stage, StageResult
from ringrift.wire.job import CheckJob, CheckWorkload, Finished, JobSpec, Progress


def run_check(job: CheckJob, context: JobContext, run_job: RunJob) -> Finished:
    """Run stages until one fails, because a CUDA error can leave the device unusable."""
    torch.set_num_threads(job.threads)
    for done, stage in enumerate(job.stages):
        if context.stopping():
            return Finished(result=None, partial=True)
        context.emit(Progress(done, len(job.stages), "stages", None))
        result = run_stage(
            stage,
            run_job,
            bfloat16="bfloat16" in job.stages,
            report=context.emit,
            workload=job.workload or None,
            worker_jobs=job.worker_jobs or None,
        )
        context.emit(result)
        if result.error:
            break
    return Finished(result=None)


def run_stage(
    stage: Stage,
    run_job: RunJob,
    *,
    bfloat16: bool = False,
    report: Callable[[Progress], None] = lambda _: None,
    workload: CheckWorkload | None = None,
    worker_jobs: Mapping[str, JobSpec] | None = None,
) -> StageResult:
    """Run one stage.

    `bfloat16` is whether the `speed` stage may use that precision. `THROUGHPUT_STAGES` need a
    `workload`, and the stage `variants` needs `worker_jobs`.
    """
    enable_tf32()
    try:
        if stage in THROUGHPUT_STAGES:
            if workload is None:
                raise ValueError(f"the stage {stage} needs a workload")
            return measure_stage(stage, workload.selfplay, workload.preset, run_job)
        if stage not in STORED_STAGES and not torch.cuda.is_available():
            torch.cuda.init()  # Unlike `is_available`, this raises PyTorch's reason.
        if stage == "speed":
            return StageResult(stage, flops=gpu.measure_flops(bfloat16=bfloat16))
        if stage == "hex_speed":
            return StageResult(stage, seconds=time_hex_convolutions())
        if stage == "variants":
            if worker_jobs is None:
                raise ValueError(f"the stage {stage} needs the worker's jobs")
            _check_cases(list(list_cases(worker_jobs)), run_job, report)
        elif stage in STORED_STAGES:
            with TemporaryDirectory(prefix="ringrift-", dir=Path.cwd()) as directory:
                answers = Workloads(run_job, Path(directory)).compute(stage)
            compare_answers(answers, read_answers()[stage].answers)
        else:
            gpu.CHECKS[stage]()
    except Exception as error:  # noqa: BLE001  # any failure is the stage's result
        traceback.print_exc()
        message = next(iter(str(error).strip().splitlines()), "")
        if not isinstance(error, ValueError) or not message:
            message = f"{type(error).__name__}: {message}"
        return StageResult(stage, message, cause=_classify(error))
    return StageResult(stage)


def _check_cases(
    cases: Sequence[Case], run_job: RunJob, report: Callable[[Progress], None]
) -> None:
    """Run every case, so that an accepted mismatch cannot hide a crash in a later case."""
    recordings = read_answers()
    errors: list[str] = []
    for done, case in enumerate(cases):
        report(Progress(done, len(cases), "cases", None))
        stored = recordings[case.name]
        with TemporaryDirectory(prefix="ringrift-", dir=Path.cwd()) as directory:
            answers = case.compute(run_job, Path(directory), stored.seed)
        try:
            compare_answers(answers, stored.answers)
        except MismatchError as error:
            errors.append(f"{case.name}: {error}")
    if errors:
        raise MismatchError(f"{errors[0]} ({len(errors)} of {len(cases)} cases failed)")


def _classify(error: Exception) -> Cause:
    if isinstance(error, MismatchError):
        return "wrong_answer"
    is_full = is_gpu_full(error) or (isinstance(error, RuntimeError) and is_out_of_memory(error))
    # PyTorch has no exception type for a GPU that another process holds exclusively.
    return "gpu_busy" if is_full or "busy or unavailable" in str(error) else "crash"
