"""Replica tracking in older state formats."""

from tests.support.cluster.state.cluster import (
    Ledger,
)


def test_every_holder_counts_as_reachable() -> None:
    assert Ledger.bootstrap(1).state.has_reachable_holder(("m",), {"m"})
