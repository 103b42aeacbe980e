"""Detection of cgroup, Slurm and open-file limits."""

import resource
from pathlib import Path

import pytest

from ringrift.base.limits import (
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


def make_linux_root(root: Path, groups: str, mounts: str, files: dict[str, str]) -> Path:
    """Create a fake Linux root with `files` under /sys/fs/cgroup."""
    (root / "proc/self").mkdir(parents=True)
    (root / "proc/self/cgroup").write_text(groups)
    (root / "proc/self/mountinfo").write_text("23 1 8:1 / / rw - ext4 /dev/sda1 rw\n" + mounts)
    for name, text in files.items():
        path = root / "sys/fs/cgroup" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text + "\n")
    return root


def make_v1_mounts(top: str) -> str:
    return "".join(
        f"33 32 0:30 {top} /sys/fs/cgroup/{name} rw - cgroup cgroup rw,{name}\n"
        for name in ("cpu,cpuacct", "memory")
    )


LIMITED_2 = {
    "cpu.max": "150000 100000",
    "memory.max": str(8 * GB),
    "memory.current": str(3 * GB),
    "memory.stat": f"anon 5\ninactive_file 7\nactive_file {GB - 7}",
}
LIMITED_1 = {
    "cpu,cpuacct/cpu.cfs_quota_us": "150000",
    "cpu,cpuacct/cpu.cfs_period_us": "100000",
    "memory/memory.limit_in_bytes": str(8 * GB),
    "memory/memory.usage_in_bytes": str(3 * GB),
    "memory/memory.stat": f"inactive_file 5\ntotal_inactive_file 7\ntotal_active_file {GB - 7}",
}
CONTAINER = ResourceLimits(cores=1.5, memory_bytes=8 * GB, free_bytes=6 * GB)


@pytest.mark.parametrize(
    ("groups", "mounts", "files"),
    [
        ("0::/\n", V2, LIMITED_2),
        # Ancestor limits apply too, and the lowest wins.
        (f"0::{NESTED}\n", V2, {f"kubepods/{name}": text for name, text in LIMITED_2.items()}),
        (
            f"0::{NESTED}\n",
            V2,
            LIMITED_2 | {f"{NESTED[1:]}/cpu.max": "max 100000", "kubepods/memory.max": "max"},
        ),
        # Docker with cgroup v1 reports the host path but mounts only the container's subtree.
        (
            "4:memory:/docker/ab\n3:cpu,cpuacct:/docker/ab\n",
            make_v1_mounts("/docker/ab"),
            LIMITED_1,
        ),
        ("4:memory:/docker/ab\n3:cpu,cpuacct:/docker/ab\n", make_v1_mounts("/"), LIMITED_1),
        ("4:memory:/../ab\n3:cpu,cpuacct:/../ab\n0::/\n", make_v1_mounts("/"), LIMITED_1),
    ],
)
def test_container_limits_are_read_from_cgroups(
    tmp_path: Path, groups: str, mounts: str, files: dict[str, str]
) -> None:
    assert read_resource_limits({}, make_linux_root(tmp_path, groups, mounts, files)) == CONTAINER


def test_unrestricted_process_has_no_limits(tmp_path: Path) -> None:
    free = {
        "cpu,cpuacct/cpu.cfs_quota_us": "-1",
        "cpu,cpuacct/cpu.cfs_period_us": "100000",
        "memory/memory.limit_in_bytes": "9223372036854771712",
        "memory/memory.usage_in_bytes": "5",
    }
    groups = "4:memory:/\n3:cpu,cpuacct:/\n"
    assert (
        read_resource_limits({}, make_linux_root(tmp_path / "1", groups, make_v1_mounts("/"), free))
        == ResourceLimits()
    )
    assert (
        read_resource_limits({}, make_linux_root(tmp_path / "2", "0::/\n", V2, {}))
        == ResourceLimits()
    )
    assert read_resource_limits({}, tmp_path / "no Linux") == ResourceLimits()


@pytest.mark.parametrize(
    ("memory", "megabytes"),
    [({"SLURM_MEM_PER_NODE": "4000"}, 4000), ({"SLURM_MEM_PER_CPU": "500"}, 2000), ({}, None)],
)
def test_slurm_variables_apply_without_cgroups(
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
def test_open_file_limit_is_raised_to_allowed_maximum(
    given: tuple[int, int], raised: tuple[int, int] | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    limits = [given]
    monkeypatch.setattr(resource, "getrlimit", lambda which: limits[-1])
    monkeypatch.setattr(resource, "setrlimit", lambda which, wanted: limits.append(wanted))
    raise_open_file_limit()
    assert limits[1:] == ([] if raised is None else [raised])
    assert get_open_file_limit() == limits[-1][0]


def test_memory_usage_is_relative_to_limit() -> None:
    assert Memory(8 * GB, 2 * GB).used_percent == 75.0
