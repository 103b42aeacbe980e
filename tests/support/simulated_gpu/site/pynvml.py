"""The part of NVML that a node uses, reporting the simulated GPUs."""

import os
from types import SimpleNamespace


class NVMLError(Exception):
    pass


def _query(name, argument):
    match name.removeprefix("nvml"):
        case "Init" | "Shutdown":
            return None
        case "DeviceGetCount":
            return int(os.environ["SIMULATED_GPUS"])
        case "DeviceGetHandleByIndex":
            return argument
        case "DeviceGetName":
            return "Simulated GPU"
        case "DeviceGetUUID":
            return f"GPU-simulated-{argument}"
        case "DeviceGetComputeMode":
            return 3 if "exclusive_process" in os.environ["SIMULATED_GPU_FAULTS"] else 0
        case "DeviceGetMemoryInfo":
            return SimpleNamespace(used=1 << 30, total=24 << 30)
        case "DeviceGetUtilizationRates":
            return SimpleNamespace(gpu=0)
    raise NVMLError(name)


def __getattr__(name):
    if not name.startswith("nvml"):
        raise AttributeError(name)
    return lambda argument=None, *_: _query(name, argument)
