"""Concurrent training tracks, the self-play model per kind of node, and placement by cost."""

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from ringrift.cluster.pipeline.cluster.expiry import LeaseTable, LeaseTimeouts
from ringrift.cluster.pipeline.cluster.scaling import scale_settings
from ringrift.cluster.pipeline.models.parents import check_regression
from ringrift.cluster.state import commands as c
from ringrift.node.worker.admission import choose_kinds
from ringrift.settings.schema import PipelineSettings
from ringrift.wire.job import ShardQuality
from tests.support.cluster.pipeline.evaluation import plan_matches
from tests.support.cluster.pipeline.tracks import Cluster
from tests.support.cluster.state.cluster import (
    CONFIG,
)

GPU_GONE = frozenset({"gpu"})


def test_gpu_node_starts_a_larger_model_next_to_the_small_one():
    cluster = Cluster()
    assert list(cluster.train()) == [""]
    cluster.add_gpu()
    jobs = cluster.plan()
    small, large = jobs[""], jobs["gpu"]
    assert (small.needs.gpu, small.payload.new_rows) == (False, 1_000)
    assert (large.needs.gpu, large.payload.preset, large.payload.new_rows) == (True, "v3", 3_000)
    assert large.payload.shards == small.payload.shards
    assert large.payload.learning_rate < small.payload.learning_rate


