"""A run ends with one training job."""

from ringrift.ops.learn.stopping import LastTraining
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
