"""Match scores, confidence intervals, Elo ratings and rating velocity.

A *block* is one opening played in every seat rotation. Its games are correlated, so the block is
the statistical unit. A match is summarized by an additive histogram, where `histogram[k]` is the
number of blocks in which the candidate won k games.

Ratings are maximum-likelihood Bradley-Terry (1952) estimates on the Elo scale. A player with
strength g = 10**(elo / 400) beats m identical opponents with probability g / (g + m * g_opponent).
The anchor's rating is fixed, and players not connected to it by matches are unrated.

Only the lone player's wins count. The order among copies of one opponent carries no information,
and the lone player's lower ranks add little to its wins over all rotations.

The only prior is one virtual game per pair, with the even score 1 / (m + 1). It keeps ratings
finite after a 40-0 result.

Velocity is Elo per hour of compute time, so downtime does not lower it. Unknown values are None.
"""

import math
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

import msgspec
import numpy as np
from numpy.typing import NDArray

Histogram = tuple[int, ...]

NORMAL_95 = 1.959963984540054

DISTINCT_SHARE = 0.9
"""Minimum fraction of distinct games and openings. A repeated game adds no information."""


def build_histogram(wins_per_block: Sequence[int], rotations: int) -> Histogram:
    """Count blocks by their number of wins.

    Args:
        wins_per_block: The candidate's wins in each block.
        rotations: Games per block, which equals the number of players.

    Returns:
        A tuple of `rotations + 1` counts, indexed by wins.

    Raises:
        ValueError: A win count is outside 0 to `rotations`.
    """
    counts = [0] * (rotations + 1)
    for wins in wins_per_block:
        if not 0 <= wins <= rotations:
            raise ValueError(f"Expected 0 to {rotations} wins per block, got {wins}.")
        counts[wins] += 1
    return tuple(counts)


@dataclass(frozen=True, slots=True)
class Score:
    """A candidate's result against one opponent.

    Attributes:
        histogram: Block counts, indexed by wins.
        distinct_openings: Number of distinct openings, if known.
        distinct_games: Number of distinct final positions, if known.

    Raises:
        ValueError: The histogram has fewer than two entries or a negative count.
    """

    histogram: Histogram
    distinct_openings: int | None = None
    distinct_games: int | None = None

    def __post_init__(self) -> None:
        if len(self.histogram) < 2 or min(self.histogram) < 0:
            raise ValueError(
                f"Invalid histogram {list(self.histogram)}: expected 2 or more non-negative counts."
            )

    @property
    def rotations(self) -> int:
        """The number of games per block, which equals the number of seats."""
        return len(self.histogram) - 1

    @property
    def openings(self) -> int:
        """The number of blocks played."""
        return sum(self.histogram)

    @property
    def games(self) -> int:
        return self.openings * self.rotations

    @property
    def wins(self) -> int:
        """The number of games that the candidate won."""
        return sum(k * count for k, count in enumerate(self.histogram))

    @property
    def even(self) -> float:
        """The expected win rate against equal opponents."""
        return 1 / self.rotations

    @property
    def score(self) -> float | None:
        """The win rate, or None if there are no games."""
        return self.wins / self.games if self.games else None


def check_diversity(score: Score, share: float = DISTINCT_SHARE) -> str | None:
    """Return why a match is too repetitive to use, or None if it is diverse enough.

    At least `share` of the openings and games must be distinct. Unknown counts fail the check.
    """
    counted = (
        ("openings", score.distinct_openings, score.openings),
        ("games", score.distinct_games, score.games),
    )
    for name, distinct, played in counted:
        if distinct is None:
            return f"the number of distinct {name} is unknown"
        if distinct < share * played:
            # Stored in summary files and compared during verification: do not reword.
            return f"{distinct} of {played} {name} are distinct; {share:.0%} are required"
    return None


def block_scores(histogram: Histogram, virtual: float) -> tuple[float, float]:
    """Return the mean and variance of block scores, adding `virtual` blocks at each extreme."""
    rotations = len(histogram) - 1
    counts = [float(count) for count in histogram]
    counts[0] += virtual
    counts[-1] += virtual
    total = sum(counts)
    mean = sum(k * count for k, count in enumerate(counts)) / (total * rotations)
    squares = sum(count * (k / rotations - mean) ** 2 for k, count in enumerate(counts))
    return mean, squares / (total - 1)


