"""Check that this machine computes the known answers, on its CPU and on each of its GPUs."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import trio

from ringrift.node.worker import inference_server
from ringrift.node.worker.check_job import run_stages, with_variables
from ringrift.node.worker.devices import GpuAllocator
from ringrift.node.worker.forkserver import SPAWN_COMMAND
from ringrift.node.worker.gpu_check import check_gpus
from ringrift.settings.schema import Settings
from ringrift.wire.check import REQUIRED_STAGES, Cause, Stage
from ringrift.wire.work_kinds import Kind

DIRECTORY: Final = "check"
"""The jobs' directory. Its parent holds the sockets of the fork server and inference servers."""
_GPU_STAGES: Final[tuple[Stage, ...]] = (*REQUIRED_STAGES, "server")
_STAGES_BY_KIND: Final[dict[Kind, Stage]] = {
    "selfplay": "selfplay",
    "evaluation": "match",
    "training": "training_job",
}


@dataclass(frozen=True, slots=True)
class CheckFailure:
    """A stage that did not pass."""

    error: str
    cause: Cause


def list_stages(kinds: Collection[Kind]) -> list[Stage]:
    """Return the CPU stages that cover some kinds of work."""
    return ["rules", "network", *(it for kind, it in _STAGES_BY_KIND.items() if kind in kinds)]


async def check_answers(
    command: Sequence[str],
    stages: Sequence[Stage],
    work: Path,
    gpus: Sequence[str],
    accepts_mismatch: bool = False,
) -> CheckFailure | None:
    """Run `stages` on the CPU, then compare each GPU with the CPU. Return the worst failure.

    Args:
        command: The command that starts a job process.
        stages: The stages with stored answers.
        work: The directory that holds `DIRECTORY` and the inference servers' sockets.
        gpus: The GPUs in use.
        accepts_mismatch: Continue after a wrong answer, so that it cannot hide a crash.
    """
    runs = [("", stages), *((gpu, _GPU_STAGES) for gpu in gpus)]
    failures: dict[Cause, CheckFailure] = {}
    while runs:
        gpu, its_stages = runs.pop(0)
        results = await run_stages(command, its_stages, work / DIRECTORY, gpu)
        last = results[-1]
        if not last.error:
            continue
        where = f"on GPU {gpu}, " if gpu else ""
        failure = CheckFailure(f"{where}stage {last.stage} failed: {last.error}", last.cause)
        if failure.cause == "wrong_answer":
            if not accepts_mismatch:
                return failure
            if remaining := its_stages[len(results) :]:
                runs.append((gpu, remaining))
        # A GPU that is full must not hide a wrong answer from the next one.
        failures.setdefault(failure.cause, failure)
    return failures.get("crash") or failures.get("wrong_answer") or failures.get("gpu_busy")


async def check_without_node(
    settings: Settings, variables: Mapping[str, str], work: Path, gpus: Sequence[str]
) -> CheckFailure | None:
    """Run every stage as a node with these settings would, but with its own inference servers.

    Args:
        settings: The node's settings.
        variables: Additional environment variables for all processes.
        work: An empty directory.
        gpus: The GPUs to check.
    """
    (work / DIRECTORY).mkdir()
    command = with_variables(settings.worker.command or SPAWN_COMMAND, variables)
    devices = GpuAllocator(gpus, settings=settings.gpu)
    accepts_mismatch = settings.worker.wrong_answers == "warn"
    if devices.awaits_self_test:  # It finds the features that the servers must not use.
        devices.apply_self_test(
            await check_gpus(
                gpus, devices.disabled_features, command, accepts_mismatch=accepts_mismatch
            )
        )

    server = with_variables(inference_server.COMMAND, variables)
    failure = None
    async with trio.open_nursery() as nursery:
        for gpu in gpus:  # If a server crashes, the stage `server` fails.
            nursery.start_soon(inference_server.serve_alone, work, gpu, server, devices)
        stages: list[Stage] = [*list_stages(settings.worker.kinds), "variants"]
        failure = await check_answers(command, stages, work, gpus, accepts_mismatch)
        nursery.cancel_scope.cancel()
    return failure