@pytest.mark.parametrize(("samples", "batch_size"), [(1_000, 64), (62_000, 512), (10**6, 1024)])
def test_gpu_batch_grows_with_the_job_and_raises_the_learning_rate(samples, batch_size):
    cluster = Cluster(window_start_samples=10**7, batch_size=64, max_reuse=8)
    cluster.add_gpu()
    cluster.play(full_rows=samples, decisions=samples, games=samples // 16, first_game=10**6)
    job = cluster.plan()["gpu"].payload
    assert job.batch_size == batch_size
    assert job.learning_rate == pytest.approx(5e-4 * (batch_size / 64) ** 0.5)


def test_tracks_continue_from_their_own_model_and_count_their_own_samples():
    cluster = Cluster()
    cluster.add_gpu()
    first = cluster.train()
    for _ in range(3):
        small = cluster.train(GPU_GONE)
        assert list(small) == [""]
    jobs = cluster.plan()
    assert (jobs[""].payload.parent, jobs[""].payload.new_rows) == (small[""], 1_000)
    assert (jobs["gpu"].payload.parent, jobs["gpu"].payload.new_rows) == (first["gpu"], 4_000)
    assert jobs["gpu"].payload.parent_state is not None


@pytest.mark.parametrize(
    ("settings", "expected"),
    [({"network": "scout"}, None), ({"network": "v5"}, "v5"), ({"gpu_network": "v2"}, "v2")],
)
def test_settings_choose_the_larger_model(settings, expected):
    cluster = Cluster(**settings)
    cluster.add_gpu()
    jobs = cluster.plan()
    assert jobs[""].payload.parent == cluster.row.champion
    assert (jobs["gpu"].payload.preset if "gpu" in jobs else None) == expected
    assert ("pins scout" in cluster.explain_idle_gpu()) == (expected is None)


def test_larger_model_plays_only_on_gpus_and_not_while_it_is_clearly_weaker():
    cluster = Cluster()
    cluster.add_gpu()
    models = cluster.train()
    assert cluster.claim_selfplay("gpu") == models["gpu"]
    cluster.reject(models["gpu"], 12, 6, 2)
    models = cluster.train()
    assert cluster.claim_selfplay("gpu") == models[""]
    assert "v3 is clearly weaker" in cluster.explain_idle_gpu()

    cluster.reject(models["gpu"], 5, 12, 3)
    models = cluster.train()
    assert cluster.claim_selfplay("gpu") == models["gpu"]
    assert cluster.claim_selfplay("n") == models[""]


def test_learning_continues_with_the_small_model_when_all_gpus_leave():
    cluster = Cluster()
    cluster.add_gpu()
    cluster.promote(cluster.train()["gpu"])
    for _ in range(4):
        small = cluster.train(GPU_GONE)[""]
        cluster.reject(small, 20, 0, 0)
        assert cluster.claim_selfplay("n", GPU_GONE) == cluster.row.generator == small
    assert cluster.row.cpu_generator is UNSET
    assert check_regression(cluster.state, cluster.row.champion, 0) == ([], None)
    assert cluster.claim_selfplay("gpu") == cluster.row.champion


def test_rollback_of_the_cpu_model_stops_its_selfplay():
    cluster = Cluster()
    cluster.add_gpu()
    cluster.promote(cluster.train()[""])
    cluster.reject(cluster.train()["gpu"], 0, 10, 10)
    rejected = cluster.claim_selfplay("n")
    cluster.do(c.RollBack(config=CONFIG, champion=cluster.row.champion, reason="bad", by="n"))
    assert cluster.row.get_selfplay_model(has_gpu=False) == cluster.row.champion != rejected


def test_each_track_evaluates_its_own_candidate():
    cluster = Cluster(evaluation_share=1.0)
    cluster.add_gpu()
    models = cluster.train()
    matches = {m.payload.candidate: m for m in plan_matches(cluster.state, cluster.settings)}
    assert {track: matches[model].needs.gpu for track, model in models.items()} == {
        "": False, "gpu": True,
    }  # fmt: skip


@pytest.mark.parametrize(("core_gflops", "can_finish"), [(1, False), (500, True)])
def test_cpu_claims_a_large_match_only_if_it_can_finish(core_gflops, can_finish):
    cluster = Cluster(core_gflops=core_gflops, evaluation_share=1.0)
    cluster.add_gpu()
    large = cluster.train()["gpu"]

    def plan_match(unreachable=frozenset()):
        matches = plan_matches(cluster.state, cluster.settings, unreachable)
        return [each for each in matches if each.payload.candidate == large]

    assert bool(plan_match(GPU_GONE)) == can_finish
    item = cluster.do(*plan_match()).item
    assert cluster.ledger.claim().rejections == {"gpu": 1}
    leases = LeaseTable(LeaseTimeouts(30, 1e9, 60, unclaimed_s=300))
    for now in (0, 300):
        for command in leases.relax_constraints(1, cluster.state, now, GPU_GONE):
            cluster.do(command)
    assert cluster.ledger.claim().rejections == ({} if can_finish else {"slow": 1})
    for now in (301, 601):
        for command in leases.relax_constraints(1, cluster.state, now, GPU_GONE):
            cluster.do(command)
    assert cluster.state.work.rows[item].state == ("claimed" if can_finish else "cancelled")


def test_training_does_not_starve_a_pending_match():
    waiting = dict.fromkeys(("selfplay", "training", "evaluation"), "closed")
    assert choose_kinds(waiting, set()) == (("evaluation",), True)
    assert choose_kinds(waiting | {"evaluation": "open"}, set()) == (("training",), True)


def test_gpu_with_too_little_memory_does_not_claim_training():
    cluster = Cluster(gpu_network="v5-heavy-large")
    cluster.add_gpu(memory_bytes=1 << 30)
    cluster.do(cluster.plan()["gpu"])
    assert cluster.ledger.claim(node="gpu").rejections == {"gpu_memory": 1}


def test_training_job_shrinks_to_what_the_fastest_node_can_finish():
    cluster = Cluster()
    cluster.add_gpu(gflops=1)
    job = cluster.plan()["gpu"]
    assert 0 < job.payload.max_reuse < cluster.settings.max_reuse / 2
    assert cluster.ledger.claim(node="gpu").items == ()
    assert (cluster.do(job).item,) == cluster.ledger.claim(node="gpu").items


def test_weaker_architecture_gets_less_training():
    cluster = Cluster(extra_networks=("tiny",), feedback_quality=False)
    reuse = []
    for _ in range(3):
        model = cluster.state.models.rows[cluster.train()["tiny"]]
        cluster.reject(model.sha256, 8, 10, 2)
        jobs = cluster.plan()
        reuse.append(jobs["tiny"].payload.max_reuse / jobs[""].payload.max_reuse)
    assert reuse[-1] == pytest.approx(0.48, abs=0.03)  # 35% is about -105 Elo


@pytest.mark.parametrize(
    ("samples_per_s", "simulations", "full_fraction", "scale"),
    [
        (700, 12, 1.0, 1),
        (700, 12, 0.25, 2),
        (2_800, 12, 1.0, 2),
        (1_400, 24, 1.0, 2),
        (12_000, 12, 1.0, 8),
        (10**6, 12, 1.0, 64),
    ],
)
def test_settings_scale_with_search_throughput(samples_per_s, simulations, full_fraction, scale):
    cluster = Cluster()
    settings = PipelineSettings(full_fraction=full_fraction, deep_search_samples=0)
    for _ in range(3):
        cluster.play(games=10**6, full_rows=10**7, decisions=10**7)
    cluster.ledger.clock_offset_ms += 3_600_000
    for _ in range(25):
        cluster.ledger.clock_offset_ms += 30_000
        rows = 30 * samples_per_s
        cluster.play(
            games=10_000, full_rows=rows, decisions=rows, quality=ShardQuality(simulations, 0.5, 0)
        )
    scaled = scale_settings(cluster.state, CONFIG, settings)
    assert scaled.full_simulations == 12
    assert scaled.max_new_samples == 40_000 * scale
    assert scaled.window_start_samples == min(250_000, 20_000 * scale)
    fixed = replace(settings, scale_with_throughput=False)
    assert scale_settings(cluster.state, CONFIG, fixed) == fixed


@pytest.mark.parametrize(("samples", "scale"), [(100_000, 1), (300_000, 2), (1_000_000, 4)])
def test_young_run_scales_only_as_far_as_its_rounds_have_grown(samples, scale):
    cluster = Cluster()
    cluster.ledger.clock_offset_ms += 3_600_000
    for _ in range(3):
        cluster.ledger.clock_offset_ms += 30_000
        quality = ShardQuality(120, 0.5, 0)
        cluster.play(games=samples // 20, full_rows=samples, decisions=samples, quality=quality)
    scaled = scale_settings(cluster.state, CONFIG, PipelineSettings(deep_search_samples=0))
    assert (scaled.max_new_samples, scaled.window_start_samples) == (40_000 * scale, 20_000 * scale)
