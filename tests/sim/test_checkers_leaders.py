"""The checker for votes, acknowledgements and commits."""

import pytest

from ringrift.sim.checkers.raft import CommitAdvance
from tests.support.sim.checkers import VOTERS, Cluster, expect_violation


def test_double_vote_is_detected() -> None:
    monitor = Cluster().monitor
    monitor.leaders.on_vote("a", 2, "b")
    monitor.leaders.on_vote("a", 2, "b")
    monitor.leaders.on_vote("c", 2, "c")
    monitor.leaders.on_vote("a", 3, "a")
    with expect_violation("at most one vote per term", "a"):
        monitor.leaders.on_vote("a", 2, "c")
    with expect_violation("at most one vote per term", "c"):
        monitor.leaders.on_vote("c", 2, "b")


def test_commit_from_older_term_is_detected() -> None:
    monitor = Cluster().monitor
    monitor.leaders.on_acknowledge("b", 3, 8, 8)
    monitor.leaders.on_commit_advance(CommitAdvance("a", 3, 8, 3, VOTERS, 8))
    with expect_violation("commits require a current-term entry", "a"):
        monitor.leaders.on_commit_advance(CommitAdvance("a", 3, 8, 2, VOTERS, 8))


@pytest.mark.parametrize(
    "advance",
    [
        CommitAdvance("a", 3, 8, 3, VOTERS, 7),
        CommitAdvance("a", 3, 8, 3, ("b", "c"), 8),
        CommitAdvance("a", 3, 9, 3, VOTERS, 9),
        CommitAdvance("a", 4, 8, 4, VOTERS, 8),
        CommitAdvance("a", 3, 8, 3, ("a", "b", "c", "d"), 8),
    ],
)
def test_commit_without_quorum_is_detected(advance: CommitAdvance) -> None:
    monitor = Cluster().monitor
    monitor.leaders.on_acknowledge("b", 3, 8, 8)
    monitor.leaders.on_acknowledge("b", 3, 5, 8)
    with expect_violation("commits require a quorum", "a"):
        monitor.leaders.on_commit_advance(advance)


def test_acknowledging_unsynced_entry_is_detected() -> None:
    monitor = Cluster().monitor
    monitor.leaders.on_acknowledge("b", 2, 7, 7)
    monitor.leaders.on_acknowledge("b", 2, 8, None)
    with expect_violation("acknowledged entries are durable", "b"):
        monitor.leaders.on_acknowledge("b", 2, 8, 7)
