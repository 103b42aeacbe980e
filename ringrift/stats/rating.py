"""Fit Elo ratings to match results.

Ratings are maximum-likelihood Bradley-Terry (1952) estimates on the Elo scale. A player with
strength g = 10**(elo / 400) beats m identical opponents with probability g / (g + m * g_opponent).
The anchor's rating is fixed, and players not connected to it by matches are unrated.

Only the lone player's wins count. The order among copies of one opponent carries no information,
and the lone player's lower ranks add little to its wins over all rotations.

The only prior is one virtual game per pair, with the even score 1 / (m + 1). It keeps ratings
finite after a 40-0 result.
"""

import math
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

import msgspec
import numpy as np
from numpy.typing import NDArray

from ringrift.base.arguments import convert_arguments
from ringrift.stats.laplacian import Laplacian
from ringrift.stats.scores import NORMAL_95, Histogram, Score, effective_games

ELO_PER_NAT = 400 / math.log(10)
_MAX_NEWTON_STEPS = 100
_TOLERANCE = 1e-4
"""The length of the last Newton step, in standard errors."""

Vector = NDArray[np.float64]


@convert_arguments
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
    def from_histogram(a: str, b: str, histogram: Histogram, *, early: bool = False) -> Match:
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
class _Covariance:
    """The inverse information in nats², factored because it can have thousands of rows.

    A player's error is an independent part with variance `own`, plus a weighted sum of the errors
    of hubs (see `_NewtonSolver`). `player`, `hub` and `weight` list the terms of those sums.
    """

    among_hubs: Laplacian
    own: Vector
    player: NDArray[np.intp]
    hub: NDArray[np.intp]
    weight: Vector

    def select(self, players: Sequence[int]) -> Vector:
        chosen = np.array(players, dtype=np.intp)
        rows, terms = np.nonzero(chosen[:, None] == self.player)
        hubs, columns = np.unique(self.hub[terms], return_inverse=True)
        weights = np.zeros((len(chosen), len(hubs)))
        np.add.at(weights, (rows, columns), self.weight[terms])
        shared = weights @ self.among_hubs.select_inverse(hubs) @ weights.T
        return shared + (chosen[:, None] == chosen) * self.own[chosen]


@dataclass(frozen=True, eq=False)
class RatingFit:
    """Ratings with their joint errors.

    Attributes:
        ratings: The rating of each player.
        places: The index of each fitted player in `factors`.
        factors: The covariance of the fit, or None if every rated player is fixed.
        inherited: How far each rating moves with one standard error of the fixed ratings.
    """

    ratings: dict[str, Rating]
    places: Mapping[str, int]
    factors: _Covariance | None
    inherited: Mapping[str, float]

    def compute_covariance(self, players: Sequence[str]) -> Vector:
        """Return the covariance matrix of rated players, in Elo²."""
        inherited = np.array([self.inherited.get(name, 0.0) for name in players])
        covariance = inherited[:, None] * inherited
        if self.factors is not None:
            places = [self.places.get(name, 0) for name in players]
            covariance += ELO_PER_NAT**2 * self.factors.select(places)
        return covariance

    def compute_gap_errors(self, player: str, others: Sequence[str]) -> list[float]:
        """Return the standard error of a rated player's lead over each of `others`."""
        covariance = self.compute_covariance([player, *others])
        variances = covariance[0, 0] + np.diag(covariance) - 2 * covariance[0]
        return np.sqrt(np.maximum(0.0, variances[1:])).tolist()