def effective_games(histogram: Histogram) -> float:
    """Return the effective sample size, between the number of blocks and the number of games.

    This divides the games by the design effect of cluster sampling (Kish 1965). One all-win and one
    all-loss block are added first, so that short or one-sided matches count each block as one game.
    The design effect is at least 1: seat rotation can reduce the variance, but an estimate from a
    few blocks is too noisy to justify a narrower interval.
    """
    rotations = len(histogram) - 1
    blocks = sum(histogram)
    if blocks == 0:
        return 0.0
    mean, variance = block_scores(histogram, 1.0)
    design_effect = rotations * variance / (mean * (1 - mean))
    return blocks * rotations / min(max(design_effect, 1.0), float(rotations))


def t_critical_95(freedom: int) -> float:
    """Return the two-sided 95% quantile of Student's t within 1%, for `freedom` >= 2.

    This is the third-order expansion in Abramowitz and Stegun 26.7.5. It is 5% off at two degrees
    of freedom, so the exact value is used there.
    """
    if freedom < 3:
        return 4.302652729696142
    z, n = NORMAL_95, float(freedom)
    return (
        z
        + (z**3 + z) / (4 * n)
        + (5 * z**5 + 16 * z**3 + 3 * z) / (96 * n**2)
        + (3 * z**7 + 19 * z**5 + 17 * z**3 - 15 * z) / (384 * n**3)
    )


def confidence_interval(histogram: Histogram) -> tuple[float, float, float]:
    """Compute a match's win rate and 95% confidence interval.

    This is the Wilson (1927) interval, which remains valid at 0% and 100%. It uses
    `effective_games` as the sample size, and Student's t because the variance is estimated.

    Args:
        histogram: Block counts, indexed by wins.

    Returns:
        The win rate, lower bound and upper bound, each in [0, 1].

    Raises:
        ValueError: The histogram is invalid or has no games.
    """
    summary = Score(histogram)
    share = summary.score
    if share is None:
        raise ValueError("Cannot compute a confidence interval: the histogram has no games.")
    n = effective_games(histogram)
    t = t_critical_95(summary.openings + 1)
    centre = (share + t * t / (2 * n)) / (1 + t * t / n)
    half = t / (1 + t * t / n) * math.sqrt(share * (1 - share) / n + t * t / (4 * n * n))
    # At 0 and 100% rounding would put the bound on the wrong side of the score.
    return share, min(share, max(0.0, centre - half)), max(share, min(1.0, centre + half))


ELO_PER_NAT = 400 / math.log(10)
_MAX_NEWTON_STEPS = 100
_TOLERANCE = 1e-9
_DAMPING = 1e-4

Vector = NDArray[np.float64]


@dataclass(frozen=True, slots=True)
class Match:
    """A match result used to fit ratings.

    Attributes:
        a: The lone player.
        b: The player in all other seats.
        opponents: Number of seats played by `b`.
        wins_a: Games won by `a`. A corrected result can be fractional.
        games: Games played.
        effective: Effective sample size (see `effective_games`), or None for independent games.
        early: Whether early stopping was enabled, which biases the score away from even.

    Raises:
        ValueError: The players are the same, or a count is out of range.
    """

    a: str
    b: str
    opponents: int
    wins_a: float
    games: int
    effective: float | None = None
    early: bool = False

    def __post_init__(self) -> None:
        if self.a == self.b or self.opponents < 1 or not 0 <= self.wins_a <= self.games:
            raise ValueError(
                f"Invalid match of {self.a} against {self.opponents} x {self.b} with "
                f"{self.wins_a} wins: expected two different players and 0 to {self.games} wins."
            )

    @property
    def sample_size(self) -> float:
        """The number of independent games that carry the same information."""
        return self.games if self.effective is None else self.effective

    @staticmethod
    def from_histogram(a: str, b: str, histogram: Histogram, *, early: bool = False) -> "Match":
        """Create a match from block counts.

        Args:
            a: The lone player.
            b: The player in all other seats.
            histogram: Block counts, indexed by the wins of `a`.
            early: Whether early stopping was enabled.

        Returns:
            The match, with its effective sample size.

        Raises:
            ValueError: The histogram is invalid, or the players are the same.
        """
        score = Score(histogram)
        sample_size = effective_games(histogram)
        return Match(a, b, score.rotations - 1, score.wins, score.games, sample_size, early)


