"""Build and cache a minimal Debian root tree with Python, systemd and sshd."""

import fcntl
import os
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "ringrift-integration"
SUITE = "bookworm"
PACKAGES = "python3,python3-venv,systemd,systemd-sysv,dbus,libpam-systemd,openssh-server,sudo"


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
    return cached_directory(f"debian-{SUITE}", _bootstrap)


def old_python() -> Path | None:
    """Return an installation of Ubuntu 22.04's Python version, or None without micromamba."""

    def install(directory: Path) -> None:
        options = ["--yes", "--quiet", "--prefix", directory / "env", "--channel", "conda-forge"]
        subprocess.run(["micromamba", "create", *options, "python=3.10"], check=True)

    return cached_directory("python-3.10", install) / "env" if shutil.which("micromamba") else None


def _bootstrap(root: Path) -> None:
    # The private mount namespace leaves no mounts behind if debootstrap is interrupted.
    command = ["debootstrap", "--variant=minbase", f"--include={PACKAGES}", SUITE, root]
    subprocess.run(["unshare", "--mount", *command], check=True, stdout=subprocess.DEVNULL)
    for archive in root.glob("var/cache/apt/archives/*.deb"):
        archive.unlink()
