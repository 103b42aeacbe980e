"""Detect the platform, the NVIDIA driver and the GPUs, without PyTorch."""

from __future__ import annotations

import platform
import re
import sys
from collections.abc import Mapping
from pathlib import Path

from ringrift.deploy.agent.builds import Machine
from ringrift.deploy.agent.system import AgentError, read_text, run

NVIDIA_SMI_TIMEOUT_S = 20
PCI_DEVICES = Path("/sys/bus/pci/devices")
_NVIDIA_VENDOR = "0x10de"
_DISPLAY_CLASS = "0x03"
_GPU_LINE = re.compile(r"^(\d+), (\S+), (\d+)\.[\d.]+(?:, (\d+)\.(\d+))?", re.MULTILINE)


def detect_machine(env: Mapping[str, str]) -> Machine:
    """Describe this machine as a node with the variables `env` would see it."""
    machine = Machine(sys.platform, platform.machine())
    visible = env.get("CUDA_VISIBLE_DEVICES")
    if visible is not None and not re.match(r"\s*(\d|GPU-|MIG-)", visible):
        return machine
    # Drivers before 510 reject the field `compute_cap`.
    gpus = _query("index,uuid,driver_version,compute_cap") or _query("index,uuid,driver_version")
    if not gpus:
        return machine._replace(capabilities=(None,) if _has_nvidia_device() else ())
    names = [name.strip() for name in (visible or "").split(",")]
    selected = [
        gpu
        for gpu in gpus
        if any(
            name == gpu[1] or (name.startswith("GPU-") and gpu[2].startswith(name))
            for name in names
        )
    ]
    # A MIG instance's name does not identify its GPU, so the build must then suit all GPUs.
    capabilities = [(int(gpu[4]), int(gpu[5])) if gpu[4] else None for gpu in selected or gpus]
    return machine._replace(capabilities=tuple(capabilities), driver=int(gpus[0][3]))


def _query(fields: str) -> list[re.Match[str]]:
    command = ["nvidia-smi", f"--query-gpu={fields}", "--format=csv,noheader"]
    try:
        return list(_GPU_LINE.finditer(run("nvidia-smi", command, timeout_s=NVIDIA_SMI_TIMEOUT_S)))
    except AgentError:
        return []


def _has_nvidia_device() -> bool:
    """Return whether the machine has a GPU, even if its driver is missing or broken."""
    return any(
        (read_text(device / "vendor") or "").startswith(_NVIDIA_VENDOR)
        and (read_text(device / "class") or "").startswith(_DISPLAY_CLASS)
        for device in PCI_DEVICES.glob("*")
    )
