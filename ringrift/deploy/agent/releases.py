"""Install releases side by side with uv."""

from __future__ import annotations

import base64
import json
import os
import re
import shutil
import sys
import time
import zipfile
from collections.abc import Callable
from contextlib import suppress
from io import BytesIO
from pathlib import Path
from typing import NamedTuple

from ringrift.deploy.agent import builds, ownership, software
from ringrift.deploy.agent.layout import Layout
from ringrift.deploy.agent.software import COMPLETE
from ringrift.deploy.agent.system import AgentError, read_text, run, write_file, write_link

INSTALL_TIMEOUT_S = 3600
CONSTRAINTS = "ringrift/constraints.txt"
SELF_TEST = "ringrift.node.lifecycle.self_test"
FORMATS = ("ringrift/cluster/state/formats.py", "ringrift/node/state/formats.py")
"""The module that declares a release's state formats, and its path up to 0.6.0."""


class _Wheel(NamedTuple):
    filename: str
    content: bytes
    python: str

    def read_constraints(self) -> str:
        with zipfile.ZipFile(BytesIO(self.content)) as archive:
            return archive.read(CONSTRAINTS).decode() if CONSTRAINTS in archive.namelist() else ""


def list_installed(layout: Layout) -> list[str]:
    """Return the names of the completely installed releases."""
    return sorted(marker.parent.name for marker in layout.releases.glob(f"*/{COMPLETE}"))


def install(
    layout: Layout,
    release: str,
    filename: str,
    content: str,
    python: str | None,
    before_replace: Callable[[], None],
) -> dict[str, str | None]:
    """Install a wheel in its own environment, with the PyTorch build that suits the host.

    Args:
        layout: The host.
        release: The release's name.
        filename: The wheel's file name.
        content: The wheel, in base64.
        python: A specifier of the Python versions that the wheel needs, or None if it has none.
        before_replace: Called before an installation with another PyTorch build is replaced.

    Returns:
        The PyTorch `build`, and a `warning` if that is not the preferred build.
    """
    directory = layout.releases / release
    wanted, installed = software.select_software(layout, release), software.read_build(directory)
    if wanted.obstacle is not None:
        raise AgentError(wanted.obstacle)
    if installed == wanted.build:
        return {"build": installed, "warning": None}
    versions = ",".join(filter(None, (python, wanted.python.specifier)))
    wheel = _Wheel(filename, base64.b64decode(content), versions)
    ownership.require_free_names(layout)
    _discard_releases(layout.rebuilt)
    if installed is not None:
        _rebuild(layout, release, wheel, wanted.build, before_replace)
        return {"build": wanted.build, "warning": None}
    _remove_unused(layout)
    try:
        _build(layout, directory, wheel, wanted.build)
    except AgentError as error:
        # The CPU build only saves space. An old uv lacks it, and a firewall may block its files.
        is_optional = wanted.build == builds.CPU and not software.get_requested_build(layout)
        if not is_optional or software.find_disk_shortage(layout, builds.DEFAULT, None):
            raise
        _build(layout, directory, wheel, builds.DEFAULT)
        return {"build": builds.DEFAULT, "warning": f"PyTorch's CPU build was not used. {error}"}
    return {"build": wanted.build, "warning": None}


def read_wheel(layout: Layout, release: str) -> dict[str, str]:
    """Return the file name and the base64-encoded content of an installed release's wheel."""
    for wheel in (layout.releases / release).glob("*.whl"):
        return {"filename": wheel.name, "content": base64.b64encode(wheel.read_bytes()).decode()}
    raise AgentError(f"the wheel of release {release} is missing from {layout.releases}")


def parse_format(source: str, name: str) -> int | None:
    """Return the state format that the source of a release's `FORMATS` module calls `name`."""
    found = re.search(rf"^{name}\b.*= (\d+)$", source, re.MULTILINE)
    return int(found[1]) if found else None


def read_newest_format(directory: Path) -> int | None:
    """Return the newest state format that an installed release supports, if that is known."""
    for path in FORMATS:
        for module in directory.glob(f"lib/python*/site-packages/{path}"):
            return parse_format(read_text(module) or "", "NEWEST")
    return None


def has_module(directory: Path, path: str) -> bool:
    """Return whether an installed release has a module."""
    return any(directory.glob(f"lib/python*/site-packages/{path}"))


def measure_release_age_s(layout: Layout) -> float:
    """Return the time since the current release was confirmed or, for the first, installed."""
    for path in (layout.previous, layout.current / COMPLETE):
        with suppress(OSError):
            return time.time() - path.lstat().st_mtime
    return 0.0


def run_self_test(layout: Layout, release: str, state_format: int) -> None:
    """Check that a release imports, accepts the settings and state format, and uses the GPUs."""
    profile = layout.profile or layout.read_last_profile()
    python = layout.releases / release / "bin" / "python"
    command = [python, "-P", "-m", SELF_TEST, profile, str(state_format)]
    run("The self-test", command, env=layout.env)
    check_gpus(layout, release)


def check_gpus(layout: Layout, release: str) -> None:
    """Check that a release can compute on each of the host's GPUs."""
    software.check_gpus(layout, layout.releases / release)


