"""Rollbacks in older state formats."""

from ringrift.node.state.formats import SAFE_OPERATIONS
from tests.node.api.test_rollback import ROLLBACK, lineage, promote
from tests.support.node.api.operator_actions import perform
from tests.support.node.state.cluster import (
    CONFIG,
    Ledger,
)


def test_rollback_in_a_partly_upgraded_cluster_warns():
    ledger = Ledger.bootstrap(SAFE_OPERATIONS - 1)
    first, second = lineage(ledger, 2)
    promote(ledger, first, second)
    assert "Warning" in perform(ledger, ROLLBACK).text
    assert ledger.state.configs.rows[CONFIG].champion == first
