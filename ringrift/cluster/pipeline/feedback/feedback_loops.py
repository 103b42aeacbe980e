"""Compute the signal and effect of each feedback loop for each game configuration.

Signals come only from matches, games and training jobs; a loop without a signal has no effect. Each
loop has a cluster setting that enables it. A disabled loop still reports the effect it would have.
"""

import math
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass
from itertools import islice, takewhile
from typing import Final

from msgspec.structs import replace

from ringrift.cluster.pipeline.cluster.tracks import find_champion_track, find_track, iter_track
from ringrift.cluster.pipeline.feedback.anomalies import read_loss_history
from ringrift.cluster.pipeline.feedback.exploration import Trigger, find_regression, find_triggers
from ringrift.cluster.pipeline.feedback.intensity import list_intensity_factors
from ringrift.cluster.pipeline.feedback.quality import MIN_INTENSITY, QualityEstimate
from ringrift.cluster.pipeline.models.growth import find_trial, is_due
from ringrift.cluster.pipeline.models.parents import check_regression
from ringrift.cluster.state.models import Model
from ringrift.cluster.state.state import ClusterState
from ringrift.engine.config import Config
from ringrift.settings.schema import PipelineSettings
from ringrift.stats.feedback.boosts import MAX_BOOST
from ringrift.stats.feedback.curriculum import (
    MAX_WEIGHT,
    CurriculumState,
    after_failure,
    after_promotion,
    after_propagation,
    transfer_share,
)
from ringrift.stats.feedback.shares import PACE_FACTORS
from ringrift.stats.scores import NORMAL_95, Score, confidence_interval
from ringrift.stats.velocity import Snapshot, pace, velocity
from ringrift.wire.views import ADOPTED, FEEDBACK_SETTING, FeedbackView, ModelView
from ringrift.wire.views.learning import Adjustment

VELOCITY_MODELS: Final = 12
"""Number of recent rated models used to estimate the rate of Elo gain."""
DAY_MS: Final = 86_400_000
MAX_VERDICTS: Final = 10


@dataclass(frozen=True, slots=True)
class FeedbackInputs:
    """Rated models (oldest first), slot time per game and data quality, by configuration."""

    models: Mapping[str, list[ModelView]]
    seconds_per_game: Mapping[str, float]
    quality: Mapping[str, QualityEstimate]
    now_ms: int


def group_by_config(models: tuple[ModelView, ...]) -> dict[str, list[ModelView]]:
    """Group models by configuration, preserving their order."""
    groups = defaultdict[str, list[ModelView]](list)
    for model in models:
        groups[model.config].append(model)
    return groups


def compute_feedback(
    state: ClusterState, settings: PipelineSettings, configs: list[str], inputs: FeedbackInputs
) -> tuple[FeedbackView, ...]:
    """Return the signal and effect of each feedback loop for each game configuration."""
    rows: list[FeedbackView] = []
    for config in configs:
        regression_row, regression = _measure_regression(state, config, inputs)
        rows += [
            _measure_velocity(state, config, inputs),
            _measure_promotions(state, config, inputs),
            regression_row,
            _measure_quality(state, config, inputs),
            _measure_exploration(state, config, inputs, regression),
            _measure_growth(state, settings, config),
        ]
    return tuple(_apply_enabled_setting(state, settings, row) for row in rows)


def list_active_factors(
    rows: tuple[FeedbackView, ...], config: str, adjustment: Adjustment
) -> dict[str, float]:
    """Return the multipliers that enabled loops apply to one quantity, by loop name."""
    return {
        row.name: row.adjustments[adjustment]
        for row in rows
        if row.config == config and row.on and row.adjustments and adjustment in row.adjustments
    }


def compute_temperature_boost(rows: tuple[FeedbackView, ...], config: str) -> float:
    """Return the multiplier for a configuration's self-play temperature."""
    return math.prod(list_active_factors(rows, config, "temperature").values())


STARTUP_GRACE_MS: Final = 60_000
"""Time after startup in which changes are ignored, because ratings may still be loading."""


