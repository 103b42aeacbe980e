"""Which config plays next, and how hard it searches.

A config's score is the product of factors, each bounded, so that none drowns the others; what was
not measured has factor 1. Shares follow the scores above a floor: with 1/50 no config gets more
than 50 times what another gets. Under-served configs (< 3,000 games) have at least 40 % together.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field

from ringrift.engine.config import Config
from ringrift.train.feedback import FeedbackError, clamp, require_in_range
from ringrift.train.feedback.curriculum import MAX_WEIGHT, MIN_WEIGHT, Intensity
from ringrift.train.stats.rating import Pace

MIN_SHARE = 1 / 50
RESERVE = 0.40
UNDER_SERVED = 3000
GOAL_ELO = 1900.0
MAX_SCORE = 50.0
"""Most that a score can be before the priority that an operator gives."""
_TIERS = ((20, 20.0), (100, 10.0), (500, 5.0), (3000, 2.5), (5000, 1.5))
_BOARD_TARGET = {"hex8": 1.0, "square8": 1.2, "square19": 2.0, "hexagonal": 2.5}
_PLAYERS_TARGET = {2: 1.0, 3: 1.5, 4: 2.5}
PACE_FACTORS: dict[Pace, float] = {
    "unknown": 1.0,
    "stalled": 0.5,
    "plateau": 0.75,
    "steady": 1.0,
    "fast": 1.5,
}
"""What a config's selfplay counts by how fast it gains Elo."""
_INTENSITY_BUDGET: dict[Intensity, float] = {
    "intensive": 1.75,
    "hot_path": 1.5,
    "high": 1.5,
    "accelerated": 1.25,
    "normal": 1.0,
    "reduced": 0.75,
    "paused": 0.5,
}


@dataclass(frozen=True, slots=True, kw_only=True)
class AllocationInputs:
    """A config's measured situation; None where unknown. `loops` are the factors that loops of
    feedback ask for, by their names, `priority` is that of an operator.

    Whoever has no such loops may give `velocity` in Elo/h, and the multipliers of
    `feedback.curriculum`.
    """

    games: int
    elo: float | None
    elo_error: float | None
    hours_since_data: float | None
    training_waits: bool
    loops: Mapping[str, float] = field(default_factory=dict[str, float])
    priority: float = 1.0
    velocity: float | None = None
    curriculum: float = 1.0
    exploration: float = 1.0

    def __post_init__(self) -> None:
        require_in_range("games", self.games, 0)
        require_in_range("elo", self.elo, -math.inf)
        require_in_range("elo_error", self.elo_error, 0)
        require_in_range("hours_since_data", self.hours_since_data, 0)
        require_in_range("velocity", self.velocity, -math.inf)
        require_in_range("priority", self.priority, 0.25, 4)
        require_in_range("curriculum", self.curriculum, 0.3, 3)
        require_in_range("exploration", self.exploration, 1, 2)
        for name, factor in self.loops.items():
            require_in_range(name, factor, MIN_WEIGHT, MAX_WEIGHT)


def target_games(config: Config, elo: float | None) -> int | None:
    """Games after which a config has had its fill, 0 to 500,000; None while its Elo is unknown."""
    if elo is None:
        return None
    scale = _BOARD_TARGET[config.board] * _PLAYERS_TARGET.get(config.players, 1.0)
    return int(clamp((GOAL_ELO - elo) * 500 * scale, 0, 500_000))


def information_value(elo: float | None, error: float | None) -> float | None:
    """What more games would tell and gain, 0 to 1; None while Elo or its error is unknown."""
    if elo is None or error is None:
        return None
    gap = clamp((GOAL_ELO - elo) / 500, 0, 1)
    return (0.4 * min(1.0, error / 300) + 0.3 * gap) / 0.7


def weakness_factor(elo: float | None, error: float | None) -> float:
    """What a config counts by its strength: twice as much for every 200 Elo less, .25 to 4; 1 at
    1500 and while that is unknown, and the nearer to 1 the less certain it is."""
    if elo is None or error is None:
        return 1.0
    certain = 1 / (1 + (error / 200) ** 2)
    return 2 ** clamp(certain * (1500 - elo) / 200, -2, 2)


