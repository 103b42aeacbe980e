"""Divide self-play among game configurations.

A configuration's score is a product of bounded factors, so no single factor dominates. A missing
measurement has factor 1. Each configuration gets a minimum share of 1/50, and the rest is divided
in proportion to the scores. Configurations with fewer than 3,000 games get at least 40% in total.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field

from ringrift.engine.config import Config
from ringrift.stats.feedback import FeedbackError, clamp, require_in_range
from ringrift.stats.feedback.curriculum import MAX_WEIGHT, MIN_WEIGHT
from ringrift.stats.scores import NORMAL_95
from ringrift.stats.velocity import Pace

MIN_SHARE = 1 / 50
RESERVE = 0.40
UNDER_SERVED = 3000
GOAL_ELO = 1900.0
MAX_SCORE = 50.0
"""Upper limit of a score before the operator's priority is applied."""
_TIERS = ((20, 20.0), (100, 10.0), (500, 5.0), (3000, 2.5), (5000, 1.5))
_BOARD_TARGET = {"hex8": 1.0, "square8": 1.2, "square19": 2.0, "hexagonal": 2.5}
_PLAYERS_TARGET = {2: 1.0, 3: 1.5, 4: 2.5}
PACE_FACTORS: dict[Pace, float] = {
    "unknown": 1.0,
    "stalled": 0.75,
    "plateau": 0.9,
    "steady": 1.0,
    "fast": 1.25,
}
"""Self-play weight for each rate of Elo gain."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AllocationInputs:
    """Inputs to a game configuration's self-play score. Missing measurements are None.

    `loops` maps feedback loop names to their factors, and `priority` is set by an operator.
    """

    games: int
    elo: float | None
    elo_error: float | None
    hours_since_data: float | None
    training_waits: bool
    loops: Mapping[str, float] = field(default_factory=dict[str, float])
    priority: float = 1.0

    def __post_init__(self) -> None:
        require_in_range("games", self.games, 0)
        require_in_range("elo", self.elo, -math.inf)
        require_in_range("elo_error", self.elo_error, 0)
        require_in_range("hours_since_data", self.hours_since_data, 0)
        require_in_range("priority", self.priority, 0.25, 4)
        for name, factor in self.loops.items():
            require_in_range(name, factor, MIN_WEIGHT, MAX_WEIGHT)


def target_games(config: Config, elo: float | None) -> int | None:
    """Return the target number of games (0 to 500,000), or None if the rating is unknown."""
    if elo is None:
        return None
    scale = _BOARD_TARGET[config.board] * _PLAYERS_TARGET.get(config.players, 1.0)
    return int(clamp((GOAL_ELO - elo) * 500 * scale, 0, 500_000))


def weakness_factor(elo: float | None, error: float | None) -> float:
    """Return a self-play weight from 0.25 to 4 that doubles for every 200 Elo below 1500.

    The weight approaches 1 as the rating's error grows, and is 1 if the rating is unknown.
    """
    if elo is None or error is None:
        return 1.0
    confidence = 1 / (1 + (error / 200) ** 2)
    return 2 ** clamp(confidence * (1500 - elo) / 200, -2, 2)


def starvation_factor(games: int) -> float:
    """Return a self-play weight that falls from 20 with no games to 1 at 5,000 games."""
    return next((factor for below, factor in _TIERS if games < below), 1.0)


def factors(config: Config, need: AllocationInputs) -> dict[str, float]:
    """Return the factors of a configuration's score. Their names are part of the HTTP API."""
    # Ratings on the large boards have margins of hundreds of Elo, so the target uses the lower
    # bound.
    margin = NORMAL_95 * (need.elo_error or 0.0)
    target = target_games(config, None if need.elo is None else need.elo - margin)
    left = 1.0 if target is None else clamp(1 - need.games / max(1, target), 0, 1)
    stale = clamp(((need.hours_since_data or 0) - 1) / 3, 0, 1)
    return {
        "few games": starvation_factor(need.games),
        "games to go": 0.25 + 0.75 * left,
        "strength": weakness_factor(need.elo, need.elo_error),
        "old games": 1 + 0.5 * stale,
        "fit waits": 1.25 if need.training_waits else 1.0,
        "priority": need.priority,
        **need.loops,
    }


def score(config: Config, need: AllocationInputs) -> float:
    """Return a configuration's positive self-play weight.

    The weight is capped at 50 before the priority (at most 4) is applied, so the priority always
    has its full effect.
    """
    needed = math.prod(factors(config, need).values()) / need.priority
    return need.priority * min(MAX_SCORE, needed)


def selfplay_shares(needs: Mapping[Config, AllocationInputs]) -> dict[Config, float]:
    """Return each configuration's share of self-play. Shares are at least 1/50 and sum to 1.

    Raises:
        FeedbackError: There are no configurations, or more than 49.
    """
    n = len(needs)
    if not 0 < n < 1 / MIN_SHARE:
        raise FeedbackError(f"Expected 1 to 49 game configurations, got {n}.")
    scores = {config: score(config, need) for config, need in needs.items()}
    underserved = [config for config, need in needs.items() if need.games < UNDER_SERVED]
    rest = [config for config in needs if config not in underserved]
    total = sum(scores.values())
    wanted = sum(scores[c] for c in underserved) / total
    free = 1 - n * MIN_SHARE
    if underserved and rest:
        wanted = max(wanted, (RESERVE - len(underserved) * MIN_SHARE) / free)
    shares = _divide_proportionally(scores, underserved, wanted * free) | _divide_proportionally(
        scores, rest, (1 - wanted) * free
    )
    return {config: MIN_SHARE + shares[config] for config in needs}


def _divide_proportionally(
    scores: Mapping[Config, float], among: list[Config], amount: float
) -> dict[Config, float]:
    total = sum(scores[c] for c in among)
    return {c: amount * scores[c] / total for c in among}
