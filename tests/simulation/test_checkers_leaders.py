"""What is said of votes and entries in a term: it must be so, and stay so."""

import pytest
from checker_support import VOTERS, Cluster, expect_violation

from ringrift.node.sim.checkers.raft import CommitAdvance


def test_a_node_votes_once_a_term() -> None:
    watch = Cluster().monitor
    watch.leaders.on_vote("a", 2, "b")
    watch.leaders.on_vote("a", 2, "b")
    watch.leaders.on_vote("c", 2, "c")
    watch.leaders.on_vote("a", 3, "a")
    with expect_violation("one vote a term", "a"):
        watch.leaders.on_vote("a", 2, "c")
    with expect_violation("one vote a term", "c"):
        watch.leaders.on_vote("c", 2, "b")


def test_a_leader_decides_by_an_entry_of_its_term() -> None:
    watch = Cluster().monitor
    watch.leaders.on_acknowledge("b", 3, 8, 8)
    watch.leaders.on_commit_advance(CommitAdvance("a", 3, 8, 3, VOTERS, 8))
    with expect_violation("a leader decides by its own term", "a"):
        watch.leaders.on_commit_advance(CommitAdvance("a", 3, 8, 2, VOTERS, 8))


@pytest.mark.parametrize(
    "decision",
    [
        CommitAdvance("a", 3, 8, 3, VOTERS, 7),
        CommitAdvance("a", 3, 8, 3, ("b", "c"), 8),
        CommitAdvance("a", 3, 9, 3, VOTERS, 9),
        CommitAdvance("a", 4, 8, 4, VOTERS, 8),
        CommitAdvance("a", 3, 8, 3, ("a", "b", "c", "d"), 8),
    ],
)
def test_a_majority_of_the_voters_decides(decision: CommitAdvance) -> None:
    watch = Cluster().monitor
    watch.leaders.on_acknowledge("b", 3, 8, 8)
    watch.leaders.on_acknowledge("b", 3, 5, 8)
    with expect_violation("a majority decides", "a"):
        watch.leaders.on_commit_advance(decision)


def test_a_node_acknowledges_what_it_has_durably() -> None:
    watch = Cluster().monitor
    watch.leaders.on_acknowledge("b", 2, 7, 7)
    watch.leaders.on_acknowledge("b", 2, 8, None)
    with expect_violation("a node acknowledges what it has durably", "b"):
        watch.leaders.on_acknowledge("b", 2, 8, 7)
