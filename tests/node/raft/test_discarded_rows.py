"""A replaced state goes in turns, and whoever looks at it still finds it whole."""

from ringrift.node.raft.replica import FREE_BATCH_ROWS, DiscardedRows
from ringrift.node.state.charter import AuditLine
from ringrift.node.state.state import ClusterState

COUNT = 2 * FREE_BATCH_ROWS + 1


def turns(remains: DiscardedRows) -> int:
    count = 0
    while remains:
        remains.free_batch()
        count += 1
    return count


def test_rows_go_in_turns_and_stay_with_whoever_looks_at_them() -> None:
    state = ClusterState()
    for number in range(COUNT):
        state.audit.rows[number] = AuditLine(number, "n", "a", "b", False)
    assert turns(DiscardedRows(state)) == 3
    assert len(state.audit.rows) == COUNT
    assert turns(DiscardedRows(ClusterState())) == turns(DiscardedRows()) == 0
