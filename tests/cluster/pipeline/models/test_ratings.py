"""The matches from which models are rated."""

import pytest
from msgspec.structs import replace

from ringrift.cluster.pipeline.models.ratings import build_models_view, snapshot_registry
from ringrift.cluster.state.commands import CompleteWork
from ringrift.cluster.state.work import EvaluationWork
from ringrift.stats.promotion import HEURISTIC
from tests.support.cluster.state.cluster import Ledger, match


@pytest.mark.parametrize(
    ("openings", "games", "is_rated"), [(20, 40, True), (2, 40, False), (20, 20, False)]
)
def test_only_a_diverse_match_rates_a_model(openings: int, games: int, is_rated: bool) -> None:
    ledger = Ledger.bootstrap()
    item = ledger.add(EvaluationWork(ledger.publish(10), HEURISTIC, 20, 32))
    outcome = replace(match(2, 8, 10), distinct_openings=openings, distinct_games=games)
    ledger.do(CompleteWork(item=item, claim=ledger.claim().claim, outcome=outcome))
    (model,) = build_models_view(snapshot_registry(ledger.state, {}), 0).models
    assert len(model.matches) == 1
    assert (model.rating.elo is not None) == is_rated
