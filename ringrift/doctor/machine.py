"""Check memory, disk, CPU, Python, the cache directory, installed packages and PyTorch."""

import os
import re
import shlex
import sys
from collections.abc import Callable, Sequence
from importlib import metadata
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from ringrift.base.caches import (
    CacheError,
    find_node_cache,
)
from ringrift.base.format import format_size, plural
from ringrift.base.limits import detect_usable_cores, detect_usable_memory
from ringrift.deploy.agent import builds
from ringrift.deploy.agent.machine import detect_machine
from ringrift.deploy.agent.software import COMPLETE
from ringrift.doctor.check import Finding, ScriptError, failed, ok, run_script, unknown, warning
from ringrift.settings import hardware
from ringrift.settings.directory import NodePaths
from ringrift.settings.disk_space import DiskSpace, find_fullest_disk

GB = 1_000_000_000
MIN_MEMORY_BYTES = 2 * GB  # A job process needs about 1 GB with PyTorch loaded.
RECOMMENDED_MEMORY_BYTES = 4 * GB
RECOMMENDED_DISK_HEADROOM_BYTES = 8 * GB
"""Free space above `node.disk_floor_bytes` below which a node may soon stop claiming work."""


def _measure_free_memory() -> int | None:
    memory = detect_usable_memory()
    return memory.free_bytes if memory.is_measured else None


def check_memory(available: Callable[[], int | None] = _measure_free_memory) -> Finding:
    """Check that there is enough free memory for a node and a job process."""
    free = available()
    if free is None:
        return unknown("the operating system does not report its free memory")
    value = f"{free / GB:.1f} GB"
    if free < MIN_MEMORY_BYTES:
        cause = f"job processes may be killed with less than {MIN_MEMORY_BYTES / GB:.0f} GB free"
        return failed(value, cause=cause, fix="stop other programs or use a larger machine")
    if free < RECOMMENDED_MEMORY_BYTES:
        cause = f"two concurrent jobs need at least {RECOMMENDED_MEMORY_BYTES / GB:.0f} GB"
        return warning(value, cause=cause, fix="set RINGRIFT_WORKER_SLOTS=1")
    return ok(value)


def check_disk(
    data: Path, floor_bytes: int, measure: Callable[[Path], DiskSpace] = find_fullest_disk
) -> Finding:
    """Check the fullest file system of the data directory, which need not exist yet."""
    disk = measure(data)
    if disk.lacks_inodes:
        cause = "a node claims no work while it cannot create files"
        fix = "delete unneeded files; see `df -i`"
        return failed(f"out of inodes at {disk.path}", cause=cause, fix=fix)
    free = disk.free_bytes
    value = f"{format_size(free, precise=True)} at {disk.path}"
    fix = "free some disk space, or choose another disk with --data"
    if free < floor_bytes:
        floor = format_size(floor_bytes)
        cause = f"a node claims no work with less than {floor} free (node.disk_floor_bytes)"
        return failed(value, cause=cause, fix=fix)
    if free < floor_bytes + RECOMMENDED_DISK_HEADROOM_BYTES:
        cause = f"the {format_size(free - floor_bytes)} that a node may use can fill up within days"
        return warning(value, cause=cause, fix=fix)
    return ok(value)


def _measure_load() -> tuple[float, int, int]:
    return os.getloadavg()[0], os.cpu_count() or 1, detect_usable_cores()


def check_cpu(measure: Callable[[], tuple[float, int, int]] = _measure_load) -> Finding:
    """Check that the CPU is not overloaded."""
    load, cores, usable = measure()  # The load covers all cores, regardless of CPU limits.
    value = f"{usable}{f' of {cores}' if usable < cores else ''} cores, load {load:.1f}"
    if load > 2 * cores:
        cause = "the load average is more than twice the number of cores"
        return warning(value, cause=cause, fix="stop unneeded programs; see `top`")
    return ok(value)


def _find_cache(data: Path) -> Path:
    override = os.environ.get("NUMBA_CACHE_DIR")
    return Path(override) if override else find_node_cache(NodePaths(data).cache)


