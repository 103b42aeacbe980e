"""Reports in older state formats."""

from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import CHECKED_REPORTS
from ringrift.cluster.state.table import MAX_STORED_INT
from ringrift.cluster.state.work import EvaluationWork
from tests.cluster.state.test_reports import start
from tests.support.cluster.state.cluster import (
    match,
)
from tests.support.cluster.state.invalid_reports import (
    MODEL,
    start_attempt,
)


def test_earlier_format_stops_a_match_before_its_sum_overflows() -> None:
    ledger = start(CHECKED_REPORTS - 1)
    models = ledger.state.models
    total = replace(match(0, 0, 1), distinct_games=MAX_STORED_INT - 1)
    models.record_match(MODEL, "random-1", total)
    item, claim = start_attempt(ledger, EvaluationWork(MODEL, "random-1", 1, 32, None, 1))
    ledger.do(c.CompleteWork(item=item, claim=claim, outcome=match(0, 0, 1)))
    assert models.rows[MODEL].matches["random-1"] == total
