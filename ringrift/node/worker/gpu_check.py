"""Run the GPU self-test: the stages of the check that decide which GPUs and features to use."""

from collections.abc import Callable, Collection, Sequence
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

import trio

from ringrift.node.runtime.gpu_features import GpuCheckReport, is_inoperable, summarize_results
from ringrift.node.worker.check_job import run_stages, with_variables
from ringrift.node.worker.forkserver import SPAWN_COMMAND
from ringrift.train.base.gpus import build_rank_environment
from ringrift.wire.check import DIAGNOSTIC_STAGES, REQUIRED_STAGES, Stage, StageResult
from ringrift.wire.job import GpuFeature

OnResult = Callable[[str, StageResult], object]
"""Receives a stage's GPU, which is empty for the CPU, and its result."""


async def check_gpus(
    gpus: Sequence[str],
    disabled: Collection[GpuFeature] = (),
    command: Sequence[str] = SPAWN_COMMAND,
    *,
    diagnose: bool = False,
    accepts_mismatch: bool = False,
    on_result: OnResult = lambda _gpu, _result: None,
) -> GpuCheckReport:
    """Test each GPU, and then all usable GPUs together.

    `disabled` features are not tested. `diagnose` adds the diagnostic stages, and continues on
    an unusable GPU if it can compute at all. With `accepts_mismatch`, a GPU stays usable despite a
    wrong answer. `on_result` is called as each stage finishes.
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
    summarize = partial(summarize_results, results, accepts_mismatch=accepts_mismatch)

    def is_finished(gpu: str) -> bool:
        if len(results[gpu]) == len(stages):
            return True
        return is_inoperable(results[gpu]) if diagnose else gpu in summarize().unusable

    async def check(gpu: str, folder: Path) -> None:
        done = results[gpu]
        while not is_finished(gpu):
            report = partial(on_result, gpu)
            done += await run_stages(command, stages[len(done) :], folder, gpu, report)

    with TemporaryDirectory(prefix="ringrift-gpu-check-") as folder:
        async with trio.open_nursery() as nursery:
            for gpu in gpus:
                nursery.start_soon(check, gpu, Path(folder))
    unusable = summarize().unusable
    group = [gpu for gpu in gpus if gpu not in unusable and not gpu.startswith("MIG-")]
    if len(group) > 1 and "multi_gpu" not in disabled:
        results[group[0]].append(await _check_group(command, group))
        on_result(group[0], results[group[0]][-1])
    return summarize()


async def _check_group(command: Sequence[str], gpus: Sequence[str]) -> StageResult:
    """Run one rank per GPU. The first failure stops the others, which would wait for it."""
    failures: list[StageResult] = []

    async def run_rank(rank: int, folder: Path, scope: trio.CancelScope) -> None:
        ranked = with_variables(command, build_rank_environment(gpus, rank, folder))
        [result] = await run_stages(ranked, ["multi_gpu"], folder, None)
        if result.error:
            failures.append(result)
            scope.cancel()

    with TemporaryDirectory(prefix="ringrift-gpu-check-") as folder:
        async with trio.open_nursery() as nursery:
            for rank in range(len(gpus)):
                nursery.start_soon(run_rank, rank, Path(folder), nursery.cancel_scope)
    return failures[0] if failures else StageResult("multi_gpu")
