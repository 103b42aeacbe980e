"""What matches say: scores with their bounds, ratings with their errors, and velocity.

A block is one opening played in every seat rotation. Its games share the opening, so they are not
independent, and the block is the sample. A match is summed up by a histogram over blocks, which can
be added up over matches: `histogram[k]` blocks in which the candidate won k of its games.

Ratings are those of maximum likelihood over all matches: Bradley-Terry (1952) on the Elo scale. A
player of strength g = 10**(elo / 400) who sits alone against m equal opponents takes first place
with probability g / (g + m * g_opponent). One player, the anchor, is fixed; a player whom no chain
of matches ties to it has no rating on its scale.

With more seats only the first place of the player that sits alone counts, not the order of the
others: these are copies of one player, so their order among themselves says nothing, and where the
lone player came below first says little that first places over all rotations do not.

As the only prior, each pair that met has one virtual game more, scored at the even share 1/(m+1)
(two seats: a draw). It keeps ratings finite after 40 : 0 and fades with real games.

Velocity is Elo per hour of compute, which the caller counts, so that a night in which the machine
was off does not make a run look slow. Unknown is None.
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
"""Share of games, and of openings, that must differ: players are noiseless, and the same game over
and over is one sample, however often it is counted."""


def build_histogram(wins_per_block: Sequence[int], rotations: int) -> Histogram:
    """Count blocks by their wins; raises ValueError if a block won more than its games."""
    counts = [0] * (rotations + 1)
    for wins in wins_per_block:
        if not 0 <= wins <= rotations:
            raise ValueError(f"a block has {wins} wins; it must have 0 to {rotations}.")
        counts[wins] += 1
    return tuple(counts)


@dataclass(frozen=True, slots=True)
class Score:
    """A match against one opponent, from the side of the candidate.

    `distinct_openings` and `distinct_games` (different final positions) are None when nobody
    counted them. Raises ValueError on a histogram without games in a block or with negative counts.
    """

    histogram: Histogram
    distinct_openings: int | None = None
    distinct_games: int | None = None

    def __post_init__(self) -> None:
        if len(self.histogram) < 2 or min(self.histogram) < 0:
            raise ValueError(
                f"histogram is {list(self.histogram)}; it must hold 2 or more counts from 0 up."
            )

    @property
    def rotations(self) -> int:
        """Games in a block, which is the number of seats."""
        return len(self.histogram) - 1

    @property
    def openings(self) -> int:
        """Blocks played."""
        return sum(self.histogram)

    @property
    def games(self) -> int:
        return self.openings * self.rotations

    @property
    def wins(self) -> int:
        """First places of the candidate."""
        return sum(k * count for k, count in enumerate(self.histogram))

    @property
    def even(self) -> float:
        """The share of an equal player: one in as many as there are seats."""
        return 1 / self.rotations

    @property
    def score(self) -> float | None:
        """First places per game; None before the first game."""
        return self.wins / self.games if self.games else None


def check_diversity(score: Score, share: float = DISTINCT_SHARE) -> str | None:
    """Why a match says nothing: too few of its openings or games differ. None when enough do.

    A match whose distinct games nobody counted is not known to be good.
    """
    counted = (
        ("openings", score.distinct_openings, score.openings),
        ("games", score.distinct_games, score.games),
    )
    for name, distinct, played in counted:
        if distinct is None:
            return f"nobody counted its distinct {name}"
        if distinct < share * played:
            return f"{distinct} of {played} {name} are distinct; {share:.0%} are required"
    return None


def block_scores(histogram: Histogram, virtual: float) -> tuple[float, float]:
    """Mean and variance of block scores, with `virtual` blocks more of all wins and of none."""
    rotations = len(histogram) - 1
    counts = [float(count) for count in histogram]
    counts[0] += virtual
    counts[-1] += virtual
    total = sum(counts)
    mean = sum(k * count for k, count in enumerate(counts)) / (total * rotations)
    squares = sum(count * (k / rotations - mean) ** 2 for k, count in enumerate(counts))
    return mean, squares / (total - 1)


def effective_games(histogram: Histogram) -> float:
    """How many independent games the blocks are worth: between their number and their games.

    The design effect of cluster sampling (Kish 1965): the variance of block scores against that of
    as many independent games. One block of all wins and one of none are added before it is taken,
    so that few or one-sided blocks, whose sample variance says nothing, count as one game each
    rather than as certain. It is never below one: rotations that cancel out the opening's bias make
    the true error smaller than that of independent games, but whether they do is itself estimated
    from these few blocks, and a bound must not narrow on that estimate.
    """
    rotations = len(histogram) - 1
    blocks = sum(histogram)
    if blocks == 0:
        return 0.0
    mean, variance = block_scores(histogram, 1.0)
    design_effect = rotations * variance / (mean * (1 - mean))
    return blocks * rotations / min(max(design_effect, 1.0), float(rotations))


def student_95(freedom: int) -> float:
    """Two-sided 95 % quantile of Student's t for `freedom` >= 2 degrees, within 1 %.

    Expansion of Abramowitz and Stegun 26.7.5 to the third order; at 2 degrees, where it is 5 % off,
    the tabled value.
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
    """Score with its lower and upper 95 % bound over blocks; raises ValueError without any game.

    Wilson's interval (1927), which stays sound at 0 and 100 %, on `effective_games` in place of
    games and with Student's quantile, since the block variance is itself an estimate.
    """
    summary = Score(histogram)
    share = summary.score
    if share is None:
        raise ValueError("histogram holds no games; bounds need at least one block.")
    n = effective_games(histogram)
    t = student_95(summary.openings + 1)
    centre = (share + t * t / (2 * n)) / (1 + t * t / n)
    half = t / (1 + t * t / n) * math.sqrt(share * (1 - share) / n + t * t / (4 * n * n))
    # At 0 and 100 % rounding would put the bound on the wrong side of the score.
    return share, min(share, max(0.0, centre - half)), max(share, min(1.0, centre + half))


