"""A run ends with one training job."""

from ringrift.ops.learn.directory import Limits, RunRecord
from ringrift.ops.learn.stopping import LastTraining, is_budget_used
from tests.support.cluster.pipeline.tracks import Cluster
from tests.support.cluster.state.cluster import CONFIG


def test_job_that_is_queued_after_the_last_one_is_not_awaited() -> None:
    cluster = Cluster()
    cluster.do(cluster.plan()[""])
    last = LastTraining(CONFIG)
    assert last.plan(cluster.state, cluster.settings) == []
    assert not last.poll(cluster.state)

    # While training is behind self-play, the next job is queued before the next poll.
    cluster.complete(next(iter(cluster.state.work.live(CONFIG, "training"))).id)
    cluster.do(cluster.plan()[""])
    assert last.poll(cluster.state)


def test_untrained_games_get_a_last_job() -> None:
    cluster = Cluster()
    cluster.play()
    last = LastTraining(CONFIG)
    (job,) = last.plan(cluster.state, cluster.settings)
    item = cluster.do(job).item
    assert not last.poll(cluster.state)

    cluster.complete(item)
    cluster.play()
    assert last.plan(cluster.state, cluster.settings) == []
    assert last.poll(cluster.state)


def test_cpu_budget_reserves_the_last_job_unless_one_is_already_open() -> None:
    cluster = Cluster()
    job = cluster.plan()[""]
    last = next(cluster.state.models.newest_first(CONFIG)).training
    reserve_s = 1_000 * cluster.settings.max_reuse * last.seconds / last.rows_drawn
    record = RunRecord(CONFIG, 0, elapsed_s=1e9, cpu_s=100)

    def is_used(remaining_s: float) -> bool:
        limits = Limits(cpu_s=record.cpu_s + remaining_s)
        return is_budget_used(cluster.state, record, limits, cluster.settings)

    assert is_used(0.9 * reserve_s) and not is_used(1.1 * reserve_s)
    cluster.do(job)
    assert is_used(0) and not is_used(0.1 * reserve_s)
