"""Ratings that correct for the selection of champions by promotion tests."""

import random

import pytest

from ringrift.stats.promotion import expected_win_rate
from ringrift.stats.rating import Match, Rating, fit_ratings
from ringrift.stats.selection import estimate_jointly, scale_lead

ANCHOR = "heuristic-2"


def play_tests(advantage: float, seats: int, count: int = 25, games: int = 60) -> list[Match]:
    """Sample tests against the anchor from candidates that all have the same advantage."""
    rng, score = random.Random(1), expected_win_rate(advantage, seats)
    wins = [sum(rng.random() < score for _ in range(games)) for _ in range(count)]
    return [Match(f"m{n}", ANCHOR, seats - 1, won, games, early=True) for n, won in enumerate(wins)]


@pytest.mark.parametrize("seats", [2, 4])
@pytest.mark.parametrize("advantage", [0.0, 150.0])
def test_luckiest_candidate_is_rated_near_its_true_strength(seats: int, advantage: float):
    tests = play_tests(advantage, seats)
    luckiest = max(tests, key=lambda test: test.wins_a).a
    assert fit_ratings(tests, ANCHOR, 0.0)[luckiest].elo > advantage + 50
    assert estimate_jointly(tests, ANCHOR, 0.0).ratings[luckiest].elo == pytest.approx(
        advantage, abs=30
    )


def test_real_breakthrough_keeps_most_of_its_lead():
    tests = [*play_tests(0.0, 2), Match("new", ANCHOR, 1, 182, 200, early=True)]
    assert estimate_jointly(tests, ANCHOR, 0.0).ratings["new"].elo == pytest.approx(400, abs=60)


def test_fixed_length_match_is_not_shrunk():
    rating = estimate_jointly(
        [*play_tests(0.0, 2), Match("new", ANCHOR, 1, 30, 40)], ANCHOR
    ).ratings["new"]
    assert (rating.elo, rating.games) == (pytest.approx(1390.8, abs=0.1), 40)


def test_perfect_scores_against_the_anchor_do_not_compress_the_scale():
    players = [ANCHOR, *(f"m{n}" for n in range(30))]
    links = [Match(players[n + 1], players[n], 1, 30, 40) for n in range(30)]
    sweeps = [Match(player, ANCHOR, 1, 40, 40) for player in players[6:]]
    rated = estimate_jointly([*links, *sweeps], ANCHOR, 0.0).ratings
    assert rated["m29"].elo == pytest.approx(30 * 190.8, rel=0.01)


@pytest.mark.parametrize("early", [False, True])
@pytest.mark.parametrize("wins", [0, 2_000])
def test_one_sided_results_give_finite_ratings(wins: int, early: bool):
    matches = [
        Match("a", ANCHOR, 3, wins, 2_000, early=early),
        Match("a", "random-1", 3, 40, 40),
        Match("b", "random-1", 3, 40, 40),
        Match("b", ANCHOR, 3, 0, 40),
        Match("c", "d", 3, 5, 40),
    ]
    rated = estimate_jointly(matches, ANCHOR).ratings
    assert all(abs(rated[name].elo) < 5_000 for name in ("a", "b", "random-1"))
    assert (rated["a"].elo > 1200) == (wins > 0) and rated["c"].elo is None


def play_run(seed: int, win_rate: float, generations: int) -> list[Match]:
    """Sample a run whose champions beat the anchor and their predecessors, with some rematches."""
    rng, champion = random.Random(seed), ANCHOR
    matches: list[Match] = []
    for generation in range(generations):
        model, wins = f"m{generation}", sum(rng.random() < win_rate for _ in range(40))
        matches.append(Match(model, ANCHOR, 1, 40, 40, 20.0))
        if generation:
            matches.append(Match(model, champion, 1, wins, 40, 20.0, early=True))
            if rematches := rng.choice([0, 0, 1, 2, 8]):
                matches.append(Match(model, champion, 1, rematches * wins, rematches * 40))
        champion = model
    return matches


@pytest.mark.extended
@pytest.mark.parametrize("win_rate", [0.9, 1.0])
@pytest.mark.parametrize("generations", [35, 50, 200])
def test_long_run_of_decisive_promotions_converges(win_rate: float, generations: int):
    for seed in range(5):
        rated = estimate_jointly(play_run(seed, win_rate, generations), ANCHOR).ratings
        ratings = [rated[f"m{generation}"].elo for generation in range(generations)]
        assert ratings == sorted(ratings)
        assert ratings[-1] - ratings[0] < 1_500 * generations


@pytest.mark.parametrize("opponents", [1, 3])
def test_scaled_lead_is_that_multiple_in_elo(opponents: int):
    def build(elo: float) -> Match:
        return Match("a", "b", opponents, 100 * expected_win_rate(elo, opponents + 1), 100)

    assert scale_lead(build(100), 0.8).wins_a == pytest.approx(build(80).wins_a)


@pytest.mark.parametrize("opponents", [1, 2, 3])
def test_scaled_sweep_is_exactly_a_sweep(opponents: int):
    for games in range(1, 401):
        for wins in (0, games):
            assert scale_lead(Match("a", "b", opponents, wins, games), 0.8).wins_a == wins


def test_model_that_has_met_only_an_anchor_moves_no_other():
    ladder = {"anchor": Rating(1500.0, 30.0, 400)}
    run = [Match("first", "heuristic", 1, 34, 40), Match("second", "first", 1, 26, 40, early=True)]
    before = estimate_jointly(run, "heuristic", ladder=ladder).ratings
    after = estimate_jointly(
        [*run, Match("new", "anchor", 1, 25, 40)], "heuristic", ladder=ladder
    ).ratings
    for name in ("first", "second"):
        assert after[name].elo == pytest.approx(before[name].elo)
        assert after[name].standard_error == pytest.approx(before[name].standard_error)
