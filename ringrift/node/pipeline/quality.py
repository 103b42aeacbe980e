"""Judges the newest games of a configuration, and says how hard the next fit learns from them.

They are as many as a fit waits for, so what is judged is what the next one has over the last. That
one is never put off: better games come only of better networks.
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
"""Before so many the score goes by their number more than by what they are."""
MAX_SCORED_SHARDS: Final = 100
MIN_REUSE_FACTOR, MAX_REUSE_FACTOR = 0.5, 1.5
"""Bounds of what the rows that a fit draws are multiplied by."""
_ORDINARY: Final = 0.75
"""A score that changes nothing: above every gate, below what earns more."""


@dataclass(frozen=True, slots=True)
class QualityEstimate:
    """The mean score of measured shards, 0 to 1, and its standard error, None for a single one;
    when the newest of them came, and what the rows that a fit draws are to be multiplied by."""

    score: float
    error: float | None
    at_ms: int
    factor: float


def estimate_quality(
    state: ClusterState, config: str, settings: PipelineSettings, due: int
) -> QualityEstimate | None:
    """What the newest games of a configuration are worth, as many as have the `due` rows that a fit
    waits for; None while nobody knows."""
    games = state.shards.totals_for(config).games
    newest = state.shards.newest(config, due)[-MAX_SCORED_SHARDS:]
    wanted = scale_search_budget(settings, config).full_simulations
    scores = [
        score for shard in newest if (score := _score(state, shard, games, wanted)) is not None
    ]
    if not scores or games < MIN_SCORED_GAMES:
        return None
    mean = statistics.fmean(scores)
    error = statistics.stdev(scores) / math.sqrt(len(scores)) if len(scores) > 1 else None
    # What chance alone can explain changes nothing.
    margin = NORMAL_95 * (error or 0.0)
    shown = clamp(_ORDINARY, max(0.0, mean - margin), min(1.0, mean + margin))
    last = next(state.models.newest_first(config), None)
    waited_h = None if last is None else max(0, newest[-1].at_ms - last.at_ms) / 3_600_000
    gate = quality_gate(Config.parse(config), shown, games, waited_h)
    return QualityEstimate(mean, error, newest[-1].at_ms, _factor(shown, gate, settings.max_reuse))


def _score(state: ClusterState, shard: Shard, games: int, simulations: int) -> float | None:
    """What a shard is worth, by what was measured when it was packed."""
    facts = shard.facts
    measured = facts.quality
    if measured is UNSET or measured.simulations is None or not facts.decisions:
        return None
    measures = DataMetrics(
        games=games,
        budgets=((round(measured.simulations), facts.full_rows),),
        generator_gap=_shown_gap(state, facts.config, facts.source),
        target_entropy=measured.entropy,
        duplicates=min(1.0, measured.repeated / facts.decisions),
        # Every game is played to its end, and a fit replays it and takes it only if that is so.
        truncated=0.0,
        parity_checked=1.0,
        # When a fit is planned, they are the newest there are.
        age_h=0.0,
    )
    return data_quality(measures, simulations).score


def _shown_gap(state: ClusterState, config: str, source: str) -> float:
    """By how much Elo who played is shown to be weaker than the champion, as a negative number.

    0 where they have not met: selfplay takes the newest network for no worse until that is shown.
    """
    player, champion = state.models.rows.get(source), state.configs.rows[config].champion
    met = None if player is None or champion is None else player.matches.get(champion)
    if met is None:
        return 0.0
    even, (_, _, high) = Score(met.histogram).even, confidence_interval(met.histogram)
    if high >= even:
        return 0.0
    return 400 * math.log10(high * (1 - even) / (even * (1 - high)))


def _factor(score: float, gate: Gate, max_reuse: float) -> float:
    """What the rows that a fit draws for each new one are to be multiplied by."""
    level = select_intensity(score, gate)
    base = min(MAX_REUSE, max_reuse)
    return (
        1.0
        if level is None
        else clamp(
            training_plan(level, base_reuse=base).reuse / base, MIN_REUSE_FACTOR, MAX_REUSE_FACTOR
        )
    )
