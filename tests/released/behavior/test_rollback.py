"""Rollbacks in older state formats."""

from ringrift.cluster.state.formats import SAFE_OPERATIONS
from tests.node.api.test_rollback import ROLLBACK, lineage, promote
from tests.support.cluster.state.cluster import (
    CONFIG,
    Ledger,
)
from tests.support.node.api.operator_actions import perform


def test_rollback_in_a_partly_upgraded_cluster_warns():
    ledger = Ledger.bootstrap(SAFE_OPERATIONS - 1)
    first, second = lineage(ledger, 2)
    promote(ledger, first, second)
    assert "Warning" in perform(ledger, ROLLBACK).text
    assert ledger.state.configs.rows[CONFIG].champion == first
