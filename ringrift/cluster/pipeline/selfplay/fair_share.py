"""Choose the configuration and the size of each new self-play item."""

from collections.abc import Container, Mapping

from ringrift.cluster.pipeline.selfplay.allocation import Shares
from ringrift.cluster.pipeline.selfplay.usage import estimate_missing
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import SelfplayWork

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


class FairShareScheduler:
    """A scheduler that picks the configuration with the least usage relative to its share.

    Usage is the cost of recent, queued and failed games. Failures count so that a broken
    configuration cannot take every turn. Unmeasured game times are estimated from board size.
    """

    def __init__(
        self, state: ClusterState, shares: Shares, largest: Mapping[str, SelfplayWork], slots: int
    ) -> None:
        """Start from the current usage, with the largest item that each configuration may queue."""
        self._largest = largest
        self._slots = slots
        self._seconds = estimate_missing(shares.seconds_per_game, shares.views)
        self._cost_per_simulation = shares.cost_per_simulation
        self._targets = {
            config: shares.recent_targets.get(config, share.wanted)
            for config, share in shares.views.items()
        }
        self._costs = {config: self._price_game(config, largest[config]) for config in shares.views}
        self._usage_s = {
            config: shares.weighted_cost_s.get(config, 0.0)
            + shares.failed_games.get(config, 0) * self._costs[config]
            for config in shares.views
        }
        for item in state.work.pending():
            work = item.payload
            if isinstance(work, SelfplayWork) and item.config in shares.views:
                self._usage_s[item.config] += work.games * self._price_game(item.config, work)

    def next(self, skip: Container[str] = ()) -> tuple[str, int]:
        """Return the next configuration and its game count, and add the games to its usage."""
        candidates = (config for config in self._targets if config not in skip)
        config = min(candidates, key=self._compute_relative_usage)
        games = self._choose_item_size(config)
        self._usage_s[config] += games * self._costs[config]
        return config, games

    def _price_game(self, config: str, work: SelfplayWork) -> float:
        simulation_s = self._cost_per_simulation.get(config)
        return (
            self._seconds[config] if simulation_s is None else simulation_s * work.full_simulations
        )

    def _choose_item_size(self, config: str) -> int:
        max_games = self._largest[config].games
        if len(self._targets) == 1:
            return max_games
        share_s = ROTATION_S * self._slots * self._targets[config]
        item_s = min(TARGET_ITEM_S, max(MIN_ITEM_S, share_s))
        return max(
            1,
            max_games // MAX_ITEM_SHRINK,
            min(max_games, int(item_s / self._seconds[config])),
        )

    def _compute_relative_usage(self, config: str) -> float:
        if self._usage_s[config] == 0:
            return 0.0  # Even a tiny share gets one item per hour.
        # Include half of the next item, or configurations with long items exceed their share.
        next_s = self._choose_item_size(config) * self._costs[config]
        return (self._usage_s[config] + next_s / 2) / self._targets[config]