def select(layout: Layout, release: str) -> None:
    """Make `release` the one that the service starts, and that `~/.local/bin/ringrift` runs."""
    write_link(layout.current, Path(layout.releases.name, release))
    with suppress(OSError):  # An existing command is kept, and the home may be read-only.
        layout.shortcut.parent.mkdir(parents=True, exist_ok=True)
        layout.shortcut.symlink_to(layout.executable)


def restore_replaced(layout: Layout, release: str) -> None:
    """Put back the installation that a rebuilt release replaced."""
    shutil.rmtree(layout.releases / release, ignore_errors=True)
    (layout.replaced / release).rename(layout.releases / release)
    discard_replaced(layout)


def discard_replaced(layout: Layout) -> None:
    """Delete the installation that a rebuilt release replaced, if any."""
    _discard_releases(layout.replaced)


def _discard_releases(directory: Path) -> None:
    with suppress(OSError):  # A running node can add bytecode; the next installation tries again.
        ownership.delete_owned(directory, ownership.RELEASES)


def _build(layout: Layout, directory: Path, wheel: _Wheel, build: str) -> None:
    """Create a release's environment. Its marker is written last."""
    shutil.rmtree(directory, ignore_errors=True)
    uv, env = _find_uv(layout), layout.install_env
    create = [uv, "venv", "--quiet", "--no-project", "--python", wheel.python, directory]
    run("Creating the environment", create, env=env, timeout_s=INSTALL_TIMEOUT_S)
    write_file(directory / wheel.filename, wheel.content)
    # uv splits some paths at spaces, so these are relative.
    command = [uv, "--directory", directory, "pip", "install", "--quiet", "--python", "bin/python"]
    if constraints := wheel.read_constraints():
        write_file(directory / "constraints.txt", constraints)
        command += ["--constraint", "constraints.txt"]
    command += _select_build(layout, build, builds.find_torch_version(constraints))
    run("Installation", [*command, f"./{wheel.filename}"], env=env, timeout_s=INSTALL_TIMEOUT_S)
    run("Flushing the installation to disk", ["sync", "--file-system", directory])
    write_file(directory / COMPLETE, json.dumps({"torch": build}))


def _select_build(layout: Layout, build: str, version: str | None) -> list[str]:
    """Return uv's arguments for a PyTorch build. uv reads the operator's own choice itself."""
    if build == builds.DEFAULT or software.get_requested_build(layout):
        return []
    if version is None:
        return [f"--torch-backend={build}"]
    requirement = f"torch=={builds.choose_torch_version(build, version)}"
    if software.is_reachable(layout, build):
        return [f"--torch-backend={build}", requirement]
    return [f"{requirement}+{build}"]  # A mirror or a directory of wheels may have it.


def _rebuild(
    layout: Layout, release: str, wheel: _Wheel, build: str, before_replace: Callable[[], None]
) -> None:
    """Replace an installed release, which may be running, once its replacement works."""
    directory, rebuilt = layout.releases / release, layout.rebuilt / release
    replaced = rebuilt.with_name(f"{release}.replaced")
    # The build that the node last started with is kept until its restart is confirmed.
    if release == layout.linked_release(layout.current) and not layout.replaced.exists():
        replaced = layout.replaced / release
    try:
        _build(layout, rebuilt, wheel, build)
        software.check_gpus(layout, rebuilt)
        # The scripts are the only files of an environment that contain its path.
        old, new = (os.fsencode(f"/{path.parent.name}/{release}/") for path in (rebuilt, directory))
        for script in (rebuilt / "bin").iterdir():
            if script.is_file() and not script.is_symlink() and old in script.read_bytes():
                script.write_bytes(script.read_bytes().replace(old, new))
        run("Flushing the installation to disk", ["sync", "--file-system", rebuilt])
        before_replace()
        replaced.parent.mkdir(exist_ok=True)
        directory.rename(replaced)
        rebuilt.rename(directory)
    finally:
        if not directory.exists():
            replaced.rename(directory)
        _discard_releases(layout.rebuilt)


def _remove_unused(layout: Layout) -> None:
    if layout.trial.exists():
        return
    kept = set(map(layout.linked_release, (layout.current, layout.previous, layout.finalized)))
    for directory in ownership.list_owned(layout.releases, ownership.RELEASES):
        if directory.name not in kept:
            (directory / COMPLETE).unlink(missing_ok=True)
            shutil.rmtree(directory)


def _find_uv(layout: Layout) -> str | Path:
    """Return the host's uv, or install it from the package index."""
    # The PATH of a non-interactive session usually lacks the directory of uv's own installer.
    directories = [os.environ.get("PATH", ""), Path.home() / ".local/bin", layout.tools / "bin"]
    if found := shutil.which("uv", path=os.pathsep.join(map(str, directories))):
        return found
    if ownership.list_entries(layout.tools) and not ownership.is_tools_environment(layout.tools):
        raise ownership.build_conflict_error(layout.tools)
    try:
        run("Creating an environment", [sys.executable, "-m", "venv", "--clear", layout.tools])
        pip = [layout.tools / "bin" / "python", "-m", "pip", "install", "--quiet", "uv"]
        run("pip", pip, env=layout.install_env)
    except AgentError as error:
        raise AgentError(
            f"uv is missing and could not be installed; install uv or python3-venv. {error}"
        ) from None
    return layout.tools / "bin" / "uv"
