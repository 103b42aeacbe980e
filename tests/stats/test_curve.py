"""The covariance of ratings, and the curve and slope that use it."""

import numpy as np
import pytest

from ringrift.builtin import get_model_path
from ringrift.engine.config import CONFIGS
from ringrift.stats.curve import Checkpoint, measure_slope, smooth_leads, smooth_ratings
from ringrift.stats.ladder import load_builtin_rating, load_ladder
from ringrift.stats.promotion import expected_win_rate
from ringrift.stats.rating import Match, Rating
from ringrift.stats.selection import estimate_jointly
from ringrift.train.base.model_export import inspect_model_file


def rate(elos, seed=0, games=100, anchor_error=0.0):
    """Rate models that span three doublings against an anchor of 0 Elo."""
    rng = np.random.default_rng(seed)
    points = [Checkpoint(str(n), round(n)) for n in np.geomspace(1000, 8000, len(elos))]
    matches = [
        Match(point.name, "anchor", 1, int(rng.binomial(games, expected_win_rate(elo, 2))), games)
        for point, elo in zip(points, elos, strict=True)
    ]
    return estimate_jointly(matches, "h", 0, {"anchor": Rating(0.0, anchor_error, 0)}), points


def test_error_of_a_difference_is_that_of_a_fit_anchored_at_either_player():
    matches = [Match(a, b, 1, 60, 100) for a, b in ("ax", "ba", "cb", "ca", "db", "ec", "eb")]
    fit = estimate_jointly(matches, "h", 0, {"x": Rating(500.0, 200.0, 0)})
    errors = [fit.ratings[name].standard_error for name in "abcdex"]
    assert np.sqrt(np.diag(fit.compute_covariance("abcdex"))) == pytest.approx(errors)
    for player in "be":
        direct = estimate_jointly(matches, player).ratings
        expected = [direct[name].standard_error for name in "acdx"]
        assert fit.compute_gap_errors(player, "acdx") == pytest.approx(expected, rel=1e-3)


def test_anchor_error_widens_the_band_but_not_the_slope():
    elos = np.linspace(0, 120, 20)
    vague = rate(elos, anchor_error=150.0)
    assert measure_slope(*vague).gain == pytest.approx(measure_slope(*rate(elos)).gain)
    assert all(point.error > 145 for point in smooth_ratings(*vague))


@pytest.mark.extended
@pytest.mark.parametrize(("gain", "allowed"), [(0, range(3)), (40, range(36, 41))])
def test_only_a_real_gain_is_significant(gain, allowed):
    slopes = (measure_slope(*rate(np.linspace(0, 3 * gain, 20), seed)).gain for seed in range(40))
    assert sum(slope.elo > 1.96 * slope.error for slope in slopes) in allowed


def test_band_is_narrower_than_the_ratings_and_covers_the_truth():
    elos = np.linspace(0, 120, 300) + np.random.default_rng(1).normal(0, 15, 300)
    means, errors = np.array(smooth_ratings(*rate(elos))).T
    assert np.median(errors) < 20
    assert 0.9 <= np.mean(abs(means - elos) <= 1.96 * errors) <= 0.99


@pytest.mark.parametrize("tail", [[-250], [-250] * 5, [-250, 0, 0, 0]])
def test_smoothing_keeps_a_real_drop(tail):
    elos = [0] * 20 + tail
    assert [it.elo for it in smooth_ratings(*rate(elos, games=200))] == pytest.approx(elos, abs=70)


def test_three_models_have_no_slope():
    assert measure_slope(*rate([0, 100, 200])) is None


@pytest.mark.parametrize("config", [it.name for it in CONFIGS])
def test_packaged_rating_belongs_to_the_builtin_model(config):
    """After replacing a model, run `benchmarks.experiments.calibrate_anchors --builtin`."""
    assert load_builtin_rating(config).sha256 == inspect_model_file(get_model_path(config)).sha256


def test_win_over_the_heuristic_is_no_spike_between_anchored_models():
    results = [
        (235, "heuristic-2", (20, 20, 0)),
        (655, "heuristic-2", (0, 5, 15)),
        (748, "anchor-2", (28, 12, 0)),
        (2247, "anchor-2", (17, 34, 9)),
        (5197, "anchor-2", (12, 33, 15)),
    ]
    matches = [Match.from_histogram(str(games), name, bins) for games, name, bins in results]
    fit = estimate_jointly(matches, "heuristic-2", 1200, load_ladder("hex8_2p"))
    curve = smooth_ratings(fit, [Checkpoint(str(games), games) for games, *_ in results])
    assert curve[1].elo < curve[2].elo + 50


def test_clearly_lost_test_shows_as_a_drop():
    matches = [Match.from_histogram("1", "heuristic-2", (25, 50, 25))]
    matches += [Match.from_histogram(str(n), "1", (50, 100, 50), early=True) for n in range(2, 9)]
    matches.append(Match.from_histogram("9", "1", (12, 7, 1), early=True))
    fit = estimate_jointly(matches, "heuristic-2", 1200, None)
    curve = smooth_ratings(fit, [Checkpoint(str(n), 1000 * n) for n in range(1, 10)])
    assert curve[-1].elo < curve[-2].elo - 150


def test_lead_over_a_loosely_rated_opponent_is_precise_and_covers_the_truth():
    points = [Checkpoint(str(n), round(n)) for n in np.geomspace(60_000, 200_000, 40)]
    covered = 0
    for seed in range(20):
        rng = np.random.default_rng(seed)
        elos = np.linspace(0, 45, len(points)) + rng.normal(0, 10, len(points))
        matches = [Match("start", "anchor", 1, 32, 40)]
        for point, elo in zip(points, elos, strict=True):
            wins = int(rng.binomial(60, expected_win_rate(elo, 2)))
            matches.append(Match(point.name, "start", 1, wins, 60))
        fit = estimate_jointly(matches, "h", 0, {"anchor": Rating(0.0, 50.0, 0)})
        lead = smooth_leads(fit, points, "start")[-1]
        assert lead.error < smooth_ratings(fit, points)[-1].error / 2
        covered += abs(lead.elo - elos[-1]) <= 1.96 * lead.error
    assert covered >= 18