def check_cache(data: Path, find: Callable[[Path], Path] = _find_cache) -> Finding:
    """Check that compiled kernels can be cached in a persistent directory."""
    fix = "set XDG_CACHE_HOME to a directory that this user can write"
    try:
        found = find(data)
    except CacheError as error:
        return failed("no writable cache directory", cause=str(error), fix=fix)
    if found == NodePaths(data).cache:
        return ok(f"{found}: the home directory is not writable")
    return ok(str(found))


INSTALL_FIX = "run `pip install -c constraints.txt -e .` in the checkout"
_REQUIREMENT = re.compile(r"^\s*([A-Za-z0-9._-]+)\s*(?:\[[^\]]*\])?\s*([^;]*?)\s*(?:;(.*))?$")


def check_python(
    running: Callable[[], tuple[int, int, int]] = lambda: sys.version_info[:3],
) -> Finding:
    """Check that ringrift and PyTorch support this Python version."""
    version = running()
    text = ".".join(str(part) for part in version)
    if not builds.PYTHON_RANGE.includes(version):
        return failed(
            text,
            cause=f"ringrift needs Python {builds.PYTHON_RANGE}",
            fix=builds.PYTHON_FIX,
        )
    return ok(text)


def _get_installed_version(package: str) -> str | None:
    try:
        return metadata.version(package)
    except metadata.PackageNotFoundError:
        return None


def check_packages(
    required: Callable[[], list[str]] = lambda: metadata.requires("ringrift") or [],
    installed: Callable[[str], str | None] = _get_installed_version,
) -> Finding:
    """Check that all dependencies are installed and that pinned versions match."""
    errors: list[str] = []
    seen = 0
    for requirement in required():
        parts = _REQUIREMENT.match(requirement)
        if parts is None or "extra" in (parts[3] or ""):
            continue
        seen += 1
        package = parts[1]
        specifier = parts[2].strip("() ")
        found = installed(package)
        if found is None:
            errors.append(f"{package} is missing")
        elif specifier.startswith("==") and found.split("+")[0] != specifier[2:].strip():
            errors.append(f"{package} is {found}, expected {specifier[2:].strip()}")
    if errors:
        count = f"{len(errors)} of {seen} requirements not satisfied"
        return failed(count, cause="; ".join(errors), fix=INSTALL_FIX)
    return ok(f"{seen} requirements satisfied")


PYPI = "https://pypi.org/simple"  # Its Linux builds of torch use CUDA 13; other indexes vary.
TORCH_TIMEOUT_S = 120.0
TOLERANCE = 1e-3

# Compare a convolution with the equivalent explicit sum. TF32 is disabled because its 10-bit
# mantissa would cause differences even on a healthy GPU. `is_available` only warns if CUDA fails,
# while `init` raises the reason. The lines after an error's first are advice on debugging.
TORCH_SCRIPT = """
import json, torch
torch.set_num_threads(1)
torch.backends.cudnn.allow_tf32 = False
def measure_error(device):
    x = torch.linspace(-1, 1, 2 * 3 * 9 * 9, device=device).reshape(2, 3, 9, 9)
    w = torch.linspace(-1, 1, 4 * 3 * 3 * 3, device=device).reshape(4, 3, 3, 3)
    got = torch.nn.functional.conv2d(x, w)
    want = torch.einsum("bcijkl,ockl->boij", x.unfold(2, 3, 1).unfold(3, 3, 1), w)
    return float((got - want).abs().max())
name, error, reason = "cpu", measure_error("cpu"), ""
if torch.version.cuda is not None:
    try:
        torch.cuda.init()
        name, error = torch.cuda.get_device_name(), measure_error("cuda")
    except Exception as failure:
        reason = str(failure).strip().partition("\\n")[0] or type(failure).__name__
print(json.dumps({"version": torch.__version__, "device": name, "cuda": torch.version.cuda,
                  "error": error, "cuda_failure": reason}))
"""
# PyTorch has no exception types for CUDA's errors.
_OLD_DRIVER_TEXT = "driver on your system is too old"
_NO_KERNELS_TEXT = "no kernel image"
_FREE_GPU_FIX = "stop other programs that use the GPU; see `nvidia-smi`"
_CUDA_FIXES = {
    "Error 802": "on a server with NVSwitch, run `sudo systemctl start nvidia-fabricmanager`",
    "busy or unavailable": _FREE_GPU_FIX,
    "out of memory": _FREE_GPU_FIX,
}
_OTHER_CUDA_FIX = "look for the GPU's errors in `nvidia-smi -q` and `sudo dmesg`"


