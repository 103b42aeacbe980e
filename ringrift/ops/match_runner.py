"""Run fixed-length matches for reproducible results.

Each match is split into single-core evaluation jobs. Their results are merged in opening order, so
the outcome does not depend on the number of cores.
"""

import itertools
import math
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import msgspec
import trio

from ringrift.base.clock import Clock
from ringrift.base.processes import PYTHON
from ringrift.node.worker.process import JobProcess, ProcessLimits
from ringrift.wire.job import (
    GAMES_UNIT,
    EvaluationDone,
    EvaluationJob,
    Failed,
    JobLine,
    Progress,
    Weights,
)

COMMAND = (*PYTHON, "-m", "ringrift.train.job")
LIMITS = ProcessLimits(silence_s=120.0, run_s=24 * 3600.0, grace_s=60.0)
_MIN_JOB_OPENINGS = 20


class MatchError(Exception):
    """A match cannot be played or saved."""


@dataclass(frozen=True, slots=True)
class MatchPlan:
    """A match between `candidate` and `opponent` over a number of `openings`.

    The candidate takes one seat and the opponent takes the rest. `reverse` swaps these roles.
    """

    config: str
    candidate: Weights
    opponent: Weights | str
    openings: int
    simulations: int
    seed: str
    judge: Weights | None = None
    reverse: bool = False
    undecided_openings: bool = True

    @property
    def opponent_name(self) -> str:
        """The opponent's hash, or its name if it is a baseline."""
        return self.opponent if isinstance(self.opponent, str) else self.opponent.sha256

    def split_into_jobs(
        self, played: Sequence[EvaluationDone] = (), cores: int = 1
    ) -> list[EvaluationJob]:
        """Return jobs for the openings that the sorted parts in `played` do not cover."""
        starts = [0, *(part.first_opening + len(part.blocks) for part in played)]
        ends = [*(part.first_opening for part in played), self.openings]
        gaps = [range(start, end) for start, end in zip(starts, ends, strict=True)]
        return [job for gap in gaps if gap for job in self._split_range(gap, cores)]

    def _split_range(self, openings: range, cores: int) -> list[EvaluationJob]:
        # Starting a process can take as long as 20 openings, so longer matches use larger jobs.
        rounds = math.ceil(math.sqrt(len(openings) / _MIN_JOB_OPENINGS / cores))
        count = max(1, min(rounds * cores, len(openings) // _MIN_JOB_OPENINGS))
        edges = [openings.start + len(openings) * i // count for i in range(count + 1)]
        return [
            EvaluationJob(
                config=self.config,
                run_id="0" * 32,
                candidate=self.candidate,
                opponent=self.opponent,
                openings=high - low,
                first_opening=low,
                simulations=self.simulations,
                seed=self.seed,
                judge=self.judge,
                reverse=self.reverse,
                undecided_openings=self.undecided_openings,
            )
            for low, high in itertools.pairwise(edges)
        ]


@dataclass(slots=True)
class MatchRunner:
    """Runner that plays matches in up to `cores` job processes.

    Attributes:
        on_progress: Called with (match index, games finished in this run).
        on_part: Called with (match index, result) for each job that finishes an opening. It may
            raise `MatchError`.
        stop_reason: Why the run ended early, if it did.
    """

    directory: Path
    cores: int
    clock: Clock
    on_progress: Callable[[int, int], object]
    on_part: Callable[[int, EvaluationDone], object]
    stop_reason: str | None = None
    _games: dict[tuple[int, int], int] = field(default_factory=dict[tuple[int, int], int])
    _running: list[JobProcess] = field(default_factory=list[JobProcess])

    async def play(self, matches: Sequence[Sequence[EvaluationJob]]) -> None:
        """Run each match's jobs in order, until all finish, one fails or `stop` is called."""
        pending = deque((index, job) for index, jobs in enumerate(matches) for job in jobs)

        async def work() -> None:
            while pending and self.stop_reason is None:
                try:
                    await self._run_job(*pending.popleft())
                except MatchError as error:
                    self.stop(str(error))

        async with trio.open_nursery() as nursery:
            for _ in range(min(self.cores, len(pending))):
                nursery.start_soon(work)

    def stop(self, reason: str) -> None:
        """Start no more jobs, and stop the running ones, which report their finished openings."""
        self.stop_reason = self.stop_reason or reason
        for process in self._running:
            process.stop()

    async def _run_job(self, plan_index: int, job: EvaluationJob) -> None:
        process = JobProcess(COMMAND, job, self.directory, LIMITS, self.clock)
        self._running.append(process)
        outcome = await process.run(
            self._on_job_started, partial(self._on_job_line, plan_index, job.first_opening)
        )
        self._running.remove(process)
        if isinstance(outcome, Failed):
            raise MatchError(outcome.reason)
        if isinstance(outcome.result, EvaluationDone):
            # A job that takes less than a second reports no progress of its own.
            games = len(outcome.result.blocks) * outcome.result.rotations
            self._count_games(plan_index, job.first_opening, games)
            self.on_part(plan_index, outcome.result)
        if outcome.partial:
            raise MatchError("A job was interrupted.")

    async def _on_job_started(self, pid: int) -> None:
        """Ignore the PID, which is not needed here."""

    async def _on_job_line(self, plan_index: int, first_opening: int, line: JobLine) -> None:
        if isinstance(line, Progress) and line.unit == GAMES_UNIT:
            self._count_games(plan_index, first_opening, line.done)

    def _count_games(self, plan_index: int, first_opening: int, games: int) -> None:
        self._games[plan_index, first_opening] = games
        total = sum(count for (index, _), count in self._games.items() if index == plan_index)
        self.on_progress(plan_index, total)


def merge_results(parts: Sequence[EvaluationDone]) -> EvaluationDone:
    """Merge parts of a match in opening order. The merged `seconds` is their sum."""
    parts = sorted(parts, key=lambda part: part.first_opening)
    openings = tuple(key for part in parts for key in part.openings)
    finals = tuple(games for part in parts for games in part.finals)
    return msgspec.structs.replace(
        parts[0],
        blocks=tuple(wins for part in parts for wins in part.blocks),
        openings=openings,
        finals=finals,
        distinct_openings=len(set(openings)),
        distinct_games=len({final for games in finals for final in games}),
        seconds=sum(part.seconds for part in parts),
        unbalanced_openings=sum(part.unbalanced_openings for part in parts),
    )