@dataclass(frozen=True, slots=True)
class _Likelihood:
    """Weighted binomial log-likelihood, with one term per pairing of `a[i]` and `b[i]`.

    Every fixed player is player 0. `handicap` is what a pairing subtracts from the lead of `a`: the
    logarithm of the number of opponents, and a fixed player's distance from the anchor.
    """

    a: NDArray[np.intp]
    b: NDArray[np.intp]
    handicap: Vector
    wins: Vector
    games: Vector
    players: int

    def value(self, strength: Vector) -> float:
        edge = strength[self.a] - strength[self.b] - self.handicap
        return float(np.sum(self.wins * edge - self.games * np.logaddexp(0.0, edge)))

    def derivatives(self, strength: Vector) -> tuple[Vector, Vector]:
        """Return the gradient for each player and the damped information of each pairing."""
        edge = strength[self.a] - strength[self.b] - self.handicap
        expected = np.exp(-np.logaddexp(0.0, -edge))
        surplus = self.wins - self.games * expected
        gradient = self.sum_by_player(self.a, surplus) - self.sum_by_player(self.b, surplus)
        # A pairing that is far from its result has almost no information, so it would demand a huge
        # step, and halving that step would stall all other players. The floor limits its step to
        # about its edge. It vanishes with the gradient, which leaves the Fisher information.
        pull = np.minimum(np.abs(surplus), np.max(np.abs(gradient[1:])))
        floor = pull / (1 + np.abs(edge))
        return gradient, np.maximum(self.games * expected * (1 - expected), floor)

    def sum_by_player(self, players: NDArray[np.intp], values: Vector) -> Vector:
        return np.bincount(players, values, self.players).astype(np.float64)


@convert_arguments
def fit_ratings(
    matches: Sequence[Match],
    anchor: str,
    anchor_elo: float = 1200.0,
    *,
    virtual_games: bool = True,
    fixed: Mapping[str, float] | None = None,
) -> dict[str, Rating]:
    """Fit maximum-likelihood Elo ratings to a set of matches.

    Args:
        matches: Results for one game configuration, in any order.
        anchor: The player whose rating is fixed.
        anchor_elo: The anchor's rating.
        virtual_games: Add one virtual game per pair. If False, the players must be connected by
            matches that have both wins and losses.
        fixed: The ratings of further players that are fixed like the anchor.

    Returns:
        A rating for the anchor and every player in `matches`. Standard errors are relative to the
        anchor and come from the inverse Fisher information. Players not connected to the anchor
        have `elo=None`.
    """
    return fit_jointly(matches, anchor, anchor_elo, fixed, virtual_games=virtual_games).ratings


def fit_jointly(
    matches: Sequence[Match],
    anchor: str,
    anchor_elo: float,
    fixed: Mapping[str, float] | None,
    *,
    virtual_games: bool,
) -> RatingFit:
    """Fit ratings as `fit_ratings` does, and keep their covariance."""
    games: dict[str, int] = defaultdict(int)
    for match in matches:
        games[match.a] += match.games
        games[match.b] += match.games
    played = [match for match in matches if match.games]
    fixed = {**(fixed or {}), anchor: anchor_elo}
    names = sorted(find_connected_players(played, fixed) - fixed.keys())
    rated = {name: Rating(elo, 0.0, games[name]) for name, elo in fixed.items()}
    order = {name: place for place, name in enumerate([anchor, *names])}
    factors = None
    if names:
        offsets = {name: (elo - anchor_elo) / ELO_PER_NAT for name, elo in fixed.items()}
        likelihood = _build_likelihood(played, order, offsets, virtual_games)
        strength, error, factors = _maximize_likelihood(likelihood)
        for name in names:
            place = order[name]
            elo = anchor_elo + ELO_PER_NAT * float(strength[place])
            rated[name] = Rating(elo, ELO_PER_NAT * float(error[place]), games[name])
    for name in games:
        rated.setdefault(name, Rating(None, None, games[name]))
    return RatingFit(rated, order, factors, {})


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


def find_connected_players(matches: Sequence[Match], anchors: Iterable[str]) -> set[str]:
    """Return the anchors, and the players that a chain of matches links to one of them."""
    neighbors: dict[str, set[str]] = defaultdict(set)
    for match in matches:
        neighbors[match.a].add(match.b)
        neighbors[match.b].add(match.a)
    found = set(anchors)
    frontier = list(found)
    while frontier:
        fresh = neighbors[frontier.pop()] - found
        found |= fresh
        frontier.extend(fresh)
    return found


