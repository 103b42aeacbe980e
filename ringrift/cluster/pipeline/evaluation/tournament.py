"""Queue fixed-length rating matches for champions and the Elo curve.

Matches are short and sequential, so that each one is chosen from current ratings. They do not yield
to waiting work, because a busy cluster always has some, and would then never rate a model. They
stop when no available pairing would noticeably improve a rating.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from typing import Literal, NamedTuple

from msgspec.structs import replace

from ringrift.cluster.pipeline.cluster.costs import place_matches
from ringrift.cluster.pipeline.cluster.scaling import is_mature
from ringrift.cluster.pipeline.cluster.tracks import find_track, iter_track
from ringrift.cluster.pipeline.evaluation.budget import can_afford_rating_match
from ringrift.cluster.pipeline.evaluation.matches import (
    build_evaluation_item,
    choose_match_simulations,
    choose_test_factor,
)
from ringrift.cluster.pipeline.evaluation.opponents import (
    choose_anchor,
    choose_champion,
    count_rating_openings,
    list_playable_champions,
)
from ringrift.cluster.state.commands import AddWork, Command
from ringrift.cluster.state.models import MAX_MATCHES, Model
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import (
    MIN_MATCH_OPENINGS,
    RATING_PREFIX,
    RATING_PRIORITY,
    EqualTimeOutcome,
    EvaluationWork,
)
from ringrift.engine.config import Config
from ringrift.settings.schema import PipelineSettings
from ringrift.stats.promotion import expected_win_rate
from ringrift.stats.rating import ELO_PER_NAT, Rating
from ringrift.wire.views import ModelsView, ModelView, RatingView

NAME = "rating-matches"
TARGET_DURATION_S = 60.0
"""A rating match cannot be preempted, so it must not delay a promotion match for long."""
MIN_OPENINGS = 4
MAX_PAIR_OPENINGS = 200
"""Number of openings after which a pair is no longer chosen automatically."""
MIN_VARIANCE_REDUCTION = 10.0**2
"""A pairing is played only if 40 games would reduce a rating's variance by this much, in Elo²."""
CHAMPION_WEIGHT = 10
"""The value of improving the champion's rating, relative to another model's rating."""
BACKOFF_MS = {"cancelled": 300_000, "failed": 3_600_000}
"""Pause in a configuration's rating matches after one of them ended without a result."""
CURVE_STEP = 1.1
MAX_CURVE_GAP_MS = 12 * 3_600_000
"""The Elo curve is due a point once the games have grown by a tenth, or after half a day."""
_REFERENCE_GAMES = 40
"""Pairings are compared by how much a match of this length would reduce the variance."""
_UNRATED_VARIANCE = 400.0**2
"""Larger than the variance of any rated model, so unrated models play first."""

Ratings = Mapping[str, RatingView]


class Pairing(NamedTuple):
    """A possible rating match. Higher values are played first."""

    value: float
    model: str
    opponent: str


def schedule_rating_matches(
    state: ClusterState,
    settings: PipelineSettings,
    models: ModelsView | None,
    now_ms: int,
    unreachable: AbstractSet[str] = frozenset(),
) -> list[Command]:
    """Queue a rating match for the first configuration that is idle and can afford one."""
    if models is None or not settings.rating_precision:
        return []
    ratings = {model.sha256: model.rating for model in models.models}
    for config in settings.configs:
        if not state.configs.is_active(config) or _is_busy(state, config, now_ms):
            continue
        available = [state.models.rows[sha256] for sha256 in state.available_models(unreachable)]
        frozen = [m for m in available if m.config == config and m.verdict is not None]
        references: list[ModelView] = []
        if is_mature(state, config, settings):
            references = list_playable_champions(state, models, config, unreachable)
        planned = _plan_match(state, config, frozen, references, ratings, settings)
        if planned and (placed := place_matches(state, [planned], unreachable)):
            return placed
    return []


def _is_busy(state: ClusterState, config: str, now_ms: int) -> bool:
    """Return whether a rating match is unfinished, or recently ended without a result."""
    return any(
        item.ended_at_ms is None or now_ms - item.ended_at_ms < BACKOFF_MS.get(item.state, 0)
        for item in state.work.matching(config, "evaluation")
        if isinstance(item.payload, EvaluationWork) and item.payload.rating
    )


def _plan_match(
    state: ClusterState,
    config: str,
    frozen: Sequence[Model],
    references: Sequence[ModelView],
    ratings: Ratings,
    settings: PipelineSettings,
) -> AddWork | None:
    """Return the most valuable match of a model among `frozen`, if the budget covers it.

    `references` has the champions that replace the anchors for the models in their range.
    """
    champion = state.configs.rows[config].champion
    champions = [model for model in frozen if model.promoted or model.sha256 == champion]
    pairings = [
        *_list_pairings(state, champions, references, ratings, settings.rating_precision),
        *_list_curve_pairings(state, frozen, references, ratings),
    ]
    best = max(pairings, default=None)
    if best is None:
        return None
    opening_s = _estimate_seconds_per_opening(frozen, choose_test_factor(state, config, settings))
    openings = max(MIN_OPENINGS, min(MIN_MATCH_OPENINGS, int(TARGET_DURATION_S / opening_s)))
    if not can_afford_rating_match(state, config, openings * opening_s, settings):
        return None
    model = state.models.rows[best.model]
    item = build_rating_match(state, model, best.opponent, openings, settings, "automatic")
    return replace(item, priority=RATING_PRIORITY)


