"""Each configuration's training stays on one fast node."""

from collections import Counter

from msgspec.structs import replace

from ringrift.engine.config import CONFIGS
from ringrift.node.pipeline.training.trainers import choose_trainer, count_required_slots
from ringrift.node.state import commands as c
from ringrift.node.state.work import TransferWork
from tests.support.node.pipeline.tracks import Cluster
from tests.support.node.state.cluster import CONFIG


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
    assert [count_required_slots(items[jobs[track]], 64) for track in ("", "gpu")] == [2, 16]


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
