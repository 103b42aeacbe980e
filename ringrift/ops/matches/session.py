"""Play planned matches, save their parts as they finish, and resume from the saved ones.

Results are merged in opening order, so a match with fixed budgets does not depend on the number of
cores.
"""

import signal
import tempfile
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

import trio
from msgspec import structs

from ringrift.base.clock import AwakeClock, EventLoopClock
from ringrift.base.config_names import count_players
from ringrift.base.errors import UserError, as_user_error
from ringrift.base.format import plural
from ringrift.base.writing import append_lines
from ringrift.ops import Reporter
from ringrift.ops.matches.plan import MatchPart, MatchPlan
from ringrift.ops.matches.runner import MatchError, MatchRunner
from ringrift.ops.matches.store import (
    load_parts,
    require_writable,
    save_part,
    uses_undecided_openings,
)
from ringrift.ops.matches.summary import (
    Outcome,
    Score,
    build_outcome,
    compute_score,
    find_stop,
    format_score,
)
from ringrift.stats.results import ResultsError
from ringrift.wire.job import EvaluationDone, EvaluationJob
from ringrift.wire.match_details import MatchDetails


def play_plans(
    plans: Mapping[str, MatchPlan],
    out: Path | None,
    cores: int,
    reporter: Reporter,
    games_file: Path | None = None,
) -> dict[str, Outcome]:
    """Play each plan in all its seatings, and return the outcomes under the plans' names.

    Args:
        plans: The matches, by the name under which their progress is reported.
        out: The directory in which the results are saved, if any.
        cores: The number of job processes.
        reporter: Receives the progress, and the unfinished scores after an interruption.
        games_file: The file to which recorded games are appended.

    Raises:
        UserError: `out` is unusable, a job failed, or a signal stopped the matches.
    """
    if out is not None:
        require_writable(out)
    matches = [
        _Match(seating, name, out, games_file, reporter)
        for name, plan in plans.items()
        for seating in plan.list_seatings()
    ]
    # Several matches fill the cores without being split further.
    jobs = [match.resume(-(-cores // len(matches))) for match in matches]
    _check_games_file(games_file, matches, reporter)

    def add_part(index: int, result: EvaluationDone, details: MatchDetails) -> None:
        matches[index].add_part(result, details)
        if matches[index].stop is not None:
            runner.end_match(index)

    def report_progress(index: int, games: int) -> None:
        matches[index].new_games = games
        played = sum(match.saved_games + match.new_games for match in matches)
        total = sum(match.plan.openings * count_players(match.plan.config) for match in matches)
        limit = "" if matches[index].plan.sequential_elo is None else "at most "
        reporter.progress(f"Playing: {played:,} of {limit}{plural(total, 'game')}")

    with tempfile.TemporaryDirectory() as scratch:
        runner = MatchRunner(Path(scratch), cores, AwakeClock(), report_progress, add_part)
        trio.run(_play_until_signal, runner, jobs, clock=EventLoopClock())
    if runner.stop_reason is not None:
        for match in matches:
            match.report_partial_score()
        advice = "Use --out to make a match resumable."
        if out is not None:
            advice = "Run the same command to resume from the saved openings."
        raise UserError(f"{runner.stop_reason} {advice}", exit_code=1)
    outcomes: dict[str, Outcome] = {}
    for name, plan in plans.items():
        seatings = [match for match in matches if match.name == name]
        scores = [match.compute_score() for match in seatings]
        outcomes[name] = build_outcome(plan, scores, seatings[0].stop)
    return outcomes


class _Match:
    """The finished parts of one match, which it saves."""

    def __init__(
        self,
        plan: MatchPlan,
        name: str,
        out: Path | None,
        games_file: Path | None,
        reporter: Reporter,
    ) -> None:
        self.plan = plan
        self.name = name
        self.saved_games = 0
        self.new_games = 0
        self._out = out
        self._games_file = games_file
        self._reporter = reporter
        self._parts: list[MatchPart] = []
        self._details: list[MatchDetails] = []

    @property
    def stop(self) -> tuple[int, bool] | None:
        return find_stop(self.plan, self._parts)

    def resume(self, cores: int) -> list[EvaluationJob]:
        """Load the saved parts, and return the jobs that remain."""
        if self._out is not None:
            with as_user_error(ResultsError, option="--out"):
                self._parts = load_parts(self._out, self.plan)
                if not uses_undecided_openings(self._out, self.plan):
                    self.plan = replace(self.plan, undecided_openings=False)
                    self._reporter.note(
                        f"{self.name}: an earlier release began this match, so it includes "
                        "openings that can be won in one turn. Another --seed skips them."
                    )
        if self._parts:
            self.saved_games = self.compute_score().games
            self._reporter.note(f"{self.name}: found {plural(self.saved_games, 'saved game')}.")
        if self.stop is not None:
            return []
        return self.plan.split_into_jobs([part.result for part in self._parts], cores)

    def add_part(self, result: EvaluationDone, details: MatchDetails) -> None:
        part = MatchPart(result, details.endings)
        self._parts.append(part)
        self._details.append(structs.replace(details, records=()))
        self._warn_of_problems(result, details)
        try:
            if self._out is not None:
                save_part(self._out, self.plan, part)
        except (ResultsError, OSError) as error:
            raise MatchError(f"--out: cannot save the result ({error}).") from error
        try:
            if self._games_file is not None:
                with append_lines(self._games_file) as file:
                    file.writelines(bytes(record) + b"\n" for record in details.records)
        except OSError as error:
            raise MatchError(f"--save-games: cannot save the games ({error}).") from error

    def compute_score(self) -> Score:
        return compute_score(self.plan, self._parts, self._details)

    def report_partial_score(self) -> None:
        played = sum(len(part.result.blocks) for part in self._parts)
        if played:
            suffix = "" if played == self.plan.openings or self.stop else " (unfinished)"
            self._reporter.info(f"{format_score(self.compute_score(), self.name)}{suffix}")

    def _warn_of_problems(self, result: EvaluationDone, details: MatchDetails) -> None:
        if result.unbalanced_openings and self.plan.judge is not None:
            self._reporter.warn(
                f"{self.name}: played {plural(result.unbalanced_openings, 'unbalanced opening')}, "
                "because the judge rejected every attempt. Choose another --judge."
            )
        if details.rejected:
            self._reporter.warn(
                f"{self.name}: random moves replaced {details.rejected:,} of "
                f"{details.opponent.moves:,} replies. The first: {details.first_rejection}"
            )


def _check_games_file(path: Path | None, matches: Sequence[_Match], reporter: Reporter) -> None:
    """Only a resumed match may append to an existing file."""
    if path is None:
        return
    saved_games = sum(match.saved_games for match in matches)
    if path.exists() and not saved_games:
        raise UserError(f"--save-games: {path} already exists. Choose another file name")
    if saved_games and not path.exists():
        reporter.warn(
            f"{path} will lack the {plural(saved_games, 'game')} that --out already has, because "
            "their moves were not saved. Another --seed plays new games."
        )


async def _play_until_signal(runner: MatchRunner, jobs: Sequence[Sequence[EvaluationJob]]) -> None:
    """Play the matches. The first signal stops the jobs gracefully, and the second kills them."""

    async def watch_signals(signals: AsyncIterator[int], scope: trio.CancelScope) -> None:
        await anext(signals)
        runner.stop("Interrupted.")
        await anext(signals)
        scope.cancel()

    with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(watch_signals, signals, nursery.cancel_scope)
            await runner.play(jobs)
            nursery.cancel_scope.cancel()
