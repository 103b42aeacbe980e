"""Divides selfplay among the configurations: by what each needs, and by what it had lately.

A share is one of the time that slots play, because a game of a large board takes many times as long
as one of a small board. The formula is `train.feedback.shares`; here it gets what is measured.
"""

import math
from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from itertools import islice
from typing import Final

from ringrift.engine.config import Config
from ringrift.node.pipeline.architectures import summarize_architectures
from ringrift.node.pipeline.feedback import (
    EffectTracker,
    FeedbackInputs,
    compute_feedback,
    group_by_config,
    share_factors,
)
from ringrift.node.pipeline.shared import effective_section
from ringrift.node.pipeline.training import needs_more_samples, required_new_samples
from ringrift.node.runtime.settings import PipelineSettings, get_config_factor
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import SelfplayWork
from ringrift.train.feedback.shares import AllocationInputs, factors, selfplay_shares
from ringrift.wire.views import ArchitectureView, FeedbackView, ModelsView, RatingView, ShareView

HOUR_MS: Final = 3_600_000
REFRESH_INTERVAL_MS: Final = 10_000
"""How long shares hold: what they go by changes slowly, and adding it up takes milliseconds."""
MAX_SHARDS_PER_UPDATE: Final = 100
"""So many of a configuration are read at once: more would hold up the event loop."""


@dataclass(frozen=True, slots=True)
class Shares:
    """What each active configuration is to have; what it had as `Played` counts it, which goes on
    being counted; and how many `seconds` a slot takes for a game, where that was measured. `loops`
    are what feedback does, `failed` the games of items that failed for good in the last hour,
    `architectures` what each kind of network has had, `due` the new rows that the next fit of each
    waits for."""

    views: Mapping[str, ShareView]
    weighted_games: Mapping[str, float]
    seconds_per_game: Mapping[str, float]
    loops: tuple[FeedbackView, ...] = ()
    failed_games: Mapping[str, int] = field(default_factory=dict[str, int])
    architectures: tuple[ArchitectureView, ...] = ()
    required_samples: Mapping[str, int] = field(default_factory=dict[str, int])


NO_SHARES: Final = Shares({}, {}, {})


class ShareAllocator:
    """Keeps running totals of what was played, and the shares for a while."""

    def __init__(self) -> None:
        self._played, self._effects = RecentGames(), EffectTracker()
        self._made_ms, self._shares = -REFRESH_INTERVAL_MS, NO_SHARES

    def compute(
        self,
        state: ClusterState,
        profile: PipelineSettings,
        networks: ModelsView | None,
        now_ms: int,
    ) -> Shares:
        """The share of every active configuration at a time of the wall clock.

        `own` is this node's profile, `networks` has the ratings, as far as known.
        """
        settings = effective_section(state, profile)
        active = [config for config in settings.configs if state.configs.is_active(config)]
        self._played.update(state, active, now_ms, self._shares.seconds_per_game)
        if abs(now_ms - self._made_ms) >= REFRESH_INTERVAL_MS or set(self._shares.views) != set(
            active
        ):
            models = networks.models if networks else ()
            seconds = _seconds_a_game(state, active)
            loops = compute_feedback(
                state, settings, active, FeedbackInputs(group_by_config(models), seconds, now_ms)
            )
            ratings = {model.sha256: model.rating for model in models}
            needs = {
                config: _need(
                    state, settings, ratings, config, now_ms, share_factors(loops, config)
                )
                for config in active
            }
            self._made_ms = now_ms
            self._shares = Shares(
                _views(needs, self._played.games, seconds),
                self._played.weighted_games,
                seconds,
                self._effects.add_durations(loops, now_ms),
                _failed(state, active, now_ms - HOUR_MS),
                summarize_architectures(state, active, ratings, seconds),
                {config: required_new_samples(state, config, settings) for config in active},
            )
        return self._shares


class RecentGames:
    """The `games` of the last hour by configuration, without those that were imported.

    In `lately` are those being played, too, and each counts for less the longer ago it was begun:
    who goes by that serves all in turn. With a sharp end of the hour, those who were served
    together would come back together.
    """

    def __init__(self) -> None:
        self.games = Counter[str]()
        self.weighted_games = defaultdict[str, float](float)
        self._shards = defaultdict[str, deque[tuple[int, int]]](deque)
        self._read = defaultdict[str, int](int)

    def update(
        self,
        state: ClusterState,
        configs: Iterable[str],
        now_ms: int,
        seconds: Mapping[str, float],
    ) -> None:
        """Count what came since the last look, and forget what is older than an hour; `seconds` is
        how long a game takes, as far as known."""
        self.weighted_games.clear()
        for item in state.work.claimed():
            if isinstance(item.payload, SelfplayWork) and item.claim is not None:
                fresh = 1 - max(0, now_ms - item.claim.at_ms) / HOUR_MS
                self.weighted_games[item.config] += item.payload.games * max(0.0, fresh)
        since_ms = now_ms - HOUR_MS
        for config in configs:
            known, read = self._shards[config], self._read[config]
            new: list[tuple[int, int]] = []
            for shard in islice(state.shards.newest_first(config), MAX_SHARDS_PER_UPDATE):
                if shard.index <= read or shard.at_ms <= since_ms:
                    break
                self._read[config] = max(self._read[config], shard.index)
                new += [(shard.at_ms, shard.facts.games)] if shard.item else []
            known.extend(reversed(new))
            self.games[config] += sum(games for _, games in new)
            while known and known[0][0] <= since_ms:
                self.games[config] -= known.popleft()[1]
            a_game_ms = 1000 * seconds.get(config, 0.0)
            self.weighted_games[config] += sum(
                games * max(0.0, 1 - (now_ms - at_ms + games * a_game_ms) / HOUR_MS)
                for at_ms, games in known
            )