def starvation_factor(games: int) -> float:
    """The tier's multiplier: 20 for the starved, 1 from 5,000 games on."""
    return next((factor for below, factor in _TIERS if games < below), 1.0)


def factors(config: Config, need: AllocationInputs) -> dict[str, float]:
    """By what a config's score is multiplied, each with its name; 1 where nothing is known."""
    target = target_games(config, need.elo)
    left = 1.0 if target is None else clamp(1 - need.games / max(1, target), 0, 1)
    stale = clamp(((need.hours_since_data or 0) - 1) / 3, 0, 1)
    # 1.39 Elo/h are 33.3 a day.
    speed = 1 - math.exp(-max(0.0, need.velocity or 0.0) / 1.39)
    given = {"speed": 1 + speed / 4, "plan": need.curriculum * need.exploration}
    return {
        "few games": starvation_factor(need.games),
        "games to go": 0.25 + 0.75 * left,
        "strength": weakness_factor(need.elo, need.elo_error),
        "old games": 1 + 0.5 * stale,
        "fit waits": 1.25 if need.training_waits else 1.0,
        "priority": need.priority,
        **{name: factor for name, factor in given.items() if factor != 1},
        **need.loops,
    }


def score(config: Config, need: AllocationInputs) -> float:
    """How much `config` should play; comparable between configs, above 0 and up to 50, or to 200 by
    its priority: that counts in full, however large the rest is."""
    needed = math.prod(factors(config, need).values()) / need.priority
    return need.priority * min(MAX_SCORE, needed)


def selfplay_shares(needs: Mapping[Config, AllocationInputs]) -> dict[Config, float]:
    """Each config's share of selfplay; they sum to 1 and none lies below 1/50.

    Raises FeedbackError for no or more than 49 configs.
    """
    n = len(needs)
    if not 0 < n < 1 / MIN_SHARE:
        raise FeedbackError(f"needs holds {n} configs; selfplay is shared by 1 to 49.")
    scores = {config: score(config, need) for config, need in needs.items()}
    hungry = [config for config, need in needs.items() if need.games < UNDER_SERVED]
    rest = [config for config in needs if config not in hungry]
    whole = sum(scores.values())
    wanted = sum(scores[c] for c in hungry) / whole
    free = 1 - n * MIN_SHARE
    if hungry and rest:
        wanted = max(wanted, (RESERVE - len(hungry) * MIN_SHARE) / free)
    shares = _divided(scores, hungry, wanted * free) | _divided(scores, rest, (1 - wanted) * free)
    return {config: MIN_SHARE + shares[config] for config in needs}


def _divided(
    scores: Mapping[Config, float], among: list[Config], amount: float
) -> dict[Config, float]:
    """`amount` in proportion to scores."""
    whole = sum(scores[c] for c in among)
    return {c: amount * scores[c] / whole for c in among}


def allocate(shares: Mapping[Config, float], games: int) -> dict[Config, int]:
    """`games` in whole games by largest remainder: the sum is exact, ties go to the first named."""
    require_in_range("games", games, 0)
    counts = {config: int(share * games) for config, share in shares.items()}
    left = games - sum(counts.values())
    by_remainder = sorted(shares, key=lambda config: counts[config] - shares[config] * games)
    for config in by_remainder[:left]:
        counts[config] += 1
    return counts


def search_budget(config: Config, games: int, elo: float | None, intensity: Intensity) -> int:
    """Simulations of a full search, to be written into the work item and stored with every row.

    64 / 150 / 200 under 100 / 500 / 1,000 games, then by Elo 800, 1,600 from 1,800, 3,200 from
    2,000; an unrated config has not earned more than 200. Intensity multiplies, more than two
    seats × .8; large boards at most 800, and 400 under 1,000 games.
    """
    require_in_range("games", games, 0)
    bootstrap = games < 1000
    if bootstrap or elo is None:
        simulations = 64 if games < 100 else 150 if games < 500 else 200
    else:
        simulations = 3200 if elo >= 2000 else 1600 if elo >= 1800 else 800
    wanted = simulations * _INTENSITY_BUDGET[intensity] * (1.0 if config.players <= 2 else 0.8)
    if config.board in ("square19", "hexagonal"):
        wanted = min(wanted, 400 if bootstrap else 800)
    return max(1, round(wanted))
