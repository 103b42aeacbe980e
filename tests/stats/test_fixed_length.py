"""The fixed-length test for a title, and its forms that tolerate liars."""

import pytest

from benchmarks.experiments.promotion import simulate_tests
from ringrift.stats.fixed_length import run_confirmation, run_test, run_trimmed_test

SWEEP = (0, 0, 20)
LEADING = (30, 80, 50)
EVEN = (40, 80, 40)
LOST = (160, 0, 0)


def spread(wins: int, games: int, seats: int) -> tuple[int, ...]:
    """Return a histogram in which each opening has one of two adjacent win counts."""
    openings = games // seats
    low, higher = divmod(wins, openings)
    return tuple({low: openings - higher, low + 1: higher}.get(k, 0) for k in range(seats + 1))


@pytest.mark.parametrize(("seats", "games", "wins"), [(2, 320, 170), (3, 360, 130), (4, 400, 109)])
def test_full_length_always_gives_a_verdict(seats: int, games: int, wins: int):
    assert run_test(spread(wins, games, seats)).verdict == "accepted"
    assert run_test(spread(wins - 1, games, seats)).verdict == "rejected"
    shorter = run_test(spread(wins, games - seats, seats))
    assert (shorter.verdict, shorter.openings_left) == ("continue", 1)


@pytest.mark.parametrize(
    ("wins", "verdict"), [(33, "continue"), (34, "accepted"), (10, "continue"), (9, "rejected")]
)
def test_clear_result_stops_early(wins: int, verdict: str):
    assert run_test(spread(wins, 40, 2)).verdict == verdict


def test_no_result_is_clear_before_twenty_openings():
    assert run_test((0, 0, 19)).verdict == "continue"


@pytest.mark.extended
@pytest.mark.parametrize("seats", [2, 3, 4])
def test_weaker_model_rarely_passes_and_stronger_model_usually_does(seats: int):
    assert simulate_tests(-35, seats, 1_000)[0] <= 0.01
    assert simulate_tests(50, seats, 300)[0] >= 0.9


@pytest.mark.parametrize(
    ("histograms", "verdict"),
    [
        ([], "continue"),
        ([SWEEP], "continue"),
        ([SWEEP, LEADING], "accepted"),
        ([SWEEP, EVEN], "rejected"),
        ([SWEEP, (4, 10, 6)], "continue"),
    ],
)
def test_confirmation_rests_on_no_single_node(histograms, verdict: str):
    assert run_confirmation(histograms, 2).verdict == verdict


def test_confirmation_asks_for_the_games_of_its_shortest_part():
    assert run_confirmation([(4, 10, 6), (8, 20, 12)], 2).openings_left == 140


@pytest.mark.parametrize(
    ("histograms", "members", "liars", "verdict"),
    [
        ([(0, 0, 160), EVEN, EVEN], 3, 1, "rejected"),
        ([LOST, LEADING, LEADING], 3, 1, "accepted"),
        ([SWEEP], 3, 1, "continue"),
        # The member without results takes the place of the worst.
        ([LEADING, LEADING, LOST], 4, 1, "rejected"),
        ([SWEEP, SWEEP, LEADING], 7, 2, "continue"),
    ],
)
def test_trimmed_test_ignores_the_extreme_members(histograms, members, liars, verdict: str):
    assert run_trimmed_test(histograms, 2, members, liars).verdict == verdict
