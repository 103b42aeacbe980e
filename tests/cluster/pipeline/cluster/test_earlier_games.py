"""A cluster that starts from a built-in model inherits that model's games."""

import pytest
from msgspec.structs import replace

from ringrift.builtin import get_model_path
from ringrift.cluster.pipeline.cluster.earlier_games import count_earlier_games
from ringrift.cluster.pipeline.cluster.scaling import count_lineage_samples
from ringrift.cluster.pipeline.models.ratings import build_models_view, snapshot_registry
from ringrift.cluster.pipeline.training.annealing import count_plateaus
from ringrift.cluster.pipeline.training.training_jobs import (
    compute_required_new_samples,
    compute_training_window,
)
from ringrift.cluster.state import commands as c
from ringrift.settings.schema import PipelineSettings
from ringrift.train.base.model_export import inspect_model_file
from tests.support.cluster.state.cluster import CONFIG, Ledger, sha, shard

BUILTIN = inspect_model_file(get_model_path(CONFIG)).sha256
SETTINGS = PipelineSettings()


def import_model(ledger, model, *, promote=True):
    fields = {"config": CONFIG, "model": model, "by": "n"}
    ledger.do(c.ImportNetwork(bytes=1, parent=None, state=None, source="file", **fields))
    if promote:
        ledger.do(c.SetChampion(reason="", restart_lineage=True, **fields))
    return ledger


def test_games_count_only_while_training_continues_the_builtin_model():
    ledger = import_model(Ledger.bootstrap(), BUILTIN, promote=False)
    assert count_earlier_games(ledger.state, CONFIG) == 0
    ledger.do(c.SetChampion(config=CONFIG, model=BUILTIN, reason="", by="n"))
    import_model(ledger, sha(1), promote=False)
    assert count_earlier_games(ledger.state, CONFIG) > 100_000
    import_model(ledger, sha(2))
    assert count_earlier_games(ledger.state, CONFIG) == 0


def test_window_and_search_are_those_of_a_mature_model_but_the_first_job_is_not_delayed():
    own, inherited = (import_model(Ledger.bootstrap(), it).state for it in (sha(1), BUILTIN))
    assert count_lineage_samples(own, CONFIG, SETTINGS) == 0
    assert count_lineage_samples(inherited, CONFIG, SETTINGS) > SETTINGS.deep_search_samples
    assert compute_training_window(inherited, CONFIG, SETTINGS) > 10 * SETTINGS.window_start_samples
    waits = {compute_required_new_samples(state, CONFIG, SETTINGS) for state in (own, inherited)}
    assert len(waits) == 1


@pytest.mark.parametrize(("model", "plateaus"), [(sha(1), 0), (BUILTIN, 1)])
def test_learning_rate_falls_if_the_builtin_model_stays_unbeaten(model, plateaus):
    ledger = import_model(Ledger.bootstrap(), model)
    facts = replace(shard(1, games=10), full_rows=1_000, decisions=1_000, steps=1_000)
    ledger.do(c.RegisterShard(item=0, claim=0, shard=facts))
    champion = ledger.state.models.rows[model]
    assert count_plateaus(ledger.state, champion, "", 1_000_000) == 0
    assert count_plateaus(ledger.state, champion, "", 20_000_000) == plateaus


def test_gain_per_doubling_counts_the_earlier_games():
    def measure_trend(start):
        ledger = import_model(Ledger.bootstrap(), start)
        ledger.record(start, "anchor-32", 500, 4_600, 3_900)
        for number in range(1, 6):
            model = ledger.publish(10 + number, games=10_000 * number)
            ledger.record(model, "anchor-32", 500, 4_600 - 300 * number, 3_900 + 300 * number)
        return build_models_view(snapshot_registry(ledger.state, {}), 0).trends[CONFIG]

    own, inherited = map(measure_trend, (sha(2), BUILTIN))
    assert inherited.per_doubling.elo > 3 * own.per_doubling.elo > 0
    assert (inherited.from_games, inherited.to_games) == (10_000, 50_000)
