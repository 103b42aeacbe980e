"""Evaluate a model in fixed-length matches on this machine."""

import signal
import tempfile
from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import trio

from ringrift.base.clock import AwakeClock, EventLoopClock
from ringrift.base.errors import UserError, as_user_error
from ringrift.base.format import plural
from ringrift.base.limits import detect_usable_cores
from ringrift.engine.config import Config, EngineError
from ringrift.ops import Reporter
from ringrift.ops.match_runner import MatchError, MatchPlan, MatchRunner, merge_results
from ringrift.ops.match_store import (
    load_parts,
    require_writable,
    save_result,
    uses_undecided_openings,
)
from ringrift.ops.models import load_model
from ringrift.registry.references import is_model_reference
from ringrift.registry.registry import ModelRegistry
from ringrift.stats.results import ResultsError
from ringrift.stats.scores import build_histogram, confidence_interval
from ringrift.train.games.player import check_baseline
from ringrift.wire.job import EvaluationDone, EvaluationJob

MAX_OPENINGS = 100_000
"""Such a match measures about ±2 Elo, and takes up to a sixth of a results file's capacity."""
_MAX_SEED_CHARS = 64
_GAMES_PER_REPORT = 20


@dataclass(frozen=True, slots=True)
class MatchRequest:
    """The matches to play. The fields are the options of `ringrift match`."""

    model: str
    against: Sequence[str]
    config: str | None
    openings: int
    simulations: int
    seed: str
    judge: str | None
    out: Path | None
    cores: int | None


@dataclass(frozen=True, slots=True)
class Score:
    """The model's score with its 95% bounds or, in a `reverse` match, the opponent's score."""

    model: str
    opponent: str
    reverse: bool
    score: float
    low: float
    high: float
    games: int
    distinct_openings: int
    distinct_games: int
    core_seconds: float


def play_matches(
    request: MatchRequest, registry: ModelRegistry, reporter: Reporter
) -> tuple[str, list[Score]]:
    """Play the model against each opponent, and return the game configuration and the scores."""
    _validate(request)
    with tempfile.TemporaryDirectory() as temporary:
        directory = Path(temporary)
        names = {plan: name for name, plan in _plan_matches(request, registry, reporter, directory)}
        matches = [_Match(plan, name, request.out, reporter) for plan, name in names.items()]
        runner = MatchRunner(
            directory,
            request.cores or detect_usable_cores(),
            AwakeClock(),
            on_progress=lambda index, games: matches[index].report_progress(games),
            on_part=lambda index, part: matches[index].add_part(part),
        )
        jobs = [match.resume(runner.cores) for match in matches]
        trio.run(_play_until_signal, runner, jobs, clock=EventLoopClock())
    if runner.stop_reason is not None:
        for match in matches:
            match.report_partial_score()
        advice = "Use --out to make a match resumable."
        if request.out is not None:
            advice = "Run the same command to resume from the saved openings."
        raise UserError(f"{runner.stop_reason} {advice}", exit_code=1)
    return matches[0].plan.config, [match.compute_score() for match in matches]


class _Match:
    """The finished parts of one match, which it saves and reports."""

    def __init__(self, plan: MatchPlan, name: str, out: Path | None, reporter: Reporter) -> None:
        self.plan = plan
        self._name = name
        self._out = out
        self._reporter = reporter
        self._parts: list[EvaluationDone] = []
        self._resumed_games = 0
        self._reported_games = 0

    @property
    def _played_openings(self) -> int:
        return sum(len(part.blocks) for part in self._parts)

    def resume(self, cores: int) -> list[EvaluationJob]:
        """Load the saved parts, and return the jobs that remain."""
        if self._out is not None:
            with as_user_error(ResultsError, option="--out"):
                self._parts = load_parts(self._out, self.plan)
                if not uses_undecided_openings(self._out, self.plan):
                    self.plan = replace(self.plan, undecided_openings=False)
                    self._reporter.note(
                        f"{self._name}: an earlier release began this match, so it includes "
                        "openings that can be won in one turn. Another --seed skips them."
                    )
        if self._parts:
            self._resumed_games = self.compute_score().games
            self._reporter.note(f"{self._name}: found {plural(self._resumed_games, 'saved game')}.")
            self._report_final_score()
        return self.plan.split_into_jobs(self._parts, cores)

    def add_part(self, part: EvaluationDone) -> None:
        self._parts.append(part)
        if part.unbalanced_openings:
            self._reporter.warn(
                f"{self._name}: played {plural(part.unbalanced_openings, 'unbalanced opening')}, "
                "because the judge rejected every attempt. Choose another --judge."
            )
        try:
            if self._out is not None:
                save_result(self._out, self.plan, part)
        except (ResultsError, OSError) as error:
            raise MatchError(f"--out: cannot save the result ({error}).") from error
        finally:
            self._report_final_score()

    def compute_score(self) -> Score:
        return _build_score(self.plan, merge_results(self._parts))

    def report_progress(self, games: int) -> None:
        if games // _GAMES_PER_REPORT > self._reported_games // _GAMES_PER_REPORT:
            self._reported_games = games
            self._reporter.info(f"{self._name}: {plural(self._resumed_games + games, 'game')}")

    def report_partial_score(self) -> None:
        if 0 < self._played_openings < self.plan.openings:
            self._reporter.info(f"{_format_score(self.compute_score(), self._name)} (unfinished)")

    def _report_final_score(self) -> None:
        if self._played_openings == self.plan.openings:
            self._reporter.info(_format_score(self.compute_score(), self._name))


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


