"""Run the jobs of several matches in parallel processes."""

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import trio
from msgspec.structs import replace

from ringrift.base.clock import Clock
from ringrift.base.processes import PYTHON
from ringrift.node.worker.process import JobProcess, ProcessLimits
from ringrift.wire.decoding import json_decoder
from ringrift.wire.job import GAMES_UNIT, EvaluationDone, EvaluationJob, Failed, JobLine, Progress
from ringrift.wire.match_details import MatchDetails

COMMAND = (*PYTHON, "-m", "ringrift.train.job")
LIMITS = ProcessLimits(silence_s=120.0, run_s=24 * 3600.0, grace_s=60.0)


class MatchError(Exception):
    """A match cannot be played or saved."""


@dataclass(slots=True)
class MatchRunner:
    """Runner that plays matches in up to `cores` job processes.

    Attributes:
        on_progress: Called with (match index, games finished in this run).
        on_part: Called with (match index, result, details) for each job that finishes an opening.
            It may raise `MatchError`.
        stop_reason: Why the run ended early, if it did.
    """

    directory: Path
    cores: int
    clock: Clock
    on_progress: Callable[[int, int], object]
    on_part: Callable[[int, EvaluationDone, MatchDetails], object]
    stop_reason: str | None = None
    _games: dict[tuple[int, int], int] = field(default_factory=dict[tuple[int, int], int])
    _running: dict[JobProcess, int] = field(default_factory=dict[JobProcess, int])
    _decided: set[int] = field(default_factory=set[int])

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

    def end_match(self, plan_index: int) -> None:
        """Discard the remaining jobs of one match."""
        self._decided.add(plan_index)
        for process, index in self._running.items():
            if index == plan_index:
                process.stop()

    async def _run_job(self, plan_index: int, job: EvaluationJob) -> None:
        if plan_index in self._decided:
            return
        details = self.directory / f"details-{plan_index}-{job.first_opening}.json"
        job = replace(job, details_path=str(details))
        process = JobProcess(COMMAND, job, self.directory, LIMITS, self.clock)
        self._running[process] = plan_index
        outcome = await process.run(
            self._on_job_started, partial(self._on_job_line, plan_index, job.first_opening)
        )
        del self._running[process]
        if plan_index in self._decided:
            return
        if isinstance(outcome, Failed):
            raise MatchError(outcome.reason)
        if isinstance(outcome.result, EvaluationDone):
            # A job that takes less than a second reports no progress of its own.
            games = len(outcome.result.blocks) * outcome.result.rotations
            self._count_games(plan_index, job.first_opening, games)
            content = details.read_bytes()
            details.unlink()
            self.on_part(plan_index, outcome.result, json_decoder(MatchDetails).decode(content))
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
