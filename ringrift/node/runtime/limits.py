"""Says what this process may use: cores, memory and open files, whoever limits them.

In a container or a batch job the system shows the whole machine, but a control group (cgroup,
version 1 or 2) holds all processes in it to a share, and so does every group above it. Slurm names
the share in variables as well, for clusters that hold nobody to it.
"""

import os
import resource
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import TypeVar

import psutil

N = TypeVar("N", int, float)
ROOT = Path("/")
MAX_OPEN_FILES = 10_240
"""More open files are of no use to a node, and macOS allows no more."""
NO_LIMIT = 1 << 60
"""Version 1 says that a group may have all memory by a number beyond any machine's."""


@dataclass(frozen=True, slots=True)
class ResourceLimits:
    """What this process may use of the machine; None where nobody limits it."""

    cores: float | None = None
    memory_bytes: int | None = None
    free_bytes: int | None = None


@dataclass(frozen=True, slots=True)
class Memory:
    """The memory that this process may use, with all others that have the same share."""

    total_bytes: int
    free_bytes: int

    @property
    def used_percent(self) -> float:
        """How much of it is taken."""
        return round(100 * (1 - self.free_bytes / self.total_bytes), 1)


def usable_cores() -> int:
    """The cores that this process may keep busy: whole ones, at least one."""
    if hasattr(os, "sched_getaffinity"):
        bound = len(os.sched_getaffinity(0))
    else:
        bound = os.cpu_count() or 1
    allowed = read_resource_limits(os.environ).cores
    return bound if allowed is None else max(1, min(bound, int(allowed)))


def usable_memory() -> Memory:
    """The memory of the machine, or of this process's share of it."""
    machine, allowed = psutil.virtual_memory(), read_resource_limits(os.environ)
    total = min(machine.total, allowed.memory_bytes or machine.total)
    free = total if allowed.free_bytes is None else allowed.free_bytes
    return Memory(total, min(machine.available, free, total))


def raise_open_file_limit() -> None:
    """Have this process and its children open as many files as the system lets them."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = MAX_OPEN_FILES if hard == resource.RLIM_INFINITY else min(hard, MAX_OPEN_FILES)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        # Where the system refuses, `get_open_file_limit` goes on saying what there is.
        with suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))


def get_open_file_limit() -> int:
    """How many files and connections this process may have open at a time."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return MAX_OPEN_FILES if soft == resource.RLIM_INFINITY else soft


def read_resource_limits(environment: Mapping[str, str], root: Path = ROOT) -> ResourceLimits:
    """The least that any control group, or Slurm, allows this process; files are below `root`."""
    groups = tuple(_groups(root))
    cores = [*map(_cores, groups), _number(environment.get("SLURM_CPUS_ON_NODE"))]
    memory = [_memory(group) for group in groups]
    totals = [*(total for total, _ in memory), _slurm_memory(environment)]
    return ResourceLimits(_least(cores), _least(totals), _least(free for _, free in memory))


def _groups(root: Path) -> Iterator[Path]:
    """The directories of this process's control groups and of those above, as far as shown."""
    try:
        named = (root / "proc/self/cgroup").read_text()
        mounts = (root / "proc/self/mountinfo").read_text()
    except OSError:
        return  # not Linux
    own: dict[str, PurePosixPath] = {}  # by controller; version 2 names none
    for line in named.splitlines():
        _, controllers, path = line.split(":", 2)
        own |= dict.fromkeys(controllers.split(","), PurePosixPath(path))
    for line in mounts.splitlines():
        before, _, after = line.partition(" - ")
        kind, _, options = after.split(" ", 2)
        controllers = {"cgroup": options.split(","), "cgroup2": [""]}.get(kind, [])
        path = next((own[each] for each in controllers if each in own), None)
        if path is None:
            continue
        top, place = before.split(" ")[3:5]
        # A container may see its own group as the top of all, whatever its path is outside.
        inside = path.is_relative_to(top) and ".." not in path.parts
        below = path.relative_to(top).parts if inside else ()
        for depth in range(len(below) + 1):
            yield root.joinpath(place.lstrip("/"), *below[:depth])


def _cores(group: Path) -> float | None:
    """The processor time that a group may have, in cores."""
    quota, period = _first(group / "cpu.max", 2)
    if quota is None:
        (quota,) = _first(group / "cpu.cfs_quota_us", 1)
        (period,) = _first(group / "cpu.cfs_period_us", 1)
    return quota / period if quota and period and quota > 0 else None


def _memory(group: Path) -> tuple[int | None, int | None]:
    """The memory that a group may have, and what is free of it: the cache of files gives way."""
    limits = ("memory.max", "memory.high", "memory.limit_in_bytes")
    most = _least(_first(group / name, 1)[0] for name in limits)
    if most is None or most >= NO_LIMIT:
        return None, None
    used = _least(_first(group / n, 1)[0] for n in ("memory.current", "memory.usage_in_bytes"))
    return most, None if used is None else max(0, most - max(0, used - _cached(group)))


def _cached(group: Path) -> int:
    """The bytes of files that the system keeps for a group as long as nobody needs the room."""
    try:
        lines = (group / "memory.stat").read_text().splitlines()
    except OSError:
        return 0
    counts = {name: count for name, _, count in (line.partition(" ") for line in lines)}
    # Version 1 counts the groups below under the longer name only.
    return _number(counts.get("total_inactive_file") or counts.get("inactive_file")) or 0


def _slurm_memory(environment: Mapping[str, str]) -> int | None:
    """What Slurm gave this job on this machine; it counts in MiB, and 0 means all."""
    megabytes = _number(environment.get("SLURM_MEM_PER_NODE"))
    a_core = _number(environment.get("SLURM_MEM_PER_CPU"))
    cores = _number(environment.get("SLURM_CPUS_ON_NODE"))
    if not megabytes and a_core and cores:
        megabytes = a_core * cores
    return megabytes << 20 if megabytes else None


def _first(path: Path, count: int) -> tuple[int | None, ...]:
    """The first numbers of a file; None for each that is not there, or is "max"."""
    try:
        words = path.read_text().split()
    except OSError:
        words = []
    return tuple(_number(word) for word in (*words, *[""] * count)[:count])


def _number(text: str | None) -> int | None:
    return int(text) if text and text.lstrip("-").isdecimal() else None


def _least(values: Iterable[N | None]) -> N | None:
    return min((value for value in values if value is not None), default=None)
