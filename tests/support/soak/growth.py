"""Measure a node's memory, file descriptors and disk use, and decide whether they grow."""

import statistics
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import psutil

from ringrift.node.data.placement import MIN_RETENTION_S
from ringrift.ops.node_processes import find_node_processes

MB = 1_000_000
MAX_UNUSED_BYTES = 50_000
"""The nodes' `max_unused_bytes`. It is small, so that files are deleted within two hours."""
DELETION_DELAY_S = 600.0
MIN_SAMPLES = 3

MAX_GROWTH = {"node_memory": 10 * MB, "sentinel_memory": 2 * MB, "node_fds": 5, "sentinel_fds": 2}
"""The allowed rise of the median from the second to the last quarter of a run."""
WARM_UP_BYTES = 20 * MB
"""Further tolerance for a node that is restarted, because its memory depends on its uptime."""
MAX_BYTES = {
    "disk_expired_files": MAX_UNUSED_BYTES,
    "disk_raft": 64 * MB,
    "disk_logs": 160 * MB,
    "disk_history": 100 * MB,
    "disk_work": 200 * MB,
    "disk_other": 1 * MB,
}
"""The allowed median in the last quarter. Logs and history fill up to these sizes by design."""

Sample = dict[str, float]


def measure_processes(data: Path) -> Sample:
    """Measure the sentinel and node of a data directory. A stopped process has no values."""
    sample: Sample = {}
    for name, processes in zip(("sentinel", "node"), find_node_processes(data), strict=True):
        # A process that is between fork and exec has its parent's command line.
        for process in sorted(processes, key=psutil.Process.create_time)[:1]:
            with suppress(psutil.Error):
                memory = process.memory_info()
                # Shared pages are mapped libraries, which the kernel may drop at any time.
                sample[f"{name}_memory"] = memory.rss - memory.shared
                sample[f"{name}_fds"] = process.num_fds()
                sample[f"{name}_pid"] = process.pid
    return sample


def measure_disk(data: Path, needed: set[str], now: float) -> Sample:
    """Sum the file sizes in a data directory by category. `needed` holds the required hashes."""
    sizes = Counter(dict.fromkeys([*MAX_BYTES, "disk_needed_files", "disk_recent_files"], 0))
    for path in data.glob("**/*"):
        with suppress(FileNotFoundError):
            status = path.lstat()
            if not path.is_dir():
                category = _classify(path.relative_to(data), needed, now - status.st_mtime)
                sizes[f"disk_{category}"] += status.st_size
    return {**sizes, "disk_total": sizes.total()}


def _classify(path: Path, needed: set[str], age_s: float) -> str:
    top = path.parts[0]
    if top == "blobs":
        if path.name in needed:
            return "needed_files"
        return "expired_files" if age_s > MIN_RETENTION_S + DELETION_DELAY_S else "recent_files"
    if top == "job-logs" or ".jsonl" in top or top.startswith("up.log"):
        return "logs"
    if top.startswith("history.sqlite"):
        return "history"
    return {"log": "raft", "work": "work"}.get(top, "other")


@dataclass(frozen=True)
class Trend:
    """A metric's medians in the second and last quarter of a run, or None if they are unknown."""

    metric: str
    early: float | None
    late: float | None
    max_growth: float | None

    @property
    def failure(self) -> str | None:
        if self.metric not in MAX_GROWTH | MAX_BYTES:
            return None
        if self.early is None or self.late is None:
            return "has too few samples"
        if self.max_growth is not None and self.late - self.early > self.max_growth:
            return f"grew by more than {format_value(self.metric, self.max_growth)}"
        if self.metric in MAX_BYTES and self.late > MAX_BYTES[self.metric]:
            return f"exceeds {format_value(self.metric, MAX_BYTES[self.metric])}"
        return None


def compute_trends(samples: Sequence[Sample], duration_s: float) -> list[Trend]:
    """Compare one node's samples, which have their time in `at_s`. The first quarter is warm-up."""

    def compute_median(metric: str, quarter: int) -> float | None:
        values = [
            sample[metric]
            for sample in samples
            if metric in sample and min(int(4 * sample["at_s"] / duration_s), 3) == quarter
        ]
        return statistics.median(values) if len(values) >= MIN_SAMPLES else None

    metrics = [*MAX_GROWTH, *MAX_BYTES, "disk_needed_files", "disk_recent_files", "disk_total"]
    limits = dict(MAX_GROWTH)
    if was_restarted(samples):
        limits["node_memory"] += WARM_UP_BYTES
    return [Trend(m, compute_median(m, 1), compute_median(m, 3), limits.get(m)) for m in metrics]


def was_restarted(samples: Sequence[Sample]) -> bool:
    return len({sample.get("node_pid") for sample in samples}) > 1


def format_value(metric: str, value: float | None) -> str:
    if value is None:
        return "unknown"
    return f"{value:g}" if metric.endswith("_fds") else f"{value / MB:.2f} MB"
