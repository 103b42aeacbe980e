"""State digests are compared at the same log index, and a majority of voters is authoritative."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.node.health.divergence import (
    MAX_DIGESTS_PER_NODE,
    DivergenceDetector,
    DivergenceReport,
)

VOTERS = ("a", "b", "c")
NODES = (*VOTERS, "d", "e")


def compare_digests(
    local: dict[int, str], *received: tuple[str, int, str], me: str = "a"
) -> DivergenceReport:
    detector = DivergenceDetector(me)
    for node, index, digest in received:
        detector.record(node, 1, (index, digest))
    return detector.compare(local, NODES, VOTERS)


def test_report_is_empty_without_a_common_index() -> None:
    assert compare_digests({}) == DivergenceReport()
    assert compare_digests({1000: "x"}) == DivergenceReport()
    assert compare_digests({1000: "x"}, ("b", 2000, "y")) == DivergenceReport()


def test_matching_nodes_are_counted_at_the_latest_common_index() -> None:
    report = compare_digests(
        {1000: "x", 2000: "y"}, ("b", 1000, "x"), ("c", 2000, "y"), ("d", 2000, "y")
    )
    assert report == DivergenceReport(2000, 2)


def test_diverged_node_is_detected_by_peers_and_itself() -> None:
    right = compare_digests({1000: "x"}, ("b", 1000, "x"), ("c", 1000, "y"))
    itself = compare_digests({1000: "y"}, ("a", 1000, "x"), ("b", 1000, "x"), me="c")
    assert right.diverged == itself.diverged == {"c": 1000}
    assert right.split is itself.split is None
    non_voter = compare_digests(
        {1000: "y"}, ("a", 1000, "x"), ("b", 1000, "x"), ("e", 1000, "y"), me="d"
    )
    assert non_voter.diverged == {"d": 1000, "e": 1000}


def test_non_voters_do_not_count_toward_a_majority() -> None:
    report = compare_digests({1000: "x"}, ("d", 1000, "y"), ("e", 1000, "y"))
    assert report.diverged == {} and report.split == 1000
    assert compare_digests({1000: "y"}, ("a", 1000, "x"), ("e", 1000, "y"), me="d").split == 1000


def test_half_of_the_voters_is_not_a_majority() -> None:
    """The number of voters can be even during a membership change."""
    detector = DivergenceDetector("a")
    for node, digest in (("b", "x"), ("c", "y"), ("d", "y")):
        detector.record(node, 1, (1000, digest))
    assert detector.compare({1000: "x"}, NODES, ("a", "b", "c", "d")) == DivergenceReport(
        1000, 1, split=1000
    )


def test_digests_are_dropped_after_a_reboot_or_departure() -> None:
    detector = DivergenceDetector("a")
    detector.record("b", 1, (1000, "x"))
    detector.record("c", 1, (1000, "y"))
    assert detector.compare({1000: "x"}, NODES, VOTERS).diverged == {"c": 1000}
    detector.record("c", 2, (2000, "z"))
    assert detector.compare({1000: "x"}, NODES, VOTERS).diverged == {}
    detector.record("c", 2, (1000, "y"))
    assert detector.compare({1000: "x"}, NODES, VOTERS).diverged == {"c": 1000}
    assert detector.compare({1000: "x"}, ("a", "b"), ("a", "b")).diverged == {}
    assert detector.compare({1000: "x"}, NODES, VOTERS).diverged == {}


@pytest.mark.extended
@given(st.data())
def test_identical_replicas_never_diverge(data: st.DataObject) -> None:
    """Digests may be late, duplicated, or for indexes that this node does not have."""
    detector = DivergenceDetector("a")
    indexes = st.integers(1, 20).map(lambda n: 1000 * n)
    for node, index in data.draw(st.lists(st.tuples(st.sampled_from(NODES), indexes))):
        detector.record(node, 1, (index, f"{index:x}"))
    local = {index: f"{index:x}" for index in data.draw(st.sets(indexes))}
    found = detector.compare(local, NODES, VOTERS)
    assert found.diverged == {} and found.split is None
    assert found.equal <= len(NODES) - 1


@given(st.integers(0, 10_000))
def test_digest_history_is_bounded(count: int) -> None:
    detector = DivergenceDetector("a")
    for index in range(min(count, 50)):
        detector.record("b", 1, (index, "x"))
    local = dict.fromkeys(range(50), "x")
    known = [i for i in local if detector.compare({i: "y"}, NODES, VOTERS).split is not None]
    assert len(known) <= MAX_DIGESTS_PER_NODE
