"""Select a built-in profile from a description of the hardware. This module does no I/O."""

import re
from dataclasses import dataclass
from typing import Final, NamedTuple

from ringrift.base.format import format_size

GB: Final = 1_000_000_000
GPU_PROFILES: Final = {
    "GH200": "gh200",
    "H200": "h200",
    "H100": "h100",
    "A100": "a100",
    "L40S": "l40s",
    "RTX 4090": "rtx4090",
    "RTX 3090": "rtx3090",
}
"""Profile names by NVIDIA GPU model."""
DEFAULT_GPU_PROFILE: Final = "cuda"
SMALL_DISK_GPU_PROFILE: Final = "gpu-container"
SERVER_DISK_BYTES: Final = 30 * GB
"""The free disk space required to select a server profile, which keeps 10 GB in reserve."""
SERVER_CORES, SERVER_MEMORY_BYTES = 32, 64 * GB
"""The minimum size of a CPU server. Smaller machines may need mDNS, which servers disable."""


@dataclass(frozen=True, slots=True)
class GpuInfo:
    """An NVIDIA GPU. `memory_bytes` is 0 if the driver does not report it."""

    name: str
    memory_bytes: int = 0


@dataclass(frozen=True, slots=True)
class Machine:
    """The hardware available to this process."""

    cores: int
    memory_bytes: int
    disk_free_bytes: int
    gpus: tuple[GpuInfo, ...] = ()
    battery: bool = False
    mac: bool = False


class ProfileChoice(NamedTuple):
    """A profile and the reason it was selected."""

    profile: str
    reason: str


def select_profile(machine: Machine) -> ProfileChoice:
    """Return the default profile for a machine."""
    specs = f"{machine.cores} cores, {format_size(machine.memory_bytes)} of memory"
    if machine.mac:
        return ProfileChoice("mac", f"this is a Mac with {specs}")
    if machine.battery:
        return ProfileChoice("laptop", f"this machine has a battery, {specs}")
    best = max(machine.gpus, key=lambda gpu: gpu.memory_bytes, default=None)
    specs += f" and {_describe_gpus(machine.gpus, best)}" if best else " and no NVIDIA GPU"
    if machine.disk_free_bytes < SERVER_DISK_BYTES:
        free = f"{format_size(machine.disk_free_bytes)} of free disk"
        profile = "laptop" if best is None else SMALL_DISK_GPU_PROFILE
        return ProfileChoice(profile, f"this machine has only {free}, {specs}")
    if best is not None:
        return ProfileChoice(_select_gpu_profile(best), f"this machine has {specs}")
    server = machine.cores >= SERVER_CORES and machine.memory_bytes >= SERVER_MEMORY_BYTES
    return ProfileChoice("cpu" if server else "laptop", f"this machine has {specs}")


def _select_gpu_profile(gpu: GpuInfo) -> str:
    found = (kind for model, kind in GPU_PROFILES.items() if re.search(rf"\b{model}\b", gpu.name))
    return next(found, DEFAULT_GPU_PROFILE)


def _describe_gpus(devices: tuple[GpuInfo, ...], best: GpuInfo) -> str:
    """Describe the number of GPUs and name the GPU with the most memory."""
    others = "" if all(gpu.name == best.name for gpu in devices) else " and others"
    return f"{len(devices)} NVIDIA GPUs ({best.name}{others})" if devices[1:] else best.name
