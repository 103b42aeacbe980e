"""Maximum-likelihood ratings and their standard errors."""

import math

import numpy as np
import pytest

from ringrift.stats.rating import ELO_PER_NAT, Match, fit_ratings, head_to_head_difference


def test_two_player_rating_matches_closed_form():
    # 30 of 40 and one virtual draw: 30.5 : 10.5.
    rated = fit_ratings([Match("a", "anchor", 1, 30, 40)], "anchor")
    assert rated["anchor"].elo == 1200
    assert rated["anchor"].standard_error == 0
    assert rated["a"].elo == pytest.approx(1200 + 400 * math.log10(30.5 / 10.5))
    share = 30.5 / 41
    expected_error = ELO_PER_NAT / math.sqrt(41 * share * (1 - share))
    assert rated["a"].standard_error == pytest.approx(expected_error)
    assert rated["a"].games == 40


@pytest.mark.extended
def test_ratings_scale_to_five_thousand_models():
    # A dense covariance matrix would take minutes and gigabytes.
    alone = fit_ratings([Match("a", "anchor", 1, 30, 40)], "anchor")["a"]
    many = fit_ratings([Match(f"n{n}", "anchor", 1, 30, 40) for n in range(5_200)], "anchor")
    assert len(many) == 5_201
    for name in ("n0", "n2600", "n5199"):
        assert many[name].elo == pytest.approx(alone.elo)
        assert many[name].standard_error == pytest.approx(alone.standard_error)


@pytest.mark.parametrize("opponents", [1, 2, 3])
def test_even_score_gives_equal_rating(opponents: int):
    seats = opponents + 1
    rated = fit_ratings([Match("a", "anchor", opponents, 10, 10 * seats)], "anchor")
    assert rated["a"].elo == pytest.approx(1200)


def test_four_player_rating_follows_bradley_terry():
    games = 4_000_000
    strength = 10 ** (100 / 400)
    wins = round(games * strength / (strength + 3))
    rated = fit_ratings([Match("a", "anchor", 3, wins, games)], "anchor")
    assert rated["a"].elo == pytest.approx(1300, abs=0.1)


def test_swapping_players_does_not_change_rating():
    forward = fit_ratings([Match("a", "anchor", 1, 30, 40)], "anchor")
    backward = fit_ratings([Match("anchor", "a", 1, 10, 40)], "anchor")
    assert forward["a"].elo == pytest.approx(backward["a"].elo)
    assert forward["a"].standard_error == pytest.approx(backward["a"].standard_error)


def test_clean_sweep_has_finite_rating_and_large_error():
    rated = fit_ratings([Match("a", "anchor", 1, 400, 400)], "anchor")
    elo, error = rated["a"].elo, rated["a"].standard_error
    assert elo is not None and error is not None
    assert 1200 + 900 < elo < 1200 + 1300
    assert error > 150


def test_disconnected_players_are_unrated():
    rated = fit_ratings(
        [
            Match("a", "anchor", 1, 5, 10),
            Match("c", "d", 1, 5, 10),
            Match("e", "anchor", 1, 0, 0),
        ],
        "anchor",
    )
    assert rated["c"].elo is None
    assert rated["c"].standard_error is None
    assert rated["c"].games == 10
    assert rated["e"].elo is None
    assert rated["a"].elo is not None


def test_no_matches_rates_only_anchor():
    rated = fit_ratings([], "anchor", 1000)
    assert list(rated) == ["anchor"]
    assert rated["anchor"].elo == 1000
    assert rated["anchor"].games == 0


def test_ratings_and_errors_accumulate_along_chain():
    rated = fit_ratings([Match("a", "anchor", 1, 300, 400), Match("b", "a", 1, 300, 400)], "anchor")
    first, second = rated["a"], rated["b"]
    assert first.elo is not None and second.elo is not None
    assert first.standard_error is not None and second.standard_error is not None
    assert second.elo - 1200 == pytest.approx(2 * (first.elo - 1200))
    assert second.standard_error > first.standard_error


def test_prior_is_one_virtual_game_per_pair():
    split = fit_ratings([Match("a", "anchor", 1, 15, 20), Match("anchor", "a", 1, 5, 20)], "anchor")
    whole = fit_ratings([Match("a", "anchor", 1, 30, 40)], "anchor")
    assert split["a"].elo == pytest.approx(whole["a"].elo)


def test_correlated_games_increase_error():
    rated = fit_ratings(
        [
            Match.from_histogram("together", "anchor", (10, 0, 30)),
            Match.from_histogram("apart", "anchor", (2, 16, 22)),
        ],
        "anchor",
    )
    together, apart = rated["together"], rated["apart"]
    assert together.games == apart.games == 80
    assert together.standard_error is not None and apart.standard_error is not None
    assert together.standard_error > 1.25 * apart.standard_error


@pytest.mark.parametrize(
    ("a", "b", "opponents", "wins", "games"),
    [("a", "a", 1, 1, 2), ("a", "b", 0, 1, 2), ("a", "b", 1, 3, 2), ("a", "b", 1, -1, 2)],
)
def test_invalid_matches_are_rejected(a: str, b: str, opponents: int, wins: int, games: int):
    with pytest.raises(ValueError, match="Invalid match"):
        Match(a, b, opponents, wins, games)


def test_extreme_results_converge():
    matches = [Match(f"p{i + 1}", f"p{i}", 1, 1_000_000, 1_000_000) for i in range(12)]
    matches += [Match("p0", "anchor", 3, 0, 7), Match("p12", "anchor", 1, 1, 10_000_000)]
    rated = fit_ratings(matches, "anchor")
    assert all(rating.elo is not None for rating in rated.values())


