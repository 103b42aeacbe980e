"""Model transfers in older state formats."""

from ringrift.cluster.pipeline.models.seeding import find_waiting_configs
from ringrift.cluster.state.formats import LEARNING_CONTROLS
from tests.cluster.pipeline.models.test_seeding import (
    LARGE,
    SETTINGS,
    new_cluster,
    planned_sources,
    promote,
    train,
)
from tests.support.cluster.state.cluster import (
    CONFIG,
    join_command,
)


def test_nothing_waits_while_a_node_is_too_old_for_transfers():
    ledger = new_cluster(LEARNING_CONTROLS - 1)
    promote(ledger, CONFIG, train(ledger, CONFIG))
    assert planned_sources(ledger) == find_waiting_configs(ledger.state, SETTINGS) == {}
    ledger.do(join_command("n", 2))
    assert planned_sources(ledger) == {}
    assert LARGE in find_waiting_configs(ledger.state, SETTINGS)
