"""Says what each loop of feedback measures of each configuration, and what it does about it.

A signal comes of matches and games alone; where there is none, the loop changes nothing. Every loop
has a switch among the settings of the cluster. Turned off, it says what it would do.
"""

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass
from itertools import islice
from typing import Final

from msgspec.structs import replace

from ringrift.engine.config import Config
from ringrift.node.pipeline.growth import measure_plateau
from ringrift.node.pipeline.quality import MAX_REUSE_FACTOR, MIN_REUSE_FACTOR, estimate_quality
from ringrift.node.pipeline.training import check_regression, required_new_samples
from ringrift.node.runtime.settings import PipelineSettings
from ringrift.node.state.models import Model
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import EvaluationWork
from ringrift.train.feedback.curriculum import (
    MAX_WEIGHT,
    MIN_WEIGHT,
    CurriculumState,
    after_failure,
    after_promotion,
    after_propagation,
    transfer_share,
)
from ringrift.train.feedback.shares import PACE_FACTORS
from ringrift.train.stats.rating import (
    NORMAL_95,
    Score,
    Snapshot,
    confidence_interval,
    pace,
    velocity,
)
from ringrift.wire.views import ADOPTED, FEEDBACK_SETTING, FeedbackView, ModelView

VELOCITY_MODELS: Final = 12
"""Networks by which it is judged how fast a configuration gains Elo: the newest that are rated."""
DAY_MS: Final = 86_400_000
MAX_VERDICTS: Final = 10


@dataclass(frozen=True, slots=True)
class FeedbackInputs:
    """What signals are taken from: networks with their ratings, oldest first by configuration, and
    the seconds that a slot takes for a game, at a time of the wall clock."""

    models: Mapping[str, list[ModelView]]
    seconds_per_game: Mapping[str, float]
    now_ms: int


def group_by_config(networks: tuple[ModelView, ...]) -> dict[str, list[ModelView]]:
    """The networks of each configuration, in the order given."""
    found = defaultdict[str, list[ModelView]](list)
    for model in networks:
        found[model.config].append(model)
    return found


def compute_feedback(
    state: ClusterState, settings: PipelineSettings, configs: list[str], known: FeedbackInputs
) -> tuple[FeedbackView, ...]:
    """Every loop for each of some configurations."""
    rows: list[FeedbackView] = []
    for config in configs:
        rows += [
            _velocity(state, config, known),
            _promotion(state, config, known),
            _regression(state, config, known),
            _quality(state, settings, config, known),
            _growth(state, settings, config, known),
        ]
    return tuple(_switched(state, settings, row) for row in rows)


def share_factors(rows: tuple[FeedbackView, ...], config: str) -> dict[str, float]:
    """The factors by which loops that are on change a configuration's share of selfplay."""
    return {
        row.name: row.factor
        for row in rows
        if row.config == config and row.effect == SHARE_EFFECT and row.on
    }


STARTUP_GRACE_MS: Final = 60_000
"""So long after its start a node may still be rating networks: what changes then is not new."""


class EffectTracker:
    """Remembers since when each loop does to a configuration what it does."""

    def __init__(self) -> None:
        self._began_ms: int | None = None
        self._seen = dict[tuple[str, str], tuple[FeedbackView, int | None]]()

    def add_durations(
        self, rows: tuple[FeedbackView, ...], now_ms: int
    ) -> tuple[FeedbackView, ...]:
        """The rows with their times; unknown for what was so before this node began to look."""
        if self._began_ms is None:
            self._began_ms = now_ms
        new = None if now_ms - self._began_ms < STARTUP_GRACE_MS else now_ms
        before, self._seen = self._seen, dict[tuple[str, str], tuple[FeedbackView, int | None]]()
        for row in rows:
            last, since_ms = before.get((row.name, row.config), (row, None))
            same = (last.factor, last.on) == (row.factor, row.on)
            self._seen[row.name, row.config] = row, since_ms if same else new
        return tuple(
            replace(row, since_s=None if since_ms is None else max(0, now_ms - since_ms) / 1000)
            for row, since_ms in self._seen.values()
        )


SHARE_EFFECT: Final = "its share of selfplay"
REUSE_EFFECT: Final = "how many rows the next fit draws for each new one"
PARENT_EFFECT: Final = "the next fit's parent: the newest network (1) or the champion (0)"
SIZE_EFFECT: Final = "the next network's size: the same (1) or larger (0)"


def _switched(state: ClusterState, settings: PipelineSettings, row: FeedbackView) -> FeedbackView:
    on = {
        "velocity": settings.feedback_velocity,
        "promotion": settings.feedback_promotion,
        "regression": settings.feedback_regression,
        "quality": settings.feedback_quality,
        "growth": settings.feedback_growth,
    }
    given = state.settings.rows.get(FEEDBACK_SETTING.format(row.name))
    by = None if given is None or given.by == ADOPTED else given.by
    return replace(row, on=on[row.name], by=by)


def _quality(
    state: ClusterState, settings: PipelineSettings, config: str, known: FeedbackInputs
) -> FeedbackView:
    """Fits learn less hard from games that repeat each other, or that say little of good moves."""
    found = estimate_quality(state, config, settings, required_new_samples(state, config, settings))
    return FeedbackView(
        name="quality",
        config=config,
        signal=None if found is None else 100 * found.score,
        error=None if found is None or found.error is None else 100 * found.error,
        age_s=None if found is None else max(0, known.now_ms - found.at_ms) / 1000,
        unit="% of what the newest games could be worth to a fit",
        effect=REUSE_EFFECT,
        factor=1.0 if found is None else found.factor,
        low=MIN_REUSE_FACTOR,
        high=MAX_REUSE_FACTOR,
        on=False,
    )


