"""Compute Elo ratings from the recorded matches.

Ratings are never stored. Each configuration has its own scale, fixed by the heuristic baseline and
the anchors above it (`stats.ladder`). Fitting thousands of models is too slow for the event
loop, so it runs in a thread on an immutable copy of the registry, and is cached while the matches
are unchanged.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache, lru_cache, partial

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from ringrift.builtin.ladder import BUILTIN_MATCHES_PATH, read_calibration
from ringrift.cluster.pipeline.cluster.costs import estimate_seconds_per_game
from ringrift.cluster.pipeline.cluster.tracks import find_track
from ringrift.cluster.pipeline.models.architectures import estimate_compute_s
from ringrift.cluster.pipeline.models.cpu_champions import find_cpu_champion
from ringrift.cluster.pipeline.models.panel_views import build_panel_view
from ringrift.cluster.pipeline.models.trends import analyze_ratings
from ringrift.cluster.pipeline.models.verdict_views import add_verdict
from ringrift.cluster.state.models import Model, Status
from ringrift.cluster.state.panels import Panel
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.tallies import Tally
from ringrift.cluster.state.titles import get_titles
from ringrift.cluster.state.work import (
    RATING_PREFIX,
    EqualTimeOutcome,
    EvaluationOutcome,
    ServedOutcome,
    TrainingOutcome,
)
from ringrift.engine.config import CONFIGS
from ringrift.stats.ladder import HEURISTIC_ELO, load_ladder
from ringrift.stats.promotion import HEURISTIC
from ringrift.stats.rating import Match, RatingFit
from ringrift.stats.scores import Score, check_diversity, confidence_interval
from ringrift.stats.selection import estimate_jointly, scale_lead
from ringrift.wire.views import (
    EvaluatorView,
    MatchView,
    ModelsView,
    ModelView,
    RatingView,
    SeedView,
    TrainingView,
    TrendView,
)

ANCHOR = HEURISTIC
ANCHOR_ELO = HEURISTIC_ELO
UNRATED = RatingView(elo=None, standard_error=None, games=0)
SERVED_STRETCH = 1.25
"""How much larger a lead is from even openings than from those of the anchors' matches."""
MATCH_CACHE_SIZE = 20_000
"""Number of cached match summaries. Matches are immutable, and each model has a few."""

_to_view = partial(msgspec.convert, from_attributes=True)
"""Convert an object to a view with the same field names."""

Ratings = Mapping[str, RatingFit]
"""Ratings by configuration. Their players are model hashes and baseline names."""


@dataclass(frozen=True, slots=True)
class RegistrySnapshot:
    """An immutable copy of the model registry.

    Attributes:
        models: Models by configuration, oldest first.
        status: Status by model hash.
        promoted: Known promotion times by model hash, in Unix milliseconds.
        teachers: The warm-start baseline of each configuration that used one.
        panels: The open panels, by candidate.
        names: The names of the nodes that can be panel members, by ID.
        tallies: The champion and each evaluator's results against it, for the recent tests.
        cpu_champions: The hashes of the CPU champions.
        seconds_per_game: The slot time of a self-play game, by configuration, where it is known.
        tracks: The tracks that can differ from a model's row: of imports and CPU champions.
        title_holders: The current, former and rolled-back holders that the titles remember.
    """

    models: dict[str, tuple[Model, ...]]
    status: dict[str, Status]
    promoted: Mapping[str, tuple[int, ...]]
    teachers: dict[str, str]
    panels: dict[str, Panel]
    names: dict[str, str]
    tallies: dict[str, tuple[str | None, tuple[Tally, ...]]]
    cpu_champions: frozenset[str] = frozenset()
    seconds_per_game: Mapping[str, float] = field(default_factory=dict[str, float])
    tracks: Mapping[str, str] = field(default_factory=dict[str, str])
    title_holders: frozenset[str | None] = frozenset()


