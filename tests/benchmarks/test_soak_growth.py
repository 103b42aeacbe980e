"""The soak benchmark detects leaks, and tolerates warm-up and short spikes."""

import os
from collections.abc import Callable
from pathlib import Path

from tests.support.soak import growth


def list_failures(**series: Callable[[int], float]) -> set[str]:
    flat = dict.fromkeys([*growth.MAX_GROWTH, *growth.MAX_BYTES], 10)
    samples = [flat | {"at_s": t} | {k: f(t) for k, f in series.items()} for t in range(100)]
    return {trend.metric for trend in growth.compute_trends(samples, 100) if trend.failure}


def test_steady_growth_fails() -> None:
    failures = list_failures(
        node_memory=lambda t: t * 0.3 * growth.MB,
        node_fds=lambda t: t // 8,
        disk_expired_files=lambda t: t * 1000,
    )
    assert failures == {"node_memory", "node_fds", "disk_expired_files"}


def test_warm_up_and_spikes_pass() -> None:
    assert not list_failures(
        node_memory=lambda t: min(t, 20) * growth.MB, node_fds=lambda t: 500 if t > 94 else 30
    )


def test_missing_samples_fail() -> None:
    failed = {trend.metric for trend in growth.compute_trends([], 100) if trend.failure}
    assert failed == {*growth.MAX_GROWTH, *growth.MAX_BYTES}


def test_only_old_unneeded_files_count_as_expired(tmp_path: Path) -> None:
    (tmp_path / "blobs").mkdir()
    for name, size, modified_at in (("needed", 1, 0), ("old", 2, 0), ("new", 4, 9000)):
        (tmp_path / "blobs" / name).write_bytes(bytes(size))
        os.utime(tmp_path / "blobs" / name, (modified_at, modified_at))
    sample = growth.measure_disk(tmp_path, {"needed"}, now=10_000)
    assert (sample["disk_expired_files"], sample["disk_total"]) == (2, 7)
