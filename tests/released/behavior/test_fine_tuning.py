"""Fine-tuning in older state formats."""

from msgspec import UNSET

from ringrift.cluster.pipeline.training.fine_tuning import (
    MIN_GAMES,
)
from ringrift.cluster.state.formats import FINE_TUNING
from tests.cluster.pipeline.training.test_fine_tuning import SETTINGS, play_until_training
from tests.support.cluster.pipeline.seeding import SeedLedger


def test_older_cluster_waits_but_gets_a_regular_job():
    ledger = SeedLedger(state_format=FINE_TUNING - 1)
    ledger.promote(ledger.import_model())
    games, job = play_until_training(ledger)
    assert (games, job.payload.fine_tune) == (MIN_GAMES, UNSET)
    assert job.payload.learning_rate == SETTINGS.learning_rate
