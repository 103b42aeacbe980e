"""Says which shipped profile suits a machine, by what it has. Pure."""

import re
from dataclasses import dataclass
from typing import Final, NamedTuple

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
"""Profiles by the word that NVIDIA calls a card by."""
DEFAULT_GPU_PROFILE: Final = "cuda"
SERVER_DISK_BYTES: Final = 30 * GB
"""Free disk from which on a profile for servers suits: with those a node keeps 10 GB free."""
SERVER_CORES, SERVER_MEMORY_BYTES = 32, 64 * GB
"""A machine without cards is taken for a server from so many cores and so much memory on. The
profiles for servers look for no neighbours, which smaller machines may need to find each other."""


@dataclass(frozen=True, slots=True)
class GpuInfo:
    """A graphics card of NVIDIA's; its memory is 0 where it does not tell."""

    name: str
    memory_bytes: int = 0


@dataclass(frozen=True, slots=True)
class Machine:
    """What a machine has, as far as this process may use it."""

    cores: int
    memory_bytes: int
    disk_free_bytes: int
    gpus: tuple[GpuInfo, ...] = ()
    battery: bool = False
    mac: bool = False


class ProfileChoice(NamedTuple):
    """A profile, and in a few words why it is that one."""

    profile: str
    reason: str


def select_profile(machine: Machine) -> ProfileChoice:
    """The profile that a node has on a machine of which nobody said what it is."""
    has = f"{machine.cores} cores, {machine.memory_bytes / GB:.0f} GB of memory"
    if machine.mac:
        return ProfileChoice("mac", f"this is a Mac with {has}")
    if machine.battery:
        return ProfileChoice("laptop", f"this machine has a battery, {has}")
    best = max(machine.gpus, key=lambda card: card.memory_bytes, default=None)
    has += f" and {_counted(machine.gpus, best)}" if best else " and no NVIDIA card"
    if machine.disk_free_bytes < SERVER_DISK_BYTES:
        free = f"{machine.disk_free_bytes / GB:.0f} GB of free disk"
        return ProfileChoice("laptop", f"this machine has only {free}, {has}")
    if best is not None:
        return ProfileChoice(_profile_of(best), f"this machine has {has}")
    server = machine.cores >= SERVER_CORES and machine.memory_bytes >= SERVER_MEMORY_BYTES
    return ProfileChoice("cpu" if server else "laptop", f"this machine has {has}")


def _profile_of(card: GpuInfo) -> str:
    found = (kind for model, kind in GPU_PROFILES.items() if re.search(rf"\b{model}\b", card.name))
    return next(found, DEFAULT_GPU_PROFILE)


def _counted(cards: tuple[GpuInfo, ...], best: GpuInfo) -> str:
    """How many cards there are, by the name of the one with most memory."""
    others = "" if all(card.name == best.name for card in cards) else " and others"
    return f"{len(cards)} NVIDIA cards ({best.name}{others})" if cards[1:] else best.name
