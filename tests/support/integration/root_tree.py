"""Build and cache a minimal Debian root tree with Python, systemd and sshd."""

import fcntl
import os
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

from tests.support.paths import ROOT

CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "ringrift-integration"
SUITE = "bookworm"
PACKAGES = "python3,python3-venv,systemd,systemd-sysv,dbus,libpam-systemd,openssh-server,sudo"
DEBIAN_PYTHON = "3.11"
UBUNTU_PYTHON = "3.10"
PYTHON = (ROOT / ".python-version").read_text().strip()
PYTHON_PREFIX = "/opt/ringrift-python"
"""Hosts have no network, so this stands in for the Python that uv would download."""


def cached_directory(name: str, build: Callable[[Path], object]) -> Path:
    """Return a directory in the cache. If it is missing, call `build` to fill it."""
    directory, partial = CACHE / name, CACHE / f"{name}.partial"
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not directory.exists():
            shutil.rmtree(partial, ignore_errors=True)
            partial.mkdir()
            build(partial)
            partial.rename(directory)
    return directory


def debian_root() -> Path:
    """Return the root tree. It is shared, so use it only as a read-only layer."""
    return cached_directory(f"debian-{SUITE}-{PYTHON}", _bootstrap)


def install_python(version: str) -> Path:
    """Return an installation of a Python version from conda-forge."""

    def install(directory: Path) -> None:
        options = ["--yes", "--quiet", "--prefix", directory / "env", "--channel", "conda-forge"]
        subprocess.run(["micromamba", "create", *options, f"python={version}"], check=True)

    return cached_directory(f"python-{version}", install) / "env"


def _bootstrap(root: Path) -> None:
    # The private mount namespace leaves no mounts behind if debootstrap is interrupted.
    command = ["debootstrap", "--variant=minbase", f"--include={PACKAGES}", SUITE, root]
    subprocess.run(["unshare", "--mount", *command], check=True, stdout=subprocess.DEVNULL)
    for archive in root.glob("var/cache/apt/archives/*.deb"):
        archive.unlink()
    shutil.copytree(install_python(PYTHON), root / PYTHON_PREFIX.lstrip("/"), symlinks=True)
    # A virtual environment that was created through a link would not find the standard library.
    launcher = root / f"usr/bin/python{PYTHON}"
    launcher.write_text(f'#!/bin/sh\nexec {PYTHON_PREFIX}/bin/python3 "$@"\n')
    launcher.chmod(0o755)
