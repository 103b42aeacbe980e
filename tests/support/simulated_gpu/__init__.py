"""Simulated NVIDIA GPUs: in this process (`device.py`), or for a tree of real processes."""

import os
from pathlib import Path

SITE = Path(__file__).with_name("site")


def build_environment(gpus=1, faults=()):
    """Return variables that give a process and its descendants `gpus` simulated GPUs.

    The fault `exclusive_process` also needs a directory in `SIMULATED_GPU_LOCKS`.
    """
    return {
        "PYTHONPATH": str(SITE),
        "PATH": f"{SITE}{os.pathsep}{os.environ['PATH']}",
        "SIMULATED_GPUS": str(gpus),
        "SIMULATED_GPU_FAULTS": " ".join(faults),
    }
