"""Match jobs that run inside the test process and play no games."""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import msgspec
import pytest
import trio

from ringrift.base.config_names import count_players
from ringrift.wire.job import EvaluationDone, EvaluationJob, Failed, Finished
from ringrift.wire.match_details import GameEnding, MatchDetails, MoveTimes


@dataclass
class FakeMatches:
    """The jobs of a test's matches. Each takes one scheduler step per opening.

    Attributes:
        wins: Returns whether the player in the single seat wins a job's games.
        fails: Returns whether a job fails after half of its openings.
        jobs: The started jobs.
        played: The number of openings in all results.
        peak: The largest number of concurrent jobs.
    """

    wins: Callable[[EvaluationJob], bool] = lambda job: True
    fails: Callable[[EvaluationJob], bool] = lambda job: False
    jobs: list[EvaluationJob] = field(default_factory=list)
    played: int = 0
    running: int = 0
    peak: int = 0

    def install(self, monkeypatch: pytest.MonkeyPatch) -> FakeMatches:
        monkeypatch.setattr("ringrift.ops.matches.runner.JobProcess", partial(_Process, self))
        return self


class _Process:
    def __init__(self, matches: FakeMatches, command: object, job: EvaluationJob, *_) -> None:
        self._matches = matches
        self._job = job
        self._is_stopped = False

    def stop(self) -> None:
        self._is_stopped = True

    async def run(self, *_) -> Finished | Failed:
        matches = self._matches
        job = self._job
        matches.jobs.append(job)
        matches.running += 1
        matches.peak = max(matches.peak, matches.running)
        fails = matches.fails(job)
        count = 0
        while count < job.openings // (1 + fails) and not self._is_stopped:
            await trio.lowlevel.checkpoint()
            count += 1
        matches.running -= 1
        if fails:
            return Failed("simulated failure")
        matches.played += count
        return Finished(_build_result(job, count, matches.wins(job)), partial=count < job.openings)


def _build_result(job: EvaluationJob, count: int, wins: bool) -> EvaluationDone:
    """Also write the details, in which a move takes the candidate 2 ms and the opponent 5 ms."""
    seats = count_players(job.config)
    openings = range(job.first_opening, job.first_opening + count)
    finals = tuple(tuple(f"{seat:08x}{it:08x}" for seat in range(seats)) for it in openings)
    block = tuple(GameEnding((seat + (not wins)) % seats + 1, "territory") for seat in range(seats))
    games = [game for each in finals for game in each if job.record_games]
    records = tuple(msgspec.Raw(msgspec.json.encode({"id": game})) for game in games)
    details = MatchDetails((block,) * count, MoveTimes(1000, 2), MoveTimes(1000, 5), records)
    Path(job.details_path).write_bytes(msgspec.json.encode(details))
    return EvaluationDone(
        opponent=job.opponent if isinstance(job.opponent, str) else job.opponent.sha256,
        blocks=(seats * wins,) * count,
        rotations=seats,
        distinct_openings=count,
        distinct_games=seats * count,
        seconds=1.0,
        reverse=job.reverse,
        first_opening=job.first_opening,
        openings=tuple(f"{it:016x}" for it in openings),
        finals=finals,
    )
