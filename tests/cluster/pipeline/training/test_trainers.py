"""Each configuration's training stays on one fast node."""

from collections import Counter

import pytest
from msgspec.structs import replace

from ringrift.cluster.pipeline.training.trainers import choose_trainer, count_required_slots
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.work import TransferWork
from ringrift.engine.config import CONFIGS
from tests.support.cluster.pipeline.tracks import Cluster
from tests.support.cluster.state.cluster import CONFIG


def make_fleet(**gflops):
    cluster = Cluster()
    for node, speed in gflops.items():
        cluster.join(node, "GPU", slots=16, gpu_gflops=speed, gpu_memory_bytes=24 << 30)
    return cluster


def test_single_node_gets_no_target():
    assert Cluster().plan()[""].target is None


def test_both_tracks_stay_on_one_fast_node_until_it_leaves():
    cluster = make_fleet(a=100_000, b=90_000, slow=30_000)
    cluster.train()
    makers = set()
    for _ in range(3):
        makers |= {cluster.state.models.rows[it].maker for it in cluster.train().values()}
    (trainer,) = makers
    assert trainer in ("a", "b")
    assert {cluster.plan(frozenset({trainer}))["gpu"].target} == {"a", "b"} - {trainer}
    assert cluster.plan(frozenset({"a", "b"}))["gpu"].target in (None, "slow")


def test_one_node_trains_both_tracks_concurrently_with_few_slots_for_the_small_one():
    cluster = make_fleet(gpu=100_000)
    cluster.train()
    jobs = {track: cluster.do(job).item for track, job in cluster.plan().items()}
    assert set(cluster.ledger.claim(slots=2, node="gpu").items) == set(jobs.values())
    items = cluster.state.work.rows
    assert [count_required_slots(items[jobs[track]], 64) for track in ("", "gpu")] == [1, 16]


def start_selfplay(cluster, jobs):
    for _ in range(jobs):
        cluster.ledger.add()
        assert cluster.ledger.claim(node="large").items


@pytest.mark.parametrize(
    ("slots", "playing", "settings", "threads"),
    [
        (16, 1, {}, 1),
        (16, 3, {}, 2),
        (16, 10, {}, 6),
        (16, 4, {"deep_search_samples": 1}, 1),
        (16, 5, {"deep_search_samples": 1}, 2),
        (16, 16, {"deep_search_samples": 1}, 4),
        (64, 64, {}, 8),
        (16, 16, {"scale_with_throughput": False}, 1),
        (16, 16, {"network": "tiny"}, 1),
    ],
)
def test_small_model_trains_on_the_threads_that_its_games_need(slots, playing, settings, threads):
    cluster = Cluster(**settings)
    cluster.join("large", slots=slots, cores=slots, core_gflops=100)
    start_selfplay(cluster, playing)
    job = cluster.plan()[""]
    assert job.payload.batch_size == 64 + 64 * threads
    assert job.payload.learning_rate == pytest.approx(3e-3 * (job.payload.batch_size / 128) ** 0.5)
    item = cluster.state.work.rows[cluster.do(job).item]
    assert [count_required_slots(item, it) for it in (slots, 4)] == [threads, min(threads, 2)]


def test_threads_are_limited_by_the_largest_node_that_can_train_and_the_job_goes_there():
    cluster = Cluster()
    cluster.join("large", slots=64, cores=64, kinds=("selfplay",))
    cluster.join("medium", slots=12, cores=12, core_gflops=100)
    start_selfplay(cluster, 64)
    job = cluster.plan()[""]
    assert (job.payload.batch_size, job.target) == (448, "medium")
    assert cluster.plan(frozenset({"medium"}))[""].payload.batch_size < 448


def test_configurations_spread_over_the_fast_nodes():
    cluster = make_fleet(a=100_000, b=100_000, c=100_000, d=100_000, slow=30_000)
    template = cluster.plan()["gpu"]
    work = TransferWork(cluster.row.champion, CONFIG, "n")
    targets = Counter()
    for config in (it.name for it in CONFIGS if it.name != CONFIG):
        cluster.do(c.SetConfigMode(config=config, mode="active", by="n"))
        job = replace(template, config=config, payload=work)
        target = choose_trainer(cluster.state, job, frozenset())
        cluster.do(replace(job, target=target))
        targets[target] += 1
    assert "slow" not in targets
    assert sorted(targets.values()) == [2, 3, 3, 3]


def test_small_model_leaves_a_gpu_host_that_has_no_room():
    cluster = Cluster()
    cluster.join("gpu", "GPU", slots=2, gpu_gflops=100_000, gpu_memory_bytes=24 << 30)
    cluster.train()
    assert cluster.plan()[""].target == "n"


def test_failing_trainer_is_replaced(monkeypatch):
    cluster = make_fleet(a=100_000, b=100_000, c=100_000)
    trainer = cluster.state.models.rows[cluster.train()["gpu"]].maker
    failing = {trainer: ["training"]}
    monkeypatch.setattr(cluster.state.failures, "list_failing", lambda node: failing.get(node, []))
    assert trainer not in {job.target for job in cluster.plan().values()}
