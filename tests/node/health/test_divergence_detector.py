"""Copies are compared at equal entries: what most voters hold is right, whoever else is odd."""

from hypothesis import given
from hypothesis import strategies as st

from ringrift.node.health.divergence import (
    MAX_DIGESTS_PER_NODE,
    DivergenceDetector,
    DivergenceReport,
)

VOTERS = ("a", "b", "c")
NODES = (*VOTERS, "d", "e")


def findings(mine: dict[int, str], *told: tuple[str, int, str], me: str = "a") -> DivergenceReport:
    agreement = DivergenceDetector(me)
    for node, index, digest in told:
        agreement.record(node, 1, (index, digest))
    return agreement.compare(mine, NODES, VOTERS)


def test_nothing_is_known_before_another_tells_of_the_same_entry() -> None:
    assert findings({}) == DivergenceReport()
    assert findings({1000: "x"}) == DivergenceReport()
    assert findings({1000: "x"}, ("b", 2000, "y")) == DivergenceReport()


def test_equal_copies_are_counted_at_the_newest_entry_they_share() -> None:
    told = findings({1000: "x", 2000: "y"}, ("b", 1000, "x"), ("c", 2000, "y"), ("d", 2000, "y"))
    assert told == DivergenceReport(2000, 2)


def test_the_odd_one_is_named_by_all_and_by_itself() -> None:
    right = findings({1000: "x"}, ("b", 1000, "x"), ("c", 1000, "y"))
    itself = findings({1000: "y"}, ("a", 1000, "x"), ("b", 1000, "x"), me="c")
    assert right.diverged == itself.diverged == {"c": 1000}
    assert right.split is itself.split is None
    plain = findings({1000: "y"}, ("a", 1000, "x"), ("b", 1000, "x"), ("e", 1000, "y"), me="d")
    assert plain.diverged == {"d": 1000, "e": 1000}


def test_plain_nodes_make_no_majority() -> None:
    told = findings({1000: "x"}, ("d", 1000, "y"), ("e", 1000, "y"))
    assert told.diverged == {} and told.split == 1000
    assert findings({1000: "y"}, ("a", 1000, "x"), ("e", 1000, "y"), me="d").split == 1000


def test_half_of_the_voters_are_no_majority() -> None:
    """While voters change one by one, there is an even number of them."""
    agreement = DivergenceDetector("a")
    for node, digest in (("b", "x"), ("c", "y"), ("d", "y")):
        agreement.record(node, 1, (1000, digest))
    assert agreement.compare({1000: "x"}, NODES, ("a", "b", "c", "d")) == DivergenceReport(
        1000, 1, split=1000
    )


def test_a_new_life_has_a_new_copy_and_who_left_is_forgotten() -> None:
    agreement = DivergenceDetector("a")
    agreement.record("b", 1, (1000, "x"))
    agreement.record("c", 1, (1000, "y"))
    assert agreement.compare({1000: "x"}, NODES, VOTERS).diverged == {"c": 1000}
    agreement.record("c", 2, (2000, "z"))
    assert agreement.compare({1000: "x"}, NODES, VOTERS).diverged == {}
    agreement.record("c", 2, (1000, "y"))
    assert agreement.compare({1000: "x"}, NODES, VOTERS).diverged == {"c": 1000}
    assert agreement.compare({1000: "x"}, ("a", "b"), ("a", "b")).diverged == {}
    assert agreement.compare({1000: "x"}, NODES, VOTERS).diverged == {}


@given(st.data())
def test_equal_copies_never_make_anybody_odd(data: st.DataObject) -> None:
    """Whatever comes late, twice, or of entries that this node has not reached or has forgotten."""
    agreement = DivergenceDetector("a")
    indexes = st.integers(1, 20).map(lambda n: 1000 * n)
    for node, index in data.draw(st.lists(st.tuples(st.sampled_from(NODES), indexes))):
        agreement.record(node, 1, (index, f"{index:x}"))
    mine = {index: f"{index:x}" for index in data.draw(st.sets(indexes))}
    found = agreement.compare(mine, NODES, VOTERS)
    assert found.diverged == {} and found.split is None
    assert found.equal <= len(NODES) - 1


@given(st.integers(0, 10_000))
def test_what_a_node_says_takes_bounded_room(count: int) -> None:
    agreement = DivergenceDetector("a")
    for index in range(min(count, 50)):
        agreement.record("b", 1, (index, "x"))
    mine = dict.fromkeys(range(50), "x")
    known = [i for i in mine if agreement.compare({i: "y"}, NODES, VOTERS).split is not None]
    assert len(known) <= MAX_DIGESTS_PER_NODE