def snapshot_registry(
    state: ClusterState, promoted: Mapping[str, tuple[int, ...]]
) -> RegistrySnapshot:
    """Copy the inputs of `build_models_view`, so that it can run while the state changes."""
    models = {config: tuple(state.models.for_config(config)) for config in state.configs.rows}
    status: dict[str, Status] = {
        model.sha256: state.model_status(model) for known in models.values() for model in known
    }
    rows = state.configs.rows.values()
    teachers = {row.name: str(row.teacher) for row in rows if row.teacher is not UNSET}
    panels = {panel.terms.candidate: panel for panel in state.panels.iter_open()}
    names = {row.id: row.name for row in state.members.rows.values() if row.panel_key}
    tests = (*state.tallies.decided.items(), *state.tallies.rows.items())
    tallies = {candidate: (test.champion, test.tallies) for candidate, test in tests}
    for candidate, panel in panels.items():
        tallies[candidate] = panel.terms.champion, state.list_tallies(state.models.rows[candidate])
    holders = [model for row in rows if (model := find_cpu_champion(state, row)) is not None]
    cpu_champions = frozenset(model.sha256 for model in holders)
    imported = (model for config in models for model in state.models.list_imported(config))
    titles = (title for config in models for title in get_titles(state.configs, config).values())
    recorded = (it for title in titles for it in (title.holder, *title.former, *title.rolled_back))
    return RegistrySnapshot(
        models,
        status,
        promoted,
        teachers,
        panels,
        names,
        tallies,
        cpu_champions,
        estimate_seconds_per_game(state, models),
        {model.sha256: find_track(state, model) for model in (*imported, *holders)},
        frozenset(recorded),
    )


def build_models_view(registry: RegistrySnapshot, now_ms: int, *, rated: bool = True) -> ModelsView:
    """Return all models, oldest first within each configuration, and the baseline ratings."""
    view = ModelCatalog().describe(registry, now_ms)
    ratings: Ratings = fit_config_ratings(collect_registry_matches(registry)) if rated else {}
    return apply_ratings(view, ratings, registry.teachers)


class ModelCatalog:
    """Builds views without ratings, reusing the descriptions of the rows that have not changed."""

    def __init__(self) -> None:
        self._described: dict[str, tuple[Model, ModelView]] = {}
        self._names: dict[str, str] = {}

    def describe(self, registry: RegistrySnapshot, now_ms: int) -> ModelsView:
        """Return all models, oldest first within each configuration."""
        previous = self._described
        if not self._names.items() <= registry.names.items():
            previous = {}  # Panels show the names of their members, and one was renamed or removed.
        self._described = {}
        self._names = registry.names
        views: list[ModelView] = []
        generations = {m.sha256: m.generation for rows in registry.models.values() for m in rows}
        for config, models in registry.models.items():
            game_s = registry.seconds_per_game.get(config)
            totals = iter(()) if game_s is None else estimate_compute_s(models, game_s)
            seeds = _find_seeds(models, generations)
            for model in models:
                seed = seeds[model.sha256]
                row, view = previous.pop(model.sha256, (None, None))
                # An open panel changes while its candidate's row does not.
                if view is None or row is not model or view.seed != seed or model.verdict is None:
                    view = _build_model_view(registry, model, seed)
                self._described[model.sha256] = model, view
                views.append(_add_current_status(view, registry, model, now_ms, next(totals, None)))
        return ModelsView(
            at=now_ms / 1000,
            anchor=ANCHOR,
            anchor_elo=ANCHOR_ELO,
            models=tuple(views),
            baselines={config: {} for config in registry.models},
            counts={config: len(models) for config, models in registry.models.items()},
        )


def collect_registry_matches(registry: RegistrySnapshot) -> dict[str, tuple[Match, ...]]:
    """Return the valid matches of each configuration."""
    return {config: collect_matches(models) for config, models in registry.models.items()}


def fit_config_ratings(matches: Mapping[str, tuple[Match, ...]]) -> Ratings:
    """Fit the ratings of each configuration to its matches."""
    return {config: _compute_ratings(config, played) for config, played in matches.items()}