class Rating(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A player's estimated strength.

    Attributes:
        elo: The rating, or None if no chain of matches connects the player to the anchor.
        standard_error: Standard error in Elo, or None if unrated.
        games: Total games played.
    """

    elo: float | None
    standard_error: float | None
    games: int


@dataclass(frozen=True, slots=True)
class Difference:
    """The Elo difference between two players, with its standard error and game count."""

    elo: float
    standard_error: float
    games: int

    @property
    def low(self) -> float:
        """Lower 95% bound."""
        return self.elo - NORMAL_95 * self.standard_error

    @property
    def high(self) -> float:
        """Upper 95% bound."""
        return self.elo + NORMAL_95 * self.standard_error


@dataclass(frozen=True, slots=True)
class _Likelihood:
    """Weighted binomial log-likelihood, with one term per pairing of `a[i]` and `b[i]`."""

    a: NDArray[np.intp]
    b: NDArray[np.intp]
    log_opponents: Vector
    wins: Vector
    games: Vector
    players: int

    def value(self, strength: Vector) -> float:
        edge = strength[self.a] - strength[self.b] - self.log_opponents
        return float(np.sum(self.wins * edge - self.games * np.logaddexp(0.0, edge)))

    def derivatives(self, strength: Vector) -> tuple[Vector, Vector]:
        """Return the gradient for each player and the Fisher information of each pairing."""
        edge = strength[self.a] - strength[self.b] - self.log_opponents
        expected = np.exp(-np.logaddexp(0.0, -edge))
        surplus = self.wins - self.games * expected
        gradient = self.sum_by_player(self.a, surplus) - self.sum_by_player(self.b, surplus)
        return gradient, self.games * expected * (1 - expected)

    def sum_by_player(self, players: NDArray[np.intp], values: Vector) -> Vector:
        return np.bincount(players, values, self.players).astype(np.float64)


def fit_ratings(
    matches: Sequence[Match], anchor: str, anchor_elo: float = 1200.0, *, virtual_games: bool = True
) -> dict[str, Rating]:
    """Fit maximum-likelihood Elo ratings to a set of matches.

    Args:
        matches: Results for one game configuration, in any order.
        anchor: The player whose rating is fixed.
        anchor_elo: The anchor's rating.
        virtual_games: Add one virtual game per pair. If False, the players must be connected by
            matches that have both wins and losses.

    Returns:
        A rating for the anchor and every player in `matches`. Standard errors are relative to the
        anchor and come from the inverse Fisher information. Players not connected to the anchor
        have `elo=None`.
    """
    games: dict[str, int] = defaultdict(int)
    for match in matches:
        games[match.a] += match.games
        games[match.b] += match.games
    played = [match for match in matches if match.games]
    connected = _find_connected_players(played, anchor)
    names = sorted(connected - {anchor})
    rated: dict[str, Rating] = {anchor: Rating(anchor_elo, 0.0, games[anchor])}
    if names:
        order = {name: place for place, name in enumerate([anchor, *names])}
        strength, error = _maximize_likelihood(_build_likelihood(played, order, virtual_games))
        for name in names:
            place = order[name]
            elo = anchor_elo + ELO_PER_NAT * float(strength[place])
            rated[name] = Rating(elo, ELO_PER_NAT * float(error[place]), games[name])
    for name in games:
        rated.setdefault(name, Rating(None, None, games[name]))
    return rated


def head_to_head_difference(matches: Sequence[Match], a: str, b: str) -> Difference | None:
    """Estimate an Elo difference from fixed-length matches between two players.

    Matches with early stopping are excluded because their scores are biased.

    Args:
        matches: Results to search. Either player may be the lone player.
        a: The first player.
        b: The second player.

    Returns:
        Elo(a) - Elo(b), or None if there is no suitable match.
    """
    fixed = [match for match in matches if not match.early and {match.a, match.b} == {a, b}]
    rating = fit_ratings(fixed, b, 0.0).get(a)
    if rating is None or rating.elo is None or rating.standard_error is None:
        return None
    return Difference(rating.elo, rating.standard_error, rating.games)


def _find_connected_players(matches: Sequence[Match], anchor: str) -> set[str]:
    neighbours: dict[str, set[str]] = defaultdict(set)
    for match in matches:
        neighbours[match.a].add(match.b)
        neighbours[match.b].add(match.a)
    found, frontier = {anchor}, [anchor]
    while frontier:
        fresh = neighbours[frontier.pop()] - found
        found |= fresh
        frontier.extend(fresh)
    return found


def _build_likelihood(
    matches: Sequence[Match], order: dict[str, int], virtual_games: bool
) -> _Likelihood:
    wins: dict[tuple[int, int, int], float] = defaultdict(float)
    games: dict[tuple[int, int, int], float] = defaultdict(float)
    for match in matches:
        if match.a in order:
            key = (order[match.a], order[match.b], match.opponents)
            wins[key] += match.wins_a * match.sample_size / match.games
            games[key] += match.sample_size
    met: dict[frozenset[int], list[tuple[int, int, int]]] = defaultdict(list)
    for key in games:
        met[frozenset(key[:2])].append(key)
    for keys in met.values() if virtual_games else ():
        for key in keys:
            # Split the pair's one virtual game among its seating arrangements.
            games[key] += 1 / len(keys)
            wins[key] += 1 / len(keys) / (key[2] + 1)
    rows = sorted(games)
    return _Likelihood(
        np.array([row[0] for row in rows], dtype=np.intp),
        np.array([row[1] for row in rows], dtype=np.intp),
        np.log(np.array([row[2] for row in rows], dtype=np.float64)),
        np.array([wins[row] for row in rows]),
        np.array([games[row] for row in rows]),
        len(order),
    )


def _maximize_likelihood(likelihood: _Likelihood) -> tuple[Vector, Vector]:
    """Return strengths in nats and their standard errors, with player 0 fixed at 0.

    The log-likelihood is strictly concave, so Newton's method with step halving converges.
    """
    newton = _NewtonSolver.from_likelihood(likelihood)
    strength = np.zeros(likelihood.players)
    value = likelihood.value(strength)
    step, variance = newton.step(strength)
    taken = 0
    while float(np.max(np.abs(step))) >= _TOLERANCE:
        assert taken < _MAX_NEWTON_STEPS, "ratings did not converge"
        taken += 1
        min_value = value - 1e-12 * (1 + abs(value))
        while likelihood.value(strength + step) < min_value:
            step = step / 2
        strength = strength + step
        value = likelihood.value(strength)
        step, variance = newton.step(strength)
    return strength, np.sqrt(variance)


@dataclass(frozen=True, slots=True)
class _NewtonSolver:
    """Newton solver that avoids a dense matrix over all players.

    Most models (the `leaves`) play only baselines and champions (the `hubs`). Leaves never play
    each other, so their block of the information matrix is diagonal and is eliminated by a Schur
    complement. The remaining matrix has one row per hub, excluding the anchor. `place` is a
    player's index within `hubs` or `leaves`.
    """

    likelihood: _Likelihood
    is_hub: NDArray[np.bool_]
    hubs: NDArray[np.intp]
    leaves: NDArray[np.intp]
    place: NDArray[np.intp]

    @staticmethod
    def from_likelihood(likelihood: _Likelihood) -> "_NewtonSolver":
        """Choose the hubs as a greedy vertex cover, taking the most connected players first."""
        met: list[set[int]] = [set() for _ in range(likelihood.players)]
        for one, other in zip(likelihood.a, likelihood.b, strict=True):
            a, b = int(one), int(other)
            met[a].add(b)
            met[b].add(a)
        is_hub = np.zeros(likelihood.players, dtype=np.bool_)
        is_hub[0] = True
        for player in sorted(range(likelihood.players), key=lambda player: -len(met[player])):
            is_hub[player] |= any(not is_hub[other] for other in met[player])
        hubs, leaves = np.flatnonzero(is_hub), np.flatnonzero(~is_hub)
        place = np.zeros(likelihood.players, dtype=np.intp)
        place[hubs], place[leaves] = np.arange(len(hubs)), np.arange(len(leaves))
        return _NewtonSolver(likelihood, is_hub, hubs, leaves, place)

    def step(self, strength: Vector) -> tuple[Vector, Vector]:
        """Return the Newton step and each strength's variance. Both are 0 for the anchor."""
        games, hubs, leaves = self.likelihood, self.hubs[1:], self.leaves
        gradient, weight = games.derivatives(strength)
        # A step can move a pairing so far that its information rounds to zero, which makes the
        # matrix singular. The damping prevents that, and vanishes with the gradient at the maximum.
        weight = weight + _DAMPING * float(np.max(np.abs(gradient[1:])))
        own = games.sum_by_player(games.a, weight) + games.sum_by_player(games.b, weight)
        among_hubs = np.diag(own[self.hubs]).astype(np.float64)
        across = np.zeros((len(leaves), len(self.hubs)))
        for one, other in ((games.a, games.b), (games.b, games.a)):
            both, mixed = self.is_hub[one] & self.is_hub[other], ~self.is_hub[one]
            among_hubs -= self._build_hub_matrix(
                one[both], other[both], weight[both], len(self.hubs)
            )
            across -= self._build_hub_matrix(one[mixed], other[mixed], weight[mixed], len(leaves))
        across = across[:, 1:]
        spread = across / own[leaves][:, None]
        covariance = np.linalg.inv(among_hubs[1:, 1:] - across.T @ spread)
        step, variance = np.zeros(games.players), np.zeros(games.players)
        step[hubs] = covariance @ (gradient[hubs] - spread.T @ gradient[leaves])
        step[leaves] = gradient[leaves] / own[leaves] - spread @ step[hubs]
        variance[hubs] = np.diag(covariance)
        variance[leaves] = 1 / own[leaves] + np.sum((spread @ covariance) * spread, axis=1)
        return step, variance

    def _build_hub_matrix(
        self, rows: NDArray[np.intp], hubs: NDArray[np.intp], weight: Vector, height: int
    ) -> Vector:
        """Sum the weights of matches against hubs into a [height, hubs] matrix."""
        width = len(self.hubs)
        cells = np.bincount(self.place[rows] * width + self.place[hubs], weight, height * width)
        return cells.reshape(height, width).astype(np.float64)


STALLED_BELOW = 2.0
PLATEAU_BELOW = 10.0
FAST_ABOVE = 50.0
"""Velocity thresholds in Elo per hour."""

Pace = Literal["unknown", "stalled", "plateau", "steady", "fast"]
Trend = Literal["unknown", "plateauing", "accelerating", "stable", "decelerating"]


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A rating and its positive standard error after `hours` of compute time."""

    hours: float
    elo: float
    standard_error: float

    def __post_init__(self) -> None:
        if not self.standard_error > 0 or not math.isfinite(self.elo + self.hours):
            raise ValueError(
                f"Invalid snapshot at {self.hours} h: expected a finite rating and a positive "
                f"error, got {self.elo} ± {self.standard_error}."
            )


@dataclass(frozen=True, slots=True)
class Velocity:
    """Elo gained per hour, with its standard error."""

    elo_per_hour: float
    standard_error: float

    @property
    def low(self) -> float:
        """Lower 95% bound."""
        return self.elo_per_hour - NORMAL_95 * self.standard_error

    @property
    def high(self) -> float:
        """Upper 95% bound."""
        return self.elo_per_hour + NORMAL_95 * self.standard_error


def velocity(snapshots: Sequence[Snapshot]) -> Velocity | None:
    """Estimate Elo per hour by inverse-variance weighted least squares.

    If the snapshots scatter more than their errors explain, the error is scaled up by the Birge
    (1932) ratio. Snapshots are treated as independent, because a shared anchor error shifts the
    line without changing its slope.

    Args:
        snapshots: Ratings over time, in any order.

    Returns:
        The slope and its error, or None with fewer than two distinct times.
    """
    if len({snapshot.hours for snapshot in snapshots}) < 2:
        return None
    weights = [1 / snapshot.standard_error**2 for snapshot in snapshots]
    total = sum(weights)
    pairs = list(zip(weights, snapshots, strict=True))
    hours = sum(w * s.hours for w, s in pairs) / total
    elo = sum(w * s.elo for w, s in pairs) / total
    spread = sum(w * (s.hours - hours) ** 2 for w, s in pairs)
    slope = sum(w * (s.hours - hours) * (s.elo - elo) for w, s in pairs) / spread
    scatter = sum(w * (s.elo - elo - slope * (s.hours - hours)) ** 2 for w, s in pairs)
    freedom = len(snapshots) - 2
    excess = max(1.0, scatter / freedom) if freedom > 0 else 1.0
    return Velocity(slope, math.sqrt(excess / spread))


def pace(now: Velocity | None) -> Pace:
    """Classify a velocity by its 95% bounds, returning "steady" if they are inconclusive."""
    if now is None:
        return "unknown"
    if now.high < STALLED_BELOW:
        return "stalled"
    if now.high < PLATEAU_BELOW:
        return "plateau"
    return "fast" if now.low > FAST_ABOVE else "steady"


def trend(now: Velocity | None, before: Velocity | None) -> Trend:
    """Classify the change in velocity between two non-overlapping periods.

    The trend is "plateauing" if the current velocity is significantly below `PLATEAU_BELOW`. A
    change within 1.96 standard errors is "stable".
    """
    if now is None:
        return "unknown"
    if now.high < PLATEAU_BELOW:
        return "plateauing"
    if before is None:
        return "unknown"
    change = now.elo_per_hour - before.elo_per_hour
    if abs(change) <= NORMAL_95 * math.hypot(now.standard_error, before.standard_error):
        return "stable"
    return "accelerating" if change > 0 else "decelerating"
