"""Estimate ratings from matches that include promotion tests, correcting their selection bias.

A champion is a candidate whose test went well, partly by luck, and a maximum-likelihood fit adds
that luck to every later rating. Each test's score is therefore replaced by its posterior mean under
a prior that is learned from the neighboring tests, including the failed ones (empirical Bayes;
Efron, "Tweedie's formula and selection bias", 2011). Neither early stopping nor selection biases a
posterior mean, but an inaccurate prior does, so a test counts less than a fixed-length match.

A lead over the champion also overstates the gain against other players, however many games measure
it. Each test therefore has a further error that grows with its lead. A few games against a fixed
player then outweigh a long chain of tests.

Scores against the heuristic stop rising long before strength does, especially with three or four
players. They are therefore omitted for the models that an anchor can rate.

`rating.fit_ratings` adds a virtual game to every pair. Once champions win all their games against
the baselines, those virtual losses accumulate and compress the scale. Here a virtual game is added
only where a rating would otherwise be infinite.

`benchmarks/experiments/ratings.py` measures the bias and the coverage of the resulting intervals.
"""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import replace
from functools import cache
from itertools import takewhile

import numpy as np

from ringrift.stats.rating import (
    ELO_PER_NAT,
    Match,
    Rating,
    RatingFit,
    Vector,
    find_connected_players,
    fit_jointly,
)

NEIGHBOURS = 12
"""Number of tests on each side of a test that determine its prior."""
TEST_WEIGHT = 2 / 3
"""Weight of a game in a promotion test, relative to a game in a fixed-length match."""
LEAD_ERROR = 0.5
"""Standard deviation of the gain against other players, as a fraction of a test's lead.

Real chains of tests overstate gains by a quarter to a half. That error has the same sign in every
test, so a smaller value would not cover a chain of several.
"""
CLEAR_LOSS_ERRORS = 2.5
"""Standard errors below an even score. An equal candidate's test usually stops before that."""

# A candidate's advantage over the champion, in Elo, follows a Student's t distribution. Its heavy
# tails keep a single regression or breakthrough from widening the prior of its neighbors.
_ADVANTAGES = np.arange(-1000.0, 1001.0, 10.0)
_PRIOR_FREEDOM = 6
_PRIOR_CENTERS = np.arange(-300.0, 501.0, 10.0)
_PRIOR_SCALES = np.geomspace(10.0, 240.0, 9)
_CENTER_SPREAD = 200.0
_MIN_LOG_RATIO = -200.0
"""Smaller terms cannot affect a sum, and would lead to subnormal numbers, which are very slow."""


def estimate_jointly(
    matches: Sequence[Match],
    anchor: str,
    anchor_elo: float = 1200.0,
    ladder: Mapping[str, Rating] | None = None,
) -> RatingFit:
    """Estimate the ratings of one training run.

    Args:
        matches: Results for one game configuration, ordered by the lone player's generation.
            Promotion tests have `early` set, and must include those that failed.
        anchor: The player whose rating is fixed.
        anchor_elo: The anchor's rating.
        ladder: Baselines whose ratings are known. They stay fixed, and their standard errors are
            added to those of the players that depend on them.

    Returns:
        A rating for the anchor and every player in `matches`, and their covariance.
    """
    played = [match for match in matches if match.games]
    players = {name for match in played for name in (match.a, match.b)} - {anchor}
    known = {
        name: (rating.elo, rating.standard_error or 0.0)
        for name, rating in (ladder or {}).items()
        if name in players and rating.elo is not None
    }
    played = _drop_saturated_matches(played, anchor, known.keys())
    tests = _shrink_tests([match for match in played if match.early])
    fixed = [match for match in played if not match.early]
    # This must not wait for a match against the ladder, or that match would move unrelated models.
    if ladder:
        fixed = [_discount_win(match) if match.b == anchor else match for match in fixed]
    usable = list(_bound_one_sided_matches([*tests, *fixed], anchor, known))

    def fit(shift: float) -> RatingFit:
        elos = {name: elo + shift * error for name, (elo, error) in known.items()}
        return fit_jointly(usable, anchor, anchor_elo, elos, virtual_games=False)

    fitted = fit(0)
    if not known:
        return fitted
    # Each baseline is calibrated against those below it, so their errors are treated as one.
    shifted = fit(1).ratings
    shifts = {
        name: (shifted[name].elo or 0.0) - (it.elo or 0.0) for name, it in fitted.ratings.items()
    }
    ratings = {name: _add_inherited_error(it, shifts[name]) for name, it in fitted.ratings.items()}
    return replace(fitted, ratings=ratings, inherited=shifts)


def scale_lead(match: Match, factor: float) -> Match:
    """Return a match whose lead in Elo is multiplied by `factor`. A sweep stays one."""
    own = (match.opponents * match.wins_a) ** factor
    others = match.opponents * (match.games - match.wins_a) ** factor
    # Dividing first keeps a sweep exact. Otherwise it can round to more wins than games.
    score = own / (own + others)
    return replace(match, wins_a=match.games * score)


def _drop_saturated_matches(
    matches: Sequence[Match], heuristic: str, anchors: AbstractSet[str]
) -> list[Match]:
    """Omit the heuristic matches of the first model that played an anchor, and of later models.

    A model keeps them if its rating would otherwise be missing or rest on a one-sided match.
    """
    links = [it for it in matches if it.b != heuristic and not _is_one_sided(it)]
    connected = find_connected_players(links, anchors)
    first_anchored = next((match.a for match in links if match.b in anchors), None)
    earlier = set(takewhile(lambda model: model != first_anchored, (it.a for it in matches)))
    outgrown = connected - earlier
    return [match for match in matches if match.b != heuristic or match.a not in outgrown]