def _measured_s(state: ClusterState, model: Model, now_ms: int) -> float:
    """How long ago a network's last match ended; when that is forgotten, how old the network is."""
    ended = (
        item.ended_at_ms or 0
        for item in state.work.matching(model.config, "evaluation")
        if item.state == "completed"
        and isinstance(item.payload, EvaluationWork)
        and item.payload.candidate == model.sha256
    )
    return max(0, now_ms - max(ended, default=model.at_ms)) / 1000


def _velocity(state: ClusterState, config: str, known: FeedbackInputs) -> FeedbackView:
    """Elo for each hour that a slot played: so neither a large share nor a night off looks fast."""
    seconds = known.seconds_per_game.get(config)
    known_elo = (
        (model, Snapshot(model.games_seen * seconds / 3600, elo, error))
        for model in reversed(known.models.get(config, []))
        for elo, error in [(model.rating.elo, model.rating.standard_error)]
        if seconds is not None and model.origin is None and elo is not None and error
    )
    rated = list(islice(known_elo, VELOCITY_MODELS))
    found = velocity([snapshot for _, snapshot in rated])
    # It may have been retired since it was rated.
    newest = state.models.rows.get(rated[0][0].sha256) if rated else None
    return FeedbackView(
        name="velocity",
        config=config,
        signal=None if found is None else found.elo_per_hour,
        error=None if found is None else found.standard_error,
        age_s=None if found is None or newest is None else _measured_s(state, newest, known.now_ms),
        unit="Elo for an hour of a slot",
        effect=SHARE_EFFECT,
        factor=PACE_FACTORS[pace(found)],
        low=min(PACE_FACTORS.values()),
        high=max(PACE_FACTORS.values()),
        on=False,
    )


def _decided(state: ClusterState, config: str, now_ms: int) -> list[Model]:
    """The networks of the last day that were promoted or rejected, oldest first."""
    newest = islice(state.models.newest_first(config), MAX_VERDICTS)
    return [
        model
        for model in newest
        if model.verdict is not None
        and model.verdict.decision != "undecided"
        and now_ms - model.at_ms < DAY_MS
    ][::-1]


def _promotion(state: ClusterState, config: str, known: FeedbackInputs) -> FeedbackView:
    """Networks that are rejected one after the other ask for more games, and a little those that
    are promoted, also in a configuration that is like this one."""
    own, standing = _decided(state, config, known.now_ms), CurriculumState()
    for model in own:
        standing = after_promotion(standing) if model.promoted else after_failure(standing)
    for other in sorted(state.configs.rows.keys() - {config}):
        promotions = sum(model.promoted for model in _decided(state, other, known.now_ms))
        if promotions:
            lead = _lead(state, other, config, known)
            share = transfer_share(Config.parse(other), Config.parse(config), lead) or 0.0
            for _ in range(promotions):
                standing = after_propagation(standing, share)
    return FeedbackView(
        name="promotion",
        config=config,
        signal=float(standing.failures) if own else None,
        error=None,
        age_s=_measured_s(state, own[-1], known.now_ms) if own else None,
        unit="networks in a row that were rejected",
        effect=SHARE_EFFECT,
        factor=standing.multiplier if own else 1.0,
        low=MIN_WEIGHT,
        high=MAX_WEIGHT,
        on=False,
    )


def _lead(state: ClusterState, one: str, other: str, known: FeedbackInputs) -> float | None:
    """By how much Elo the champion of a configuration is ahead of another's, if both are rated."""
    champions = [state.configs.rows[config].champion for config in (one, other)]
    elos = [
        next(
            (m.rating.elo for m in reversed(known.models.get(config, [])) if m.sha256 == champion),
            None,
        )
        for config, champion in zip((one, other), champions, strict=True)
    ]
    return None if elos[0] is None or elos[1] is None else elos[0] - elos[1]


def _regression(state: ClusterState, config: str, known: FeedbackInputs) -> FeedbackView:
    """How far the newest network that met the champion lies below an even share of games."""
    champion = state.configs.rows[config].champion
    newest = next(state.models.newest_first(config), None)
    met, reason = list[Model](), None
    if champion is not None and newest is not None:
        met, reason = check_regression(state, champion, newest.at_ms)
    drop = error = age_s = None
    if met and champion is not None:
        histogram = met[0].matches[champion].histogram
        share, _, high = confidence_interval(histogram)
        drop, error = 100 * (Score(histogram).even - share), 100 * (high - share) / NORMAL_95
        age_s = _measured_s(state, met[0], known.now_ms)
    return FeedbackView(
        name="regression",
        config=config,
        signal=drop,
        error=error,
        age_s=age_s,
        unit="% of games below an even share against the champion",
        effect=PARENT_EFFECT,
        factor=1.0 if reason is None else 0.0,
        low=0.0,
        high=1.0,
        on=False,
    )


def _growth(
    state: ClusterState, settings: PipelineSettings, config: str, known: FeedbackInputs
) -> FeedbackView:
    """An architecture that more games do not help gives way, unless an operator chose it."""
    still = measure_plateau(state, config, frozenset())
    larger = None if still is None or settings.network else still.larger
    return FeedbackView(
        name="growth",
        config=config,
        signal=None if still is None else still.games_ratio,
        error=None,
        age_s=None if still is None else _measured_s(state, still.last_challenger, known.now_ms),
        unit="times the champion's games without a better one",
        effect=SIZE_EFFECT,
        factor=0.0 if larger else 1.0,
        low=0.0,
        high=1.0,
        on=False,
    )
