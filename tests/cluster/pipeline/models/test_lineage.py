"""The lineage of transferred models in views and in the `models` commands."""

import pytest

from ringrift.cluster.pipeline.models.ratings import build_models_view, snapshot_registry
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.models import Verdict
from ringrift.cluster.state.work import TransferOutcome, TransferWork
from ringrift.present.model_report import format_model, format_model_table
from ringrift.registry.lineage import build_export_metadata
from ringrift.wire.views import ModelsView, ModelView, SeedView
from tests.support.cluster.state.cluster import CONFIG, Ledger, sha

TARGET = "square19_2p"
SOURCE, SEED, CHILD, GRANDCHILD, UNRELATED = range(6, 11)


@pytest.fixture
def ledger() -> Ledger:
    ledger = Ledger.bootstrap()
    ledger.publish(SOURCE, parent=ledger.publish(5))
    ledger.do(c.SetConfigMode(config=TARGET, mode="active", by="n"))
    item = ledger.add(TransferWork(sha(SOURCE), CONFIG, "n"), config=TARGET)
    outcome = TransferOutcome(sha(SEED), 1000, "2 × 32, outlook")
    ledger.do(c.CompleteWork(item=item, claim=ledger.claim().claim, outcome=outcome))
    ledger.publish(CHILD, parent=sha(SEED), config=TARGET)
    ledger.publish(GRANDCHILD, parent=sha(CHILD), config=TARGET)
    ledger.publish(UNRELATED, config=TARGET)
    return ledger


def build_views(ledger: Ledger) -> tuple[ModelsView, dict[int, ModelView]]:
    view = build_models_view(snapshot_registry(ledger.state, {}), 0)
    return view, {int(model.sha256, 16): model for model in view.models}


def test_transferred_model_and_its_descendants_name_their_source(ledger: Ledger) -> None:
    view, models = build_views(ledger)
    seed, grandchild = models[SEED], models[GRANDCHILD]
    assert seed.seed == grandchild.seed == SeedView(CONFIG, sha(SOURCE), 2)
    assert (seed.transferred_from, grandchild.transferred_from) == (CONFIG, None)
    assert (seed.origin, grandchild.origin) == ("transferred from hex8_2p generation 2 by n", None)
    assert seed.architecture == "2 × 32, outlook"
    assert models[SOURCE].seed is None and models[UNRELATED].seed is None
    details = "\n".join(format_model(grandchild, build_export_metadata(grandchild, view), view))
    assert "seeded from hex8_2p generation 2" in details
    assert "gen2, gen1, hex8_2p gen2, hex8_2p gen1" in details
    row = format_model_table([seed])[1]
    assert "transferred" in row and row.endswith("hex8_2p gen2")


def test_lineage_survives_the_retirement_of_the_source_and_a_parent(ledger: Ledger) -> None:
    for number in (SOURCE, CHILD):
        ledger.state.models.set_verdict(sha(number), Verdict("rejected", None, (), ""))
        assert ledger.state.models.remove(sha(number))
    view, models = build_views(ledger)
    assert models[GRANDCHILD].seed == SeedView(CONFIG, sha(SOURCE), None)
    (ancestor,) = build_export_metadata(models[SEED], view).lineage
    assert (ancestor.config, ancestor.generation) == (CONFIG, None)
