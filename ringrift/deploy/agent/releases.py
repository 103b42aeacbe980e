"""Install releases side by side with uv."""

from __future__ import annotations

import base64
import os
import shutil
import sys
import zipfile
from contextlib import suppress
from pathlib import Path

from ringrift.deploy.agent.layout import Layout
from ringrift.deploy.agent.system import AgentError, read_text, run, write_file, write_link

INSTALL_TIMEOUT_S = 3600
COMPLETE = "complete"
"""Marks a finished installation. A virtual environment cannot be built elsewhere and renamed."""
CONSTRAINTS = "ringrift/constraints.txt"
SELF_TEST = "ringrift.node.lifecycle.self_test"


def list_installed(layout: Layout) -> list[str]:
    """Return the names of the completely installed releases."""
    return sorted(marker.parent.name for marker in layout.releases.glob(f"*/{COMPLETE}"))


def install(layout: Layout, release: str, filename: str, content: str, python: str) -> None:
    """Install a base64-encoded wheel in its own environment, without affecting the running node."""
    directory = layout.releases / release
    if (directory / COMPLETE).exists():
        return
    _remove_unused(layout)
    shutil.rmtree(directory, ignore_errors=True)
    uv, env = _find_uv(layout), layout.install_env
    create = [uv, "venv", "--quiet", "--no-project", "--python", python, directory]
    run("Creating the environment", create, env=env, timeout_s=INSTALL_TIMEOUT_S)
    wheel = directory / filename
    write_file(wheel, base64.b64decode(content))
    # uv splits some paths at spaces, so these are relative.
    command = [uv, "--directory", directory, "pip", "install", "--quiet", "--python", "bin/python"]
    with zipfile.ZipFile(wheel) as archive:
        if CONSTRAINTS in archive.namelist():
            write_file(directory / "constraints.txt", archive.read(CONSTRAINTS))
            command += ["--constraint", "constraints.txt"]
    run("Installation", [*command, f"./{filename}"], env=env, timeout_s=INSTALL_TIMEOUT_S)
    run("Flushing the installation to disk", ["sync", "--file-system", directory])
    write_file(directory / COMPLETE, "")


def read_wheel(layout: Layout, release: str) -> dict[str, str]:
    """Return the file name and the base64-encoded content of an installed release's wheel."""
    for wheel in (layout.releases / release).glob("*.whl"):
        return {"filename": wheel.name, "content": base64.b64encode(wheel.read_bytes()).decode()}
    raise AgentError(f"the wheel of release {release} is missing from {layout.releases}")


def run_self_test(layout: Layout, release: str, state_format: int) -> None:
    """Check that a release imports, and accepts this node's settings and the state format."""
    profile = layout.profile or (read_text(layout.data / "profile") or "laptop").strip()
    python = layout.releases / release / "bin" / "python"
    command = [python, "-P", "-m", SELF_TEST, profile, str(state_format)]
    run("The self-test", command, env=layout.env)


def select(layout: Layout, release: str) -> None:
    """Make `release` the one that the service starts, and that `~/.local/bin/ringrift` runs."""
    write_link(layout.current, Path(layout.releases.name, release))
    shortcut = Path.home() / ".local" / "bin" / "ringrift"
    with suppress(OSError):  # An existing command is kept, and the home may be read-only.
        shortcut.parent.mkdir(parents=True, exist_ok=True)
        shortcut.symlink_to(layout.executable)


def _remove_unused(layout: Layout) -> None:
    if layout.trial.exists():
        return
    kept = {layout.linked_release(layout.current), layout.linked_release(layout.previous)}
    for directory in layout.releases.glob("*"):
        if directory.name not in kept:
            (directory / COMPLETE).unlink(missing_ok=True)
            shutil.rmtree(directory)


def _find_uv(layout: Layout) -> str | Path:
    """Return the host's uv, or install it from the package index."""
    # The PATH of a non-interactive session usually lacks the directory of uv's own installer.
    directories = [os.environ.get("PATH", ""), Path.home() / ".local/bin", layout.tools / "bin"]
    if found := shutil.which("uv", path=os.pathsep.join(map(str, directories))):
        return found
    try:
        run("Creating an environment", [sys.executable, "-m", "venv", "--clear", layout.tools])
        pip = [layout.tools / "bin" / "python", "-m", "pip", "install", "--quiet", "uv"]
        run("pip", pip, env=layout.install_env)
    except AgentError as error:
        raise AgentError(
            f"uv is missing and could not be installed; install uv or python3-venv. {error}"
        ) from None
    return layout.tools / "bin" / "uv"