def _build_likelihood(
    matches: Sequence[Match],
    order: dict[str, int],
    offsets: Mapping[str, float],
    virtual_games: bool,
) -> _Likelihood:
    places = order | dict.fromkeys(offsets, 0)
    wins: dict[tuple[str, str, int], float] = defaultdict(float)
    games: dict[tuple[str, str, int], float] = defaultdict(float)
    for match in matches:
        if match.a in places and places[match.a] != places[match.b]:
            key = (match.a, match.b, match.opponents)
            wins[key] += match.wins_a * match.sample_size / match.games
            games[key] += match.sample_size
    met: dict[frozenset[str], list[tuple[str, str, int]]] = defaultdict(list)
    for key in games:
        met[frozenset(key[:2])].append(key)
    for keys in met.values() if virtual_games else ():
        for key in keys:
            # Split the pair's one virtual game among its seating arrangements.
            games[key] += 1 / len(keys)
            wins[key] += 1 / len(keys) / (key[2] + 1)
    rows = sorted(games, key=lambda row: (places[row[0]], places[row[1]], row))
    distances = [offsets.get(b, 0.0) - offsets.get(a, 0.0) for a, b, _ in rows]
    return _Likelihood(
        np.array([places[row[0]] for row in rows], dtype=np.intp),
        np.array([places[row[1]] for row in rows], dtype=np.intp),
        np.log(np.array([row[2] for row in rows], dtype=np.float64)) + distances,
        np.array([wins[row] for row in rows]),
        np.array([games[row] for row in rows]),
        len(order),
    )


def _maximize_likelihood(likelihood: _Likelihood) -> tuple[Vector, Vector, _Covariance]:
    """Return strengths in nats, their standard errors and covariance, with player 0 fixed at 0.

    The log-likelihood is strictly concave, so Newton's method with step halving converges.
    """
    newton = _NewtonSolver.from_likelihood(likelihood)
    strength = np.zeros(likelihood.players)
    for _ in range(_MAX_NEWTON_STEPS):
        step, length = newton.step(strength)
        value = likelihood.value(strength)
        min_value = value - 1e-12 * (1 + abs(value))
        while likelihood.value(strength + step) < min_value:
            step = step / 2
        strength = strength + step
        # A limit in nats can be out of reach: rounding keeps moving a barely determined rating.
        if length < _TOLERANCE:
            break
    else:
        raise AssertionError("ratings did not converge")
    variances, factors = newton.compute_errors(strength)
    return strength, np.sqrt(variances), factors


@dataclass(frozen=True, slots=True)
class _Information:
    """The Newton system at one point, with the leaves eliminated.

    Attributes:
        gradient: The gradient of each player.
        own: The diagonal of the information matrix.
        spread: For each link, its share of its leaf's information.
        among_hubs: The Schur complement.
    """

    gradient: Vector
    own: Vector
    spread: Vector
    among_hubs: Laplacian