class EffectTracker:
    """A record of when each feedback loop's effect last changed."""

    def __init__(self) -> None:
        self._started_ms: int | None = None
        self._seen = dict[tuple[str, str], tuple[FeedbackView, int | None]]()

    def add_durations(
        self, rows: tuple[FeedbackView, ...], now_ms: int
    ) -> tuple[FeedbackView, ...]:
        """Set each view's `since_s` to the age of its effect, or None if it predates startup."""
        if self._started_ms is None:
            self._started_ms = now_ms
        new = None if now_ms - self._started_ms < STARTUP_GRACE_MS else now_ms
        before = self._seen
        self._seen = dict[tuple[str, str], tuple[FeedbackView, int | None]]()
        for row in rows:
            last, since_ms = before.get((row.name, row.config), (row, None))
            same = _summarize_effect(last) == _summarize_effect(row)
            self._seen[row.name, row.config] = row, since_ms if same else new
        return tuple(
            replace(row, since_s=None if since_ms is None else max(0, now_ms - since_ms) / 1000)
            for row, since_ms in self._seen.values()
        )


def _summarize_effect(row: FeedbackView) -> tuple[object, ...]:
    return row.factor, row.on, row.adjustments


SHARE_EFFECT: Final = "self-play share"
REUSE_EFFECT: Final = "sample reuse"
TEMPERATURE_EFFECT: Final = "self-play temperature"
PARENT_EFFECT: Final = "training parent: newest model (1) or champion (0)"
SIZE_EFFECT: Final = "network size: unchanged (1) or larger (0)"


def _apply_enabled_setting(
    state: ClusterState, settings: PipelineSettings, row: FeedbackView
) -> FeedbackView:
    on = {
        "velocity": settings.feedback_velocity,
        "promotion": settings.feedback_promotion,
        "regression": settings.feedback_regression,
        "quality": settings.feedback_quality,
        "exploration": settings.feedback_exploration,
        "growth": settings.feedback_growth,
    }
    setting = state.settings.rows.get(FEEDBACK_SETTING.format(row.name))
    by = None if setting is None or setting.by == ADOPTED else setting.by
    return replace(row, on=on[row.name], by=by)


def _omit_neutral(factors: Mapping[Adjustment, float]) -> dict[str, float]:
    return {name: factor for name, factor in factors.items() if factor != 1}


def _measure_quality(state: ClusterState, config: str, inputs: FeedbackInputs) -> FeedbackView:
    """Train and play less when games are repetitive or their policy targets are uninformative."""
    estimate = inputs.quality.get(config)
    factor = 1.0 if estimate is None else estimate.factor
    factors = list_intensity_factors(factor)
    factors["share"] = factor
    before = None if estimate is None else estimate.dropped_from
    return FeedbackView(
        name="quality",
        config=config,
        signal=None if estimate is None else 100 * estimate.score,
        error=None if estimate is None or estimate.error is None else 100 * estimate.error,
        age_s=None if estimate is None else max(0, inputs.now_ms - estimate.at_ms) / 1000,
        unit="% data quality",
        effect=REUSE_EFFECT,
        factor=factor,
        low=MIN_INTENSITY,
        high=1.0,
        on=False,
        adjustments=_omit_neutral(factors),
        cause=None if before is None else f"critical drop from {100 * before:.0f} %",
    )


def _measure_exploration(
    state: ClusterState, config: str, inputs: FeedbackInputs, regression: Trigger | None
) -> FeedbackView:
    """Raise the temperature after a problem. Loss anomalies also lower the learning rate."""
    row = FeedbackView(
        name="exploration",
        config=config,
        signal=None,
        error=None,
        age_s=None,
        unit="active triggers",
        effect=TEMPERATURE_EFFECT,
        factor=1.0,
        low=1.0,
        high=MAX_BOOST,
        on=False,
        adjustments={},
    )
    losses = read_loss_history(state, config)
    triggers = find_triggers(state, config, losses, inputs.quality.get(config), regression)
    if not triggers and not losses.jobs:
        return row
    boost = triggers[0].boost if triggers else 1.0
    at_ms = triggers[0].at_ms if triggers else losses.jobs[-1].at_ms
    factors: dict[Adjustment, float] = {
        "temperature": boost,
        "learning_rate": losses.learning_rate_factor,
        "share": losses.share_factor,
    }
    return replace(
        row,
        signal=float(len(triggers)),
        age_s=max(0, inputs.now_ms - at_ms) / 1000,
        factor=boost,
        adjustments=_omit_neutral(factors),
        cause=triggers[0].description if triggers else None,
    )


