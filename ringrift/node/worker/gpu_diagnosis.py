"""Run every stage of `ringrift doctor gpu`: the self-test, then self-play and inference servers."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

import trio
from msgspec.structs import replace

from ringrift.cluster.pipeline.cluster.tracks import DEFAULT_GPU_PRESET
from ringrift.cluster.pipeline.selfplay.selfplay_jobs import build_selfplay_item
from ringrift.cluster.state.work import SelfplayWork
from ringrift.engine.board_sizes import is_large_board
from ringrift.node.data.blobs import BlobStore
from ringrift.node.runtime.gpu_features import is_inoperable
from ringrift.node.worker import inference_server
from ringrift.node.worker.check_job import run_stages, with_variables
from ringrift.node.worker.devices import GpuAllocator
from ringrift.node.worker.forkserver import SPAWN_COMMAND
from ringrift.node.worker.gpu_check import OnResult, check_gpus
from ringrift.node.worker.kinds.base import BuildContext
from ringrift.node.worker.kinds.selfplay import SelfplayHandler
from ringrift.settings.schema import PipelineSettings, Settings
from ringrift.wire.check import Stage, StageResult
from ringrift.wire.job import CheckWorkload, Preset, SelfplayJob
from ringrift.wire.presets import GPU_ONLY_PRESETS

SMALL_BOARD_GAMES = 48
LARGE_BOARD_GAMES = 6
"""Either takes 5 to 20 CPU seconds."""
_RUN_ID: Final = "0" * 32
_SERVER_EXIT_TIMEOUT_S = 1.0
"""A client notices a crash before the server's last words have been read."""


class Diagnosis(NamedTuple):
    """The stages' results, on the CPU and by GPU, and the workload that they measured."""

    workload: CheckWorkload
    cpu: StageResult
    gpus: Mapping[str, Sequence[StageResult]]


def build_sample_job(config: str, pipeline: PipelineSettings, directory: Path) -> SelfplayJob:
    """Return a short self-play job with a node's settings, which writes only to `directory`."""
    work = build_selfplay_item(config, pipeline).payload
    assert isinstance(work, SelfplayWork), work
    context = BuildContext(
        config=config,
        run_id=_RUN_ID,
        blobs=BlobStore(directory),
        out_dir=directory,
        cache_root=directory,
        threads=1,
    )
    return replace(
        SelfplayHandler().build_job(work, context),
        games=LARGE_BOARD_GAMES if is_large_board(config) else SMALL_BOARD_GAMES,
        carry=None,
        ongoing=False,
        reloadable=False,
        recent_games_dir=None,
    )


def _choose_gpu_preset(pipeline: PipelineSettings) -> Preset:
    if pipeline.network and pipeline.network in GPU_ONLY_PRESETS:
        return pipeline.network
    return pipeline.gpu_network or DEFAULT_GPU_PRESET


async def diagnose_gpus(
    settings: Settings, variables: Mapping[str, str], gpus: Sequence[str], on_result: OnResult
) -> Diagnosis:
    """Run all stages, whichever of them fail, unless a GPU cannot compute at all.

    Args:
        settings: The node's settings. Self-play uses their first game configuration.
        variables: Additional environment variables for all processes.
        gpus: The GPUs to check.
        on_result: Called as each stage finishes.
    """
    command = with_variables(SPAWN_COMMAND, variables)
    devices = GpuAllocator(gpus, settings=settings.gpu)
    results: dict[str, list[StageResult]] = {gpu: [] for gpu in gpus}

    def record(gpu: str, result: StageResult) -> None:
        results[gpu].append(result)
        on_result(gpu, result)

    # The servers must not use the features that fail here.
    devices.apply_self_test(
        await check_gpus(gpus, devices.disabled_features, command, diagnose=True, on_result=record)
    )
    with TemporaryDirectory(prefix="ringrift-check-") as work:
        directory = Path(work, "job")
        directory.mkdir()
        pipeline = settings.pipeline
        job = build_sample_job(pipeline.configs[0], pipeline, directory)
        workload = CheckWorkload(job, _choose_gpu_preset(pipeline))
        [cpu] = await run_stages(command, ["cpu_selfplay"], directory, "", workload=workload)
        on_result("", cpu)
        has_client_cost = False
        # One stage runs at a time, so that they do not slow each other.
        for gpu in gpus:
            if is_inoperable(results[gpu]):
                continue
            stages: list[Stage] = ["server", "server_speed"]
            if not has_client_cost:
                stages.append("gpu_selfplay")
            for stage in stages:
                record(gpu, await _run_with_server(stage, workload, gpu, devices, variables))
            has_client_cost = has_client_cost or not results[gpu][-1].error
    return Diagnosis(workload, cpu, results)


async def _run_with_server(
    stage: Stage,
    workload: CheckWorkload,
    gpu: str,
    devices: GpuAllocator,
    variables: Mapping[str, str],
) -> StageResult:
    """Run a stage with its own inference server. If the server crashes, report its reason."""
    directory = Path(workload.selfplay.out_dir)
    results: list[StageResult] = []
    crashes: list[str] = []
    has_crashed = trio.Event()

    async def serve() -> None:
        server = with_variables(inference_server.COMMAND, variables)
        crashes.append(await inference_server.serve_alone(directory.parent, gpu, server, devices))
        has_crashed.set()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(serve)
        command = with_variables(SPAWN_COMMAND, variables)
        results += await run_stages(command, [stage], directory, gpu, workload=workload)
        if results[0].error:
            with trio.move_on_after(_SERVER_EXIT_TIMEOUT_S):
                await has_crashed.wait()
        nursery.cancel_scope.cancel()
    if crashes:
        return StageResult(stage, f"the inference server crashed: {crashes[0]}")
    return results[0]