def build_rating_match(
    state: ClusterState,
    model: Model,
    opponent: str,
    openings: int,
    settings: PipelineSettings,
    rating: Literal["automatic", "manual"],
) -> AddWork:
    """Build a rating match from the first openings that the pair has not played yet."""
    work = EvaluationWork(
        candidate=model.sha256,
        opponent=opponent,
        openings=openings,
        simulations=choose_match_simulations(state, model.config, settings),
        first_opening=count_rating_openings(model, opponent),
        rating=rating,
    )
    relative_length = max(1, openings / settings.evaluation_openings)
    factor = settings.timeout_factor * relative_length
    return build_evaluation_item(model.config, work, settings, factor)


def _estimate_seconds_per_opening(models: Sequence[Model], test_factor: int) -> float:
    """Return an opening's duration in the models' slowest match, at a rating match's budget."""
    slowest_s = 0.0
    for model in models:
        for key, outcome in model.matches.items():
            if not isinstance(outcome, EqualTimeOutcome):
                is_test = len(key) == len(model.sha256)  # Only a test's key is a bare hash.
                opening_s = outcome.seconds / sum(outcome.histogram)
                slowest_s = max(slowest_s, opening_s / test_factor if is_test else opening_s)
    return slowest_s or TARGET_DURATION_S / MIN_OPENINGS


def _list_pairings(
    state: ClusterState,
    champions: Sequence[Model],
    references: Sequence[ModelView],
    ratings: Ratings,
    precision: float,
) -> Iterator[Pairing]:
    """Yield the useful matches of current and former champions."""
    for model in champions:
        rating = ratings.get(model.sha256)
        if rating is None or model.rolled_back or len(model.matches) >= MAX_MATCHES:
            continue
        fixed = choose_champion(references, model.generation, rating.elo)
        fixed = fixed or choose_anchor(model, rating.elo)
        is_current = model.sha256 == state.configs.rows[model.config].champion
        # However precise a rating seems, only a match against a fixed player can confirm it. The
        # oldest reference needs that too, because it ties its successors to the anchors.
        is_oldest = any(it.sha256 == model.sha256 for it in references[:1])
        if (is_current or is_oldest) and count_rating_openings(
            model, fixed.name
        ) < MIN_MATCH_OPENINGS:
            yield Pairing(math.inf, model.sha256, fixed.name)
        if _is_settled(model, rating, precision):
            continue
        weight = CHAMPION_WEIGHT if is_current else 1
        others = [(other.sha256, ratings.get(other.sha256)) for other in champions]
        for opponent, known in (fixed, *others):
            is_exhausted = count_rating_openings(model, opponent) >= MAX_PAIR_OPENINGS
            if opponent == model.sha256 or is_exhausted:
                continue
            reduction = _estimate_variance_reduction(model, rating, known)
            if reduction >= MIN_VARIANCE_REDUCTION:
                yield Pairing(weight * reduction, model.sha256, opponent)


def _list_curve_pairings(
    state: ClusterState, frozen: Sequence[Model], references: Sequence[ModelView], ratings: Ratings
) -> Iterator[Pairing]:
    """Yield a match for each untested model that is a step beyond its track's last point."""
    for model in frozen:
        if model.has_rated_match or model.training is None or model.rolled_back:
            continue
        track = iter_track(state, model.config, find_track(state, model))
        last = next((other for other in track if other.has_rated_match), None)
        if last is None or last.sha256 not in ratings:
            continue
        has_grown = model.games_seen > CURVE_STEP * last.games_seen
        is_due = has_grown or model.at_ms - last.at_ms >= MAX_CURVE_GAP_MS
        if is_due and model.generation > last.generation:
            elo = ratings[last.sha256].elo
            fixed = choose_champion(references, model.generation, elo) or choose_anchor(last, elo)
            yield Pairing(_UNRATED_VARIANCE + model.generation, model.sha256, fixed.name)


def _is_settled(model: Model, rating: RatingView, precision: float) -> bool:
    """Return whether a rating is precise, and rests on more than the model's promotion."""
    has_rating_match = any(key.startswith(RATING_PREFIX) for key in model.matches)
    error = rating.standard_error
    return has_rating_match and error is not None and error <= precision


def _estimate_variance_reduction(
    model: Model, rating: RatingView, opponent: Rating | RatingView | None
) -> float:
    """Estimate how much 40 games would reduce the variance of a model's rating, in Elo².

    Champions form a chain from the anchors, so a model shares the error of a better-known opponent,
    and a match can reduce only the rest. An unrated model gains most from a precise opponent.
    """
    if opponent is None or opponent.elo is None or opponent.standard_error is None:
        return 0.0
    if rating.elo is None or rating.standard_error is None:
        return _UNRATED_VARIANCE - opponent.standard_error**2
    reducible = max(0.0, rating.standard_error**2 - opponent.standard_error**2)
    score = expected_win_rate(rating.elo - opponent.elo, Config.parse(model.config).players)
    information = _REFERENCE_GAMES * score * (1 - score) / ELO_PER_NAT**2
    return reducible**2 * information / (1 + reducible * information)
