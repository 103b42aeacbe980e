"""Compute Elo ratings from the recorded matches.

Ratings are never stored. Each configuration has its own scale, anchored at the heuristic baseline.
Fitting takes half a second per thousand models, so it runs in a thread on an immutable copy of the
registry, and is cached while the matches are unchanged.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import lru_cache, partial

import msgspec
from msgspec import UNSET

from ringrift.engine.config import CONFIGS
from ringrift.node.state.models import Model, Status
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import EvaluationOutcome, TrainingOutcome
from ringrift.train.stats.promotion import HEURISTIC
from ringrift.train.stats.rating import (
    Match,
    Score,
    check_diversity,
    confidence_interval,
    fit_ratings,
)
from ringrift.wire.views import (
    MatchView,
    ModelsView,
    ModelView,
    RatingView,
    TrainingView,
    VerdictView,
)

ANCHOR = HEURISTIC
ANCHOR_ELO = 1200.0
UNRATED = RatingView(elo=None, standard_error=None, games=0)
MATCH_CACHE_SIZE = 20_000
"""A match does not change, and thousands of networks have a few each: what each says is kept."""

_shown = partial(msgspec.convert, from_attributes=True)
"""Takes the fields of a view from what has them under the same names."""


@dataclass(frozen=True, slots=True)
class RegistrySnapshot:
    """What a picture of the networks shows, as it was at one moment and will stay.

    `models` are oldest first by config, `status` says by sha256 which status each has, `promoted`
    when it became champion, where that is known. `teachers` are the baselines whose games a config
    began with.
    """

    models: dict[str, tuple[Model, ...]]
    status: dict[str, Status]
    promoted: Mapping[str, tuple[int, ...]]
    teachers: dict[str, str]


def snapshot_registry(
    state: ClusterState, promoted: Mapping[str, tuple[int, ...]]
) -> RegistrySnapshot:
    """Take what `build_models_view` needs from the state, which will have changed when it is used."""
    models = {config: tuple(state.models.for_config(config)) for config in state.configs.rows}
    status: dict[str, Status] = {
        model.sha256: state.model_status(model) for known in models.values() for model in known
    }
    rows = state.configs.rows.values()
    teachers = {row.name: str(row.teacher) for row in rows if row.teacher is not UNSET}
    return RegistrySnapshot(models, status, promoted, teachers)


def build_models_view(networks: RegistrySnapshot, now_ms: int, *, rated: bool = True) -> ModelsView:
    """Return every network, oldest first within its config, and the baselines they met."""
    views: list[ModelView] = []
    baselines: dict[str, dict[str, RatingView]] = {}
    for config, models in networks.models.items():
        ratings = _ratings(_matches(models)) if rated else {}
        known = {model.sha256 for model in models}
        if config in networks.teachers:
            marked = partial(msgspec.structs.replace, warm_start=networks.teachers[config])
            warm = {model.sha256 for model in models if model.imported is UNSET}
            ratings = {name: marked(r) if name in warm else r for name, r in ratings.items()}
        # Networks that left the registry are still among the opponents of others.
        baselines[config] = {
            name: r for name, r in ratings.items() if name not in known and len(name) < 64
        }
        views += [_model(networks, model, ratings, now_ms) for model in models]
    return ModelsView(
        at=now_ms / 1000,
        anchor=ANCHOR,
        anchor_elo=ANCHOR_ELO,
        models=tuple(views),
        baselines=baselines,
    )


def _matches(models: tuple[Model, ...]) -> tuple[Match, ...]:
    return tuple(
        match
        for model in models
        for opponent, outcome in model.matches.items()
        if (match := _evidence(model.sha256, opponent, outcome)) is not None
    )


@lru_cache(maxsize=MATCH_CACHE_SIZE)
def _evidence(player: str, opponent: str, outcome: EvaluationOutcome) -> Match | None:
    """What a match tells of strength: nothing when a player met itself, or its games were alike."""
    if opponent == player or check_diversity(_score(outcome)) is not None:
        return None
    return Match.from_histogram(player, opponent, outcome.histogram)


def _score(outcome: EvaluationOutcome) -> Score:
    return Score(outcome.histogram, outcome.distinct_openings, outcome.distinct_games)


@lru_cache(maxsize=len(CONFIGS))
def _ratings(matches: tuple[Match, ...]) -> dict[str, RatingView]:
    fitted = fit_ratings(matches, ANCHOR, ANCHOR_ELO)
    return {name: _shown(rating, RatingView) for name, rating in fitted.items()}


def _model(
    networks: RegistrySnapshot, model: Model, ratings: dict[str, RatingView], now_ms: int
) -> ModelView:
    promoted = networks.promoted.get(model.sha256, ())
    return ModelView(
        sha256=model.sha256,
        config=model.config,
        generation=model.generation,
        parent=model.parent,
        status=networks.status[model.sha256],
        games_seen=model.games_seen,
        age_s=max(0.0, (now_ms - model.at_ms) / 1000),
        rating=ratings.get(model.sha256, UNRATED),
        matches=tuple(_match(name, outcome) for name, outcome in sorted(model.matches.items())),
        verdict=_shown(
            model.verdict
            and msgspec.structs.replace(model.verdict, reason=str(model.verdict.reason)),
            VerdictView | None,
        ),
        training=None if model.training is None else _training(model.training),
        origin=_origin(model),
        promoted_s=tuple(max(0.0, (now_ms - at_ms) / 1000) for at_ms in promoted),
    )


def _training(made: TrainingOutcome) -> TrainingView:
    told = {name: getattr(made, name) for name in TrainingView.__struct_fields__}
    return _shown({name: value for name, value in told.items() if value is not UNSET}, TrainingView)


def _origin(model: Model) -> str | None:
    came = model.imported
    return None if came is UNSET else f"imported from {came.source} by {came.by}"


@lru_cache(maxsize=MATCH_CACHE_SIZE)
def _match(opponent: str, outcome: EvaluationOutcome) -> MatchView:
    histogram = outcome.histogram
    score, low, high = confidence_interval(histogram)
    openings = sum(histogram)
    return MatchView(
        opponent=opponent,
        games=openings * (len(histogram) - 1),
        wins=sum(wins * blocks for wins, blocks in enumerate(histogram)),
        openings=openings,
        score=score,
        low=low,
        high=high,
        early=outcome.early,
    )
