"""Build the image and run its containers with podman, inside private namespaces and cgroups."""

import copy
import hashlib
import os
import secrets
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psutil

from tests.support.integration.hosts import wait_for
from tests.support.integration.root_tree import (
    CACHE,
    PYTHON,
    PYTHON_PREFIX,
    cached_directory,
    debian_root,
)
from tests.support.integration.wheels import PIP, ROOT, dependency_wheels
from tests.support.processes import open_process

BASE, IMAGE = f"localhost/debian-python{PYTHON}", "localhost/ringrift"
BUILD_TIMEOUT_S = 3600
CONTAINERS_CONF = """
[containers]
default_ulimits = []
pids_limit = 0
[engine]
cgroup_manager = "cgroupfs"
events_logger = "none"
runtime = "runc"
"""
STORAGE_CONF = f"""
[storage]
driver = "overlay"
graphroot = "{CACHE}/containers"
runroot = "/run/containers/storage"
"""
ENGINE_SCRIPT = """
set -e
mount -t cgroup2 none /sys/fs/cgroup
mkdir /sys/fs/cgroup/engine && echo 1 > /sys/fs/cgroup/engine/cgroup.procs
for directory in /run/containers /run/libpod /run/runc /var/lib/containers /dev/shm; do
    mkdir -p $directory && mount -t tmpfs none $directory
done
exec catatonit -P
"""


class Podman:
    """A container engine whose processes and mounts all end with its PID 1."""

    def __init__(self, pid: int, environment: list[str]) -> None:
        self.enter = ["nsenter", f"--target={pid}", "-m", "-n", "-p", "-C", "env", *environment]
        self.command = [*self.enter, "podman"]

    def with_launcher(self, *launcher: str) -> Podman:
        """Return a client of this engine whose commands are started by `launcher`."""
        client = copy.copy(self)
        client.command = [*launcher, *self.command]
        return client

    def run(self, *arguments: str | Path) -> str:
        result = subprocess.run([*self.command, *arguments], capture_output=True, text=True)
        assert result.returncode == 0, result.stderr
        return result.stdout.strip()

    def build_image(self) -> None:
        """Build deploy/Dockerfile without a network. Unchanged layers come from the cache."""
        if BASE not in self.run("images", "--format", "{{.Repository}}").split():
            archive = ["tar", "-C", debian_root(), "-c", "."]
            with open_process(archive, stdout=subprocess.PIPE) as tar:
                path = f"--change=ENV PATH={PYTHON_PREFIX}/bin:{os.defpath}:/usr/sbin"
                subprocess.run(
                    [*self.command, "import", path, "-", BASE], stdin=tar.stdout, check=True
                )
        build = [*self.enter, "buildah", "bud", "--layers", "--isolation=chroot", "--pull-never"]
        build += ["--volume", f"{dependency_wheels()}:/wheels:ro"]
        build += ["--volume", f"{_download_build_wheels()}:/build-wheels:ro"]
        arguments = [f"BASE={BASE}", "PIP_NO_INDEX=1", "PIP_FIND_LINKS=/wheels /build-wheels"]
        build += [f"--build-arg={argument}" for argument in (*arguments, "COMMIT=0000000")]
        build += ["--tag", IMAGE, "--file", ROOT / "deploy/Dockerfile", ROOT]
        subprocess.run(build, check=True, timeout=BUILD_TIMEOUT_S)
        self.run("image", "prune", "--force")


def _download_build_wheels() -> Path:
    requirements = tomllib.loads((ROOT / "pyproject.toml").read_text())["build-system"]["requires"]
    key = hashlib.sha256(repr((requirements, sys.version_info[:2])).encode()).hexdigest()[:8]
    return cached_directory(
        f"build-wheels-{key}",
        lambda path: subprocess.run([*PIP, "download", "--dest", path, *requirements], check=True),
    )


@contextmanager
def start_podman(directory: Path) -> Iterator[Podman]:
    """Start an engine. Create a `Network` first, so that containers can use its namespaces."""
    (directory / "containers.conf").write_text(CONTAINERS_CONF)
    (directory / "storage.conf").write_text(STORAGE_CONF)
    environment = [
        f"CONTAINERS_CONF={directory}/containers.conf",
        f"CONTAINERS_STORAGE_CONF={directory}/storage.conf",
    ]
    with _create_cgroup() as cgroup:
        unshare = "unshare -Cmnpf --mount-proc --kill-child --propagation=slave"
        script = f'echo $$ > "$0/cgroup.procs" && exec {unshare} sh -c "$1"'
        with open_process(["sh", "-c", script, cgroup, ENGINE_SCRIPT]) as holder:
            try:
                children = psutil.Process(holder.pid).children
                (init,) = wait_for(
                    "the engine starts", lambda: [c for c in children() if c.name() == "catatonit"]
                )
                podman = Podman(init.pid, environment)
                try:
                    yield podman
                finally:
                    podman.run("rm", "--all", "--force", "--volumes", "--time=0")
            finally:
                holder.kill()


@contextmanager
def _create_cgroup() -> Iterator[Path]:
    mounts = (line.split() for line in Path("/proc/mounts").read_text().splitlines())
    hierarchy = next(Path(mount[1]) for mount in mounts if mount[2] == "cgroup2")
    cgroup = hierarchy / f"ringrift-podman-{secrets.token_hex(4)}"
    cgroup.mkdir()
    try:
        yield cgroup
    finally:
        events = cgroup / "cgroup.events"
        wait_for("the engine stops", lambda: "populated 0" in events.read_text())
        for group, _, _ in os.walk(cgroup, topdown=False):
            Path(group).rmdir()
