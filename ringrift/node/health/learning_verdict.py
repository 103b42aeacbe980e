"""Decide whether training makes a configuration's models stronger. Performs no I/O."""

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from ringrift.wire.problems import kinds
from ringrift.wire.views import ConfigView, ModelsView, ProblemView, TrendView
from ringrift.wire.views.configs import LearningVerdict

MIN_IDLE_S: Final = 3600.0
"""Configurations take turns on a small cluster, so a shorter gap between games means nothing."""
MAX_FLAT_GAIN_ELO: Final = 30.0
"""A plateau suggests stopping, so its 95% interval must exclude a larger gain per doubling."""
MAX_UNRATED_GROWTH: Final = 2
"""A trend is outdated once the games have doubled since its last model."""


def add_learning_verdict(
    config: ConfigView, models: ModelsView | None, problems: Iterable[ProblemView]
) -> ConfigView:
    """Return a configuration's view with its trend and verdict."""
    trend = None if models is None else models.trends.get(config.name)
    verdict: LearningVerdict
    if _is_idle(config):
        verdict = "not_training"
    elif any(it.kind == kinds.REGRESSING.code and it.about == config.name for it in problems):
        verdict = "worse"
    else:
        verdict = classify_trend(trend or TrendView(), config.games)
    return replace(config, learning=verdict, trend=trend)


def classify_trend(trend: TrendView, games: int) -> LearningVerdict:
    """Return the verdict on a running configuration that has played `games`."""
    gain = trend.per_doubling
    if gain is None or games > MAX_UNRATED_GROWTH * (trend.to_games or 0):
        return "too_little_data"
    if gain.is_significant:
        return "improving" if gain.elo > 0 else "worse"
    return "no_gain" if gain.elo + gain.margin <= MAX_FLAT_GAIN_ELO else "too_little_data"


def _is_idle(config: ConfigView) -> bool:
    if not config.is_scheduled or config.waits_for is not None:
        return True
    stages = [it for it in config.stages or () if it.name in ("SELFPLAY", "TRAINING")]
    ages = [0.0 if it.busy else it.age_s for it in stages]
    if not config.games:  # It may be waiting for its first turn.
        ages += [it.uptime_s for it in stages]
    return all(age_s is None or age_s > MIN_IDLE_S for age_s in ages)
