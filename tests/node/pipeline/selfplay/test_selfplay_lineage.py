"""What a model's ancestors imply for its use in self-play."""

import pytest

from ringrift.node.pipeline.evaluation import budget
from ringrift.node.runtime.settings import PipelineSettings
from tests.support.node.pipeline.evaluation import is_within_budget, schedule_evaluations
from tests.support.node.pipeline.seeding import SeedLedger
from tests.support.node.state.cluster import CONFIG

WORSE, UNCLEAR = (12, 6, 2), (6, 10, 4)
LONG_EVEN, LONG_UNCLEAR = (12, 26, 12), (14, 26, 10)


def train(ledger, parent):
    return ledger.publish(ledger.state.index + 10_000, parent=parent)


def test_untested_descendants_of_a_worse_model_do_not_play():
    ledger = SeedLedger()
    champion = ledger.promote(train(ledger, None))
    fine = train(ledger, champion)
    worse = train(ledger, fine)
    grandchild = train(ledger, train(ledger, worse))
    assert ledger.choose_player() == grandchild
    ledger.record(worse, champion, *WORSE)
    assert ledger.choose_player() == fine
    ledger.record(grandchild, champion, *UNCLEAR)
    newest = train(ledger, grandchild)
    assert ledger.choose_player() == newest


def test_line_that_restarts_at_the_champion_plays():
    ledger = SeedLedger()
    champion = ledger.promote(train(ledger, None))
    ledger.record(train(ledger, champion), champion, *WORSE)
    restarted = train(ledger, champion)
    assert ledger.choose_player() == restarted


def test_newest_model_plays_before_the_first_promotion():
    ledger = SeedLedger()
    first = train(ledger, None)
    ledger.record(first, "random-1", *WORSE)
    second = train(ledger, first)
    assert ledger.choose_player() == second


@pytest.mark.parametrize(
    ("match", "is_proof"),
    [
        (WORSE, False),
        (UNCLEAR, False),
        ((4, 10, 6), False),
        (LONG_UNCLEAR, False),
        (LONG_EVEN, True),
    ],
)
def test_imported_champion_plays_until_a_successor_matches_it(match, is_proof):
    ledger = SeedLedger()
    champion = ledger.promote(ledger.import_model())
    first = train(ledger, champion)
    assert ledger.choose_player() == champion
    ledger.record(first, champion, *match)
    ledger.reject(first)
    newest = train(ledger, train(ledger, train(ledger, first)))
    assert ledger.choose_player() == (newest if is_proof else champion)


def test_promoted_successor_restores_the_regular_rule():
    ledger = SeedLedger()
    successor = ledger.promote(train(ledger, ledger.promote(ledger.import_model())))
    newest = train(ledger, successor)
    assert ledger.choose_player() == newest


def test_matches_against_an_imported_champion_are_discounted():
    ledger = SeedLedger()

    def charge_match(champion):
        before_s = budget.measure_core_time(ledger.state, CONFIG).evaluation_s
        ledger.record(train(ledger, champion), champion, *LONG_EVEN)
        return budget.measure_core_time(ledger.state, CONFIG).evaluation_s - before_s

    imported = ledger.promote(ledger.import_model())
    discounted_s = charge_match(imported)
    assert charge_match(ledger.promote(train(ledger, imported))) > 3.9 * discounted_s > 0


def test_imported_candidate_outlasts_a_change_of_champion():
    ledger = SeedLedger()
    first = ledger.promote(train(ledger, ledger.promote(ledger.import_model())))
    imported = ledger.import_model()
    ledger.record(imported, first, 5, 10, 5)
    second = ledger.promote(train(ledger, first))
    train(ledger, second)
    for command in schedule_evaluations(ledger.state, PipelineSettings()):
        ledger.do(command)
    assert ledger.state.models.rows[imported].verdict is None


def test_imported_candidate_starts_without_the_budget(monkeypatch):
    monkeypatch.setattr(budget, "measure_core_time", lambda *_: budget.CoreTime(0, 15, 100))
    ledger = SeedLedger()
    champion = ledger.promote(train(ledger, ledger.promote(ledger.import_model())))
    trained = train(ledger, champion)
    imported = ledger.import_model()
    models = ledger.state.models.rows
    assert is_within_budget(ledger.state, models[imported], PipelineSettings())
    assert not is_within_budget(ledger.state, models[trained], PipelineSettings())
