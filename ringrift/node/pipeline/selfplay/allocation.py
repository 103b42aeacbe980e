"""Divide self-play among game configurations according to demand and recent usage.

Shares are fractions of slot time rather than of games, because games on large boards take much
longer. This module collects the inputs for the formula in `train.feedback.shares`.
"""

import math
from collections import Counter, defaultdict, deque
from collections.abc import Container, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import islice
from typing import Final, NamedTuple

from ringrift.engine.config import Config
from ringrift.node.pipeline.feedback.feedback_loops import (
    EffectTracker,
    FeedbackInputs,
    compute_feedback,
    group_by_config,
    list_active_factors,
)
from ringrift.node.pipeline.feedback.quality import QualityEstimate, estimate_quality
from ringrift.node.pipeline.models.architectures import summarize_architectures
from ringrift.node.pipeline.models.seeding import find_waiting_configs
from ringrift.node.pipeline.shared import effective_section
from ringrift.node.pipeline.training.training_jobs import (
    compute_required_new_samples,
    needs_more_samples,
)
from ringrift.node.runtime.settings import PipelineSettings, get_config_factor
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import SelfplayWork
from ringrift.train.feedback.shares import AllocationInputs, factors, selfplay_shares
from ringrift.wire.views import ArchitectureView, FeedbackView, ModelsView, RatingView, ShareView

HOUR_MS: Final = 3_600_000
REFRESH_INTERVAL_MS: Final = 10_000
"""How long shares are cached. Their inputs change slowly and take milliseconds to collect."""
STALE_RATINGS_S: Final = 90.0
"""Ratings that are in use are replaced sooner. Shares from older ones are not worth keeping."""
MAX_FRESH_CLAIMS: Final = 1_000
"""With more live items, recent usage is weighted only once per `REFRESH_INTERVAL_MS`.

So many items take milliseconds to visit, and each one hardly changes the sum.
"""
MAX_FRESH_MODELS: Final = 1_000
"""With more models, architectures are summarized one call after the shares are refreshed."""
MAX_TIMED_ITEMS: Final = 500
"""Finished items per configuration from which the time per game is estimated."""
MAX_RECENT_SHARDS: Final = 1_000
"""Recent shards per configuration beyond which those with nearly the same time are merged."""
MAX_SHARDS_PER_UPDATE: Final = 100
"""Shards read per configuration in one update, limited to avoid blocking the event loop."""


@dataclass(frozen=True, slots=True)
class Shares:
    """The self-play allocation and its inputs. Mappings are keyed by configuration.

    Attributes:
        views: The target and actual share of each active configuration.
        weighted_games: A live reference to `RecentGames.weighted_games`.
        seconds_per_game: Slot time per game, where it has been measured.
        loops: The signal and effect of each feedback loop.
        failed_games: Games in items that failed permanently during the last hour.
        architectures: Resource usage and rating per architecture.
        required_samples: New samples required for the next training job.
        quality: The quality of the newest games, where it has been measured.
        settings: The effective settings from which the shares were computed.
    """

    views: Mapping[str, ShareView]
    weighted_games: Mapping[str, float]
    seconds_per_game: Mapping[str, float]
    loops: tuple[FeedbackView, ...] = ()
    failed_games: Mapping[str, int] = field(default_factory=dict[str, int])
    architectures: tuple[ArchitectureView, ...] = ()
    required_samples: Mapping[str, int] = field(default_factory=dict[str, int])
    quality: Mapping[str, QualityEstimate] = field(default_factory=dict[str, QualityEstimate])
    settings: PipelineSettings | None = None


NO_SHARES: Final = Shares({}, {}, {})


class ShareAllocator:
    """A cache of the current shares, backed by running totals of recent games."""

    def __init__(self) -> None:
        self._played = RecentGames()
        self._effects = EffectTracker()
        self._computed_ms = -REFRESH_INTERVAL_MS
        self._shares = NO_SHARES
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
            self._computed_ms = now_ms
            self._rated_at = -math.inf if rated is None else rated.at
            self._shares = self._refresh(state, settings, active, rated, now_ms)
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
        seconds = _estimate_seconds_per_game(state, active)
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
        return Shares(
            views=_build_share_views(needs, self._played.games, seconds),
            weighted_games=self._played.weighted_games,
            seconds_per_game=seconds,
            loops=self._effects.add_durations(loops, now_ms),
            failed_games=_count_failed_games(state, active, now_ms - HOUR_MS),
            architectures=self._shares.architectures,
            required_samples=required,
            quality=quality,
            settings=settings,
        )


