"""Score recent self-play data and adjust the sample reuse of the next training job.

The score covers as many samples as a training job requires, which approximates the data that is new
to that job. A low score never delays training, because better games require better models.
"""

import math
import statistics
from dataclasses import dataclass
from typing import Final

from msgspec import UNSET

from ringrift.engine.config import Config
from ringrift.node.pipeline.shared import scale_search_budget
from ringrift.node.runtime.settings import PipelineSettings
from ringrift.node.state.shards import Shard
from ringrift.node.state.state import ClusterState
from ringrift.train.feedback import clamp
from ringrift.train.feedback.curriculum import MAX_REUSE, select_intensity, training_plan
from ringrift.train.feedback.quality import DataMetrics, Gate, data_quality, quality_gate
from ringrift.train.stats.rating import NORMAL_95, Score, confidence_interval

MIN_SCORED_GAMES: Final = 500
"""Minimum number of games for a quality score. With fewer, the score mostly reflects quantity."""
MAX_SCORED_SHARDS: Final = 100
MIN_REUSE_FACTOR, MAX_REUSE_FACTOR = 0.5, 1.5
"""Bounds on the sample reuse multiplier."""
_NEUTRAL_SCORE: Final = 0.75
"""A score that passes every quality gate without increasing sample reuse."""


@dataclass(frozen=True, slots=True)
class QualityEstimate:
    """The data quality of a configuration's newest shards.

    Attributes:
        score: Mean shard score, from 0 to 1.
        error: Standard error of the mean, or None for a single shard.
        at_ms: Registration time of the newest shard.
        factor: Multiplier for sample reuse.
    """

    score: float
    error: float | None
    at_ms: int
    factor: float


def estimate_quality(
    state: ClusterState, config: str, settings: PipelineSettings, samples: int
) -> QualityEstimate | None:
    """Score the shards that hold the newest `samples` samples, or return None without data."""
    games = state.shards.totals_for(config).games
    newest = state.shards.newest(config, samples)[-MAX_SCORED_SHARDS:]
    budget = scale_search_budget(settings, config).full_simulations
    scores = [
        score
        for shard in newest
        if (score := _score_shard(state, shard, games, budget)) is not None
    ]
    if not scores or games < MIN_SCORED_GAMES:
        return None
    mean = statistics.fmean(scores)
    error = statistics.stdev(scores) / math.sqrt(len(scores)) if len(scores) > 1 else None
    # Ignore deviations that are not statistically significant.
    margin = NORMAL_95 * (error or 0.0)
    conservative = clamp(_NEUTRAL_SCORE, max(0.0, mean - margin), min(1.0, mean + margin))
    last = next(state.models.newest_first(config), None)
    waited_h = None if last is None else max(0, newest[-1].at_ms - last.at_ms) / 3_600_000
    gate = quality_gate(Config.parse(config), conservative, games, waited_h)
    return QualityEstimate(
        mean, error, newest[-1].at_ms, _compute_reuse_factor(conservative, gate, settings.max_reuse)
    )


def _score_shard(state: ClusterState, shard: Shard, games: int, simulations: int) -> float | None:
    """Score a shard from the metrics recorded when it was written."""
    facts = shard.facts
    measured = facts.quality
    if measured is UNSET or measured.simulations is None or not facts.decisions:
        return None
    metrics = DataMetrics(
        games=games,
        budgets=((round(measured.simulations), facts.full_rows),),
        generator_gap=_estimate_elo_gap(state, facts.config, facts.source),
        target_entropy=measured.entropy,
        duplicates=min(1.0, measured.repeated / facts.decisions),
        # Games are always played to the end, and training verifies this by replaying them.
        truncated=0.0,
        parity_checked=1.0,
        # These are the newest games when the training job is planned.
        age_h=0.0,
    )
    return data_quality(metrics, simulations).score


def _estimate_elo_gap(state: ClusterState, config: str, source: str) -> float:
    """Return the upper confidence bound of a model's Elo relative to the champion, capped at 0.

    The gap is 0 if the two models have not played: a self-play model is presumed to be no weaker.
    """
    player, champion = state.models.rows.get(source), state.configs.rows[config].champion
    outcome = None if player is None or champion is None else player.matches.get(champion)
    if outcome is None:
        return 0.0
    even, (_, _, high) = Score(outcome.histogram).even, confidence_interval(outcome.histogram)
    if high >= even:
        return 0.0
    return 400 * math.log10(high * (1 - even) / (even * (1 - high)))


def _compute_reuse_factor(score: float, gate: Gate, max_reuse: float) -> float:
    """Return the sample reuse multiplier for a quality score."""
    level = select_intensity(score, gate)
    base = min(MAX_REUSE, max_reuse)
    return (
        1.0
        if level is None
        else clamp(
            training_plan(level, base_reuse=base).reuse / base, MIN_REUSE_FACTOR, MAX_REUSE_FACTOR
        )
    )