@dataclass(frozen=True, slots=True)
class _NewtonSolver:
    """Newton solver that avoids a dense matrix over all players.

    Most models (the `leaves`) play only baselines and champions (the `hubs`). Leaves never play
    each other, so their block of the information matrix is diagonal and is eliminated by a Schur
    complement. The remaining matrix has one row per hub, excluding the anchor. A link is a pairing
    of a leaf with a hub. Each leaf has few links, so they are kept as lists instead of a matrix.

    Attributes:
        hubs: The hub players. The anchor is first.
        place: Each hub's index within `hubs`, by player.
        is_link: Whether each pairing is a link.
        link_leaf: The leaf player of each link.
        link_hub: The place of each link's hub.
        link_pairs: A [2, n] array of all ordered pairs of links that have the same leaf.
    """

    likelihood: _Likelihood
    hubs: NDArray[np.intp]
    place: NDArray[np.intp]
    is_link: NDArray[np.bool_]
    link_leaf: NDArray[np.intp]
    link_hub: NDArray[np.intp]
    link_pairs: NDArray[np.intp]

    @staticmethod
    def from_likelihood(likelihood: _Likelihood) -> _NewtonSolver:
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
        hubs = np.flatnonzero(is_hub)
        place = np.zeros(likelihood.players, dtype=np.intp)
        place[hubs] = np.arange(len(hubs))
        is_link = ~(is_hub[likelihood.a] & is_hub[likelihood.b])
        first = likelihood.a[is_link]
        second = likelihood.b[is_link]
        link_leaf = np.where(is_hub[first], second, first)
        link_hub = place[np.where(is_hub[first], first, second)]
        return _NewtonSolver(
            likelihood, hubs, place, is_link, link_leaf, link_hub, _pair_equal_values(link_leaf)
        )

    def step(self, strength: Vector) -> tuple[Vector, float]:
        """Return the Newton step (0 for the anchor), and its length in standard errors."""
        system = self._eliminate_leaves(strength)
        pull = system.spread * system.gradient[self.link_leaf]
        reduced = system.gradient[self.hubs] + np.bincount(self.link_hub, pull, len(self.hubs))
        hub_step = system.among_hubs.solve(reduced)
        following = system.spread * hub_step[self.link_hub]
        step = system.gradient / system.own
        step += self.likelihood.sum_by_player(self.link_leaf, following)
        step[self.hubs] = hub_step
        return step, math.sqrt(abs(system.gradient @ step))

    def compute_errors(self, strength: Vector) -> tuple[Vector, _Covariance]:
        """Return each strength's variance, which is 0 for the anchor, and their covariance."""
        system = self._eliminate_leaves(strength)
        one, other = self.link_pairs
        pairs = list(zip(self.link_hub[one].tolist(), self.link_hub[other].tolist(), strict=True))
        diagonal = [(hub, hub) for hub in range(len(self.hubs))]
        entries = system.among_hubs.find_inverse_entries(pairs + diagonal)
        shared = entries[: len(pairs)]
        inherited = system.spread[one] * system.spread[other] * shared
        variance = 1 / system.own + self.likelihood.sum_by_player(self.link_leaf[one], inherited)
        variance[self.hubs] = entries[len(pairs) :]
        own = 1 / system.own
        own[self.hubs] = 0.0
        return variance, _Covariance(
            system.among_hubs,
            own,
            player=np.concatenate([self.link_leaf, self.hubs]),
            hub=np.concatenate([self.link_hub, self.place[self.hubs]]),
            weight=np.concatenate([system.spread, np.ones(len(self.hubs))]),
        )

    def _eliminate_leaves(self, strength: Vector) -> _Information:
        games = self.likelihood
        gradient, weight = games.derivatives(strength)
        own = games.sum_by_player(games.a, weight) + games.sum_by_player(games.b, weight)
        link_weight = weight[self.is_link]
        spread = link_weight / own[self.link_leaf]
        direct = ~self.is_link
        one, other = self.link_pairs
        is_edge = self.link_hub[one] < self.link_hub[other]
        one = one[is_edge]
        other = other[is_edge]
        a = np.concatenate([self.place[games.a[direct]], self.link_hub[one]])
        b = np.concatenate([self.place[games.b[direct]], self.link_hub[other]])
        weights = np.concatenate([weight[direct], link_weight[one] * spread[other]])
        edges = zip(a.tolist(), b.tolist(), weights.tolist(), strict=True)
        return _Information(gradient, own, spread, Laplacian(len(self.hubs), edges))


def _pair_equal_values(values: NDArray[np.intp]) -> NDArray[np.intp]:
    """Return a [2, n] array of all ordered pairs of positions that hold the same value."""
    order = np.argsort(values, kind="stable")
    starts = np.searchsorted(values[order], values, side="left")
    sizes = np.searchsorted(values[order], values, side="right") - starts
    one = np.repeat(np.arange(len(values)), sizes)
    offsets = np.arange(len(one)) - np.repeat(np.cumsum(sizes) - sizes, sizes)
    return np.stack([one, order[starts[one] + offsets]])
