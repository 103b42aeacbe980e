"""Generating distinct, reproducible and balanced openings."""

import numpy as np
import pytest

from ringrift.engine.config import Config
from ringrift.engine.kernels import canonical_hash, transform_row
from ringrift.engine.kernels.symmetry import symmetries_for
from ringrift.engine.notation import format_state
from ringrift.engine.state import PHASE, RING_PLACEMENT, TURN, new_state, tables_for
from ringrift.train.games.openings import (
    MAX_OPENING_IMBALANCE,
    derive_openings,
    even_utility,
    make_value_function,
    random_openings,
)
from ringrift.train.tactics.wins import WinFinder
from tests.support.train.search import ConstantEvaluator, HashEvaluator


def tables(config: str):
    return tables_for(Config.parse(config))


@pytest.mark.extended
@pytest.mark.parametrize("config", ["hex8_2p", "square8_3p", "hex8_4p"])
def test_openings_are_distinct_decisions_after_full_turns(config):
    t = tables(config)
    openings = random_openings(t, 7, 20)
    texts = [format_state(t, opening.start) for opening in openings]
    assert len(set(texts)) == 20
    assert all(1 <= (opening.start[TURN] - 1) // t.players <= 3 for opening in openings)
    assert sum(opening.start[PHASE] == RING_PLACEMENT for opening in openings) == 20
    assert texts != [format_state(t, opening.start) for opening in random_openings(t, 8, 20)]


@pytest.mark.parametrize(
    ("config", "keys"),
    [
        ("hex8_2p", [406647626303677646, 2744429217374667005]),
        ("square8_3p", [585314952159029061, 5740768879076958417]),
        ("hex8_4p", [2199779112852644563, 4320154726147694908]),
    ],
)
def test_openings_of_a_seed_never_change(config, keys):
    """Nodes of different versions replay each other's matches from the seed."""
    assert [opening.key for opening in random_openings(tables(config), 7, 2, first=70)] == keys


@pytest.mark.extended
def test_opening_does_not_depend_on_requested_count():
    t = tables("hex8_2p")
    judge = make_value_function(t, HashEvaluator(t))
    whole = [opening.key for opening in random_openings(t, 7, 130, judge=judge)]
    parts = [
        opening.key
        for first, count in ((0, 1), (1, 69), (70, 60))
        for opening in random_openings(t, 7, count, first=first, judge=judge)
    ]
    assert parts == whole


@pytest.mark.extended
def test_symmetric_positions_share_a_key():
    t = tables("square8_2p")
    symmetries, spare = symmetries_for(Config("square8", 2)), new_state(t)
    opening = random_openings(t, 7, 1)[0]
    image = new_state(t)
    transform_row(t, symmetries, 3, opening.start, image)
    assert format_state(t, image) != format_state(t, opening.start)
    assert int(canonical_hash(t, symmetries, image, spare)) == opening.key


@pytest.mark.parametrize("config", ["hex8_2p", "hex8_3p"])
def test_unbalanced_openings_are_skipped(config):
    t = tables(config)
    judge = make_value_function(t, HashEvaluator(t))

    def one_sided(states):
        return 0.5 + 2 * (judge(states) - 0.5)

    kept = random_openings(t, 7, 20, judge=one_sided)
    edges = np.abs(one_sided([opening.start for opening in kept]) - even_utility(t.players))
    assert edges.max() <= MAX_OPENING_IMBALANCE
    assert [opening.key for opening in kept] != [
        opening.key for opening in random_openings(t, 7, 20)
    ]


def test_even_utility_matches_equal_players():
    """The utility weights an even win rate by 0.8 and the mean rank by 0.2."""
    assert even_utility(2) == 0.5
    for n in (3, 4):
        assert even_utility(n) == pytest.approx(0.8 / n + 0.2 * (n - (n + 1) / 2) / (n - 1))


def test_too_few_balanced_openings_is_an_error():
    t = tables("hex8_2p")
    judge = make_value_function(t, ConstantEvaluator(t, [0.9, 0.1]))
    with pytest.raises(ValueError, match="only 0 of 2"):
        random_openings(t, 7, 2, judge=judge)


@pytest.mark.extended
def test_derived_opening_and_its_cost_depend_only_on_its_index():
    t = tables("hex8_2p")
    judged = []

    def judge(states):
        judged.extend(states)
        return make_value_function(t, HashEvaluator(t))(states)

    together = derive_openings(t, 3, [*range(30), 900_000], judge=judge)
    assert len({opening.key for opening in together.values()}) == 31
    values = judge([opening.start for opening in together.values()])
    assert np.abs(values - 0.5).max() <= MAX_OPENING_IMBALANCE
    judged.clear()
    assert derive_openings(t, 3, [900_000], judge=judge)[900_000].key == together[900_000].key
    assert len(judged) < 20


def test_derived_opening_fails_if_every_game_ends_during_it(monkeypatch):
    monkeypatch.setattr("ringrift.train.games.openings.play_random_turns", lambda *_: ([], []))
    with pytest.raises(ValueError, match="no playable opening"):
        derive_openings(tables("hex8_2p"), 3, [0])


@pytest.mark.extended
def test_judge_that_rejects_every_opening_is_ignored_with_a_warning(caplog):
    def judge(states):
        return np.array([[1.0, 0.0, 0.0]] * len(states), np.float32)

    t = tables("square8_3p")

    def list_keys(**options):
        return [opening.key for opening in derive_openings(t, 3, range(4), **options).values()]

    assert list_keys(judge=judge) == list_keys() != list_keys(undecided=False)
    assert [record.levelname for record in caplog.records] == ["WARNING"]


@pytest.mark.extended
def test_openings_with_an_immediate_win_are_drawn_again():
    t = tables("square8_3p")
    unfiltered = derive_openings(t, 7, range(12), undecided=False)
    filtered = derive_openings(t, 7, range(12))
    assert not any(WinFinder(t).find(opening.start).line for opening in filtered.values())
    # Every node of a panel must keep the same openings.
    assert [index for index in range(12) if filtered[index].key == unfiltered[index].key] == [7, 8]
