"""Detect this machine's hardware to choose a default profile."""

import os
import re
import shutil
import sys
from contextlib import suppress
from pathlib import Path

import psutil

from ringrift.base.limits import PSUTIL_ERRORS, detect_usable_cores, detect_usable_memory
from ringrift.base.subprocesses import RunError, run_command
from ringrift.settings.directory import NodePaths, read_profile_name
from ringrift.settings.disk_space import get_free_disk_bytes
from ringrift.settings.profile_selection import GpuInfo, Machine, ProfileChoice, select_profile

NVIDIA_SMI_TIMEOUT_S = 20.0


def choose_default_profile(paths: NodePaths) -> ProfileChoice:
    """Return the directory's previous profile, or select a profile from the hardware."""
    previous = read_profile_name(paths)
    if previous is not None:
        return ProfileChoice(previous, "last used with this data directory")
    return select_profile(_detect_machine(paths.data))


def _detect_machine(data: Path) -> Machine:
    return Machine(
        cores=detect_usable_cores(),
        memory_bytes=detect_usable_memory().total_bytes,
        disk_free_bytes=get_free_disk_bytes(data),
        gpus=detect_gpus(),
        battery=_has_battery(),
        mac=sys.platform == "darwin",
    )


def detect_gpus() -> tuple[GpuInfo, ...]:
    """Return the NVIDIA GPUs, or none if nvidia-smi fails or CUDA_VISIBLE_DEVICES hides them."""
    visible = os.environ.get("CUDA_VISIBLE_DEVICES")
    # As in CUDA, the list ends at the first invalid entry, such as -1.
    if visible is not None and not re.match(r"\s*(\d|GPU-|MIG-)", visible):
        return ()
    lines = _query_nvidia_smi("name,memory.total")
    return tuple(gpu for gpu in map(_parse_gpu, lines) if gpu is not None)


def _query_nvidia_smi(fields: str) -> list[str]:
    """Return one line per GPU, or no lines if nvidia-smi is missing or fails."""
    program = shutil.which("nvidia-smi")
    if program is None:
        return []
    command = [program, f"--query-gpu={fields}", "--format=csv,noheader,nounits"]
    try:
        return run_command(command, timeout_s=NVIDIA_SMI_TIMEOUT_S).stdout.splitlines()
    except RunError:
        return []


def _parse_gpu(line: str) -> GpuInfo | None:
    """Parse a `name, memory in MiB` line from nvidia-smi. Return None for any other line."""
    name, _, memory = (part.strip() for part in line.rpartition(","))
    if not name or not (memory.isdecimal() or memory.startswith("[")):  # as in "[N/A]"
        return None
    return GpuInfo(name, int(memory) << 20 if memory.isdecimal() else 0)


def _has_battery() -> bool:
    with suppress(*PSUTIL_ERRORS):  # a container may not expose the host's power supply
        return psutil.sensors_battery() is not None  # pyright: ignore[reportUnknownMemberType]
    return False
