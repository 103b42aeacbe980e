"""What is said of votes and entries in a term: it must be so, and stay so."""

import pytest
from checker_support import VOTERS, Cluster, caught

from ringrift.node.sim.checkers.raft import Decision


def test_a_node_votes_once_a_term() -> None:
    watch = Cluster().watch
    watch.leaders.voted("a", 2, "b")
    watch.leaders.voted("a", 2, "b")
    watch.leaders.voted("c", 2, "c")
    watch.leaders.voted("a", 3, "a")
    with caught("one vote a term", "a"):
        watch.leaders.voted("a", 2, "c")
    with caught("one vote a term", "c"):
        watch.leaders.voted("c", 2, "b")


def test_a_leader_decides_by_an_entry_of_its_term() -> None:
    watch = Cluster().watch
    watch.leaders.acknowledges("b", 3, 8, 8)
    watch.leaders.decides(Decision("a", 3, 8, 3, VOTERS, 8))
    with caught("a leader decides by its own term", "a"):
        watch.leaders.decides(Decision("a", 3, 8, 2, VOTERS, 8))


@pytest.mark.parametrize(
    "decision",
    [
        Decision("a", 3, 8, 3, VOTERS, 7),
        Decision("a", 3, 8, 3, ("b", "c"), 8),
        Decision("a", 3, 9, 3, VOTERS, 9),
        Decision("a", 4, 8, 4, VOTERS, 8),
        Decision("a", 3, 8, 3, ("a", "b", "c", "d"), 8),
    ],
)
def test_a_majority_of_the_voters_decides(decision: Decision) -> None:
    watch = Cluster().watch
    watch.leaders.acknowledges("b", 3, 8, 8)
    watch.leaders.acknowledges("b", 3, 5, 8)
    with caught("a majority decides", "a"):
        watch.leaders.decides(decision)


def test_a_node_acknowledges_what_it_has_durably() -> None:
    watch = Cluster().watch
    watch.leaders.acknowledges("b", 2, 7, 7)
    watch.leaders.acknowledges("b", 2, 8, None)
    with caught("a node acknowledges what it has durably", "b"):
        watch.leaders.acknowledges("b", 2, 8, 7)
