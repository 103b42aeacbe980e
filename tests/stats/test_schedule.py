"""Training frequency and window size."""

from itertools import pairwise

import pytest

from ringrift.stats.schedule import LAPTOP_START_ROWS, training_threshold, window_rows


@pytest.mark.parametrize(("played", "due"), [(0, 100), (500, 100), (2000, 200), (90_000, 900)])
def test_required_samples_is_a_clamped_fraction(played: int, due: int):
    assert training_threshold(played, share=0.1, first=100, most=900) == due


def test_window_covers_all_samples_until_start_size():
    assert [window_rows(n) for n in (0, 1, 19_999, 20_000)] == [0, 1, 19_999, 20_000]
    assert window_rows(200_000, 250_000) == 200_000


def test_window_follows_power_law():
    # 20,000 * (1 + .15 * (16 ** .75 - 1) / .75) = 20,000 * (1 + .15 * 7 / .75)
    assert window_rows(16 * LAPTOP_START_ROWS) == 48_000
    assert window_rows(16 * 250_000, 250_000) == 600_000


def test_window_growth_is_sublinear():
    sizes = [window_rows(n) for n in range(20_000, 400_000, 10_000)]
    steps = [b - a for a, b in pairwise(sizes)]
    assert sizes == sorted(sizes)
    assert all(0 < b <= a + 1 for a, b in pairwise(steps))
    assert steps[0] < 0.4 * 10_000


def test_negative_sample_count_is_rejected():
    with pytest.raises(ValueError, match="got -1"):
        window_rows(-1)
