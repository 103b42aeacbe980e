"""Divide self-play among game configurations according to demand and recent usage.

Shares are fractions of compute time rather than of games, because games on large boards cost much
more. This module collects the inputs for the formula in `stats.feedback.shares`.
"""

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Final

from ringrift.cluster.pipeline.cluster.costs import estimate_seconds_per_game
from ringrift.cluster.pipeline.feedback.feedback_loops import (
    EffectTracker,
    FeedbackInputs,
    compute_feedback,
    group_by_config,
    list_active_factors,
)
from ringrift.cluster.pipeline.feedback.quality import QualityEstimate, estimate_quality
from ringrift.cluster.pipeline.models.architectures import summarize_architectures
from ringrift.cluster.pipeline.models.seeding import find_waiting_configs
from ringrift.cluster.pipeline.selfplay.usage import (
    HOUR_MS,
    MAX_FRESH_CLAIMS,
    REFRESH_INTERVAL_MS,
    USAGE_MEMORY_MS,
    RecentUsage,
)
from ringrift.cluster.pipeline.shared import effective_section
from ringrift.cluster.pipeline.training.training_jobs import (
    compute_required_new_samples,
    needs_more_samples,
)
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import SelfplayWork
from ringrift.engine.config import Config
from ringrift.settings.schema import PipelineSettings, get_config_factor
from ringrift.stats.feedback.shares import AllocationInputs, factors, selfplay_shares
from ringrift.wire.views import ArchitectureView, FeedbackView, ModelsView, RatingView, ShareView

STALE_RATINGS_S: Final = 90.0
"""Ratings that are in use are replaced sooner. Shares from older ones are not worth keeping."""
MAX_FRESH_MODELS: Final = 1_000
"""With more models, architectures are summarized one call after the shares are refreshed."""


@dataclass(frozen=True, slots=True)
class Shares:
    """The self-play allocation and its inputs. Mappings are keyed by configuration.

    Attributes:
        views: The target and actual share of each active configuration.
        weighted_cost_s: A live reference to `RecentUsage.weighted_cost_s`.
        seconds_per_game: Slot time per game, where it has been measured.
        loops: The signal and effect of each feedback loop.
        failed_games: Games in items that failed permanently during the last hour.
        architectures: Resource usage and rating per architecture.
        required_samples: New samples required for the next training job.
        quality: The quality of the newest games, where it has been measured.
        cost_per_simulation: The price of a game per simulation, where it is known. See `usage`.
        recent_targets: The target shares, averaged over the period that `weighted_cost_s` covers.
        settings: The effective settings from which the shares were computed.
    """

    views: Mapping[str, ShareView]
    weighted_cost_s: Mapping[str, float]
    seconds_per_game: Mapping[str, float]
    loops: tuple[FeedbackView, ...] = ()
    failed_games: Mapping[str, int] = field(default_factory=dict[str, int])
    architectures: tuple[ArchitectureView, ...] = ()
    required_samples: Mapping[str, int] = field(default_factory=dict[str, int])
    quality: Mapping[str, QualityEstimate] = field(default_factory=dict[str, QualityEstimate])
    cost_per_simulation: Mapping[str, float] = field(default_factory=dict[str, float])
    recent_targets: Mapping[str, float] = field(default_factory=dict[str, float])
    settings: PipelineSettings | None = None


NO_SHARES: Final = Shares({}, {}, {})