def _seconds_since_evaluation(state: ClusterState, model: Model, now_ms: int) -> float:
    """Return the seconds since a model's last promotion match.

    If the match's work item has been evicted, return the model's age instead.
    """
    ended = (
        item.ended_at_ms or 0
        for item, work in state.work.list_matches(model.sha256)
        if item.state == "completed" and not work.rating
    )
    return max(0, now_ms - max(ended, default=model.at_ms)) / 1000


def _measure_velocity(state: ClusterState, config: str, inputs: FeedbackInputs) -> FeedbackView:
    """Measure Elo gain per slot-hour, which is independent of share size and idle time."""
    seconds = inputs.seconds_per_game.get(config)
    track = find_champion_track(state, config)
    known_elo = (
        (model, Snapshot(model.games_seen * seconds / 3600, elo, error))
        for model in reversed(inputs.models.get(config, []))
        for elo, error in [(model.rating.elo, model.rating.standard_error)]
        if seconds is not None
        and model.origin is None
        and elo is not None
        and error
        and (
            (row := state.models.rows.get(model.sha256)) is None or find_track(state, row) == track
        )
    )
    rated = list(islice(known_elo, VELOCITY_MODELS))
    estimate = velocity([snapshot for _, snapshot in rated])
    factor = PACE_FACTORS[pace(estimate)]
    # The newest rated model may have been retired since it was rated.
    newest = state.models.rows.get(rated[0][0].sha256) if rated else None
    return FeedbackView(
        name="velocity",
        config=config,
        signal=None if estimate is None else estimate.elo_per_hour,
        error=None if estimate is None else estimate.standard_error,
        age_s=None
        if estimate is None or newest is None
        else _seconds_since_evaluation(state, newest, inputs.now_ms),
        unit="Elo per slot-hour",
        effect=SHARE_EFFECT,
        factor=factor,
        low=min(PACE_FACTORS.values()),
        high=max(PACE_FACTORS.values()),
        on=False,
        adjustments=_omit_neutral({"share": factor}),
    )


def _list_recently_decided_models(state: ClusterState, config: str, now_ms: int) -> list[Model]:
    """Return the last day's promoted and rejected models, oldest first."""
    models = iter_track(state, config, find_champion_track(state, config))
    recent = takewhile(lambda model: now_ms - model.at_ms < DAY_MS, models)
    # Most models are never tested, so the limit applies to verdicts and not to models.
    decided = (
        model
        for model in recent
        if model.verdict is not None and model.verdict.decision != "undecided"
        if model.training is not None  # An import says nothing about how training goes.
    )
    return list(islice(decided, MAX_VERDICTS))[::-1]


def _measure_promotions(state: ClusterState, config: str, inputs: FeedbackInputs) -> FeedbackView:
    """Raise the self-play share after consecutive rejections, and slightly after promotions.

    Promotions also raise the share of similar configurations. Only one promotion of each sort
    counts, or every configuration of a healthy cluster would reach the maximum.
    """
    decided = _list_recently_decided_models(state, config, inputs.now_ms)
    curriculum = CurriculumState()
    for model in decided:
        curriculum = (
            after_promotion(CurriculumState()) if model.promoted else after_failure(curriculum)
        )
    related, share = _find_related_promotion(state, config, inputs)
    factor = after_propagation(curriculum, share).multiplier
    latest = decided[-1] if decided else related
    return FeedbackView(
        name="promotion",
        config=config,
        signal=None if latest is None else float(curriculum.failures),
        error=None,
        age_s=None if latest is None else _seconds_since_evaluation(state, latest, inputs.now_ms),
        cause=None if decided or related is None else f"promotion in {related.config}",
        unit="consecutive rejections",
        effect=SHARE_EFFECT,
        factor=factor,
        low=1.0,
        high=MAX_WEIGHT,
        on=False,
        adjustments=_omit_neutral({"share": factor}),
    )


