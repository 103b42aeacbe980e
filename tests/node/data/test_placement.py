"""The limits at which files are deleted, and the counts that warn of too few replicas."""

import pytest

from ringrift.cluster.state.files import NeededFile
from ringrift.node.data.placement import (
    MAX_HOLDERS,
    MIN_RETENTION_S,
    ReplicaPlacement,
    ReplicaScan,
    RetentionPolicy,
    StoredFile,
    select_for_deletion,
)
from tests.support.cluster.state.cluster import ledger_with_nodes, sha


def scan(*holders: str, local=frozenset()) -> ReplicaScan:
    """Scan one file for each string of holders, on node n. Node x is unreachable."""
    state = ledger_with_nodes(*"abx").state
    result = ReplicaScan(state, "n", local, {"x"}, ReplicaPlacement.from_state(state, {"x"}))
    result.add_files(NeededFile(nodes, "shard", tuple(nodes)) for nodes in holders)
    return result


@pytest.mark.parametrize(
    ("spare_bytes", "age_s", "deleted"),
    [(20, MIN_RETENTION_S, []), (19, MIN_RETENTION_S, ["old"]), (0, MIN_RETENTION_S - 1, [])],
)
def test_spare_file_is_deleted_only_if_it_is_old_and_over_the_limit(spare_bytes, age_s, deleted):
    files = [StoredFile("old", 10, 0), StoredFile("new", 10, 5)]
    assert select_for_deletion(files, RetentionPolicy(set(), set(), spare_bytes), age_s) == deleted


def test_scan_counts_the_files_at_risk():
    result = scan("ab", "x", "x", "ax", "ab")
    assert (result.under_replicated, result.unavailable) == ({"shard": 3}, {"shard": 2})
    assert (result.fewest_replicas, scan("abn", "ab").fewest_replicas) == (0, 2)


@pytest.mark.parametrize(("present", "is_reported"), [("a", True), ("ab", False)])
def test_departed_holders_do_not_crowd_out_a_required_replica(present, is_reported):
    holders = (present + "123456789")[:MAX_HOLDERS]
    assert bool(scan(holders, local={holders}).has) == is_reported


def test_replicas_are_spread_over_all_eligible_nodes():
    placement = ReplicaPlacement.from_state(ledger_with_nodes(*"abc").state, set())
    targets = {node for number in range(50) for node in placement.choose_targets(sha(number), "n")}
    assert targets == set("abc")
