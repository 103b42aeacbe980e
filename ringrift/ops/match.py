"""Evaluate a model in fixed-length matches on this machine."""

import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import trio

from ringrift.base.errors import UserError, as_user_error
from ringrift.base.format import plural
from ringrift.engine.config import Config, EngineError
from ringrift.node.runtime.clock import AwakeClock, EventLoopClock
from ringrift.node.runtime.limits import detect_usable_cores
from ringrift.ops import Reporter
from ringrift.ops.match_runner import MatchError, MatchPlan, MatchRunner
from ringrift.ops.models import load_model
from ringrift.ops.results import require_writable, save_result
from ringrift.registry import ModelRegistry, is_model_reference
from ringrift.train.games.player import check_baseline
from ringrift.train.stats.results import ResultsError
from ringrift.train.stats.scores import build_histogram, confidence_interval
from ringrift.wire.job import EvaluationDone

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
    names, plans = zip(*_plan_matches(request, registry, reporter), strict=True)
    reported = [0] * len(plans)
    scores: dict[int, Score] = {}

    def on_progress(number: int, games: int) -> None:
        if games // _GAMES_PER_REPORT > reported[number] // _GAMES_PER_REPORT:
            reported[number] = games
            reporter.info(f"{names[number]}: {plural(games, 'game')}")

    def on_result(number: int, result: EvaluationDone) -> None:
        scores[number] = _build_score(plans[number], result)
        reporter.info(_format_score(scores[number], names[number]))
        if request.out is not None:
            try:
                save_result(request.out, plans[number], result)
            except (ResultsError, OSError) as error:
                raise MatchError(f"--out: cannot save the result ({error}).") from error

    problem: str | None = None
    with tempfile.TemporaryDirectory() as directory:
        cores = request.cores or detect_usable_cores()
        runner = MatchRunner(Path(directory), cores, AwakeClock(), on_progress, on_result)
        try:
            trio.run(runner.play, plans, clock=EventLoopClock())
        except* KeyboardInterrupt:
            problem = "Interrupted; unfinished matches were discarded."
        except* MatchError as errors:
            problem = " ".join(str(error) for error in errors.exceptions)
    if problem is not None:
        raise UserError(problem, exit_code=1)
    return plans[0].config, [scores[number] for number in sorted(scores)]


def _validate(request: MatchRequest) -> None:
    """Reject the arguments that a job would reject, before any game starts."""
    if request.cores is not None and request.cores < 1:
        raise UserError(f"--cores must be at least 1, got {request.cores}.")
    if request.openings < 20:
        raise UserError(
            f"--openings must be at least 20 for a meaningful result, got {request.openings}."
        )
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
    request: MatchRequest, registry: ModelRegistry, reporter: Reporter
) -> Iterator[tuple[str, MatchPlan]]:
    """Load the models, and yield each match with the name of its opponent."""
    candidate, config = load_model(registry, "--model", request.model, request.config, reporter)
    judge = None
    if request.judge is not None:
        judge, _ = load_model(registry, "--judge", request.judge, config, reporter)
    for name in request.against:
        opponent = name
        if is_model_reference(name):
            opponent, _ = load_model(registry, "--against", name, config, reporter)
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
        opponent=plan.opponent if isinstance(plan.opponent, str) else plan.opponent.sha256,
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