ELO_PER_NAT = 400 / math.log(10)
_NEWTON_STEPS = 100
_SETTLED = 1e-9

Vector = NDArray[np.float64]


@dataclass(frozen=True, slots=True)
class Match:
    """`a` alone against `opponents` seats of `b`: first places of `a` in `games` games.

    `effective` is how many independent games these are worth (None: all of them); see
    `effective_games`. `early`: a test watched the match and could end it, which pushes its
    score away from even; see `head_to_head_difference`. Raises ValueError on impossible counts.
    """

    a: str
    b: str
    opponents: int
    wins_a: int
    games: int
    effective: float | None = None
    early: bool = False

    def __post_init__(self) -> None:
        if self.a == self.b or self.opponents < 1 or not 0 <= self.wins_a <= self.games:
            raise ValueError(
                f"match {self.a} against {self.opponents} x {self.b} with {self.wins_a} of "
                f"{self.games} won is impossible; it needs two players and 0 to games wins."
            )

    @staticmethod
    def from_histogram(a: str, b: str, histogram: Histogram, *, early: bool = False) -> "Match":
        """The match of `a` against `b` whose blocks are counted in `histogram`."""
        score = Score(histogram)
        worth = effective_games(histogram)
        return Match(a, b, score.rotations - 1, score.wins, score.games, worth, early)


