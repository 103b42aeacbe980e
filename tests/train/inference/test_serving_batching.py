"""The inference server's batching policy."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.train.inference.serving.batching import (
    BatchingPolicy,
    BatchPlan,
    PendingRequest,
    next_batch,
)

POLICY = BatchingPolicy(max_rows=100, max_wait_s=1.0)


def pending(*requests: tuple[str, int, float]) -> list[PendingRequest]:
    return [PendingRequest(*each) for each in requests]


@pytest.mark.parametrize(
    ("waiting", "searching", "plan"),
    [
        (pending(), {"a": 3}, BatchPlan()),
        (pending(("a", 10, 9.5)), {"a": 1}, BatchPlan(wait_s=0.5)),  # more may arrive
        (pending(("a", 10, 9.5)), {"a": 0}, BatchPlan((0,))),  # no more can arrive
        (pending(("a", 10, 9.0)), {"a": 1}, BatchPlan((0,))),  # deadline reached
        (pending(("a", 60, 9.5), ("a", 40, 9.9)), {"a": 1}, BatchPlan((0, 1))),  # full
        (
            pending(("a", 60, 9.5), ("a", 41, 9.9)),
            {"a": 1},
            BatchPlan((0,)),
        ),  # full without the second
        (pending(("a", 300, 10.0)), {"a": 1}, BatchPlan((0,))),  # larger than any batch
        (pending(("a", 10, 9.5), ("b", 10, 9.6), ("a", 10, 9.7)), {"b": 1}, BatchPlan((0, 2))),
        (pending(("a", 10, 9.5), ("b", 10, 9.6)), {"a": 1}, BatchPlan((1,))),
        (pending(("a", 10, 9.5), ("b", 10, 9.25)), {"a": 1, "b": 1}, BatchPlan(wait_s=0.25)),
    ],
)
def test_batch_runs_when_full_overdue_or_unable_to_grow(
    waiting, searching, plan: BatchPlan
) -> None:
    assert next_batch(waiting, searching, 10.0, POLICY) == plan


@pytest.mark.extended
@given(st.lists(st.tuples(st.sampled_from("abc"), st.integers(1, 150)), max_size=30))
def test_requests_run_oldest_first_in_single_model_batches(requests: list[tuple[str, int]]) -> None:
    left = [PendingRequest(network, rows, float(i)) for i, (network, rows) in enumerate(requests)]
    while left:
        batch = next_batch(left, {"a": 5, "b": 5, "c": 5}, 100.0, POLICY).batch
        taken = [left[i] for i in batch]
        assert left[0] in taken and len({each.network for each in taken}) == 1
        assert len(taken) == 1 or sum(each.rows for each in taken) <= POLICY.max_rows
        left = [each for i, each in enumerate(left) if i not in batch]


@pytest.mark.parametrize(("selfplay_since", "first"), [(9.5, (1,)), (8.5, (0,))])
def test_match_overtakes_selfplay_unless_that_has_waited_long(selfplay_since, first):
    waiting = [PendingRequest("a", 100, selfplay_since), PendingRequest("b", 5, 10.0, True)]
    assert next_batch(waiting, {"a": 9, "b": 1}, 10.0, POLICY) == BatchPlan(first)


@pytest.mark.parametrize(("row_s", "requests"), [(None, 5), (0.0005, 2), (1.0, 1)])
def test_batches_are_short_while_a_match_may_arrive(row_s, requests):
    waiting = pending(*[("a", 10, 0.0)] * 5)
    plan = next_batch(waiting, {}, 10.0, POLICY, row_s and {"a": row_s})
    assert len(plan.batch) == requests
