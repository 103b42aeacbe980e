"""Detect the CPU, memory and open-file limits of this process.

In a container or batch job, the operating system reports the whole machine. The effective limit is
the lowest among the process's cgroup (v1 or v2) and its ancestors. Slurm's environment variables
are read too, because not every Slurm cluster enforces allocations with cgroups.
"""

import os
import resource
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

import psutil

ROOT = Path("/")
MAX_OPEN_FILES = 10_240
"""The maximum that macOS allows, which is enough for a node."""
PSUTIL_ERRORS = (psutil.Error, OSError, RuntimeError, SystemError)
"""What psutil raises. On macOS, some failed system calls surface as the last two."""
NO_LIMIT = 1 << 60
"""Memory limits at or above this value mean "unlimited" in cgroup v1."""


@dataclass(frozen=True, slots=True)
class ResourceLimits:
    """The limits imposed by cgroups or Slurm. None means unlimited."""

    cores: float | None = None
    memory_bytes: int | None = None
    free_bytes: int | None = None


@dataclass(frozen=True, slots=True)
class Memory:
    """The memory available to this process, shared with the other processes in its cgroup.

    Unless `is_measured`, `free_bytes` is only an assumption for sizing jobs.
    """

    total_bytes: int
    free_bytes: int
    is_measured: bool = True

    @property
    def used_percent(self) -> float | None:
        """The percentage of memory in use, or None if it is unknown."""
        if not self.is_measured:
            return None
        return round(100 * (1 - self.free_bytes / self.total_bytes), 1)


def detect_usable_cores() -> int:
    """Return the number of cores available to this process, rounded down but at least 1."""
    if hasattr(os, "sched_getaffinity"):
        bound = len(os.sched_getaffinity(0))
    else:
        bound = os.cpu_count() or 1
    allowed = read_resource_limits(os.environ).cores
    return bound if allowed is None else max(1, min(bound, int(allowed)))