def apply_ratings(view: ModelsView, ratings: Ratings, teachers: Mapping[str, str]) -> ModelsView:
    """Return a view with the ratings of its models and baselines, and their trends.

    Args:
        view: The models.
        ratings: The fitted ratings, which may predate some of the models.
        teachers: The warm-start baseline of each configuration that used one.
    """
    models = {model.sha256: model for model in view.models}
    baselines: dict[str, dict[str, RatingView]] = {config: {} for config in view.baselines}
    trends: dict[str, TrendView] = {}
    for config, fit in ratings.items():
        views = {
            name: RatingView(it.elo, it.standard_error, it.games)
            for name, it in fit.ratings.items()
        }
        # Retired models still appear as opponents, but are not baselines.
        baselines[config] = {name: it for name, it in views.items() if len(name) < 64}
        played = [
            _add_rating(model, views[model.sha256], teachers.get(config))
            for model in view.models
            if model.sha256 in views
        ]
        rated = [model for model in played if model.rating.elo is not None]
        rated, trends[config] = analyze_ratings(config, rated, fit)
        models.update((model.sha256, model) for model in (*played, *rated))
    return replace(view, models=tuple(models.values()), baselines=baselines, trends=trends)


def _add_rating(model: ModelView, rating: RatingView, teacher: str | None) -> ModelView:
    warm_start = teacher if model.origin is None else None
    return replace(model, rating=replace(rating, warm_start=warm_start))


def add_age(model: ModelView, elapsed_s: float) -> ModelView:
    """Return a model's view as it is `elapsed_s` after it was built."""
    return replace(
        model,
        age_s=None if model.age_s is None else model.age_s + elapsed_s,
        promoted_s=tuple(age_s + elapsed_s for age_s in model.promoted_s),
    )


def _find_seeds(
    models: Sequence[Model], generations: Mapping[str, int]
) -> dict[str, SeedView | None]:
    """Return the source of the transfer that each of a configuration's models descends from.

    A model whose parent has been retired continues the lineage of the previous trained model, or of
    the transferred model if no earlier trained model remains.
    """
    seeds: dict[str, SeedView | None] = {}
    previous: SeedView | None = None
    has_trained_model = False
    for model in models:
        if model.transferred_from is not None and model.parent is not None:
            seed = SeedView(model.transferred_from, model.parent, generations.get(model.parent))
        elif model.parent is None or model.imported is not UNSET:
            seed = seeds.get(model.parent or "")
        else:
            seed = seeds.get(model.parent, previous)
        seeds[model.sha256] = seed
        if model.training is not None or not has_trained_model:
            previous = seed
            has_trained_model = model.training is not None
    return seeds


def collect_matches(models: Sequence[Model]) -> tuple[Match, ...]:
    """Return the valid matches of a configuration's models, in the order of the models."""
    matches: list[Match | None] = []
    for model in models:
        matches.append(_load_packaged_matches().get((model.config, model.sha256)))
        for key, outcome in sorted(model.matches.items()):
            matches.append(_to_rated_match(model.sha256, key.removeprefix(RATING_PREFIX), outcome))
    return tuple(filter(None, matches))


@cache
def _load_packaged_matches() -> dict[tuple[str, str], Match]:
    """Return the match that rates each built-in model before it has played in this cluster."""
    return {
        (it.config, it.lone): Match.from_histogram(it.lone, it.others, it.histogram)
        for it in read_calibration(BUILTIN_MATCHES_PATH)
    }


@lru_cache(maxsize=MATCH_CACHE_SIZE)
def _to_rated_match(player: str, opponent: str, outcome: EvaluationOutcome) -> Match | None:
    """Return a match for rating, or None if it was a self-match, timed or lacked diversity."""
    is_timed = isinstance(outcome, EqualTimeOutcome)
    if opponent == player or is_timed or check_diversity(_to_score(outcome)) is not None:
        return None
    match = Match.from_histogram(player, opponent, outcome.histogram, early=outcome.early)
    return scale_lead(match, 1 / SERVED_STRETCH) if isinstance(outcome, ServedOutcome) else match


