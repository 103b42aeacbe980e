"""Decide which PyTorch build a release gets on this host, and check that it fits and works."""

from __future__ import annotations

import os
import shutil
import urllib.request
from collections.abc import Mapping
from http.client import HTTPException
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

from ringrift.deploy.agent import builds
from ringrift.deploy.agent.builds import Machine, Software
from ringrift.deploy.agent.layout import Layout
from ringrift.deploy.agent.machine import detect_machine
from ringrift.deploy.agent.system import AgentError, read_json, run

COMPLETE = "complete"
"""Marks a finished installation, and records its PyTorch build."""
BACKEND_VARIABLE = "UV_TORCH_BACKEND"
INDEX_TIMEOUT_S = 10
GB = 1_000_000_000
CUDA_INSTALL_BYTES = 8 * GB
"""The default build takes 5 GB with its libraries, and the CUDA 12 libraries are larger."""
CPU_INSTALL_BYTES = 2 * GB
LINKED_INSTALL_BYTES = GB // 2
"""For a release whose PyTorch is already in uv's cache, from which uv makes hard links."""
CPU_ONLY_FIX = 'To use only its CPU, set env.CUDA_VISIBLE_DEVICES = "" for the host'
_SITE_PACKAGES = "lib/python*/site-packages"

# A GPU that is full, or that the running node holds exclusively, says nothing about the build.
_GPU_SCRIPT = """
import torch
torch.cuda.init()
for index in range(torch.cuda.device_count()):
    try:
        torch.ones(8, device=f"cuda:{index}").sum().item()
    except RuntimeError as error:
        if "out of memory" not in str(error) and "busy or unavailable" not in str(error):
            raise SystemExit(f"GPU {index}: {str(error).splitlines()[0]}")
"""


def read_build(directory: Path) -> str | None:
    """Return the PyTorch build of a release, or None if it is not completely installed."""
    if not (directory / COMPLETE).exists():
        return None
    # The markers of earlier versions are empty.
    version = _read_torch_version(directory) or ""
    return read_json(directory / COMPLETE).get("torch", version.partition("+")[2] or builds.DEFAULT)


def select_software(layout: Layout, release: str) -> Software:
    """Choose the software for a release. The operator's `UV_TORCH_BACKEND` takes precedence."""
    machine = _detect_machine(layout)
    software = builds.choose_software(machine)
    if requested := get_requested_build(layout):
        # The operator may know better, as with CUDA's compatibility package. `check_gpus` decides.
        return Software(requested)
    if machine.capabilities or software.obstacle:
        return software
    # Every build computes on a CPU, so an index that flaps must not cause reinstallations.
    if installed := read_build(layout.releases / release):
        return Software(installed)
    return builds.choose_software(machine, cpu_index_reachable=is_reachable(layout, builds.CPU))


def get_requested_build(layout: Layout) -> str | None:
    """Return the build that the operator chose, if any."""
    return _get_install_env(layout).get(BACKEND_VARIABLE) or None


def is_reachable(layout: Layout, build: str) -> bool:
    """Return whether uv could reach the package index of a PyTorch build."""
    return is_index_reachable(_get_install_env(layout), build, "UV_OFFLINE")


def is_index_reachable(variables: Mapping[str, str], build: str, offline_variable: str) -> bool:
    """Return whether an installer with these variables could reach a PyTorch build's index."""
    env = {name.upper(): value for name, value in variables.items()}
    if env.get(offline_variable, "").lower() in ("1", "true", "yes", "on"):
        return False
    proxy = env.get("HTTPS_PROXY") or env.get("ALL_PROXY")
    handler = urllib.request.ProxyHandler({"https": proxy} if proxy else {})
    try:
        url = f"{builds.INDEX_URL}/{build}/torch/"
        urllib.request.build_opener(handler).open(url, timeout=INDEX_TIMEOUT_S).close()
    except HTTPError as response:
        response.close()
        return False
    except (OSError, HTTPException, ValueError):
        return False
    return True


def check_host(
    layout: Layout, release: str, filename: str | None, torch: str | None
) -> dict[str, Any]:
    """Check whether a release can be installed, without changing the host.

    Args:
        layout: The host.
        release: The release's name.
        filename: The file name of its wheel, or None if the host already runs the release.
        torch: The PyTorch version that it pins, if known.

    Returns:
        The fields of `SoftwareCheck`.
    """
    software = select_software(layout, release)
    installed = read_build(layout.releases / release)
    refusal = shortage = None
    if software.obstacle is None and installed != software.build:
        mismatch = filename and builds.find_tag_mismatch(
            filename, _detect_machine(layout), software.python
        )
        if mismatch:
            refusal = f"{mismatch}; pass a checkout, or a wheel from `pip wheel --no-deps .`"
        else:
            shortage = find_disk_shortage(layout, software.build, torch)
    return {
        "build": software.build,
        "installed": installed,
        "obstacle": f"{software.obstacle}. {CPU_ONLY_FIX}" if software.obstacle else shortage,
        "refusal": refusal,
    }


def find_disk_shortage(layout: Layout, build: str, torch: str | None) -> str | None:
    """Return why a new release with a PyTorch build would not fit, or None."""
    needed = CPU_INSTALL_BYTES if build == builds.CPU else CUDA_INSTALL_BYTES
    version = torch and builds.choose_torch_version(build, torch)
    if any(_shares_torch(directory, build, version) for directory in layout.releases.glob("*")):
        needed = LINKED_INSTALL_BYTES
    env = _get_install_env(layout)
    cache = env.get("UV_CACHE_DIR") or f"{env.get('XDG_CACHE_HOME') or '~/.cache'}/uv"
    for path in (layout.releases, Path(cache).expanduser().absolute()):
        existing = next(each for each in (path, *path.parents) if os.access(each, os.F_OK))
        free = shutil.disk_usage(existing).free
        if free < needed:
            return (
                f"the installation needs {needed / GB:.1f} GB in {path}, but {free / GB:.1f} GB is "
                "free; free some space, or set `install_dir` and install_env.UV_CACHE_DIR"
            )
    return None


def check_gpus(layout: Layout, directory: Path) -> None:
    """Raise `AgentError` if the host has GPUs that the release in `directory` cannot use."""
    if not _detect_machine(layout).capabilities:
        return
    command = [directory / "bin" / "python", "-P", "-c", _GPU_SCRIPT]
    try:
        run(f"PyTorch's {read_build(directory)} build", command, env=layout.env)
    except AgentError as error:
        raise AgentError(f"the node would not use its GPU. {CPU_ONLY_FIX}. {error}") from None


def _shares_torch(directory: Path, build: str, torch: str | None) -> bool:
    """Return whether a release has this PyTorch, as hard links to uv's cache."""
    version = (_read_torch_version(directory) or "").partition("+")[0]
    files = directory.glob(f"{_SITE_PACKAGES}/torch/__init__.py")
    is_linked = any(file.stat().st_nlink > 1 for file in files)
    return is_linked and (read_build(directory), version) == (build, torch)


def _read_torch_version(directory: Path) -> str | None:
    found = directory.glob(f"{_SITE_PACKAGES}/torch-*.dist-info")
    return next((path.stem.removeprefix("torch-") for path in found), None)


def _detect_machine(layout: Layout) -> Machine:
    return detect_machine(layout.env)  # A service does not inherit this session's variables.


def _get_install_env(layout: Layout) -> dict[str, str]:
    return {**os.environ, **layout.install_env}
