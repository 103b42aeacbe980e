"""Run fixed-length matches for reproducible results.

Each match is split into single-core evaluation jobs. Their results are merged in opening order, so
the outcome does not depend on the number of cores.
"""

import itertools
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import msgspec
import trio

from ringrift.base.processes import PYTHON
from ringrift.node.runtime.clock import Clock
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
_OPENINGS_PER_JOB = 20  # the minimum size of an evaluation job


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

    def split_into_jobs(self) -> list[EvaluationJob]:
        """Split the match into jobs of about `_OPENINGS_PER_JOB` openings."""
        count = max(1, self.openings // _OPENINGS_PER_JOB)
        edges = [self.openings * i // count for i in range(count + 1)]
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
            )
            for low, high in itertools.pairwise(edges)
        ]


@dataclass(slots=True)
class MatchRunner:
    """Runner that plays matches in up to `cores` job processes.

    Attributes:
        on_progress: Called with (plan index, games finished).
        on_result: Called with (plan index, result) when a match finishes.
    """

    directory: Path
    cores: int
    clock: Clock
    on_progress: Callable[[int, int], object]
    on_result: Callable[[int, EvaluationDone], object]
    _games: dict[tuple[int, int], int] = field(default_factory=dict[tuple[int, int], int])

    async def play(self, plans: Sequence[MatchPlan]) -> None:
        """Play the matches in order. Raise MatchError if a job fails."""
        results: list[dict[int, EvaluationDone]] = [{} for _ in plans]
        pending = [
            (plan_index, job_index, job)
            for plan_index, plan in enumerate(plans)
            for job_index, job in enumerate(plan.split_into_jobs())
        ][::-1]

        async def work() -> None:
            while pending:
                plan_index, job_index, job = pending.pop()
                parts = results[plan_index]
                parts[job_index] = await self._run_job(plan_index, job_index, job)
                if len(parts) == len(plans[plan_index].split_into_jobs()):
                    self.on_result(
                        plan_index, merge_results([parts[job_index] for job_index in sorted(parts)])
                    )

        async with trio.open_nursery() as nursery:
            for _ in range(self.cores):
                nursery.start_soon(work)

    async def _run_job(self, plan_index: int, job_index: int, job: EvaluationJob) -> EvaluationDone:
        self.directory.mkdir(parents=True, exist_ok=True)
        process = JobProcess(COMMAND, job, self.directory, LIMITS, self.clock)
        outcome = await process.run(
            self._on_job_started, partial(self._on_job_line, plan_index, job_index)
        )
        if isinstance(outcome, Failed):
            raise MatchError(outcome.reason)
        if outcome.partial or not isinstance(outcome.result, EvaluationDone):
            raise MatchError("The match was interrupted. Run it again.")
        return outcome.result

    async def _on_job_started(self, pid: int) -> None:
        """Ignore the PID, which is not needed here."""

    async def _on_job_line(self, plan_index: int, job_index: int, line: JobLine) -> None:
        if isinstance(line, Progress) and line.unit == GAMES_UNIT:
            self._games[plan_index, job_index] = line.done
            self.on_progress(
                plan_index, sum(n for (m, _), n in self._games.items() if m == plan_index)
            )


def merge_results(parts: Sequence[EvaluationDone]) -> EvaluationDone:
    """Merge consecutive parts of a match. The merged `seconds` is the sum over all parts."""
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
    )
