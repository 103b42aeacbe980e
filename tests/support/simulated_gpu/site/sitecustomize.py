"""Activate the simulated CUDA device when a process first asks PyTorch whether CUDA is available.

The activation is delayed so that a forked job can still hide the GPUs.
"""

import fcntl
import os
import runpy
import sys
from importlib.machinery import PathFinder
from pathlib import Path

_active = []


def _lock_gpu():
    """Hold the GPU until this process exits, or return False if another process holds it."""
    path = f"{os.environ['SIMULATED_GPU_LOCKS']}/gpu-{os.environ['CUDA_VISIBLE_DEVICES']}"
    try:
        fcntl.flock(os.open(path, os.O_CREAT | os.O_RDWR), fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def _is_available():
    if os.environ.get("CUDA_VISIBLE_DEVICES") == "":
        return False
    # PyTorch also asks while it is being imported.
    if "/ringrift/train/" not in sys._getframe(1).f_code.co_filename:
        return False
    simulate_cuda = runpy.run_path(str(Path(__file__).parents[1] / "device.py"))["simulate_cuda"]
    faults = os.environ["SIMULATED_GPU_FAULTS"].split()
    if "exclusive_process" in faults and not _lock_gpu():
        faults.append("busy")
    # Most CPUs emulate bfloat16 too slowly for training.
    _active.append(simulate_cuda(faults, bfloat16="wrong_bfloat16" in faults))
    _active[-1].__enter__()
    return True


class _TorchFinder:
    def find_spec(self, name, path=None, target=None):
        if name != "torch":
            return None
        spec = PathFinder.find_spec(name, path, target)
        execute = spec.loader.exec_module

        def exec_module(module):
            execute(module)
            module.cuda.is_available = _is_available

        spec.loader.exec_module = exec_module
        return spec


sys.meta_path.insert(0, _TorchFinder())
