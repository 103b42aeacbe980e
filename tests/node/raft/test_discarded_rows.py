"""Incremental freeing of a state that a snapshot replaced."""

from ringrift.cluster.state.audit import AuditLine
from ringrift.cluster.state.state import ClusterState
from ringrift.node.raft.replica import FREE_BATCH_ROWS, DiscardedRows

COUNT = 2 * FREE_BATCH_ROWS + 1


def count_batches(discarded: DiscardedRows) -> int:
    count = 0
    while discarded:
        discarded.free_batch()
        count += 1
    return count


def test_rows_are_freed_in_batches_without_modifying_the_state() -> None:
    state = ClusterState()
    for number in range(COUNT):
        state.audit.rows[number] = AuditLine(number, "n", "a", "b", False)
    assert count_batches(DiscardedRows(state)) == 3
    assert len(state.audit.rows) == COUNT
    assert count_batches(DiscardedRows(ClusterState())) == count_batches(DiscardedRows()) == 0
