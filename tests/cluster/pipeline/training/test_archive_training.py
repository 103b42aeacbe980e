"""Archive shards are trained on in parts, and never displace or retire self-play games."""

from functools import partial

import pytest
from msgspec.structs import replace

from ringrift.cluster.pipeline.cluster.deadlines import recent_shard_times_ms
from ringrift.cluster.pipeline.selfplay.allocation import ShareAllocator
from ringrift.cluster.pipeline.training.archive import PART_SIZE_FACTOR, is_archive
from ringrift.cluster.pipeline.training.retirement import retire
from ringrift.cluster.pipeline.training.training_jobs import (
    compute_required_new_samples,
    schedule_training,
)
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.results import Refused
from ringrift.cluster.state.work import MAX_TRAINING_SHARDS, TrainingWork
from ringrift.settings.schema import PipelineSettings
from ringrift.train.data.archive.batches import MAX_SHARD_GAMES
from ringrift.wire.archive import ARCHIVE_RUN_SUFFIX
from tests.support.cluster.state.cluster import (
    CONFIG,
    Ledger,
    join_command,
    sha,
    shard,
    training_outcome_for,
)

SETTINGS = PipelineSettings()
SHARD_SAMPLES = 80 * MAX_SHARD_GAMES
PART_SAMPLES = PART_SIZE_FACTOR * SETTINGS.window_start_samples


@pytest.fixture
def ledger() -> Ledger:
    return Ledger.bootstrap()


