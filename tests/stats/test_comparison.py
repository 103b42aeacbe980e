"""An experiment's verdicts have the error rates that they state."""

import math
import random

import pytest

from ringrift.stats.comparison import (
    combine_seeds,
    estimate_detectable_elo,
    estimate_difference,
    find_sequential_stop,
)
from ringrift.stats.promotion import expected_win_rate
from ringrift.stats.rating import Difference

GAMES = 400
GAME_ERROR = 400 / math.log(10) * 2 / math.sqrt(GAMES)


def measure_verdicts(elo: float, seeds: int, deviation: float) -> dict[str, float]:
    rng = random.Random(1)
    spread = math.hypot(GAME_ERROR, math.sqrt(2) * deviation)
    verdicts = [
        combine_seeds(
            [Difference(rng.gauss(elo, spread), GAME_ERROR, GAMES) for _ in range(seeds)]
        ).verdict
        for _ in range(1000)
    ]
    return {name: verdicts.count(name) / len(verdicts) for name in ("better", "worse")}


@pytest.mark.parametrize("deviation", [0, 100])
def test_equal_arms_rarely_get_a_verdict_however_much_their_seeds_vary(deviation: float) -> None:
    assert sum(measure_verdicts(0, 3, deviation).values()) < 0.065


def test_announced_difference_is_usually_detected() -> None:
    elo = estimate_detectable_elo(4, GAMES, 2, 15)
    assert 0.7 < measure_verdicts(-elo, 4, 15)["worse"] < 0.9


def test_seeds_that_agree_by_chance_keep_the_uncertainty_of_their_games() -> None:
    assert combine_seeds([Difference(10, GAME_ERROR, GAMES)] * 3).verdict == "inconclusive"


def test_reverse_match_counts_against_the_player() -> None:
    lone_wins_often = (10, 40, 40, 10)
    assert estimate_difference(lone_wins_often).elo > 100
    assert estimate_difference(lone_wins_often, lone_wins_often).elo == pytest.approx(0, abs=1)


@pytest.mark.extended
@pytest.mark.parametrize(("elo", "is_gain"), [(0, False), (60, True)])
def test_sequential_test_errs_about_one_time_in_twenty(elo: float, is_gain: bool) -> None:
    rng = random.Random(1)
    rate = expected_win_rate(elo, 2)
    errors = 0
    for _ in range(200):
        blocks = [(rng.random() < rate) + (rng.random() < rate) for _ in range(1000)]
        errors += find_sequential_stop(blocks, 2, 60)[1] != is_gain
    assert errors <= 16
