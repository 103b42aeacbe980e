"""Computing a run's state from its events."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.ops.learn.legacy.events import PromotionDecided, ShardAdded, ShardLost
from tests.support.learn import (
    cpu_time_used,
    make_progress,
    match_played,
    sha,
    shard_added,
    training_finished,
)


def test_lost_shard_is_subtracted_from_the_trained_samples() -> None:
    events = [shard_added(n) for n in range(4)]
    run = make_progress(*events, training_finished(1, seen_rows=1250))
    run.apply(ShardLost(events[0].sha256, 0.0))
    assert (len(run.shards), run.seen_rows) == (3, 750)
    run.apply(ShardLost(events[2].sha256, 0.0))  # half of its samples were trained on
    assert (len(run.shards), run.seen_rows) == (2, 500)
    run.apply(ShardLost(events[3].sha256, 0.0))
    run.apply(ShardLost(events[3].sha256, 0.0))
    assert (len(run.shards), run.seen_rows) == (1, 500)


@pytest.mark.extended
@given(st.lists(st.tuples(st.integers(1, 3), st.integers(0, 6), st.integers(1, 9)), max_size=20))
def test_overlapping_shards_are_not_counted_twice(cuts: list[tuple[int, int, int]]) -> None:
    counted: set[tuple[int, int]] = set()
    run = make_progress()
    for n, (number, first, games) in enumerate(cuts):
        shard = ShardAdded(sha(n), 1, f"{number:032x}", first, games, 0, games, 0, None, 0.0)
        numbers = {(number, first + i) for i in range(games)}
        run.apply(shard)
        if not counted & numbers:
            counted |= numbers
    assert sum(shard.games for shard in run.shards.values()) == len(counted)


def test_match_parts_are_merged_without_duplicates() -> None:
    run = make_progress(
        training_finished(1),
        match_played(1, "random-1", [2, 2]),
        match_played(1, "random-1", [1, 0], first=2),
        match_played(1, "random-1", [0, 0], first=2),
    )
    assert run.candidate(sha(1)).pairings["random-1"].histogram == (1, 1, 2)


def test_only_promotion_changes_champion() -> None:
    def decision_event(number: int, decision: str) -> PromotionDecided:
        return PromotionDecided(sha(number), decision, None, (), 0.0)  # pyright: ignore[reportArgumentType]

    run = make_progress(
        training_finished(1),
        decision_event(1, "promoted"),
        training_finished(2),
        decision_event(2, "rejected"),
    )
    assert run.champion == sha(1)


def test_elapsed_and_cpu_time_accumulate() -> None:
    run = make_progress(
        cpu_time_used("selfplay", 10, 5.0),
        cpu_time_used("selfplay", 4, 9.0),
        cpu_time_used("training", 1),
    )
    assert run.core_s == 15
    assert run.at_s == 9.0