def detect_machine_memory() -> Memory:
    """Return the whole machine's memory. If its usage is unknown, assume that half is free."""
    try:
        machine = psutil.virtual_memory()
    except PSUTIL_ERRORS:
        total = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
        return Memory(total, total // 2, is_measured=False)
    return Memory(machine.total, machine.available)


def detect_usable_memory() -> Memory:
    """Return the total and free memory, capped by cgroup and Slurm limits."""
    machine = detect_machine_memory()
    allowed = read_resource_limits(os.environ)
    total = min(machine.total_bytes, allowed.memory_bytes or machine.total_bytes)
    free = total if allowed.free_bytes is None else allowed.free_bytes
    return Memory(total, min(machine.free_bytes, free, total), machine.is_measured)


def raise_open_file_limit() -> None:
    """Raise the soft open-file limit as far as allowed, up to `MAX_OPEN_FILES`."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = MAX_OPEN_FILES if hard == resource.RLIM_INFINITY else min(hard, MAX_OPEN_FILES)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        # If this fails, `get_open_file_limit` still reports the effective limit.
        with suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))


def get_open_file_limit() -> int:
    """Return the maximum number of open file descriptors."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return MAX_OPEN_FILES if soft == resource.RLIM_INFINITY else soft


def read_resource_limits(environment: Mapping[str, str], root: Path = ROOT) -> ResourceLimits:
    """Return the strictest cgroup or Slurm limits, reading /proc and /sys under `root`."""
    groups = tuple(_find_cgroups(root))
    cores = [*map(_read_cpu_quota, groups), _parse_integer(environment.get("SLURM_CPUS_ON_NODE"))]
    memory = [_read_memory_limit(group) for group in groups]
    totals = [*(total for total, _ in memory), _read_slurm_memory(environment)]
    return ResourceLimits(
        _min_or_none(cores), _min_or_none(totals), _min_or_none(free for _, free in memory)
    )


def _find_cgroups(root: Path) -> Iterator[Path]:
    """Yield the directories of this process's cgroups and their visible ancestors."""
    try:
        memberships = (root / "proc/self/cgroup").read_text()
        mounts = (root / "proc/self/mountinfo").read_text()
    except OSError:
        return  # not Linux
    cgroups: dict[str, PurePosixPath] = {}  # by controller; cgroup v2 uses an empty name
    for line in memberships.splitlines():
        _, controllers, path = line.split(":", 2)
        cgroups |= dict.fromkeys(controllers.split(","), PurePosixPath(path))
    for line in mounts.splitlines():
        before, _, after = line.partition(" - ")
        kind, _, options = after.split(" ", 2)
        controllers = {"cgroup": options.split(","), "cgroup2": [""]}.get(kind, [])
        path = next((cgroups[each] for each in controllers if each in cgroups), None)
        if path is None:
            continue
        mount_root, mount_point = before.split(" ")[3:5]
        # A container may see its own cgroup as the root, regardless of its path on the host.
        inside = path.is_relative_to(mount_root) and ".." not in path.parts
        below = path.relative_to(mount_root).parts if inside else ()
        for depth in range(len(below) + 1):
            yield root.joinpath(mount_point.lstrip("/"), *below[:depth])


def _read_cpu_quota(group: Path) -> float | None:
    """Return a cgroup's CPU quota in cores."""
    quota, period = _read_integers(group / "cpu.max", 2)
    if quota is None:
        (quota,) = _read_integers(group / "cpu.cfs_quota_us", 1)
        (period,) = _read_integers(group / "cpu.cfs_period_us", 1)
    return quota / period if quota and period and quota > 0 else None


def _read_memory_limit(group: Path) -> tuple[int | None, int | None]:
    """Return a cgroup's memory limit and free memory. Reclaimable page cache counts as free."""
    limits = ("memory.max", "memory.high", "memory.limit_in_bytes")
    limit = _min_or_none(_read_integers(group / name, 1)[0] for name in limits)
    if limit is None or limit >= NO_LIMIT:
        return None, None
    used = _min_or_none(
        _read_integers(group / n, 1)[0] for n in ("memory.current", "memory.usage_in_bytes")
    )
    return limit, None if used is None else max(
        0, limit - max(0, used - _read_page_cache_bytes(group))
    )


def _read_page_cache_bytes(group: Path) -> int:
    """Return the size of a cgroup's page cache in bytes, without tmpfs and shared memory."""
    try:
        lines = (group / "memory.stat").read_text().splitlines()
    except OSError:
        return 0
    counts = {name: count for name, _, count in (line.partition(" ") for line in lines)}
    # In cgroup v1, only the total_ counter includes descendant cgroups.
    lists = ("inactive_file", "active_file")
    return sum(_parse_integer(counts.get(f"total_{it}") or counts.get(it)) or 0 for it in lists)


def _read_slurm_memory(environment: Mapping[str, str]) -> int | None:
    """Return the job's memory allocation in bytes. Slurm reports MiB, with 0 for unlimited."""
    megabytes = _parse_integer(environment.get("SLURM_MEM_PER_NODE"))
    per_core = _parse_integer(environment.get("SLURM_MEM_PER_CPU"))
    cores = _parse_integer(environment.get("SLURM_CPUS_ON_NODE"))
    if not megabytes and per_core and cores:
        megabytes = per_core * cores
    return megabytes << 20 if megabytes else None


def _read_integers(path: Path, count: int) -> tuple[int | None, ...]:
    """Read the first `count` integers in a file. Missing values and "max" become None."""
    try:
        words = path.read_text().split()
    except OSError:
        words = []
    return tuple(_parse_integer(word) for word in (*words, *[""] * count)[:count])


def _parse_integer(text: str | None) -> int | None:
    return int(text) if text and text.lstrip("-").isdecimal() else None


def _min_or_none[N: (int, float)](values: Iterable[N | None]) -> N | None:
    return min((value for value in values if value is not None), default=None)