def _validate(request: MatchRequest) -> None:
    """Reject the arguments that a job would reject, before any game starts."""
    if request.cores is not None and request.cores < 1:
        raise UserError(f"--cores must be at least 1, got {request.cores}.")
    if request.openings < 20:
        raise UserError(
            f"--openings must be at least 20 for a meaningful result, got {request.openings}."
        )
    if request.openings > MAX_OPENINGS:
        raise UserError(f"--openings must be at most {MAX_OPENINGS:,}, got {request.openings:,}.")
    if request.simulations != 0 and not 2 <= request.simulations <= 4096:
        raise UserError(
            f"--simulations must be from 2 to 4096, or 0 for no search, got {request.simulations}."
        )
    if len(request.seed) > _MAX_SEED_CHARS:
        raise UserError(
            f"--seed must be at most {_MAX_SEED_CHARS} characters, got {len(request.seed)}."
        )
    with as_user_error(EngineError, option="--against"):
        for name in request.against:
            if not is_model_reference(name):
                check_baseline(name)
    if request.out is not None:
        require_writable(request.out)


def _plan_matches(
    request: MatchRequest, registry: ModelRegistry, reporter: Reporter, directory: Path
) -> Iterator[tuple[str, MatchPlan]]:
    """Copy the models to `directory`, and yield each match with the name of its opponent."""
    load = partial(load_model, registry, reporter=reporter, copy_to=directory)
    candidate, config = load("--model", request.model, request.config)
    judge = None
    if request.judge is not None:
        judge, _ = load("--judge", request.judge, config)
    for name in request.against:
        opponent = name
        if is_model_reference(name):
            opponent, _ = load("--against", name, config)
            if opponent.sha256 == candidate.sha256:
                raise UserError("--against: a model cannot be evaluated against itself.")
        plan = MatchPlan(
            config, candidate, opponent, request.openings, request.simulations, request.seed, judge
        )
        label = f"generation {name}" if name.isdigit() and len(name) < 4 else name
        for seating in expand_seatings(plan):
            yield f"{label} alone" if seating.reverse else label, seating


def expand_seatings(plan: MatchPlan) -> list[MatchPlan]:
    """Return the matches needed to compare a model with its opponent.

    With more than two players, one model takes a single seat and the other fills the remaining
    seats. These roles are not symmetric, so two models play a second match with the roles swapped.
    """
    is_two_player = Config.parse(plan.config).players == 2
    return (
        [plan]
        if is_two_player or isinstance(plan.opponent, str)
        else [plan, replace(plan, reverse=True)]
    )


def _build_score(plan: MatchPlan, result: EvaluationDone) -> Score:
    score, low, high = confidence_interval(build_histogram(result.blocks, result.rotations))
    return Score(
        model=plan.candidate.sha256,
        opponent=plan.opponent_name,
        reverse=plan.reverse,
        score=float(score),
        low=float(low),
        high=float(high),
        games=len(result.blocks) * result.rotations,
        distinct_openings=result.distinct_openings,
        distinct_games=result.distinct_games,
        core_seconds=result.seconds,
    )


def _format_score(result: Score, name: str) -> str:
    model = result.model[:12]
    pairing = f"{name} against {model}" if result.reverse else f"{model} against {name}"
    return (
        f"{pairing}: {result.score:.1%} [{result.low:.1%}, {result.high:.1%}] of {result.games} "
        f"games, {result.distinct_openings} distinct openings, {result.distinct_games} distinct "
        f"games, {result.core_seconds:.0f} core seconds"
    )
