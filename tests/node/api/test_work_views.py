"""The parameters that `work show` and the dashboard list for a work item."""

import pytest
from msgspec.structs import replace

from ringrift.cluster.state.work import EqualTime, EvaluationWork, PanelTask, SelfplayOutcome
from ringrift.node.api.work_views import build_work_detail, summarize_work
from tests.support.cluster.state.cluster import Ledger, sha, training
from tests.support.node.api.views import make_observation

MATCH = EvaluationWork(sha(1), sha(2), 10, 8)
TASK = PanelTask(91, 0, "ab" * 16, tuple(range(20)))
RATINGS = tuple((f"{number:012x}", 1500) for number in range(300))


@pytest.mark.parametrize(
    ("payload", "name", "expected"),
    [
        (replace(MATCH, simulations=EqualTime(128, 256)), "simulations", "128 against 256"),
        (replace(MATCH, task=TASK), "task", "20 games"),
        (replace(training((sha(1),)), source_elos=RATINGS), "source elos", "300 ratings"),
    ],
)
def test_nested_parameters_are_summarized(payload, name, expected):
    ledger = Ledger.bootstrap()
    item = replace(ledger.state.work.rows[ledger.add()], payload=payload)
    parameters = build_work_detail(ledger.state, make_observation(), item, ()).parameters
    assert expected in parameters[name]
    assert not any("(" in value for value in parameters.values())


def test_finished_item_shows_what_was_played():
    ledger = Ledger.bootstrap()
    item = replace(ledger.state.work.rows[ledger.add()], state="completed")
    requested = item.payload.games
    for games, expected in ((3, f"3 of {requested} games"), (requested, f"{requested} games")):
        outcome = SelfplayOutcome(games, 90, 1.0)
        assert summarize_work(replace(item, outcome=outcome)).startswith(expected)