def check_torch(
    probe: Callable[[], dict[str, Any]] = lambda: run_script(
        TORCH_SCRIPT, timeout_s=TORCH_TIMEOUT_S
    ),
    list_gpus: Callable[[], Sequence[object]] = hardware.detect_gpus,
    describe: Callable[[], builds.Machine] = lambda: detect_machine(os.environ),
) -> Finding:
    """Check that PyTorch loads, computes a convolution correctly and can use any GPUs."""
    fix = "reinstall PyTorch: pip install -c constraints.txt --force-reinstall torch"
    try:
        result = probe()
    except ScriptError as error:
        if list_gpus() and (version := _get_installed_version("torch")):
            fix = _suggest_torch_build(version, describe())
        return failed("PyTorch failed to run", cause=str(error), fix=fix)
    value = f"torch {result['version']} on {result['device']}"
    if not result["error"] <= TOLERANCE:
        cause = f"a test convolution has an error of {result['error']:.2g}"
        return failed(value, cause=cause, fix=fix)
    if result["device"] == "cpu" and (idle := list_gpus()):
        reason, fix = _explain_cuda_failure(result, describe())
        cause = f"{plural(len(idle), 'NVIDIA GPU')} cannot be used: {reason}"
        return failed(value, cause=cause, fix=fix)
    return ok(value)


def _explain_cuda_failure(result: dict[str, Any], machine: builds.Machine) -> tuple[str, str]:
    """Return why the probe could not use CUDA, and the fix."""
    cuda = result["cuda"]
    build_fix = _suggest_torch_build(result["version"], machine)
    if cuda is None:
        return "this is a CPU-only build of PyTorch", build_fix
    reason = result["cuda_failure"]
    needed = builds.find_min_driver(cuda)
    if needed is not None and machine.driver is not None and machine.driver < needed:
        age = f"CUDA {cuda} needs driver {needed} or newer, but this is {machine.driver}"
        return f"{age}; PyTorch reports: {reason}", build_fix
    if _OLD_DRIVER_TEXT in reason:
        return reason, f"{builds.DRIVER_FIX}; `nvidia-smi` must show CUDA {cuda} or newer"
    if _NO_KERNELS_TEXT in reason:
        return reason, build_fix
    fixes = (fix for text, fix in _CUDA_FIXES.items() if text in reason)
    return reason, next(fixes, _OTHER_CUDA_FIX)


def _suggest_torch_build(version: str, machine: builds.Machine) -> str:
    """Return the command that installs the right build, or why no build suits the machine."""
    software = builds.choose_software(machine)
    if software.obstacle is not None:
        return software.obstacle
    if not software.python.includes(sys.version_info[:2]):
        return (
            f"PyTorch's {software.build} build needs Python {software.python}: {builds.PYTHON_FIX}"
        )
    release = builds.choose_torch_version(software.build, version.split("+")[0])
    if find_spec("pip") is not None:
        install = [sys.executable, "-m", "pip", "install", "-i", PYPI, "--force-reinstall"]
        return shlex.join([*install, *builds.list_pip_arguments(software.build, release)])
    install = ["uv", "pip", "install", "--python", sys.executable, "--reinstall"]
    if software.build != builds.DEFAULT:
        install.append(f"--torch-backend={software.build}")
    command = shlex.join([*install, f"torch=={release}"])
    if Path(sys.prefix, COMPLETE).exists():
        return f"run `ringrift fleet deploy` on the operator's machine, or here: {command}"
    return command
