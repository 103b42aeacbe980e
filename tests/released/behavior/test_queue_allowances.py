"""Queue allowances in older state formats."""

from ringrift.cluster.pipeline.selfplay.containment import (
    compute_queue_allowances,
)
from ringrift.cluster.state.formats import LOOKAHEAD_MODELS
from tests.cluster.pipeline.selfplay.test_queue_allowances import fail_items
from tests.support.cluster.state.cluster import CONFIG, Ledger


def test_earlier_state_format_has_no_limits() -> None:
    ledger = Ledger.bootstrap(LOOKAHEAD_MODELS)
    fail_items(ledger, 3)
    assert compute_queue_allowances(ledger.state, [CONFIG], 8, {}) == {}