class ShareAllocator:
    """A cache of the current shares, backed by running totals of recent games."""

    def __init__(self) -> None:
        self._played = RecentUsage()
        self._effects = EffectTracker()
        self._computed_ms = -REFRESH_INTERVAL_MS
        self._shares = NO_SHARES
        self._averaged_ms = 0.0
        self._rated_at = -math.inf
        self._are_architectures_due = False

    def compute(
        self,
        state: ClusterState,
        profile: PipelineSettings,
        rated: ModelsView | None,
        now_ms: int,
    ) -> Shares:
        """Return the share of every active configuration at wall-clock time `now_ms`.

        `profile` holds this node's settings. `rated` supplies the ratings, if available.
        Configurations that wait for a transferred model get no share.
        """
        settings = effective_section(state, profile)
        waiting = find_waiting_configs(state, settings)
        active = [
            config
            for config in settings.configs
            if state.configs.is_active(config) and config not in waiting
        ]
        is_due = (
            abs(now_ms - self._computed_ms) >= REFRESH_INTERVAL_MS
            or set(self._shares.views) != set(active)
            or (rated is not None and rated.at - self._rated_at > STALE_RATINGS_S)
        )
        # In a large cluster, doing several of these steps in one call would block the event loop.
        is_small = (
            state.work.live_count <= MAX_FRESH_CLAIMS and len(state.models.rows) <= MAX_FRESH_MODELS
        )
        if is_small or not (is_due or self._are_architectures_due):
            self._played.update(state, active, now_ms, self._shares.seconds_per_game)
        if is_due:
            self._rated_at = -math.inf if rated is None else rated.at
            self._shares = self._refresh(state, settings, active, rated, now_ms)
            self._computed_ms = now_ms
            self._are_architectures_due = True
        if self._are_architectures_due and (is_small or not is_due):
            seconds = self._shares.seconds_per_game
            summary = summarize_architectures(state, active, _index_ratings(rated), seconds)
            self._shares = replace(self._shares, architectures=summary)
            self._are_architectures_due = False
        return self._shares

    def _refresh(
        self,
        state: ClusterState,
        settings: PipelineSettings,
        active: list[str],
        rated: ModelsView | None,
        now_ms: int,
    ) -> Shares:
        models = rated.models if rated else ()
        ratings = _index_ratings(rated)
        seconds = estimate_seconds_per_game(state, active)
        required = {
            config: compute_required_new_samples(state, config, settings) for config in active
        }
        quality = {
            config: estimate
            for config in active
            if (estimate := estimate_quality(state, config, settings, required[config]))
        }
        inputs = FeedbackInputs(group_by_config(models), seconds, quality, now_ms)
        loops = compute_feedback(state, settings, active, inputs)
        needs = {
            config: _build_inputs(
                state,
                settings,
                ratings,
                config,
                now_ms,
                list_active_factors(loops, config, "share"),
            )
            for config in active
        }
        views = _build_share_views(needs, self._played.measure_shares(needs, seconds))
        return Shares(
            views=views,
            recent_targets=self._average_targets(views, now_ms),
            weighted_cost_s=self._played.weighted_cost_s,
            cost_per_simulation=self._played.cost_per_simulation,
            seconds_per_game=seconds,
            loops=self._effects.add_durations(loops, now_ms),
            failed_games=_count_failed_games(state, active, now_ms - HOUR_MS),
            architectures=self._shares.architectures,
            required_samples=required,
            quality=quality,
            settings=settings,
        )

    def _average_targets(self, views: Mapping[str, ShareView], now_ms: int) -> dict[str, float]:
        """Update the moving average of each target.

        Compared with the current target alone, past usage would have to be made up for after every
        change, and a configuration would alternate between all slots and none.
        """
        previous = self._shares.recent_targets
        if previous.keys() != views.keys():
            self._averaged_ms = 0.0
            return {config: view.wanted for config, view in views.items()}
        # At first the average covers less time, as the usage does.
        elapsed_ms = abs(now_ms - self._computed_ms)
        past_ms = self._averaged_ms * math.exp(-elapsed_ms / USAGE_MEMORY_MS)
        self._averaged_ms = past_ms + min(elapsed_ms, USAGE_MEMORY_MS)
        kept = past_ms / self._averaged_ms if past_ms else 0.0
        return {
            config: kept * previous[config] + (1 - kept) * view.wanted
            for config, view in views.items()
        }


def _index_ratings(rated: ModelsView | None) -> dict[str, RatingView]:
    return {} if rated is None else {model.sha256: model.rating for model in rated.models}


def _build_inputs(
    state: ClusterState,
    settings: PipelineSettings,
    ratings: Mapping[str, RatingView],
    config: str,
    now_ms: int,
    loops: Mapping[str, float],
) -> AllocationInputs:
    rating = ratings.get(state.configs.rows[config].champion or "")
    newest = next(state.shards.newest_first(config), None)
    return AllocationInputs(
        games=state.shards.selfplay_totals_for(config).games,
        elo=None if rating is None else rating.elo,
        elo_error=None if rating is None else rating.standard_error,
        hours_since_data=None if newest is None else max(0, now_ms - newest.at_ms) / HOUR_MS,
        training_waits=needs_more_samples(state, config, settings),
        loops=loops,
        priority=get_config_factor(config, settings.priorities),
    )


def _count_failed_games(
    state: ClusterState, configs: Iterable[str], since_ms: int
) -> dict[str, int]:
    """Count the games in items that have failed permanently since `since_ms`."""
    return {
        config: sum(
            item.payload.games
            for item in state.work.select("failed", "selfplay", config)
            if isinstance(item.payload, SelfplayWork)
            if item.ended_at_ms is not None and item.ended_at_ms > since_ms
        )
        for config in configs
    }


def _build_share_views(
    needs: Mapping[str, AllocationInputs], actual: Mapping[str, float]
) -> dict[str, ShareView]:
    if not needs:
        return {}
    inputs = {Config.parse(name): need for name, need in needs.items()}
    wanted = selfplay_shares(inputs)
    multipliers = {config: factors(config, need) for config, need in inputs.items()}
    total = sum(math.prod(values.values()) for values in multipliers.values())
    return {
        config.name: ShareView(
            wanted=share,
            got=actual.get(config.name),
            # Report the effect of the share limits as one more factor.
            factors={
                **multipliers[config],
                "limits": share * total / math.prod(multipliers[config].values()),
            },
        )
        for config, share in wanted.items()
    }