def import_archive(ledger, games, *, first=100_000, policy=True) -> set[str]:
    numbers = range(first, first + games // MAX_SHARD_GAMES)
    for number in numbers:
        facts = replace(
            shard(number, games=MAX_SHARD_GAMES),
            run_id=f"{number:016x}{ARCHIVE_RUN_SUFFIX}",
            decisions=SHARD_SAMPLES,
            full_rows=SHARD_SAMPLES if policy else 0,
        )
        result = ledger.do(c.ImportGames(shard=facts, written_ms=0, source="old", by="n"))
        assert not isinstance(result, Refused), result
    return set(map(sha, numbers))


def move_to_new_node(ledger, hashes, node) -> None:
    ledger.do(join_command(node))
    ledger.do(c.ReportFiles(node=node, has=tuple(hashes)))
    ledger.do(c.ReportFiles(node="n", lacks=tuple(hashes)))
    assert {ledger.state.shards.rows[sha256].holders for sha256 in hashes} == {(node,)}


def play(ledger, numbers) -> None:
    for number in numbers:
        ledger.register(number, games=128)


def plan(ledger, unreachable=frozenset()) -> TrainingWork | None:
    planned = schedule_training(ledger.state, SETTINGS, unreachable)
    return next((work.payload for work in planned), None)


def train_until_idle(ledger, unreachable=frozenset()) -> list[TrainingWork]:
    jobs = []
    while job := plan(ledger, unreachable):
        jobs.append(job)
        item = ledger.add(job)
        outcome = training_outcome_for(job, sha(900_000 + item))
        ledger.do(c.CompleteWork(item=item, claim=ledger.claim().claim, outcome=outcome))
        assert len(jobs) < 100
    ledger.state.check()
    return jobs


def test_large_archive_is_trained_on_once_in_bounded_parts(ledger):
    archive = import_archive(ledger, 100_000)
    jobs = train_until_idle(ledger)
    assert [sha256 for job in jobs for sha256 in job.shards] == sorted(archive)
    assert {(job.new_rows, job.window_rows) for job in jobs} == {(PART_SAMPLES, PART_SAMPLES)}


def test_archive_does_not_displace_selfplay_games(ledger):
    play(ledger, range(1, 201))
    (before,) = train_until_idle(ledger)
    assert len(before.shards) < 200
    import_archive(ledger, 10_000)
    jobs = train_until_idle(ledger)
    assert len(jobs) == 4
    for job in jobs:
        assert job.shards[-len(before.shards) :] == before.shards
        facts = [ledger.state.shards.rows[sha256].facts for sha256 in job.shards]
        assert job.window_rows == sum(each.full_rows for each in facts)


def test_archive_only_fills_up_a_small_window_after_it_was_trained_on(ledger):
    archive = import_archive(ledger, 5_000)
    train_until_idle(ledger)
    play(ledger, range(1, 4))
    (early,) = train_until_idle(ledger)
    assert (len(archive.intersection(early.shards)), early.new_rows) == (1, 3 * 640)
    play(ledger, range(4, 60))
    (late,) = train_until_idle(ledger)
    assert archive.isdisjoint(late.shards)


def test_failed_part_is_not_retried_forever(ledger):
    import_archive(ledger, 5_000)
    windows = []
    while job := plan(ledger):
        windows.append(set(job.shards))
        ledger.do(c.CancelWork(item=ledger.add(job), by="n"))
        assert len(windows) <= 2
    assert windows[0].isdisjoint(windows[1])


def test_games_without_policy_targets_wait_for_selfplay(ledger):
    archive = import_archive(ledger, 100_000, policy=False)
    assert plan(ledger) is None
    play(ledger, range(1, 4))
    (job,) = train_until_idle(ledger)
    assert len(archive.intersection(job.shards)) == PART_SAMPLES // SHARD_SAMPLES


@pytest.mark.extended
def test_selfplay_has_priority_under_the_shard_limit_of_a_job(ledger):
    for number in range(1, MAX_TRAINING_SHARDS - 1):
        ledger.register(number, games=1)
    import_archive(ledger, 1_000)
    jobs = train_until_idle(ledger)
    assert [len(job.shards) for job in jobs] == [MAX_TRAINING_SHARDS] * 2


def test_retirement_and_allocation_ignore_the_archive(ledger):
    def observe(ledger):
        for hour in (0, 0, 30, 30):
            ledger.clock_offset_ms = hour * 3_600_000
            for command in retire(ledger.state, SETTINGS, 0, ledger.clock_offset_ms):
                ledger.do(command)
        state = ledger.state
        factors = ShareAllocator().compute(state, SETTINGS, None, 0).views[CONFIG].factors
        return (
            {sha256 for sha256, row in state.shards.rows.items() if not is_archive(row)},
            compute_required_new_samples(state, CONFIG, SETTINGS),
            recent_shard_times_ms(state, CONFIG),
            factors["few games"],
        )

    control = Ledger.bootstrap()
    for each in (ledger, control):
        for number in range(1, 101):
            facts = replace(shard(number, games=32), decisions=2_000, full_rows=900)
            each.do(c.RegisterShard(item=1, claim=1, shard=facts))
    archive = import_archive(ledger, 100_000)
    assert observe(ledger) == observe(control)
    assert len(control.state.shards.rows) < 100
    assert archive <= ledger.state.shards.rows.keys()


def test_selfplay_index_follows_every_change(ledger):
    play(ledger, range(1, 5))
    archive = sorted(import_archive(ledger, 1_000))
    shards = ledger.state.shards

    def check():
        rows = list(shards.newest_first(CONFIG))
        expected = shards.totals_for(CONFIG)
        for row in filter(is_archive, rows):
            expected = expected.plus(row.facts, -1)
        assert shards.selfplay_totals_for(CONFIG) == expected
        selfplay = [row for row in rows if not is_archive(row)]
        assert list(shards.newest_first(CONFIG, archive=False)) == selfplay

    for first, second in ((sha(2), sha(1)), archive[:2]):
        for change in (partial(shards.drop, at_ms=1), shards.undrop) * 2:
            change(shards.rows[first])
            check()
        shards.drop(shards.rows[first], 1)
        shards.purge(shards.rows[first])
        shards.forget(second)
        check()
    shards.retire(10_000, CONFIG, [sha(3), archive[2]], 1)
    check()


def test_unreachable_archive_is_deferred_while_selfplay_training_continues(ledger):
    archive = import_archive(ledger, 5_000)
    move_to_new_node(ledger, archive, "far")
    assert train_until_idle(ledger, {"far"}) == []
    for first in (1, 11):
        play(ledger, range(first, first + 10))
        (job,) = train_until_idle(ledger, {"far"})
        assert archive.isdisjoint(job.shards) and job.new_rows == 10 * 640
    assert archive <= {sha256 for job in train_until_idle(ledger) for sha256 in job.shards}


def test_lost_archive_shards_are_skipped(ledger):
    move_to_new_node(ledger, import_archive(ledger, 1_000), "far")
    kept = import_archive(ledger, 1_000, first=200_000)
    ledger.do(c.RevokeMember(member="far", by="n"))
    assert [set(job.shards) for job in train_until_idle(ledger)] == [kept]