class Rating(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Elo and its standard error (None: not tied to the anchor), and the games played in all."""

    elo: float | None
    standard_error: float | None
    games: int


@dataclass(frozen=True, slots=True)
class Difference:
    """How far one player is above another, with its standard error and the games that tell it."""

    elo: float
    standard_error: float
    games: int

    @property
    def low(self) -> float:
        """Lower 95 % bound."""
        return self.elo - NORMAL_95 * self.standard_error

    @property
    def high(self) -> float:
        """Upper 95 % bound."""
        return self.elo + NORMAL_95 * self.standard_error


@dataclass(frozen=True, slots=True)
class _Likelihood:
    """Weighted binomial terms in numbers: player `a[i]` against m equal players `b[i]`."""

    a: NDArray[np.intp]
    b: NDArray[np.intp]
    log_opponents: Vector
    wins: Vector
    games: Vector
    players: int

    def value(self, strength: Vector) -> float:
        edge = strength[self.a] - strength[self.b] - self.log_opponents
        return float(np.sum(self.wins * edge - self.games * np.logaddexp(0.0, edge)))

    def slopes(self, strength: Vector) -> tuple[Vector, Vector]:
        """The gradient by all players' strengths, and how much each match tells of its edge."""
        edge = strength[self.a] - strength[self.b] - self.log_opponents
        expected = np.exp(-np.logaddexp(0.0, -edge))
        surplus = self.wins - self.games * expected
        gradient = self.summed(self.a, surplus) - self.summed(self.b, surplus)
        return gradient, self.games * expected * (1 - expected)

    def summed(self, players: NDArray[np.intp], values: Vector) -> Vector:
        """The sum of the values of each player's matches."""
        return np.bincount(players, values, self.players).astype(np.float64)


def fit_ratings(
    matches: Sequence[Match], anchor: str, anchor_elo: float = 1200.0
) -> dict[str, Rating]:
    """Rate everybody who played, and the anchor, which is `anchor_elo` by definition (error 0).

    Standard errors are those of the difference to the anchor, from the inverse information.
    """
    games: dict[str, int] = defaultdict(int)
    for match in matches:
        games[match.a] += match.games
        games[match.b] += match.games
    played = [match for match in matches if match.games]
    connected = _connected(played, anchor)
    names = sorted(connected - {anchor})
    rated: dict[str, Rating] = {anchor: Rating(anchor_elo, 0.0, games[anchor])}
    if names:
        order = {name: place for place, name in enumerate([anchor, *names])}
        strength, error = _maximise(_likelihood(played, order))
        for name in names:
            place = order[name]
            elo = anchor_elo + ELO_PER_NAT * float(strength[place])
            rated[name] = Rating(elo, ELO_PER_NAT * float(error[place]), games[name])
    for name in games:
        rated.setdefault(name, Rating(None, None, games[name]))
    return rated


def head_to_head_difference(matches: Sequence[Match], a: str, b: str) -> Difference | None:
    """How far `a` is above `b` by the matches that the two played against each other in full.

    Matches that a test could end are left out: they end when the score is far from even. None when
    nothing is left. `a` may have sat alone or not.
    """
    fixed = [match for match in matches if not match.early and {match.a, match.b} == {a, b}]
    rating = fit_ratings(fixed, b, 0.0).get(a)
    if rating is None or rating.elo is None or rating.standard_error is None:
        return None
    return Difference(rating.elo, rating.standard_error, rating.games)


def _connected(matches: Sequence[Match], anchor: str) -> set[str]:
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


def _likelihood(matches: Sequence[Match], order: dict[str, int]) -> _Likelihood:
    wins: dict[tuple[int, int, int], float] = defaultdict(float)
    games: dict[tuple[int, int, int], float] = defaultdict(float)
    for match in matches:
        if match.a in order:
            key = (order[match.a], order[match.b], match.opponents)
            effective = match.games if match.effective is None else match.effective
            wins[key] += match.wins_a * effective / match.games
            games[key] += effective
    met: dict[frozenset[int], list[tuple[int, int, int]]] = defaultdict(list)
    for key in games:
        met[frozenset(key[:2])].append(key)
    for keys in met.values():
        for key in keys:
            # A pair that met in several ways shares its one virtual game among them.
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


def _maximise(likelihood: _Likelihood) -> tuple[Vector, Vector]:
    """Strengths in nats and their errors; player 0 stays at 0.

    Newton's method on a strictly concave function; a step that does not climb is halved.
    """
    newton = _Newton.of(likelihood)
    strength = np.zeros(likelihood.players)
    value = likelihood.value(strength)
    step, variance = newton.step(strength)
    taken = 0
    while float(np.max(np.abs(step))) >= _SETTLED:
        assert taken < _NEWTON_STEPS, "ratings did not settle, though there is one maximum"
        taken += 1
        least = value - 1e-12 * (1 + abs(value))
        while likelihood.value(strength + step) < least:
            step = step / 2
        strength = strength + step
        value = likelihood.value(strength)
        step, variance = newton.step(strength)
    return strength, np.sqrt(variance)


@dataclass(frozen=True, slots=True)
class _Newton:
    """Newton's steps without a matrix of all players by all players.

    Nearly every network met baselines and champions only. These are the `hubs`: no two of the
    others, the `leaves`, met, so their part of the information is diagonal and is eliminated first
    (Schur complement). What is left to invert has a row for each hub but player 0, the anchor.
    `place` is where a player stands among its kind.
    """

    likelihood: _Likelihood
    is_hub: NDArray[np.bool_]
    hubs: NDArray[np.intp]
    leaves: NDArray[np.intp]
    place: NDArray[np.intp]

    @staticmethod
    def of(likelihood: _Likelihood) -> "_Newton":
        """Choose the hubs: whoever met somebody who is none, those with most opponents first."""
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
        return _Newton(likelihood, is_hub, hubs, leaves, place)

    def step(self, strength: Vector) -> tuple[Vector, Vector]:
        """The full step, and the variance of every strength; both are 0 for the anchor."""
        games, hubs, leaves = self.likelihood, self.hubs[1:], self.leaves
        gradient, weight = games.slopes(strength)
        own = games.summed(games.a, weight) + games.summed(games.b, weight)
        among_hubs = np.diag(own[self.hubs]).astype(np.float64)
        across = np.zeros((len(leaves), len(self.hubs)))
        for one, other in ((games.a, games.b), (games.b, games.a)):
            both, mixed = self.is_hub[one] & self.is_hub[other], ~self.is_hub[one]
            among_hubs -= self._matrix(one[both], other[both], weight[both], len(self.hubs))
            across -= self._matrix(one[mixed], other[mixed], weight[mixed], len(leaves))
        across = across[:, 1:]
        spread = across / own[leaves][:, None]
        covariance = np.linalg.inv(among_hubs[1:, 1:] - across.T @ spread)
        step, variance = np.zeros(games.players), np.zeros(games.players)
        step[hubs] = covariance @ (gradient[hubs] - spread.T @ gradient[leaves])
        step[leaves] = gradient[leaves] / own[leaves] - spread @ step[hubs]
        variance[hubs] = np.diag(covariance)
        variance[leaves] = 1 / own[leaves] + np.sum((spread @ covariance) * spread, axis=1)
        return step, variance

    def _matrix(
        self, rows: NDArray[np.intp], hubs: NDArray[np.intp], weight: Vector, height: int
    ) -> Vector:
        """The weights of matches against hubs, summed where the same two met: [height, hubs]."""
        width = len(self.hubs)
        cells = np.bincount(self.place[rows] * width + self.place[hubs], weight, height * width)
        return cells.reshape(height, width).astype(np.float64)


STALLED_BELOW = 2.0
PLATEAU_BELOW = 10.0
FAST_ABOVE = 50.0
"""Elo per hour."""

Pace = Literal["unknown", "stalled", "plateau", "steady", "fast"]
Trend = Literal["unknown", "plateauing", "accelerating", "stable", "decelerating"]


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A rating with its standard error (above 0) after `hours` of compute."""

    hours: float
    elo: float
    standard_error: float

    def __post_init__(self) -> None:
        if not self.standard_error > 0 or not math.isfinite(self.elo + self.hours):
            raise ValueError(
                f"snapshot at {self.hours} h is {self.elo} ± {self.standard_error}; it needs a "
                "finite rating and an error above 0."
            )


@dataclass(frozen=True, slots=True)
class Velocity:
    """Elo per hour, and the standard error of that."""

    elo_per_hour: float
    standard_error: float

    @property
    def low(self) -> float:
        """Lower 95 % bound."""
        return self.elo_per_hour - NORMAL_95 * self.standard_error

    @property
    def high(self) -> float:
        """Upper 95 % bound."""
        return self.elo_per_hour + NORMAL_95 * self.standard_error


def velocity(snapshots: Sequence[Snapshot]) -> Velocity | None:
    """Slope of the weighted least-squares line through the snapshots, weights 1 / error squared.

    Its error follows from the snapshots' own; where they scatter about the line by more than that
    (chi squared above its degrees of freedom), it is widened by as much (Birge 1932). None with
    fewer than two different hours. Snapshots are taken as independent: those of one anchor share
    its error, which moves the line and not its slope.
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
    """A word for a velocity, each only where its 95 % bound allows no other; else "steady"."""
    if now is None:
        return "unknown"
    if now.high < STALLED_BELOW:
        return "stalled"
    if now.high < PLATEAU_BELOW:
        return "plateau"
    return "fast" if now.low > FAST_ABOVE else "steady"


def trend(now: Velocity | None, before: Velocity | None) -> Trend:
    """How the velocity changes from one stretch of time to the next; the stretches do not overlap.

    "plateauing" when it is shown to be below that of a plateau; a change counts when it is beyond
    1.96 of its standard errors.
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