def _need(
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
        games=state.shards.totals_for(config).games,
        elo=None if rating is None else rating.elo,
        elo_error=None if rating is None else rating.standard_error,
        hours_since_data=None if newest is None else max(0, now_ms - newest.at_ms) / HOUR_MS,
        training_waits=needs_more_samples(state, config, settings),
        loops=loops,
        priority=get_config_factor(config, settings.priorities),
    )


def _failed(state: ClusterState, configs: Iterable[str], since_ms: int) -> dict[str, int]:
    """The games that were not played because their items failed for good, since a time."""
    return {
        config: sum(
            item.payload.games
            for item in state.work.matching(config, "selfplay")
            if item.state == "failed" and isinstance(item.payload, SelfplayWork)
            if item.ended_at_ms is not None and item.ended_at_ms > since_ms
        )
        for config in configs
    }


def _seconds_a_game(state: ClusterState, configs: Iterable[str]) -> dict[str, float]:
    """How long a slot takes for a game, by the selfplay that the state remembers.

    Only games count that were searched as much as the newest.
    """
    found: dict[str, float] = {}
    for config in configs:
        milliseconds = games = 0
        newest = None
        for item in state.work.matching(config, "selfplay"):
            if item.outcome is not None and item.claim is not None and item.ended_at_ms is not None:
                work = item.payload
                assert isinstance(work, SelfplayWork), work
                search = work.full_simulations, work.cheap_simulations, work.full_fraction
                if search != newest:
                    newest, milliseconds, games = search, 0, 0
                milliseconds += max(0, item.ended_at_ms - item.claim.at_ms)
                games += item.outcome.games
        if games and milliseconds:
            found[config] = milliseconds / games / 1000
    return found


def _views(
    needs: Mapping[str, AllocationInputs], games: Counter[str], seconds: Mapping[str, float]
) -> dict[str, ShareView]:
    if not needs:
        return {}
    known = {Config.parse(name): need for name, need in needs.items()}
    wanted, got = selfplay_shares(known), _got(needs, games, seconds)
    told = {config: factors(config, need) for config, need in known.items()}
    whole = sum(math.prod(each.values()) for each in told.values())
    return {
        config.name: ShareView(
            wanted=share,
            got=got.get(config.name),
            # What the limits make of the other factors is one more of them.
            factors={**told[config], "limits": share * whole / math.prod(told[config].values())},
        )
        for config, share in wanted.items()
    }


def _got(
    configs: Iterable[str], games: Counter[str], seconds: Mapping[str, float]
) -> dict[str, float]:
    """The part of the last hour's selfplay that each had; nothing while that is not known."""
    if any(games[config] and config not in seconds for config in configs):
        return {}
    spent = {config: games[config] * seconds.get(config, 0.0) for config in configs}
    whole = sum(spent.values())
    return {config: part / whole for config, part in spent.items()} if whole else {}


TARGET_ITEM_S = 600.0
"""Where several configurations take turns, an item of selfplay takes no longer: one with games of a
minute would keep slots for hours, whatever its share."""
MAX_ITEM_SHRINK = 16
"""An item has this part of the usual games at least. Where each start takes long, the few games of
short items seem longer yet, and would become fewer and fewer."""
_SMALL_S, _SMALL_CELLS = 1.0, 61
"""What a game on the smallest board takes where nothing was measured yet."""


class FairShareScheduler:
    """Whose selfplay is queued next, and how much: whoever had least for its share.

    What it had are the games that `Played` counts lately, and those that are queued, each for as
    long as it takes. Those that failed count, too, or one that cannot be played would have every
    turn. A game that was never measured counts for longer than others the larger its board.
    """

    def __init__(self, state: ClusterState, shares: Shares, max_games: int) -> None:
        """An item has `most` games, or fewer."""
        self._most = max_games
        # A board with twice the cells has about twice the moves, and each takes twice as long.
        cells = {config: Config.parse(config).board_spec.cells for config in shares.views}
        known = [
            shares.seconds_per_game[config] / cells[config] ** 2
            for config in shares.seconds_per_game
        ]
        usual = sum(known) / len(known) if known else _SMALL_S / _SMALL_CELLS**2
        self._seconds = {
            config: shares.seconds_per_game.get(config, usual * cells[config] ** 2)
            for config in cells
        }
        self._wanted = {config: share.wanted for config, share in shares.views.items()}
        self._had = {
            c: shares.weighted_games.get(c, 0.0) + shares.failed_games.get(c, 0) for c in cells
        }
        for item in state.work.pending():
            if isinstance(item.payload, SelfplayWork) and item.config in cells:
                self._had[item.config] += item.payload.games

    def next(self) -> tuple[str, int]:
        """The configuration whose turn it is, and its games; from now on it has had them."""
        config = min(self._wanted, key=self._served)
        games = self._games(config)
        self._had[config] += games
        return config, games

    def _games(self, config: str) -> int:
        if len(self._wanted) == 1:
            return self._most
        return max(
            1,
            self._most // MAX_ITEM_SHRINK,
            min(self._most, int(TARGET_ITEM_S / self._seconds[config])),
        )

    def _served(self, config: str) -> float:
        # With half of the next item, or those with long ones would have more than their share.
        had = self._had[config] + self._games(config) / 2
        return had * self._seconds[config] / self._wanted[config]