def _find_related_promotion(
    state: ClusterState, config: str, inputs: FeedbackInputs
) -> tuple[Model | None, float]:
    """Return the recently promoted model that transfers best to `config`, and by what fraction."""
    best = None
    best_share = 0.0
    for other in sorted(state.configs.rows.keys() - {config}):
        decided = _list_recently_decided_models(state, other, inputs.now_ms)
        if promoted := [model for model in decided if model.promoted]:
            lead = _compute_champion_elo_lead(state, other, config, inputs)
            share = transfer_share(Config.parse(other), Config.parse(config), lead) or 0.0
            if share > best_share:
                best = promoted[-1]
                best_share = share
    return best, best_share


def _compute_champion_elo_lead(
    state: ClusterState, one: str, other: str, inputs: FeedbackInputs
) -> float | None:
    """Return the Elo lead of one configuration's champion over another's, if both are rated."""
    champions = [state.configs.rows[config].champion for config in (one, other)]
    elos = [
        next(
            (m.rating.elo for m in reversed(inputs.models.get(config, [])) if m.sha256 == champion),
            None,
        )
        for config, champion in zip((one, other), champions, strict=True)
    ]
    return None if elos[0] is None or elos[1] is None else elos[0] - elos[1]


def _measure_regression(
    state: ClusterState, config: str, inputs: FeedbackInputs
) -> tuple[FeedbackView, Trigger | None]:
    """Measure how far the newest candidate's win rate against the champion is below parity.

    Returns:
        The loop's view, and the regression that raises the self-play share, if there is one.
    """
    champion = state.configs.rows[config].champion
    newest = next(state.models.newest_first(config), None)
    challengers = list[Model]()
    reason = None
    if champion is not None and newest is not None:
        challengers, reason = check_regression(state, champion, newest.at_ms)
    drop = error = age_s = regression = None
    if challengers and champion is not None:
        histogram = challengers[0].matches[champion].histogram
        share, _, high = confidence_interval(histogram)
        drop = 100 * (Score(histogram).even - share)
        error = 100 * (high - share) / NORMAL_95
        age_s = _seconds_since_evaluation(state, challengers[0], inputs.now_ms)
        regression = find_regression(challengers, champion)
    row = FeedbackView(
        name="regression",
        config=config,
        signal=drop,
        error=error,
        age_s=age_s,
        unit="points of win rate below even against the champion",
        effect=PARENT_EFFECT,
        factor=1.0 if reason is None else 0.0,
        low=0.0,
        high=1.0,
        on=False,
        adjustments={} if regression is None else {"share": regression.boost},
        cause=None if regression is None else regression.description,
    )
    return row, regression


def _measure_growth(state: ClusterState, settings: PipelineSettings, config: str) -> FeedbackView:
    """Count the games until the next larger network starts to train, or is tested."""
    trial = find_trial(state, config, settings) if config in state.configs.rows else None
    is_training = is_due(state, config, trial)
    games = None
    cause = "no larger size to try"
    if trial is not None:
        due = trial.end if is_training else trial.start
        games = max(0, due - state.shards.totals_for(config).games)
        cause = f"{trial.preset} {'test' if is_training else 'trial'}"
    return FeedbackView(
        name="growth",
        config=config,
        signal=games,
        error=None,
        age_s=None,
        unit="games until a larger network's trial or test",
        effect=SIZE_EFFECT,
        factor=0.0 if is_training else 1.0,
        adjustments={},
        low=0.0,
        high=1.0,
        on=False,
        cause=cause,
    )
