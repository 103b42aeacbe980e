"""Play resumable matches between two models and report them in Elo."""

import math
from collections.abc import Sequence
from dataclasses import dataclass

from ringrift.ops.match_runner import merge_results
from ringrift.train.base.boards import is_large_board
from ringrift.train.stats.scores import build_histogram, confidence_interval
from ringrift.wire.job import EvaluationDone, EvaluationJob, Weights
from tools.builtin_models.jobs import JobCache, derive_run_id

# An interrupted job is repeated, so each is limited to about a minute.
_OPENINGS_PER_JOB = 100
_LARGE_BOARD_OPENINGS_PER_JOB = 10
# A win rate of 0% or 100% has no finite Elo.
_MIN_WIN_RATE = 0.001

Interval = tuple[float, float, float]
"""An estimate and its lower and upper 95% bounds."""


@dataclass(frozen=True, slots=True)
class MatchSize:
    openings: int
    simulations: int


def play_match(
    jobs: JobCache, config: str, model: Weights, opponent: Weights, size: MatchSize, seed: str
) -> EvaluationDone:
    """Play `model` in every seat, from openings that `opponent` rates as balanced."""
    limit = _LARGE_BOARD_OPENINGS_PER_JOB if is_large_board(config) else _OPENINGS_PER_JOB
    parts: list[EvaluationDone] = []
    for first in range(0, size.openings, limit):
        job = EvaluationJob(
            config=config,
            run_id=derive_run_id("match"),
            candidate=model,
            opponent=opponent,
            judge=opponent,
            openings=min(limit, size.openings - first),
            first_opening=first,
            simulations=size.simulations,
            seed=seed,
        )
        done = jobs.run(job).finished.result
        assert isinstance(done, EvaluationDone)
        parts.append(done)
    return merge_results(parts)


def estimate_win_rate(match: EvaluationDone) -> Interval:
    return confidence_interval(build_histogram(match.blocks, match.rotations))


def estimate_elo(match: EvaluationDone) -> Interval:
    """Return the Elo difference that `expected_win_rate` maps to the match's win rate."""

    def to_elo(win_rate: float) -> float:
        clamped = min(max(win_rate, _MIN_WIN_RATE), 1 - _MIN_WIN_RATE)
        return 400 * math.log10(clamped * (match.rotations - 1) / (1 - clamped))

    score, low, high = estimate_win_rate(match)
    return to_elo(score), to_elo(low), to_elo(high)


def average(estimates: Sequence[Interval]) -> Interval:
    """Return the mean of independent, approximately normal estimates."""
    mean = sum(estimate for estimate, _, _ in estimates) / len(estimates)
    margin = math.hypot(*((high - low) / 2 for _, low, high in estimates)) / len(estimates)
    return mean, mean - margin, mean + margin


def format_elo(elo: Interval) -> str:
    return "{:+.0f} [{:+.0f}, {:+.0f}]".format(*elo)


def format_match(match: EvaluationDone) -> str:
    games = len(match.blocks) * match.rotations
    win_rate = "{:.1%} [{:.1%}, {:.1%}]".format(*estimate_win_rate(match))
    return (
        f"won {win_rate} of {games} games ({match.distinct_games} distinct), "
        f"{format_elo(estimate_elo(match))} Elo, {match.seconds:.0f} CPU seconds"
    )
