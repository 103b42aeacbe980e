"""Factories for journal events and learning runs."""

import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from msgspec import structs

from ringrift.base.clock import WorkingClock
from ringrift.cluster.state.state import ClusterState
from ringrift.ops.learn.directory import Limits, RunDirectory
from ringrift.ops.learn.legacy.events import (
    CpuTimeUsed,
    Event,
    MatchPlayed,
    Settings,
    ShardAdded,
    TrainingFinished,
)
from ringrift.ops.learn.legacy.progress import Progress
from ringrift.ops.learn.prepare import RunRequest, prepare_run
from ringrift.ops.learn.runner import Runner
from tests.support.paths import FAKE_JOB

SETTINGS = Settings(config="hex8_2p", seed=7)


def sha(number: int) -> str:
    return f"{number:064x}"


def shard_added(number: int, *, run: int = 1, games: int = 32, full_rows: int = 500) -> ShardAdded:
    """Return the event for a run's shard with the 0-based index `number`."""
    return ShardAdded(
        sha256=sha(1000 * run + number),
        bytes=1,
        run_id=f"{run:032x}",
        first_game=number * games,
        games=games,
        decisions=games * 60,
        full_rows=full_rows,
        steps=games * 160,
        generator=None,
        at_s=float(number),
    )


def training_finished(number: int, *, seen_rows: int = 0, at_s: float = 0.0) -> TrainingFinished:
    return TrainingFinished(
        sha256=sha(number),
        state_sha256=None,
        parent=sha(number - 1) if number > 1 else None,
        seen_rows=seen_rows,
        rows=1000,
        rows_drawn=4000,
        reuse=4.0,
        policy_loss=2.0,
        value_loss=0.6,
        holdout_policy_loss=None,
        holdout_value_loss=None,
        seconds=3.0,
        at_s=at_s,
    )


def match_played(
    number: int, opponent: str, blocks: list[int], *, first: int = 0, rotations: int = 2
) -> MatchPlayed:
    return MatchPlayed(
        candidate=sha(number),
        opponent=opponent,
        first_opening=first,
        blocks=tuple(blocks),
        rotations=rotations,
        openings=tuple(f"{number:08x}{first + n:08x}" for n in range(len(blocks))),
        finals=tuple(
            tuple(f"{number:08x}{rotations * (first + n) + seat:08x}" for seat in range(rotations))
            for n in range(len(blocks))
        ),
        simulations=32,
        seconds=1.0,
        at_s=0.0,
    )


def cpu_time_used(stage: str, core_seconds: float, at_s: float = 0.0) -> CpuTimeUsed:
    return CpuTimeUsed(stage=stage, core_seconds=core_seconds, at_s=at_s)  # pyright: ignore[reportArgumentType]


def make_progress(*events: Event, settings: Settings = SETTINGS) -> Progress:
    progress = Progress(settings)
    for event in events:
        progress.apply(event)
    return progress


def make_request(**changes) -> RunRequest:
    return replace(RunRequest("hex8_2p", 1, None, {}, {}), **changes)


def make_runner(
    path: Path,
    behavior: str = "good",
    *,
    once: bool = False,
    pace_s: float = 0.01,
    limits: Limits = Limits(),  # noqa: B008 - frozen
    until: Callable[[ClusterState], object] = lambda state: False,
    request: RunRequest | None = None,
) -> Runner:
    """Return a run with two slots and fake jobs, which stops once `until` holds."""
    directory = RunDirectory(path)
    record, settings = prepare_run(directory, request or make_request())
    command = (sys.executable, str(FAKE_JOB), behavior, str(pace_s))
    worker = structs.replace(settings.worker, slots=2, command=command)

    async def on_poll(node) -> None:
        if until(node.context.state()):
            runner.stop()

    settings = structs.replace(settings, worker=worker)
    runner = Runner(directory, record, settings, limits, once, WorkingClock(), on_poll)
    return runner
