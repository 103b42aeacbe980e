"""Sample caches and downloads share one disk budget."""

import pytest
from msgspec.structs import replace

from ringrift.node.data.disk_budget import DiskBudget, cut_window, describe_disk_use
from ringrift.node.data.placement import RetentionPolicy, StoredFile, select_for_deletion
from ringrift.node.health.codes import BlockCode, BlockReason
from ringrift.node.worker.admission import Slots, compute_cost_ms, decide_admission
from ringrift.node.worker.sample_cache import (
    ACTIVE_S,
    CachedSamples,
    SampleCaches,
    delete_samples,
    scan_sample_caches,
)
from ringrift.wire.work_kinds import WORK_KINDS
from tests.support.cluster.state.cluster import shard

FILES = [
    CachedSamples("hex8_4p", "training", 1_000, 0),
    CachedSamples("hex8_2p", "a", 1_000, 1),
    CachedSamples("hex8_3p", "b", 1_000, 2),
    CachedSamples("hex8_3p", "c", 1_000, 3),
    CachedSamples("hex8_2p", "d", 1_000, 4),
    CachedSamples("hex8_2p", "new", 1_000, 9),
]


@pytest.mark.parametrize(
    ("free", "evicted"), [(9_000, ""), (7_000, "b"), (2_000, "abc"), (0, "abcd")]
)
def test_least_recently_trained_configuration_goes_first(free, evicted):
    caches = SampleCaches(FILES, {"hex8_4p"}, now_s=10)
    selected = caches.select_evictions(DiskBudget(free, 1_000, caches.sizes))
    assert "".join(file.shard for file in selected) == evicted


def test_only_sample_files_are_found_and_deleted(tmp_path):
    (tmp_path / "hex8_2p").mkdir()
    for name in ("a.samples", "games.carry"):
        (tmp_path / "hex8_2p" / name).write_bytes(bytes(10))
    delete_samples(tmp_path, list(scan_sample_caches(tmp_path)))
    assert [path.name for path in (tmp_path / "hex8_2p").iterdir()] == ["games.carry"]


def test_twelve_configurations_settle_on_equal_shares_without_replaying():
    disk_bytes = 10**8
    configs = [f"config {number}" for number in range(12)]
    windows = {
        config: [replace(shard(1_000 * at + it), bytes=10_000) for it in range(500)]
        for at, config in enumerate(configs)
    }
    files = {}
    for turn in range(4 * len(configs)):
        config = configs[turn % len(configs)]
        caches = SampleCaches(list(files.values()), {config}, 10.0 * turn)
        budget = DiskBudget(disk_bytes - caches.sizes.total(), 0, caches.sizes)
        plan = caches.plan_window(config, windows[config], budget, 10**12, threads=1)
        for file in plan.evictions:
            del files[file.shard]
        kept = {it.sha256 for it in plan.shards}
        replayed = kept - files.keys()
        files = {key: it for key, it in files.items() if it.config != config or key in kept}
        for at, facts in enumerate(plan.shards):
            written = CachedSamples(config, facts.sha256, 65_000, 10.0 * turn + at / 1_000)
            files.setdefault(facts.sha256, written)
        assert sum(it.size for it in files.values()) <= budget.sample_limit
        if turn >= 3 * len(configs):
            assert len(replayed) <= 2
            assert len(kept) == pytest.approx(budget.sample_limit / 12 / 65_000, abs=2)


def test_cache_of_a_configuration_that_moved_away_claims_no_share():
    caches = SampleCaches([CachedSamples("hex8_3p", "old", 400_000, 0)], (), ACTIVE_S + 1)
    budget = DiskBudget(600_000, 0, caches.sizes)
    plan = caches.plan_window("hex8_2p", [shard(it) for it in range(20)], budget, 10**12, 1)
    assert plan.max_bytes == budget.sample_limit
    assert [file.shard for file in plan.evictions] == ["old"]


def test_cold_window_builds_up_from_the_newest_shards():
    shards = [shard(number) for number in range(10)]
    first = cut_window(shards, {}, 10**9, max_replayed=3 * shards[0].full_rows)
    assert first == shards[-3:]
    cached = {it.sha256: 1 for it in first}
    assert cut_window(shards, cached, 10**9, 3 * shards[0].full_rows) == shards[-6:]
    assert cut_window(shards, {}, 1, 1) == shards[-1:]


@pytest.mark.parametrize(("samples", "kept"), [(0, 50), (200, 40), (10_000, 7)])
def test_downloads_use_what_the_sample_caches_leave(samples, kept):
    files = [StoredFile(f"{age}", 10 + samples // 1_000 * 10, -age) for age in range(100)]
    budget = DiskBudget(500, 500, {"hex8_2p": samples})
    policy = RetentionPolicy(set(), set(), 10**9, budget)
    deleted = select_for_deletion(files, policy, 10**6)
    assert deleted == [f"{age}" for age in range(100 - len(deleted), 100)]
    assert 100 - len(deleted) == pytest.approx(kept, abs=5)


@pytest.mark.parametrize(
    ("free", "kinds"), [(999, set()), (1_000, {"training", "evaluation"}), (1_250, set(WORK_KINDS))]
)
def test_selfplay_stops_before_training(free, kinds):
    use = describe_disk_use(90 * 10**9, 20 * 10**9, 60 * 10**9)
    admission = decide_admission(
        WORK_KINDS,
        active=True,
        stop_jobs=False,
        tier=None,
        disk_free_bytes=free,
        disk_floor_bytes=1_000,
        disk_use=use,
    )
    assert set(admission.kinds) == kinds
    reason = BlockReason.decode(admission.reason)
    assert (reason.code is BlockCode.DISK) == (len(kinds) < 3)
    assert ("sample cache" in reason.detail) == (len(kinds) < 3)
    assert use.index("sample cache") < use.index("games and models") and "other" not in use


@pytest.mark.parametrize(
    ("gpu_s", "gpus", "cost_ms"), [(0, 0, 10_000), (1, 1, 64_000), (1, 8, 10_000)]
)
def test_shard_costs_the_time_of_the_scarcer_device(gpu_s, gpus, cost_ms):
    assert compute_cost_ms(10.0, gpu_s, Slots(64, threads=1), gpus) == cost_ms
