"""What a run holds follows from its events, and a game counts once."""

from hypothesis import given
from hypothesis import strategies as st
from learn_support import (
    cpu_time_used,
    make_progress,
    match_played,
    sha,
    shard_added,
    training_finished,
)

from ringrift.learn.events import (
    PromotionDecided,
    ShardAdded,
    ShardLost,
    TrainingFailed,
    TrainingStarted,
)


def test_rows_are_new_until_a_fit_has_seen_them() -> None:
    run = make_progress(shard_added(0), shard_added(1), training_finished(1, seen_rows=500))
    assert (run.games, run.full_rows, run.new_rows) == (64, 1000, 500)


def test_a_lost_shard_counts_neither_as_new_nor_as_seen() -> None:
    events = [shard_added(n) for n in range(4)]
    run = make_progress(*events, training_finished(1, seen_rows=1250))
    run.apply(ShardLost(events[0].sha256, 0.0))
    assert (run.full_rows, run.seen_rows, run.lost_shards) == (1500, 750, 32)
    run.apply(ShardLost(events[2].sha256, 0.0))  # half of it was seen
    assert (run.full_rows, run.seen_rows, run.new_rows) == (1000, 500, 500)
    run.apply(ShardLost(events[3].sha256, 0.0))
    run.apply(ShardLost(events[3].sha256, 0.0))
    assert (run.full_rows, run.new_rows, run.games, run.lost_shards) == (500, 0, 32, 96)


def test_a_fit_that_has_begun_forgets_what_was_lost_and_all_of_it_if_nothing_is_left() -> None:
    events = [shard_added(n) for n in range(3)]
    run = make_progress(
        *events, training_finished(1, seen_rows=500), TrainingStarted(1500, 0.0), shard_added(3)
    )
    run.apply(ShardLost(events[0].sha256, 0.0))
    assert (run.seen_rows, run.training_rows) == (0, 1000)
    run.apply(ShardLost(events[1].sha256, 0.0))
    assert run.training_rows == 500
    run.apply(ShardLost(events[2].sha256, 0.0))
    assert run.training_rows is None
    run.apply(TrainingStarted(500, 0.0))
    run.apply(training_finished(2, seen_rows=500))
    assert run.training_rows is None
    run.apply(TrainingStarted(500, 0.0))
    run.apply(TrainingFailed("the loss is nan", 0.0))
    assert run.training_rows is None


@given(st.lists(st.tuples(st.integers(1, 3), st.integers(0, 6), st.integers(1, 9)), max_size=20))
def test_no_game_counts_twice_however_shards_are_cut(cuts: list[tuple[int, int, int]]) -> None:
    counted: set[tuple[int, int]] = set()
    run = make_progress()
    for n, (number, first, games) in enumerate(cuts):
        shard = ShardAdded(sha(n), 1, f"{number:032x}", first, games, 0, games, 0, None, 0.0)
        numbers = {(number, first + i) for i in range(games)}
        clashed = run.duplicate_shards
        run.apply(shard)
        if counted & numbers:
            assert run.duplicate_shards == clashed + 1
        else:
            counted |= numbers
    assert run.games == len(counted) == run.full_rows


def test_pieces_of_a_match_add_up_and_none_counts_twice() -> None:
    run = make_progress(
        training_finished(1),
        match_played(1, "random-1", [2, 2]),
        match_played(1, "random-1", [1, 0], first=2),
        match_played(1, "random-1", [0, 0], first=2),
    )
    assert run.candidate(sha(1)).pairings["random-1"].histogram == (1, 1, 2)


def test_a_promotion_makes_the_champion_and_a_rejection_does_not() -> None:
    def ruled(number: int, decision: str) -> PromotionDecided:
        return PromotionDecided(sha(number), decision, None, (), 0.0)  # pyright: ignore[reportArgumentType]

    run = make_progress(
        training_finished(1), ruled(1, "promoted"), training_finished(2), ruled(2, "rejected")
    )
    assert run.champion == sha(1)


def test_time_and_core_seconds_add_up() -> None:
    run = make_progress(
        cpu_time_used("selfplay", 10, 5.0),
        cpu_time_used("selfplay", 4, 9.0),
        cpu_time_used("training", 1),
    )
    assert run.core_s == {"selfplay": 14, "training": 1}
    assert run.at_s == 9.0