@pytest.mark.parametrize("anchor_elo", [500.0, 650.0])
def test_short_matches_do_not_stall_a_long_ladder(anchor_elo):
    matches = [Match(f"p{i + 1}", f"p{i}", 1, 650, 1000) for i in range(200)]
    matches += [Match(f"p{i + 1}", "anchor", 1, 40, 40) for i in range(10, 200, 10)]
    matches += [Match(f"new{wins}", "anchor", 1, wins, 6) for wins in range(7)]
    rated = fit_ratings(matches, "p0", 0.0, fixed={"anchor": anchor_elo})
    for wins in range(7):
        lead = 400 * math.log10((wins + 0.5) / (6.5 - wins))
        assert rated[f"new{wins}"].elo == pytest.approx(anchor_elo + lead)


@pytest.mark.parametrize("champions", [40, 60])
def test_barely_determined_rating_converges(champions):
    """Every rating between the ends of the ladder explains the results almost equally well."""
    last = f"p{champions}"
    matches = [Match(f"p{i + 1}", f"p{i}", 1, 750, 1000) for i in range(champions)]
    matches += [Match("between", "p0", 1, 30, 40), Match("between", last, 1, 10, 40)]
    rated = fit_ratings(matches, "p0", 0.0)
    assert 0 < rated["between"].elo < rated[last].elo
    assert rated["between"].standard_error > rated[last].elo


@pytest.mark.parametrize("seed", range(6))
def test_solver_matches_dense_reference(seed: int):
    """The gradient is zero, and errors match the inverse of the full information matrix."""
    rng = np.random.default_rng(seed)
    names = ["anchor", *(f"p{i}" for i in range(1, 25))]
    matches: list[Match] = []
    for i in range(1, 25):
        for j in {0, int(rng.integers(0, i)), int(rng.integers(0, min(i, 4)))}:
            matches.append(Match(names[i], names[j], 1, int(rng.integers(0, 41)), 40))
    rated = fit_ratings(matches, "anchor", 0.0)
    strength = np.array([(rated[name].elo or 0.0) / ELO_PER_NAT for name in names])
    gradient, information = np.zeros(25), np.zeros((25, 25))
    for match in matches:
        a, b = names.index(match.a), names.index(match.b)
        expected = 1 / (1 + math.exp(strength[b] - strength[a]))
        edge = np.zeros(25)
        edge[a], edge[b] = 1, -1
        gradient += edge * (match.wins_a + 0.5 - 41 * expected)
        information += np.outer(edge, edge) * 41 * expected * (1 - expected)
    assert np.abs(gradient[1:]).max() < 1e-6
    errors = ELO_PER_NAT * np.sqrt(np.diag(np.linalg.inv(information[1:, 1:])))
    assert [rated[name].standard_error for name in names[1:]] == pytest.approx(errors)


def test_overshooting_newton_step_is_damped():
    """With 2,000 opponents, the initial guess is in the flat tail of the logistic curve."""
    rated = fit_ratings([Match("a", "anchor", 2000, 2_000_000, 4_000_000)], "anchor")
    assert rated["a"].elo == pytest.approx(1200 + 400 * math.log10(2000), abs=0.1)


@pytest.mark.extended
@pytest.mark.parametrize("opponents", [1, 2])
def test_standard_errors_have_95_percent_coverage(opponents: int):
    """Eight players of known strength, a sparse random pairing, 300 tournaments."""
    rng = np.random.default_rng(7)
    covered = total = 0
    for _ in range(300):
        elo = np.concatenate([[0.0], rng.normal(0, 150, 7)])
        matches: list[Match] = []
        for a in range(1, 8):
            for b in {a - 1, int(rng.integers(0, a))}:
                edge = (elo[a] - elo[b]) / ELO_PER_NAT - math.log(opponents)
                wins = int(rng.binomial(60, 1 / (1 + math.exp(-edge))))
                matches.append(Match(str(a), str(b), opponents, wins, 60))
        rated = fit_ratings(matches, "0", 0.0)
        for player in range(1, 8):
            rating = rated[str(player)]
            assert rating.elo is not None and rating.standard_error is not None
            covered += abs(rating.elo - elo[player]) < 1.96 * rating.standard_error
            total += 1
    assert 0.93 < covered / total < 0.98


def test_head_to_head_ignores_early_stopped_matches():
    early = Match("a", "b", 1, 30, 32, early=True)
    fixed = Match("a", "b", 1, 60, 100)
    found = head_to_head_difference([early, fixed, Match("a", "c", 1, 99, 100)], "a", "b")
    assert found is not None
    assert found.games == 100
    assert found.elo == pytest.approx(400 * math.log10(60.5 / 40.5))
    assert found.low < found.elo < found.high
    back = head_to_head_difference([early, fixed], "b", "a")
    assert back is not None
    assert back.elo == pytest.approx(-found.elo)
    assert head_to_head_difference([early], "a", "b") is None


def test_three_player_difference_is_same_in_both_seatings():
    """At a 200 Elo gap, the lone player wins 61% if it is stronger and 14% if it is weaker."""
    strength = 10 ** (200 / 400)
    alone = Match("a", "b", 2, round(3000 * strength / (strength + 2)), 3000)
    reverse = Match("b", "a", 2, round(3000 / (1 + 2 * strength)), 3000)
    for matches in ([alone], [reverse], [alone, reverse]):
        found = head_to_head_difference(matches, "a", "b")
        assert found is not None
        assert found.elo == pytest.approx(200, abs=2)
