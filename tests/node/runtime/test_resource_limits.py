"""A process knows its share of the machine, by whatever it is held to."""

import resource
from pathlib import Path

import pytest

from ringrift.node.runtime.limits import (
    MAX_OPEN_FILES,
    Memory,
    ResourceLimits,
    get_open_file_limit,
    raise_open_file_limit,
    read_resource_limits,
)

GB = 10**9
V2 = "30 23 0:26 / /sys/fs/cgroup rw,nosuid - cgroup2 cgroup2 rw,nsdelegate\n"
NESTED = "/kubepods/pod1/box"


def machine(root: Path, groups: str, mounts: str, files: dict[str, str]) -> Path:
    """A file system as Linux shows it: `files` lie below /sys/fs/cgroup."""
    (root / "proc/self").mkdir(parents=True)
    (root / "proc/self/cgroup").write_text(groups)
    (root / "proc/self/mountinfo").write_text("23 1 8:1 / / rw - ext4 /dev/sda1 rw\n" + mounts)
    for name, text in files.items():
        path = root / "sys/fs/cgroup" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text + "\n")
    return root


def version_1(top: str) -> str:
    return "".join(
        f"33 32 0:30 {top} /sys/fs/cgroup/{name} rw - cgroup cgroup rw,{name}\n"
        for name in ("cpu,cpuacct", "memory")
    )


LIMITED_2 = {
    "cpu.max": "150000 100000",
    "memory.max": str(8 * GB),
    "memory.current": str(3 * GB),
    "memory.stat": f"anon 5\ninactive_file {GB}",
}
LIMITED_1 = {
    "cpu,cpuacct/cpu.cfs_quota_us": "150000",
    "cpu,cpuacct/cpu.cfs_period_us": "100000",
    "memory/memory.limit_in_bytes": str(8 * GB),
    "memory/memory.usage_in_bytes": str(3 * GB),
    "memory/memory.stat": f"inactive_file 5\ntotal_inactive_file {GB}",
}
CONTAINER = ResourceLimits(cores=1.5, memory_bytes=8 * GB, free_bytes=6 * GB)


@pytest.mark.parametrize(
    ("groups", "mounts", "files"),
    [
        ("0::/\n", V2, LIMITED_2),
        # A limit of a group above holds as well, and the least of all counts.
        (f"0::{NESTED}\n", V2, {f"kubepods/{name}": text for name, text in LIMITED_2.items()}),
        (
            f"0::{NESTED}\n",
            V2,
            LIMITED_2 | {f"{NESTED[1:]}/cpu.max": "max 100000", "kubepods/memory.max": "max"},
        ),
        # Docker with version 1: the path is that of the host, of which the container sees its end.
        ("4:memory:/docker/ab\n3:cpu,cpuacct:/docker/ab\n", version_1("/docker/ab"), LIMITED_1),
        ("4:memory:/docker/ab\n3:cpu,cpuacct:/docker/ab\n", version_1("/"), LIMITED_1),
        ("4:memory:/../ab\n3:cpu,cpuacct:/../ab\n0::/\n", version_1("/"), LIMITED_1),
    ],
)
def test_a_container_is_known_by_its_control_groups(
    tmp_path: Path, groups: str, mounts: str, files: dict[str, str]
) -> None:
    assert read_resource_limits({}, machine(tmp_path, groups, mounts, files)) == CONTAINER


def test_who_is_not_limited_has_the_machine(tmp_path: Path) -> None:
    free = {
        "cpu,cpuacct/cpu.cfs_quota_us": "-1",
        "cpu,cpuacct/cpu.cfs_period_us": "100000",
        "memory/memory.limit_in_bytes": "9223372036854771712",
        "memory/memory.usage_in_bytes": "5",
    }
    groups = "4:memory:/\n3:cpu,cpuacct:/\n"
    assert (
        read_resource_limits({}, machine(tmp_path / "1", groups, version_1("/"), free))
        == ResourceLimits()
    )
    assert read_resource_limits({}, machine(tmp_path / "2", "0::/\n", V2, {})) == ResourceLimits()
    assert read_resource_limits({}, tmp_path / "no Linux") == ResourceLimits()


@pytest.mark.parametrize(
    ("memory", "megabytes"),
    [({"SLURM_MEM_PER_NODE": "4000"}, 4000), ({"SLURM_MEM_PER_CPU": "500"}, 2000), ({}, None)],
)
def test_slurm_names_the_share_where_nothing_else_does(
    tmp_path: Path, memory: dict[str, str], megabytes: int | None
) -> None:
    share = read_resource_limits({"SLURM_CPUS_ON_NODE": "4"} | memory, tmp_path)
    assert share == ResourceLimits(cores=4, memory_bytes=megabytes and megabytes << 20)


@pytest.mark.parametrize(
    ("given", "raised"),
    [
        ((256, 4096), (4096, 4096)),
        ((256, resource.RLIM_INFINITY), (MAX_OPEN_FILES, resource.RLIM_INFINITY)),  # macOS
        ((256, 256), None),
        ((20_000, 30_000), None),
    ],
)
def test_files_are_raised_as_far_as_the_system_lets_us(
    given: tuple[int, int], raised: tuple[int, int] | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    limits = [given]
    monkeypatch.setattr(resource, "getrlimit", lambda which: limits[-1])
    monkeypatch.setattr(resource, "setrlimit", lambda which, wanted: limits.append(wanted))
    raise_open_file_limit()
    assert limits[1:] == ([] if raised is None else [raised])
    assert get_open_file_limit() == limits[-1][0]


def test_use_is_counted_in_what_may_be_used() -> None:
    assert Memory(8 * GB, 2 * GB).used_percent == 75.0
