"""When the evaluator process judges what waits, and what of it together."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.train.inference.serving.batching import (
    BatchingPolicy,
    BatchPlan,
    PendingRequest,
    next_batch,
)

RULE = BatchingPolicy(most_rows=100, patience_s=1.0)


def waits(*asked: tuple[str, int, float]) -> list[PendingRequest]:
    return [PendingRequest(*each) for each in asked]


@pytest.mark.parametrize(
    ("waiting", "searching", "plan"),
    [
        (waits(), {"a": 3}, BatchPlan()),
        (waits(("a", 10, 9.5)), {"a": 1}, BatchPlan(wait_s=0.5)),  # somebody may join it
        (waits(("a", 10, 9.5)), {"a": 0}, BatchPlan((0,))),  # nobody can
        (waits(("a", 10, 9.0)), {"a": 1}, BatchPlan((0,))),  # it has waited long enough
        (waits(("a", 60, 9.5), ("a", 40, 9.9)), {"a": 1}, BatchPlan((0, 1))),  # full
        (
            waits(("a", 60, 9.5), ("a", 41, 9.9)),
            {"a": 1},
            BatchPlan((0,)),
        ),  # full without the second
        (waits(("a", 300, 10.0)), {"a": 1}, BatchPlan((0,))),  # larger than any batch
        (waits(("a", 10, 9.5), ("b", 10, 9.6), ("a", 10, 9.7)), {"b": 1}, BatchPlan((0, 2))),
        (waits(("a", 10, 9.5), ("b", 10, 9.6)), {"a": 1}, BatchPlan((1,))),
        (waits(("a", 10, 9.5), ("b", 10, 9.25)), {"a": 1, "b": 1}, BatchPlan(wait_s=0.25)),
    ],
)
def test_a_batch_leaves_when_it_is_full_or_waits_in_vain(
    waiting, searching, plan: BatchPlan
) -> None:
    assert next_batch(waiting, searching, 10.0, RULE) == plan


@given(st.lists(st.tuples(st.sampled_from("abc"), st.integers(1, 150)), max_size=30))
def test_all_are_judged_in_turn_in_batches_of_one_network(asked: list[tuple[str, int]]) -> None:
    left = [PendingRequest(network, rows, float(i)) for i, (network, rows) in enumerate(asked)]
    while left:
        batch = next_batch(left, {"a": 5, "b": 5, "c": 5}, 100.0, RULE).batch
        taken = [left[i] for i in batch]
        assert left[0] in taken and len({each.network for each in taken}) == 1
        assert len(taken) == 1 or sum(each.rows for each in taken) <= RULE.most_rows
        left = [each for i, each in enumerate(left) if i not in batch]
