"""Promotion tests play the served search at equal work, from even openings."""

from functools import partial

import numpy as np
import pytest

from ringrift.builtin import ladder
from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.train.base.context import JobContext
from ringrift.train.games.evaluation import run_evaluation
from ringrift.train.games.match import play_match
from ringrift.train.games.openings import derive_even_openings
from ringrift.train.games.player import MAX_BUDGET_FACTOR, ServedPlayer
from ringrift.train.inference.evaluator import load_evaluator
from ringrift.train.job import run_job
from ringrift.train.search.search import Search
from ringrift.wire.job import SERVED_SEED_PREFIX, UNDECIDED_SEED_PREFIX, EvaluationJob, Weights

CONFIG = Config.parse(ladder.MODEL_CONFIG)
MODEL = Weights(ladder.MODEL_SHA256, str(ladder.MODEL_PATH))
ALLOWANCE = 8


def create_player() -> ServedPlayer:
    evaluator = load_evaluator(CONFIG, ladder.MODEL_PATH, seed=0, device="cpu")
    return ServedPlayer(tables_for(CONFIG), evaluator, ALLOWANCE, slots=4)


def run(**changes):
    job = EvaluationJob(
        CONFIG.name,
        "1" * 32,
        MODEL,
        MODEL,
        simulations=ALLOWANCE,
        opponent_simulations=4,
        served=True,
        **changes,
    )
    return run_evaluation(job, JobContext(lambda: 0.0, lambda line: None, lambda: False)).result


@pytest.mark.extended
def test_simulations_that_a_search_saves_go_to_later_moves(monkeypatch):
    budgets, searches = [], set()

    def begin(search, slot, state, budget, rng, original=Search.begin):
        budgets.append(budget)
        searches.add(search)
        original(search, slot, state, budget, rng)

    monkeypatch.setattr(Search, "begin", begin)
    player = create_player()
    options = {"stopping": lambda: False, "progress": lambda *_: None}
    play_match(tables_for(CONFIG), player, player, seed=1, openings=4, **options)
    assert {budget.rule for budget in budgets} == {"best-first"}
    sizes = [budget.simulations for budget in budgets]
    assert (min(sizes), max(sizes)) == (ALLOWANCE, MAX_BUDGET_FACTOR * ALLOWANCE)
    (search,) = searches
    assert 0.7 * ALLOWANCE < search.simulations / len(budgets) <= ALLOWANCE


@pytest.mark.extended
def test_auditor_replays_single_games_from_the_same_even_openings():
    match = run(openings=6)
    wins = [run(games=(game,)).wins[0] for game in range(12)]
    assert tuple(wins[at] + wins[at + 1] for at in range(0, 12, 2)) == match.blocks
    assert run(openings=2, first_opening=4).finals == match.finals[4:]


@pytest.mark.extended
def test_openings_are_even_after_a_search():
    player = create_player()
    openings = derive_even_openings(tables_for(CONFIG), 3, range(12), player.estimate)
    utilities = player.estimate([opening.start for opening in openings.values()])
    assert list(openings) == list(range(12))
    assert np.abs(np.array(utilities) - 0.5).max() <= 0.2


@pytest.mark.extended
def test_holder_that_finds_no_even_opening_can_still_be_challenged(caplog):
    def search(states):
        return [np.array([1.0, 0.0])] * len(states)

    (opening,) = derive_even_openings(tables_for(CONFIG), 3, [7], search).values()
    assert opening.is_unbalanced and "not filtered for balance" in caplog.text


@pytest.mark.extended
@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"openings": 1}, {"int8"}),
        ({"games": (0,), "seed": SERVED_SEED_PREFIX}, {"int8"}),
        ({"games": (0,), "seed": UNDECIDED_SEED_PREFIX}, {"float32"}),
        ({"openings": 1, "judge": MODEL}, {"int8", "float32"}),
    ],
)
def test_matches_use_8_bits_except_for_what_an_earlier_release_replays(changes, expected, instead):
    precisions = set()

    def load(*arguments, **options):
        evaluator = original(*arguments, **options)
        precisions.add(evaluator.precision)
        return evaluator

    original = partial(load_evaluator)
    instead(load_evaluator, load)
    job = EvaluationJob(CONFIG.name, "1" * 32, MODEL, "random-1", simulations=2, **changes)
    run_job(job, JobContext(lambda: 0.0, lambda line: None, lambda: False))
    assert precisions == expected


@pytest.mark.extended
def test_batched_games_reuse_as_many_evaluations_as_single_games():
    def play(concurrent_games):
        player = create_player()
        options = {"stopping": lambda: False, "progress": lambda *_: None}
        match = play_match(
            tables_for(CONFIG),
            player,
            create_player(),
            seed=1,
            openings=4,
            concurrent_games=concurrent_games,
            **options,
        )
        return match.finals, player.evaluations

    single_finals, single_evaluations = play(1)
    finals, evaluations = play(4)

    assert finals == single_finals
    assert evaluations == pytest.approx(single_evaluations, rel=0.02)
