"""The rating anchors: their fixed strength, their calibration, and ratings that rest on them."""

import json
import math
from pathlib import Path

import pytest

from ringrift.builtin.ladder import ANCHOR_SIMULATIONS, read_calibration
from ringrift.cluster.state.reports import ANCHORS
from ringrift.engine.config import CONFIGS, Config
from ringrift.engine.rng import seed_rng
from ringrift.engine.state import new_state, tables_for
from ringrift.stats.ladder import find_nearest_anchor, load_ladder
from ringrift.stats.promotion import HEURISTIC, expected_win_rate
from ringrift.stats.rating import Match, Rating, fit_ratings
from ringrift.stats.selection import estimate_jointly
from ringrift.train.data.replay import Referee
from ringrift.train.games.player import Position, baseline

LADDER = {"low": Rating(1400.0, 20.0, 500), "high": Rating(1700.0, 40.0, 500)}


def play(a: str, b: str, lead: float, games: int, *, seats: int = 2, early: bool = False) -> Match:
    return Match(a, b, seats - 1, games * expected_win_rate(lead, seats), games, early=early)


@pytest.mark.parametrize("seats", [2, 4])
def test_fixed_players_keep_their_ratings(seats: int):
    matches = [play("m", "low", 100, 200, seats=seats), play("high", "m", 200, 200, seats=seats)]
    matches.append(play("low", "high", 300, 1_000, seats=seats))
    rated = fit_ratings(matches, HEURISTIC, virtual_games=False, fixed={"low": 1400, "high": 1700})
    assert [rated[name].elo for name in ("low", "m", "high")] == pytest.approx([1400, 1500, 1700])


def test_calibration_error_is_added_to_the_match_error():
    matches = [play("m", "high", 0, 400), play("other", HEURISTIC, 0, 400)]
    rated = estimate_jointly(matches, HEURISTIC, ladder=LADDER).ratings
    own_error = rated["other"].standard_error
    assert rated["m"].elo == pytest.approx(1700)
    assert rated["m"].standard_error == pytest.approx(math.hypot(own_error, 40))
    assert (rated["high"].elo, rated["high"].standard_error) == (1700, pytest.approx(40))
    assert "low" not in rated


def test_model_without_a_path_to_the_ladder_is_unrated():
    matches = [play("m", "high", 0, 40), play("x", "uncalibrated", 0, 40)]
    assert estimate_jointly(matches, HEURISTIC, ladder=LADDER).ratings["x"].elo is None


@pytest.mark.parametrize("wins", [0, 40])
def test_one_sided_anchor_matches_give_a_finite_rating(wins: int):
    matches = [Match("m", name, 1, wins, 40) for name in (HEURISTIC, "low", "high")]
    assert 0 < estimate_jointly(matches, HEURISTIC, ladder=LADDER).ratings["m"].elo < 3_000


def test_anchor_match_corrects_a_chain_that_overstates_its_gains():
    """Five promotions gain 80 Elo each, but show 120 in long tests against their predecessors."""
    chain = [play("m0", HEURISTIC, 0, 400)]
    chain += [play(f"m{n + 1}", f"m{n}", 120, 2_000, early=True) for n in range(5)]
    unanchored = estimate_jointly(chain, HEURISTIC, ladder=LADDER).ratings["m5"]
    assert 150 < unanchored.elo - 1600 < 1.96 * unanchored.standard_error
    anchored = estimate_jointly(
        [*chain, play("m5", "high", -100, 120)], HEURISTIC, ladder=LADDER
    ).ratings
    assert anchored["m5"].elo == pytest.approx(1600, abs=20)


def test_saturated_heuristic_scores_do_not_lower_anchored_ratings():
    """Every model leads the heuristic by only 100 Elo, as real three-player models do."""
    matches = [
        play("m", HEURISTIC, 100, 240, seats=3),
        play("m", "high", 0, 60, seats=3),
        play("next", "m", 0, 600, seats=3, early=True),
        play("next", HEURISTIC, 100, 60, seats=3),
    ]
    rated = estimate_jointly(matches, HEURISTIC, ladder=LADDER).ratings
    assert [rated[name].elo for name in ("m", "next")] == pytest.approx([1700, 1700], abs=10)


def test_heuristic_rates_the_models_that_no_anchor_can():
    matches = [
        play("early", HEURISTIC, -50, 4_000),
        play("m", "early", 400, 40, early=True),
        play("m", "high", 0, 400),
        play("unlinked", HEURISTIC, 100, 400),
        Match("swept", "m", 1, 0, 40, early=True),
        play("swept", HEURISTIC, -200, 400),
    ]
    rated = estimate_jointly(matches, HEURISTIC, ladder=LADDER).ratings
    elos = [rated[name].elo for name in ("early", "unlinked", "swept")]
    assert elos == pytest.approx([1150, 1300, 1000], abs=10)


@pytest.mark.parametrize("config", CONFIGS, ids=lambda config: config.name)
def test_every_configuration_has_a_calibrated_ladder(config: Config):
    ladder = load_ladder(config.name)
    assert {HEURISTIC, "anchor-8"} <= ladder.keys() <= {HEURISTIC, *ANCHORS}
    assert (ladder[HEURISTIC].elo, ladder[HEURISTIC].standard_error) == (1200, 0)
    assert all(find_nearest_anchor(config.name, it.elo) == name for name, it in ladder.items())
    matches = [match for match in read_calibration() if match.config == config.name]
    assert {len(match.histogram) for match in matches} == {config.players + 1}


def test_state_machine_accepts_every_anchor():
    assert tuple(ANCHOR_SIMULATIONS) == ANCHORS


def choose_moves(config: str, anchor: str, count: int = 24) -> list[int]:
    """Return an anchor's moves in positions that depend only on the rules."""
    tables = tables_for(Config.parse(config))
    referee = Referee(tables)
    positions: list[Position] = []
    state = new_state(tables)
    step = 0
    while len(positions) < count:
        legal, _ = referee.apply_forced_moves(state)
        if len(legal) == 0:
            state = new_state(tables)
            continue
        step += 1
        if step % 3 == 0:
            positions.append(Position(state.copy(), legal.copy(), seed_rng(0), slot=len(positions)))
        referee.play(state, int(sorted(legal)[step * 7919 % len(legal)]))
    return baseline(anchor, tables).choose(positions)


RELEASED_MOVES = json.loads(Path(__file__).with_name("anchor_moves.json").read_text())


@pytest.mark.extended
@pytest.mark.parametrize("key", RELEASED_MOVES)
def test_anchors_play_as_they_did_when_calibrated(key: str):
    """A failure means that ratings have changed their meaning. Do not record the moves again."""
    moves = choose_moves(*key.split())
    # Another CPU's rounding may decide a near tie differently.
    assert sum(new != old for new, old in zip(moves, RELEASED_MOVES[key], strict=True)) <= 1
