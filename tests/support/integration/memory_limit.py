"""Limit a container's memory on a host whose memory controller is in cgroup v1.

The test engine sees only cgroup v2, so `podman run --memory` cannot apply a limit there.
"""

import os
import secrets
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.integration.hosts import wait_for
from tests.support.integration.podman import Podman
from tests.support.integration.root_tree import CACHE

HIERARCHY = Path("/sys/fs/cgroup/memory")


class MemoryLimit:
    """A cgroup below this process's own.

    Attributes:
        podman: An engine client whose containers and health checks run in the cgroup.
        options: The options of `podman run` that show the limit to the container.
    """

    def __init__(self, group: Path, engine: Podman, mount: Path) -> None:
        self._group = group
        self.podman = engine.with_launcher(
            "sh", "-c", 'echo $$ > "$0/cgroup.procs" && exec "$@"', str(group)
        )
        self.options = [f"--volume={mount / group.name}:/run/memory:ro"]

    def count_kills(self) -> int:
        return int(
            (self._group / "memory.oom_control").read_text().split("oom_kill ")[1].split()[0]
        )

    def read_private_bytes(self) -> int:
        return int((self._group / "memory.stat").read_text().split("total_rss ")[1].split()[0])


@contextmanager
def limit_memory(engine: Podman, directory: Path, limit_bytes: int) -> Iterator[MemoryLimit]:
    lines = Path("/proc/self/cgroup").read_text().splitlines()
    own = next((line.split(":", 2)[2] for line in lines if ":memory:" in line), None)
    if own is None:
        pytest.skip("the memory controller is not in cgroup v1")
    _evict_images_from_page_cache()
    group = HIERARCHY / own.lstrip("/") / f"ringrift-{secrets.token_hex(4)}"
    mount = directory / "memory"
    mount.mkdir()
    group.mkdir()
    try:
        (group / "memory.limit_in_bytes").write_text(str(limit_bytes))
        (group / "memory.swappiness").write_text("0")
        subprocess.run(
            [*engine.enter, "mount", "-t", "cgroup", "-o", "memory", "none", mount], check=True
        )
        yield MemoryLimit(group, engine, mount)
    finally:
        engine.run("rm", "--all", "--force", "--volumes", "--time=0")
        subprocess.run([*engine.enter, "umount", mount], check=False)
        wait_for("the container stops", lambda: not (group / "cgroup.procs").read_text())
        group.rmdir()


def _evict_images_from_page_cache() -> None:
    """Make the container pay for the libraries that it maps, which the build has left in memory."""
    os.sync()
    for path in (CACHE / "containers").rglob("*.so*"):
        if path.is_file() and not path.is_symlink():
            with path.open("rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
