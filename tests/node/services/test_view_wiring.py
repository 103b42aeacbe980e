"""The status reports the same wait for a test as the leader applies."""

from unittest.mock import Mock

import pytest

from ringrift.cluster.pipeline.evaluation.budget import TEST_DELAY_MS
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST
from ringrift.engine.config import CONFIGS
from ringrift.node.services import views
from tests.support.cluster.state.cluster import CONFIG, Ledger, sha, win_promotion
from tests.support.node.context import fake_context


@pytest.mark.parametrize(("unreachable", "delays"), [(set(), 3), ({"n"}, 12)])
def test_wait_for_a_test_counts_only_reachable_slots(monkeypatch, unreachable, delays):
    ledger = Ledger.bootstrap(NEWEST)  # Node "n" has four slots.
    for config in CONFIGS:
        ledger.do(c.SetConfigMode(config=config.name, mode="active", by="n"))
    win_promotion(ledger, ledger.publish(10))
    ledger.publish(11)
    [test] = ledger.state.work.finished("evaluation", CONFIG)
    node = Mock(**vars(fake_context()), services=(), dead_nodes=lambda: unreachable)
    node.clock = Mock(now=lambda: 0.0, wall_ms=lambda: test.ended_at_ms)
    node.replica.state = ledger.state
    monkeypatch.setattr(views, "ViewCache", Mock())
    monkeypatch.setattr(views, "ShareAllocator", Mock())

    views.ViewService(node, Mock())
    observe = views.ViewCache.call_args.kwargs["observe"]

    observations = [observe() for _ in CONFIGS]  # Each checks one configuration.
    assert observations[-1].over_budget == {sha(11): test.ended_at_ms + delays * TEST_DELAY_MS}
