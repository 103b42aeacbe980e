"""Confidence intervals for small samples, extreme scores and correlated games."""

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.stats.scores import (
    Score,
    build_histogram,
    check_diversity,
    confidence_interval,
    effective_games,
    t_critical_95,
)

histograms = st.lists(st.integers(0, 60), min_size=3, max_size=5).filter(any).map(tuple)


def test_score_counts_blocks_games_and_wins():
    score = Score((3, 5, 12))
    assert (score.rotations, score.openings, score.games, score.wins) == (2, 20, 40, 29)
    assert score.score == 29 / 40
    assert score.even == 0.5


def test_score_before_any_game_is_unknown():
    assert Score((0, 0, 0)).score is None
    with pytest.raises(ValueError, match="no games"):
        confidence_interval((0, 0, 0))
    assert effective_games((0, 0, 0)) == 0


@pytest.mark.parametrize("histogram", [(), (3,), (1, -1, 2)])
def test_invalid_histograms_are_rejected(histogram: tuple[int, ...]):
    with pytest.raises(ValueError, match="Invalid histogram"):
        Score(histogram)


def test_histogram_counts_blocks_and_rejects_excess_wins():
    assert build_histogram([0, 2, 2, 1], 2) == (1, 1, 2)
    with pytest.raises(ValueError, match="got 3"):
        build_histogram([3], 2)


@pytest.mark.extended
@given(histograms)
def test_interval_contains_score_and_has_positive_width(histogram: tuple[int, ...]):
    score, low, high = confidence_interval(histogram)
    assert 0 <= low <= score <= high <= 1
    assert high - low > 0.01


@given(histograms)
def test_opponent_confidence_interval_mirrors_candidate_interval(histogram: tuple[int, ...]):
    score, low, high = confidence_interval(histogram)
    other = confidence_interval(histogram[::-1])
    assert other == pytest.approx((1 - score, 1 - high, 1 - low))


@given(histograms)
def test_effective_games_is_between_blocks_and_games(histogram: tuple[int, ...]):
    score = Score(histogram)
    effective = effective_games(histogram)
    assert score.openings <= effective * (1 + 1e-9)
    assert effective <= score.games * (1 + 1e-9)


def test_clean_sweep_counts_each_block_once():
    score, low, high = confidence_interval((0, 0, 20))
    assert (score, high) == (1, 1)
    assert 0.80 < low < 0.85


def test_correlated_games_widen_interval():
    split = confidence_interval((0, 40, 0))
    correlated = confidence_interval((20, 0, 20))
    assert correlated[2] - correlated[1] > 1.3 * (split[2] - split[1])


def test_student_t_quantile_matches_reference_tables():
    tabled = {2: 4.3027, 3: 3.1824, 5: 2.5706, 10: 2.2281, 30: 2.0423, 1000: 1.9623}
    for freedom, value in tabled.items():
        assert t_critical_95(freedom) == pytest.approx(value, rel=0.01)


@pytest.mark.extended
@pytest.mark.parametrize("rotations", [2, 3, 4])
@pytest.mark.parametrize("correlated", [0.0, 0.4, 1.0])
@pytest.mark.parametrize("blocks", [3, 10, 20, 50])
@pytest.mark.parametrize("relative", [1.0, 1.6])
def test_interval_has_95_percent_coverage(
    rotations: int, correlated: float, blocks: int, relative: float
):
    """`correlated` is the fraction of blocks whose games all have the same result."""
    rng = np.random.default_rng(rotations * 1000 + blocks)
    truth = relative / rotations
    matches = 2000
    alike = rng.random((matches, blocks)) < correlated
    wins = np.where(
        alike,
        rotations * (rng.random((matches, blocks)) < truth),
        rng.binomial(rotations, truth, (matches, blocks)),
    )
    missed = 0
    for match in wins.tolist():
        _, low, high = confidence_interval(build_histogram(match, rotations))
        missed += not low <= truth <= high
    # Allow 5%, plus 1% for binomial discreteness and 1% for simulation noise.
    assert missed / matches < 0.07


@pytest.mark.parametrize(
    ("openings", "games", "message"),
    [
        (20, 36, None),
        (20, 35, "35 of 40 games are distinct; 90% are required"),
        (17, 40, "17 of 20 openings are distinct"),
        (20, None, "number of distinct games"),
        (None, 40, "number of distinct openings"),
    ],
)
def test_repetitive_match_fails_diversity_check(
    openings: int | None, games: int | None, message: str | None
):
    reason = check_diversity(Score((5, 10, 5), openings, games))
    assert reason is None if message is None else message in str(reason)
