"""What a model's ancestors imply for its use in self-play."""

import pytest

from ringrift.settings.schema import PipelineSettings
from tests.support.cluster.pipeline.evaluation import schedule_evaluations
from tests.support.cluster.pipeline.seeding import SeedLedger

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