def _to_score(outcome: EvaluationOutcome) -> Score:
    return Score(outcome.histogram, outcome.distinct_openings, outcome.distinct_games)


@lru_cache(maxsize=len(CONFIGS))
def _compute_ratings(config: str, matches: tuple[Match, ...]) -> RatingFit:
    return estimate_jointly(matches, ANCHOR, ANCHOR_ELO, load_ladder(config))


def _add_current_status(
    view: ModelView, registry: RegistrySnapshot, model: Model, now_ms: int, compute_s: float | None
) -> ModelView:
    """Fill in the fields that can change while a model's row does not."""
    promoted = registry.promoted.get(model.sha256, ())
    return replace(
        view,
        status=registry.status[model.sha256],
        cpu_champion=model.sha256 in registry.cpu_champions,
        track=registry.tracks.get(model.sha256, model.track),
        compute_s=compute_s,
        held_title=bool(promoted) or model.sha256 in registry.title_holders,
        age_s=max(0.0, (now_ms - model.at_ms) / 1000),
        promoted_s=tuple([max(0.0, (now_ms - at_ms) / 1000) for at_ms in promoted]),
    )


def _build_model_view(registry: RegistrySnapshot, model: Model, seed: SeedView | None) -> ModelView:
    matches: list[MatchView] = []
    rating_matches: list[MatchView] = []
    for key, outcome in sorted(model.matches.items()):
        group = rating_matches if key.startswith(RATING_PREFIX) else matches
        group.append(_build_match_view(key.removeprefix(RATING_PREFIX), outcome))
    view = ModelView(
        sha256=model.sha256,
        config=model.config,
        generation=model.generation,
        parent=model.parent,
        status=registry.status[model.sha256],
        games_seen=model.games_seen,
        age_s=None,
        published_at=model.at_ms / 1000,
        rating=UNRATED,
        matches=tuple(matches),
        verdict=None,
        training=None if model.training is None else _build_training_view(model.training),
        origin=_describe_origin(model, seed),
        rating_matches=tuple(rating_matches),
        transferred_from=model.transferred_from,
        seed=seed,
        architecture=model.provenance.architecture or None,
        panel=build_panel_view(model, registry.panels.get(model.sha256), registry.names),
        evaluators=_build_evaluator_views(registry, model),
    )
    return add_verdict(view, model.verdict)


def _build_evaluator_views(registry: RegistrySnapshot, model: Model) -> tuple[EvaluatorView, ...]:
    champion, tallies = registry.tallies.get(model.sha256, (None, ()))
    views = (
        EvaluatorView(
            nodes=tally.nodes,
            name=", ".join(registry.names.get(node, node) for node in tally.nodes),
            match=_build_match_view(champion or "", EvaluationOutcome(tally.histogram, 0, 0, 0.0)),
        )
        for tally in tallies
        if any(tally.histogram)
    )
    return tuple(sorted(views, key=lambda view: view.name))


def _build_training_view(training: TrainingOutcome) -> TrainingView:
    fields = {name: getattr(training, name) for name in TrainingView.__struct_fields__}
    return _to_view(
        {name: value for name, value in fields.items() if value is not UNSET}, TrainingView
    )


def _describe_origin(model: Model, seed: SeedView | None) -> str | None:
    imported = model.imported
    if imported is UNSET:
        return None
    if model.transferred_from is not None and seed is not None:
        return f"transferred from {seed.describe()} by {imported.by}"
    return f"imported from {imported.source} by {imported.by}"


@lru_cache(maxsize=MATCH_CACHE_SIZE)
def _build_match_view(opponent: str, outcome: EvaluationOutcome) -> MatchView:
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
        equal_time=isinstance(outcome, EqualTimeOutcome),
    )
