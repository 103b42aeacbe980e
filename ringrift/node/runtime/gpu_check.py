"""Run the GPU self-test (`train.gpu_check`).

The stages run in subprocesses, so a crash or hang fails only the current stage.
"""

import os
import subprocess
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory, TemporaryFile
from typing import Final

import msgspec
import trio

from ringrift.base.processes import PYTHON, existing_cwd
from ringrift.node.runtime.gpu_features import GpuCheckReport, summarize_results
from ringrift.node.runtime.reporting import signal_name
from ringrift.train.base.gpus import VISIBLE_DEVICES_VARIABLE, build_rank_environment
from ringrift.wire.decoding import json_decoder
from ringrift.wire.gpu_check import DIAGNOSTIC_STAGES, REQUIRED_STAGES, Stage, StageResult
from ringrift.wire.job import GpuFeature
from ringrift.wire.redaction import REDACTOR

COMMAND: Final = (*PYTHON, "-m", "ringrift.train.gpu_check")
STAGE_TIMEOUT_S: Final = 180.0
"""Long enough to import PyTorch and initialize the driver on a busy machine with a slow disk."""
_MAX_ERROR_CHARS: Final = 200


async def check_gpus(
    gpus: Sequence[str],
    disabled: Collection[GpuFeature] = (),
    command: Sequence[str] = COMMAND,
    *,
    diagnose: bool = False,
) -> GpuCheckReport:
    """Test each GPU, and then all usable GPUs together.

    `disabled` features are not tested. `diagnose` adds the diagnostic stages.
    """
    optional: tuple[Stage, ...] = ("bfloat16", "graphs", "speed")
    stages: list[Stage] = [
        *REQUIRED_STAGES,
        *(stage for stage in optional if stage not in disabled),
    ]
    if diagnose:
        stages += DIAGNOSTIC_STAGES
        if "graphs" in disabled:
            stages.remove("graph_memory")
    results: dict[str, list[StageResult]] = {gpu: [] for gpu in gpus}

    async def check(gpu: str) -> None:
        done = results[gpu]
        while len(done) < len(stages) and gpu not in summarize_results(results).unusable:
            done += await _run_stages(command, stages[len(done) :], {VISIBLE_DEVICES_VARIABLE: gpu})

    async with trio.open_nursery() as nursery:
        for gpu in gpus:
            nursery.start_soon(check, gpu)
    unusable = summarize_results(results).unusable
    group = [gpu for gpu in gpus if gpu not in unusable and not gpu.startswith("MIG-")]
    if len(group) > 1 and "multi_gpu" not in disabled:
        results[group[0]].append(await _check_group(command, group))
    return summarize_results(results)


async def _check_group(command: Sequence[str], gpus: Sequence[str]) -> StageResult:
    """Run one rank per GPU. The first failure stops the others, which would wait for it."""
    failures: list[StageResult] = []

    async def run_rank(rank: int, folder: Path, scope: trio.CancelScope) -> None:
        variables = build_rank_environment(gpus, rank, folder)
        [result] = await _run_stages(command, ["multi_gpu"], variables)
        if result.error:
            failures.append(result)
            scope.cancel()

    with TemporaryDirectory(prefix="ringrift-gpu-check-") as folder:
        async with trio.open_nursery() as nursery:
            for rank in range(len(gpus)):
                nursery.start_soon(run_rank, rank, Path(folder), nursery.cancel_scope)
    return failures[0] if failures else StageResult("multi_gpu")


async def _run_stages(
    command: Sequence[str], stages: Sequence[Stage], variables: Mapping[str, str]
) -> list[StageResult]:
    """Run stages in one process, and return their results up to the first failure."""
    with TemporaryFile() as stderr:
        process = await trio.lowlevel.open_process(
            [*command, *stages],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=stderr,
            cwd=existing_cwd(),
            env={**os.environ, **variables},
            process_group=0,
        )
        assert process.stdin is not None and process.stdout is not None
        output = b""
        try:
            with trio.move_on_after(STAGE_TIMEOUT_S) as timeout:
                async for data in process.stdout:
                    output += data
                    timeout.relative_deadline = STAGE_TIMEOUT_S
                await process.wait()
        finally:
            with trio.CancelScope(shield=True):
                process.kill()
                await process.stdin.aclose()
                await process.stdout.aclose()
                with trio.move_on_after(5):  # A process that is stuck in the driver may never exit.
                    await process.wait()
        stderr.seek(max(0, stderr.seek(0, os.SEEK_END) - 4096))
        last_line = (stderr.read().decode(errors="replace").strip().splitlines() or [""])[-1]
    results = [json_decoder(StageResult).decode(line) for line in output.splitlines()]
    if len(results) < len(stages) and not any(result.error for result in results):
        code = process.returncode or 0
        cause = f"killed by {signal_name(-code)}" if code < 0 else f"exit code {code}"
        if timeout.cancelled_caught:
            cause = f"timed out after {STAGE_TIMEOUT_S:g} s"
        results.append(StageResult(stages[len(results)], f"{cause}: {last_line}".rstrip(": ")))
    return [
        msgspec.structs.replace(result, error=REDACTOR.redact(result.error)[:_MAX_ERROR_CHARS])
        for result in results
    ]
