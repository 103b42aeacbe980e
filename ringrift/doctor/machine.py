"""Checks of this machine: memory, disk, processor, Python, its packages, torch, and the rules."""

import os
import re
import sys
from collections.abc import Callable, Sequence
from importlib import metadata
from pathlib import Path
from typing import Any

from ringrift.doctor.check import Finding, ScriptError, failed, ok, run_script, warning
from ringrift.engine.caches import (
    CacheError,
    build_cache_environment,
    cache_directory,
    temporary_cache_path,
)
from ringrift.node.runtime import hardware
from ringrift.node.runtime.directory import NodePaths
from ringrift.node.runtime.limits import usable_cores, usable_memory

GB = 1_000_000_000
MIN_MEMORY_BYTES = 2 * GB  # one compute child needs about 1 GB with torch loaded
RECOMMENDED_MEMORY_BYTES = 4 * GB
MIN_DISK_BYTES = 2 * GB  # below this a node claims no work (node.disk_floor_bytes)
RECOMMENDED_DISK_BYTES = 10 * GB


def check_memory(available: Callable[[], int] = lambda: usable_memory().free_bytes) -> Finding:
    """Enough memory for a node and a compute child."""
    free = available()
    value = f"{free / GB:.1f} GB"
    if free < MIN_MEMORY_BYTES:
        cause = f"below {MIN_MEMORY_BYTES / GB:.0f} GB compute children are killed"
        return failed(value, cause=cause, fix="end other programs or take a larger machine")
    if free < RECOMMENDED_MEMORY_BYTES:
        cause = f"with less than {RECOMMENDED_MEMORY_BYTES / GB:.0f} GB two children at once are too many"
        return warning(value, cause=cause, fix="set RINGRIFT_WORKER_SLOTS=1")
    return ok(value)


def check_disk(
    data: Path, measure: Callable[[Path], int] = hardware.get_free_disk_bytes
) -> Finding:
    """Enough disk for games and networks where the data directory is, or will be."""
    free = measure(data)
    value = f"{free / GB:.1f} GB at {data}"
    fix = "remove what is not needed, or choose another disk with --data"
    if free < MIN_DISK_BYTES:
        cause = f"below {MIN_DISK_BYTES / GB:.0f} GB a node claims no work"
        return failed(value, cause=cause, fix=fix)
    if free < RECOMMENDED_DISK_BYTES:
        cause = f"below {RECOMMENDED_DISK_BYTES / GB:.0f} GB the disk fills within days"
        return warning(value, cause=cause, fix=fix)
    return ok(value)


def _load() -> tuple[float, int, int]:
    return os.getloadavg()[0], os.cpu_count() or 1, usable_cores()


def check_cpu(measure: Callable[[], tuple[float, int, int]] = _load) -> Finding:
    """Cores to compute on, not taken by others."""
    load, cores, usable = measure()  # the load is that of the machine, whoever may use how much
    value = f"{usable}{f' of {cores}' if usable < cores else ''} cores, load {load:.1f}"
    if load > 2 * cores:
        cause = "more than twice as many programs want to run as there are cores"
        return warning(value, cause=cause, fix="end what is not needed; see `top`")
    return ok(value)


def _cache(data: Path) -> Path:
    named = os.environ.get("NUMBA_CACHE_DIR")
    return Path(named) if named else cache_directory(NodePaths(data).cache)


def check_cache(data: Path, find: Callable[[Path], Path] = _cache) -> Finding:
    """Compiled kernels have a directory that stays."""
    fix = "set XDG_CACHE_HOME to a directory that this user can write"
    try:
        found = find(data)
    except CacheError as error:
        return failed("nowhere to be kept", cause=str(error), fix=fix)
    if found == temporary_cache_path():
        cause = "neither the home nor the data directory can be written, and this one may not stay"
        return warning(str(found), cause=cause, fix=fix)
    if found == NodePaths(data).cache:
        return ok(f"{found}: the home directory cannot be written")
    return ok(str(found))


MIN_PYTHON = (3, 11)
INSTALL_FIX = "run `pip install -c constraints.txt -e .` in the checkout"
_REQUIREMENT = re.compile(r"^\s*([A-Za-z0-9._-]+)\s*(?:\[[^\]]*\])?\s*([^;]*?)\s*(?:;(.*))?$")


def check_python(
    running: Callable[[], tuple[int, int, int]] = lambda: sys.version_info[:3],
) -> Finding:
    """ringrift needs Python 3.11 or newer."""
    version = running()
    words = ".".join(str(part) for part in version)
    if version[:2] < MIN_PYTHON:
        return failed(
            words,
            cause="ringrift needs Python 3.11 or newer",
            fix="install Python 3.11 and set the environment up again: make clean up",
        )
    return ok(words)


def _installed(package: str) -> str | None:
    try:
        return metadata.version(package)
    except metadata.PackageNotFoundError:
        return None