def _index_ratings(rated: ModelsView | None) -> dict[str, RatingView]:
    return {} if rated is None else {model.sha256: model.rating for model in rated.models}


class _ShardGroup(NamedTuple):
    """Shards that were registered at about the same time, and their total games."""

    at_ms: int
    games: int
    shards: int = 1


class RecentGames:
    """Self-play games of the last hour per configuration, excluding imports.

    `games` is a plain count. `weighted_games` includes running games and decays linearly with the
    time since each game started. Scheduling uses the decayed count, because with a hard cutoff
    configurations that ran together would all become due together again.
    """

    def __init__(self) -> None:
        self.games = Counter[str]()
        self.weighted_games = defaultdict[str, float](float)
        self._shards = defaultdict[str, deque[_ShardGroup]](deque)
        self._weighted_ms = -math.inf
        self._last_index = defaultdict[str, int](int)

    def update(
        self,
        state: ClusterState,
        configs: Sequence[str],
        now_ms: int,
        seconds_per_game: Mapping[str, float],
    ) -> None:
        """Add shards registered since the last update and discard those older than an hour."""
        for config in configs:
            self._count_shards(state, config, now_ms - HOUR_MS)
        is_small = state.work.live_count <= MAX_FRESH_CLAIMS
        if is_small or abs(now_ms - self._weighted_ms) >= REFRESH_INTERVAL_MS:
            self._weighted_ms = now_ms
            self._weigh_games(state, configs, now_ms, seconds_per_game)

    def _count_shards(self, state: ClusterState, config: str, since_ms: int) -> None:
        recent = self._shards[config]
        last_index = self._last_index[config]
        new: list[_ShardGroup] = []
        for shard in islice(state.shards.newest_first(config), MAX_SHARDS_PER_UPDATE):
            if shard.index <= last_index or shard.at_ms <= since_ms:
                break
            self._last_index[config] = max(self._last_index[config], shard.index)
            new += [_ShardGroup(shard.at_ms, shard.facts.games)] if shard.item else []
        for group in reversed(new):
            self.games[config] += group.games
            is_crowded = len(recent) >= MAX_RECENT_SHARDS
            if is_crowded and group.at_ms - recent[-1].at_ms < REFRESH_INTERVAL_MS:
                last = recent.pop()
                group = _ShardGroup(last.at_ms, last.games + group.games, last.shards + 1)
            recent.append(group)
        while recent and recent[0].at_ms <= since_ms:
            self.games[config] -= recent.popleft().games

    def _weigh_games(
        self,
        state: ClusterState,
        configs: Iterable[str],
        now_ms: int,
        seconds_per_game: Mapping[str, float],
    ) -> None:
        self.weighted_games.clear()
        for config in configs:
            weighted = 0.0
            for item in state.work.select("claimed", "selfplay", config):
                assert isinstance(item.payload, SelfplayWork) and item.claim is not None, item
                age_ms = now_ms - item.claim.at_ms
                if age_ms < HOUR_MS:
                    weighted += item.payload.games * (1 - age_ms / HOUR_MS if age_ms > 0 else 1)
            game_ms = 1000 * seconds_per_game.get(config, 0.0)
            self.weighted_games[config] = weighted + sum(
                games * max(0.0, 1 - (now_ms - at_ms + games / shards * game_ms) / HOUR_MS)
                for at_ms, games, shards in self._shards[config]
            )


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


def _estimate_seconds_per_game(state: ClusterState, configs: Iterable[str]) -> dict[str, float]:
    """Estimate the slot time per game from the completed self-play items in the state.

    Only recent items with the latest search budget count.
    """
    estimates: dict[str, float] = {}
    for config in configs:
        finished = islice(state.work.finished("selfplay", config), MAX_TIMED_ITEMS)
        completed = [item for item in finished if item.state == "completed"]
        milliseconds = games = 0
        newest = None
        for item in sorted(completed, key=lambda item: item.id):
            if item.outcome is not None and item.claim is not None and item.ended_at_ms is not None:
                work = item.payload
                assert isinstance(work, SelfplayWork), work
                search = work.full_simulations, work.cheap_simulations, work.full_fraction
                if search != newest:
                    newest = search
                    milliseconds = 0
                    games = 0
                milliseconds += max(0, item.ended_at_ms - item.claim.at_ms)
                games += item.outcome.games
        if games and milliseconds:
            estimates[config] = milliseconds / games / 1000
    return estimates


