"""Apply `choose_software` to this machine, for the Makefile. It needs only the standard library.

python -m tools.select_software python   # exit 2 unless this Python is supported
python -m tools.select_software torch    # print the arguments that select the PyTorch build
"""

from __future__ import annotations

import os
import platform
import shutil
import sys
from contextlib import suppress
from importlib import metadata
from pathlib import Path

from ringrift.deploy.agent import builds
from ringrift.deploy.agent.machine import detect_machine
from ringrift.deploy.agent.software import is_index_reachable

CONSTRAINTS = Path(__file__).parents[1] / "constraints.txt"


def find_installed_torch() -> str | None:
    """Return the installed PyTorch's version, such as 2.16.0+cpu."""
    with suppress(metadata.PackageNotFoundError):
        return metadata.version("torch")
    return None


def can_use_cpu_build() -> bool:
    """Return whether a machine without a GPU should get the CPU build."""
    if shutil.which("sbatch"):  # A Slurm login node's installation also serves its GPU jobs.
        return False
    if (installed := find_installed_torch()) is not None:
        # An installed build stays, so that a flapping index causes no reinstallation.
        return installed.endswith(f"+{builds.CPU}")
    return is_index_reachable(os.environ, builds.CPU, "PIP_NO_INDEX")


def main(topic: str) -> int:
    """Report on `python` or `torch`, and return the exit status."""
    machine = detect_machine(os.environ)
    wants_cpu = topic == "torch" and machine.system == "linux" and not machine.capabilities
    software = builds.choose_software(
        machine, cpu_index_reachable=wants_cpu and can_use_cpu_build()
    )
    if topic == "python":
        if software.python.includes(sys.version_info[:3]):
            return 0
        problem = f"ringrift needs Python {software.python}, not {platform.python_version()}"
        print(f"{problem}. To get one without root, {builds.PYTHON_FIX}", file=sys.stderr)
        return 2
    if software.obstacle is not None:
        print(f"Warning: {software.obstacle}.", file=sys.stderr)
    if software.build != builds.DEFAULT:
        newest = builds.find_torch_version(CONSTRAINTS.read_text(encoding="utf-8"))
        assert newest is not None
        version = builds.choose_torch_version(software.build, newest)
        # pip asks an extra index for every package, which takes minutes if it is unreachable.
        if find_installed_torch() != f"{version}+{software.build}":
            print(*builds.list_pip_arguments(software.build, version))
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
