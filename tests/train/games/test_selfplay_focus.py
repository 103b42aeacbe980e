"""Balanced openings, branching and minimal search in decided self-play games."""

from types import SimpleNamespace

import numpy as np
import pytest

from ringrift.engine.config import Config
from ringrift.engine.rng import seed_rng
from ringrift.engine.state import tables_for
from ringrift.train.data.replay import Referee, Replayer, winning_seat
from ringrift.train.games.batch import Budgets, ExplorationSettings, GameBatch
from ringrift.train.games.focus import DECIDED_BUDGET, FocusSettings
from ringrift.train.search.search import Budget
from tests.support.train.search import HashEvaluator
from tests.support.train.selfplay import RUN, SMALL, comparable_fields


def make_batch(focus, *, games, slots, budgets=SMALL, **exploration):
    tables = tables_for(Config.parse("hex8_2p"))
    return GameBatch(
        tables,
        HashEvaluator(tables),
        budgets,
        ExplorationSettings(**exploration),
        run_id=RUN,
        source="hash",
        games=games,
        slots=slots,
        focus=focus,
    )


def play(batch):
    games = []
    while not batch.is_finished:
        games += batch.step()
    return sorted(games, key=lambda game: game.opened)


def rows(*values, part=0):
    return [
        SimpleNamespace(step=step, part=part, root_value=np.array([value, 1 - value]))
        for step, value in enumerate(values)
    ]


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ((0.5, 0.95, 0.95, 0.95, 0.95), True),
        ((0.05, 0.05, 0.05, 0.05), True),
        ((0.95, 0.95, 0.95), False),
        ((0.95, 0.95, 0.95, 0.95, 0.8), False),
        ((0.95, 0.05, 0.95, 0.05), False),
    ],
)
def test_game_is_decided_while_one_seat_keeps_a_large_lead(values, expected):
    assert FocusSettings(shorten_decided=True).is_decided(rows(*values)) == expected
    assert not FocusSettings().is_decided(rows(*values))


@pytest.mark.parametrize(
    ("utilities", "expected"),
    [
        ([0.75, 0.25], 0),
        ([0.15, 0.85], 0.9),
        ([0.55, 0.25, 0.2, 0.2], 0),
        ([0.7, 0.2, 0.2, 0.1], 0.9),
    ],
)
def test_most_unbalanced_openings_are_rejected(utilities, expected):
    focus, rng = FocusSettings(balanced_openings=True), seed_rng(1)
    rejected = [focus.rejects_opening(np.array(utilities), rng) for _ in range(500)]
    assert np.mean(rejected) == pytest.approx(expected, abs=0.05)


def test_branches_start_at_complete_moves_in_close_positions():
    focus, rng = FocusSettings(branch_share=1), seed_rng(1)
    game = rows(0.5, 0.9, 0.55, 0.2, 0.4)
    assert {focus.choose_branch_step(game, rng) for _ in range(40)} == {2, 4}
    assert focus.choose_branch_step(rows(0.5, 0.5, part=1), rng) is None


@pytest.mark.extended
def test_unbalanced_openings_are_replaced_deterministically():
    def play_openings(focus, slots):
        return play(make_batch(focus, games=24, slots=slots, random_openings=1))

    focus = FocusSettings(balanced_openings=True)
    plain, balanced = play_openings(FocusSettings(), 24), play_openings(focus, 24)

    def count_unbalanced(games):
        return sum(not game.rows or game.rows[0].root_value.max() > 0.8 for game in games)

    assert count_unbalanced(balanced) < count_unbalanced(plain)
    assert [game.opened for game in balanced] == list(range(24))
    assert list(map(comparable_fields, play_openings(focus, 5))) == list(
        map(comparable_fields, balanced)
    )


@pytest.mark.extended
def test_one_turn_openings_are_kept_even_if_unbalanced(monkeypatch):
    monkeypatch.setattr("ringrift.train.games.batch.FIRST_TURN_SHARE", 1)
    monkeypatch.setattr("ringrift.train.games.focus.MAX_OPENING_IMBALANCE", 0)
    plain, balanced = (
        play(make_batch(FocusSettings(balanced), games=4, slots=4, random_openings=1))
        for balanced in (False, True)
    )
    assert {game.opening_turns for game in balanced} == {1}
    assert list(map(comparable_fields, balanced)) == list(map(comparable_fields, plain))


@pytest.mark.parametrize("opponent", [{}, {"opponent": "random-1", "opponent_share": 1}])
def test_branch_copies_its_parent_and_records_only_new_decisions(opponent):
    batch = make_batch(
        FocusSettings(branch_share=1), games=2, slots=1, random_openings=0, **opponent
    )
    parent, branch = play(batch)
    assert parent.opening_turns == 0 < branch.opening_turns
    assert branch.rows[0].full
    shared = next(
        i for i, (a, b) in enumerate(zip(parent.moves, branch.moves, strict=False)) if a != b
    )
    assert shared > parent.rows[0].step
    assert branch.rows[0].step > parent.rows[0].step
    final, _ = Replayer(tables_for(Config.parse("hex8_2p"))).position(branch.moves)
    assert winning_seat(final) == branch.winner


@pytest.mark.extended
def test_decided_games_are_finished_with_minimal_search(monkeypatch):
    monkeypatch.setattr("ringrift.train.games.focus.DECIDED_UTILITY", 0.3)
    focus, budgets = FocusSettings(shorten_decided=True), Budgets(Budget(8, 4), Budget(4, 4), 0.5)
    full = {True: [], False: []}
    for game in play(make_batch(focus, games=8, slots=8, budgets=budgets)):
        for index, row in enumerate(game.rows):
            decided = focus.is_decided(game.rows[:index])
            full[decided].append(row.full)
            if not row.full:
                assert row.simulations == (DECIDED_BUDGET.simulations if decided else 4)
    assert np.mean(full[True]) < np.mean(full[False]) / 2


@pytest.mark.extended
@pytest.mark.parametrize("greedy", [False, True])
def test_greedy_games_play_the_best_searched_choice_despite_root_noise(greedy):
    budgets = Budgets(full=Budget(6, 6), cheap=Budget(2, 2), full_fraction=1.0)
    batch = make_batch(
        FocusSettings(), games=3, slots=3, budgets=budgets, temperature=0.0, greedy=greedy
    )
    tables = tables_for(Config.parse("hex8_2p"))
    replayer, referee, worse_choices = Replayer(tables), Referee(tables), 0
    for game in play(batch):
        decisions = replayer.decisions(game, swap=False)
        following = [*decisions.states[1:], decisions.final]
        for row, state, played in zip(game.rows, decisions.states, following, strict=True):
            choices, _ = referee.apply_forced_moves(state.copy())
            policy = np.where(row.visits >= max(1, row.visits.max() // 2), row.policy, -1)
            results = []
            for choice in choices[policy == policy.max()]:
                referee.play(result := state.copy(), int(choice))
                results.append(result)
            is_best = any(np.array_equal(result, played) for result in results)
            worse_choices += policy.max() > 0 and not is_best
    assert (worse_choices == 0) == greedy