def _discount_win(match: Match) -> Match:
    """Give a lead over the heuristic the error of a test's lead.

    A young model can win 85% against the heuristic, and still rate below it against an anchor.
    """
    if _is_one_sided(match):
        return match
    lead = math.log(match.opponents * match.wins_a / (match.games - match.wins_a))
    return _with_lead(match, lead) if lead > 0 else match


def _add_inherited_error(rating: Rating, shift: float) -> Rating:
    """Widen a rating's error by how far it follows a one-standard-error shift of the ladder."""
    if rating.elo is None or rating.standard_error is None:
        return rating
    error = math.hypot(rating.standard_error, shift)
    return Rating(rating.elo, error, rating.games)


def _shrink_tests(tests: Sequence[Match]) -> list[Match]:
    """Replace each test's score with the score expected from its posterior mean advantage."""
    if not tests:
        return []
    priors, log_weights = _build_priors()
    likelihoods = _compute_likelihoods(tests)
    evidence = likelihoods @ priors.T
    means = (likelihoods * _ADVANTAGES) @ priors.T / evidence
    log_posterior = _sum_neighbors(np.log(evidence)) + log_weights
    posterior = _scale_to_row_maximum(log_posterior)
    advantages = (posterior * means).sum(axis=1) / posterior.sum(axis=1)
    leads: list[float] = (advantages / ELO_PER_NAT).tolist()
    return [
        test if _is_clear_loss(test) else _with_lead(test, lead)
        for test, lead in zip(tests, leads, strict=True)
    ]


def _is_clear_loss(test: Match) -> bool:
    """Return whether a test shows a regression, which shrinking would hide.

    No later champion inherits a loser's error, so it needs no correction.
    """
    even = 1 / (1 + test.opponents)
    error = math.sqrt(even * (1 - even) / test.sample_size)
    return test.wins_a / test.games < even - CLEAR_LOSS_ERRORS * error


def _with_lead(test: Match, lead: float) -> Match:
    """Return a test that shows a lead in nats, with the sample size that matches its error."""
    score = 1 / (1 + test.opponents * math.exp(-lead))
    information_per_game = score * (1 - score)
    variance = (
        1 / (TEST_WEIGHT * test.sample_size * information_per_game) + (LEAD_ERROR * lead) ** 2
    )
    return replace(test, wins_a=test.games * score, effective=1 / (variance * information_per_game))


@cache
def _build_priors() -> tuple[Vector, Vector]:
    """Return the possible priors as a [priors, advantages] matrix, and their log weights."""
    centers = np.repeat(_PRIOR_CENTERS, len(_PRIOR_SCALES))
    scales = np.tile(_PRIOR_SCALES, len(_PRIOR_CENTERS))
    distances = (_ADVANTAGES - centers[:, None]) / scales[:, None]
    densities = (1 + distances**2 / _PRIOR_FREEDOM) ** (-(_PRIOR_FREEDOM + 1) / 2)
    log_weights = -((centers / _CENTER_SPREAD) ** 2) / 2
    return densities / densities.sum(axis=1, keepdims=True), log_weights


def _compute_likelihoods(tests: Sequence[Match]) -> Vector:
    """Return a [tests, advantages] matrix of binomial likelihoods, scaled to a maximum of 1."""
    games = np.array([[test.sample_size] for test in tests])
    scores = np.array([[test.wins_a / test.games] for test in tests])
    edges = _ADVANTAGES / ELO_PER_NAT - np.log([[test.opponents] for test in tests])
    logs = games * (scores * edges - np.logaddexp(0.0, edges))
    return _scale_to_row_maximum(logs)


def _scale_to_row_maximum(logs: Vector) -> Vector:
    """Exponentiate a matrix of logarithms in place, so that each row's maximum is 1."""
    logs -= logs.max(axis=1, keepdims=True)
    return np.exp(np.maximum(logs, _MIN_LOG_RATIO, out=logs), out=logs)


def _sum_neighbors(rows: Vector) -> Vector:
    """Sum each row with its neighbors. Near either end, the window shifts to keep its length."""
    length = min(len(rows), 2 * NEIGHBOURS + 1)
    starts = np.clip(np.arange(len(rows)) - NEIGHBOURS, 0, len(rows) - length)
    totals = np.zeros((len(rows) + 1, rows.shape[1]))
    # `cumsum` along the first axis reads by column, which is several times slower.
    for position, row in enumerate(rows):
        np.add(totals[position], row, out=totals[position + 1])
    return (totals[length:] - totals[:-length])[starts]


def _bound_one_sided_matches(
    matches: Sequence[Match], anchor: str, fixed: Iterable[str]
) -> Iterator[Match]:
    """Add a virtual game to each one-sided match whose players are not otherwise connected."""
    groups = dict.fromkeys(fixed, anchor)

    def find_group(player: str) -> str:
        while (parent := groups.get(player, player)) != player:
            groups[player] = groups.get(parent, parent)
            player = parent
        return player

    for match in sorted(matches, key=_is_one_sided):
        one, other = find_group(match.a), find_group(match.b)
        groups[one] = other
        yield _add_virtual_game(match) if one != other and _is_one_sided(match) else match


def _is_one_sided(match: Match) -> bool:
    return match.wins_a in (0, match.games)


def _add_virtual_game(match: Match) -> Match:
    """Add one game with an even score to the effective sample, keeping the game count."""
    wins = match.sample_size * match.wins_a / match.games + 1 / (match.opponents + 1)
    effective = match.sample_size + 1
    return replace(match, wins_a=match.games * wins / effective, effective=effective)