def check_packages(
    required: Callable[[], list[str]] = lambda: metadata.requires("ringrift") or [],
    installed: Callable[[str], str | None] = _installed,
) -> Finding:
    """Every package that ringrift requires is installed, in its pinned version where it has one."""
    wrong: list[str] = []
    seen = 0
    for requirement in required():
        parts = _REQUIREMENT.match(requirement)
        if parts is None or "extra" in (parts[3] or ""):
            continue
        seen += 1
        package, wanted = parts[1], parts[2].strip("() ")
        found = installed(package)
        if found is None:
            wrong.append(f"{package} is missing")
        elif wanted.startswith("==") and found.split("+")[0] != wanted[2:].strip():
            wrong.append(f"{package} is {found}, not {wanted[2:].strip()}")
    if wrong:
        count = f"{len(wrong)} of {seen} not as required"
        return failed(count, cause="; ".join(wrong), fix=INSTALL_FIX)
    return ok(f"{seen} as required")


PYPI = "https://pypi.org/simple"  # its torch for Linux has CUDA; other indexes have others
DRIVER_FIX = (
    "sudo ubuntu-drivers install (on Ubuntu; elsewhere update your system's package of the NVIDIA "
    "driver), then restart the machine"
)
TORCH_TIMEOUT_S = 120.0
TOLERANCE = 1e-3

# A convolution like the network's, against the same sum written out. NVIDIA's cards round what they
# multiply to 10 bits by default (TF32), which is no fault of theirs.
TORCH_SCRIPT = """
import json, torch
torch.set_num_threads(1)
torch.backends.cudnn.allow_tf32 = False
device = "cuda" if torch.cuda.is_available() else "cpu"
x = torch.linspace(-1, 1, 2 * 3 * 9 * 9, device=device).reshape(2, 3, 9, 9)
w = torch.linspace(-1, 1, 4 * 3 * 3 * 3, device=device).reshape(4, 3, 3, 3)
got = torch.nn.functional.conv2d(x, w)
want = torch.einsum("bcijkl,ockl->boij", x.unfold(2, 3, 1).unfold(3, 3, 1), w)
name = torch.cuda.get_device_name() if device == "cuda" else "cpu"
print(json.dumps({"version": torch.__version__, "device": name, "cuda": torch.version.cuda,
                  "error": float((got - want).abs().max())}))
"""


def check_torch(
    probe: Callable[[], dict[str, Any]] = lambda: run_script(
        TORCH_SCRIPT, timeout_s=TORCH_TIMEOUT_S
    ),
    list_gpus: Callable[[], Sequence[object]] = hardware.detect_gpus,
) -> Finding:
    """torch loads, and a convolution on its device is right; it uses the graphics cards."""
    fix = "install the pinned torch again: pip install -c constraints.txt --force-reinstall torch"
    try:
        told = probe()
    except ScriptError as error:
        return failed("torch does not run", cause=str(error), fix=fix)
    value = f"torch {told['version']} on {told['device']}"
    if not told["error"] <= TOLERANCE:
        cause = f"a convolution is wrong by {told['error']:.2g}"
        return failed(value, cause=cause, fix=fix)
    if told["device"] == "cpu" and (idle := list_gpus()):
        cause = f"{len(idle)} NVIDIA card{'s' if len(idle) > 1 else ''} would do nothing: "
        if told["cuda"] is None:
            cause += "this build of torch is for processors only"
            release = told["version"].split("+")[0]
            fix = f"{sys.executable} -m pip install -i {PYPI} --force-reinstall torch=={release}"
        else:
            cause += f"torch is built for CUDA {told['cuda']}, which the driver does not run"
            fix = f"{DRIVER_FIX}: `nvidia-smi` is to show CUDA {told['cuda']} or newer"
        return failed(value, cause=cause, fix=fix)
    return ok(value)


GAMES_TIMEOUT_S = 420.0  # compiling every kernel takes about two minutes, more on a busy machine

# Nine short games of the public corpus: every board, 2 to 4 seats, rare moves and endings.
GOLDEN = Path(__file__).with_name("golden.jsonl")

GAMES_SCRIPT = """
import json, pathlib, sys, time
from ringrift.engine.verify import verify_file
started = time.monotonic()
report = verify_file(pathlib.Path(sys.argv[1]), lambda report: None)
print(json.dumps({"games": report.games, "steps": report.steps,
                  "differences": report.differences, "examples": report.examples[:1],
                  "seconds": time.monotonic() - started}))
"""


def _play_golden(data: Path) -> dict[str, Any]:
    environment = build_cache_environment(os.environ, NodePaths(data).cache)
    return run_script(GAMES_SCRIPT, str(GOLDEN), timeout_s=GAMES_TIMEOUT_S, environment=environment)


def check_golden_games(
    data: Path, replay: Callable[[Path], dict[str, Any]] = _play_golden
) -> Finding:
    """Every legal set, state and result of the golden games is as recorded."""
    try:
        told = replay(data)
    except (ScriptError, CacheError) as error:
        return failed(
            "the kernels do not run",
            cause=str(error),
            fix="remove ringrift/numba in the directory of caches and run `ringrift doctor` again",
        )
    value = f"{told['games']} games, {told['steps']} steps in {told['seconds']:.1f} s"
    if told["differences"] or not told["steps"]:
        first = told["examples"][0] if told["examples"] else "nothing was compared"
        return failed(
            f"{value}, {told['differences']} differences",
            cause=first,
            fix="this engine must not play: install ringrift again, then report it",
        )
    return ok(f"{value}, all as recorded")