def _build_share_views(
    needs: Mapping[str, AllocationInputs], games: Counter[str], seconds: Mapping[str, float]
) -> dict[str, ShareView]:
    if not needs:
        return {}
    inputs = {Config.parse(name): need for name, need in needs.items()}
    wanted = selfplay_shares(inputs)
    actual = _compute_actual_shares(needs, games, seconds)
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


def _compute_actual_shares(
    configs: Iterable[str], games: Counter[str], seconds: Mapping[str, float]
) -> dict[str, float]:
    """Return the last hour's slot time shares, or {} if any time per game is unknown."""
    if any(games[config] and config not in seconds for config in configs):
        return {}
    spent = {config: games[config] * seconds.get(config, 0.0) for config in configs}
    total = sum(spent.values())
    return {config: part / total for config, part in spent.items()} if total else {}


TARGET_ITEM_S = 600.0
"""Target duration of a self-play item when several configurations compete for slots.

Without it, a configuration with one-minute games would hold slots for hours regardless of its
share.
"""
ROTATION_S = 900.0
"""An item takes at most its configuration's share of this much time on all slots.

Usage is remembered for an hour. On a few slots, a longer item could outweigh all the usage of the
other configurations, and would then never get a turn.
"""
MIN_ITEM_S = 65.0
"""Lower bound on that limit, which keeps the startup overhead small."""
MAX_ITEM_SHRINK = 16
"""Largest factor by which an item's game count is reduced.

Startup overhead makes games in small items appear slower, which would shrink items indefinitely.
"""
_DEFAULT_GAME_S = 1.0
_SMALLEST_BOARD_CELLS = 61
"""Assumed seconds per game on the smallest board, and its cell count."""


class FairShareScheduler:
    """A scheduler that picks the configuration with the least usage relative to its share.

    Usage is the slot time of recent, queued and failed games. Failures count so that a broken
    configuration cannot take every turn. Unmeasured game times are estimated from board size.
    """

    def __init__(self, state: ClusterState, shares: Shares, max_games: int, slots: int) -> None:
        """Initialize the scheduler from current usage, with at most `max_games` games per item."""
        self._max_games = max_games
        self._slots = slots
        # A board with twice the cells has about twice the moves, and each takes twice as long.
        cells = {config: Config.parse(config).board_spec.cells for config in shares.views}
        normalized = [
            shares.seconds_per_game[config] / cells[config] ** 2
            for config in shares.seconds_per_game
        ]
        average = (
            sum(normalized) / len(normalized)
            if normalized
            else _DEFAULT_GAME_S / _SMALLEST_BOARD_CELLS**2
        )
        self._seconds = {
            config: shares.seconds_per_game.get(config, average * cells[config] ** 2)
            for config in cells
        }
        self._targets = {config: share.wanted for config, share in shares.views.items()}
        self._usage = {
            c: shares.weighted_games.get(c, 0.0) + shares.failed_games.get(c, 0) for c in cells
        }
        for item in state.work.pending():
            if isinstance(item.payload, SelfplayWork) and item.config in cells:
                self._usage[item.config] += item.payload.games

    def next(self, skip: Container[str] = ()) -> tuple[str, int]:
        """Return the next configuration and its game count, and add the games to its usage."""
        candidates = (config for config in self._targets if config not in skip)
        config = min(candidates, key=self._compute_relative_usage)
        games = self._choose_item_size(config)
        self._usage[config] += games
        return config, games

    def _choose_item_size(self, config: str) -> int:
        if len(self._targets) == 1:
            return self._max_games
        share_s = ROTATION_S * self._slots * self._targets[config]
        item_s = min(TARGET_ITEM_S, max(MIN_ITEM_S, share_s))
        return max(
            1,
            self._max_games // MAX_ITEM_SHRINK,
            min(self._max_games, int(item_s / self._seconds[config])),
        )

    def _compute_relative_usage(self, config: str) -> float:
        if self._usage[config] == 0:
            return 0.0  # Even a tiny share gets one item per hour.
        # Include half of the next item, or configurations with long items exceed their share.
        usage = self._usage[config] + self._choose_item_size(config) / 2
        return usage * self._seconds[config] / self._targets[config]
