"""Queue allowances in older state formats."""

from ringrift.node.pipeline.selfplay.containment import (
    compute_queue_allowances,
)
from ringrift.node.state.formats import LOOKAHEAD_MODELS
from tests.node.pipeline.selfplay.test_queue_allowances import fail_items
from tests.support.node.state.cluster import CONFIG, Ledger


def test_earlier_state_format_has_no_limits() -> None:
    ledger = Ledger.bootstrap(LOOKAHEAD_MODELS)
    fail_items(ledger, 3)
    assert compute_queue_allowances(ledger.state, [CONFIG], 8, {}) == {}
