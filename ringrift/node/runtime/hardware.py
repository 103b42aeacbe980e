"""Looks at what this machine has, and takes the profile that suits it where none was chosen."""

import os
import shutil
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import psutil

from ringrift.node.runtime.directory import NodePaths, read_profile_name
from ringrift.node.runtime.limits import usable_cores, usable_memory
from ringrift.node.runtime.profile_selection import GpuInfo, Machine, ProfileChoice, select_profile

NVIDIA_SMI_TIMEOUT_S = 20.0


def choose_default_profile(paths: NodePaths) -> ProfileChoice:
    """The profile that a node had here before; for a new one, what suits this machine."""
    kept = read_profile_name(paths)
    if kept is not None:
        return ProfileChoice(kept, "the node in this data directory had it before")
    return select_profile(_machine(paths.data))


def _machine(data: Path) -> Machine:
    return Machine(
        cores=usable_cores(),
        memory_bytes=usable_memory().total_bytes,
        disk_free_bytes=get_free_disk_bytes(data),
        gpus=detect_gpus(),
        battery=_has_battery(),
        mac=sys.platform == "darwin",
    )


def get_free_disk_bytes(path: Path) -> int:
    """The free bytes of the disk on which a directory is, or will be."""
    while not os.access(path, os.F_OK):  # nor can we see what lies in another user's home
        path = path.parent
    return shutil.disk_usage(path).free


def detect_gpus() -> tuple[GpuInfo, ...]:
    """The NVIDIA cards that the driver lists; none where it does not answer, or where an operator
    keeps them from programs."""
    program, chosen = shutil.which("nvidia-smi"), os.environ.get("CUDA_VISIBLE_DEVICES")
    if program is None or (chosen is not None and not chosen.strip(" ,-1")):
        return ()
    ask = [program, "--query-gpu=name,memory.total", "--format=csv,noheader,nounits"]
    try:
        told = subprocess.run(
            ask, capture_output=True, text=True, check=False, timeout=NVIDIA_SMI_TIMEOUT_S
        ).stdout
    except (OSError, subprocess.TimeoutExpired):
        return ()
    return tuple(card for card in map(_card, told.splitlines()) if card is not None)


def _card(line: str) -> GpuInfo | None:
    """A card as its driver lists it, with its memory in MiB; None for a line that lists none."""
    name, _, memory = (part.strip() for part in line.rpartition(","))
    if not name or not (memory.isdecimal() or memory.startswith("[")):  # as in "[N/A]"
        return None
    return GpuInfo(name, int(memory) << 20 if memory.isdecimal() else 0)


def _has_battery() -> bool:
    with suppress(OSError):  # a container may not show its machine's power supply
        return psutil.sensors_battery() is not None  # pyright: ignore[reportUnknownMemberType]
    return False
