"""Choose the Python versions and the PyTorch build for a machine. This module performs no I/O.

`ringrift fleet`, the Makefile and `ringrift doctor` all use `choose_software`. The tables describe
the PyTorch versions in constraints.txt, and must be reviewed when those change.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

DEFAULT: Final = "default"
"""The build on PyPI, which uses CUDA 13 on Linux."""
CPU: Final = "cpu"
INDEX_URL: Final = "https://download.pytorch.org/whl"
"""The parent of each other build's package index."""


class PythonRange(NamedTuple):
    """The Python versions from `oldest` to `newest`, inclusive."""

    oldest: tuple[int, int]
    newest: tuple[int, int]

    def includes(self, version: tuple[int, ...]) -> bool:
        """Return whether a version is in the range."""
        return self.oldest <= version[:2] <= self.newest

    @property
    def specifier(self) -> str:
        """The range as pip and uv read it."""
        return f">={_format(self.oldest)},<{self.newest[0]}.{self.newest[1] + 1}"

    def __str__(self) -> str:
        if self.oldest == self.newest:
            return _format(self.oldest)
        return f"{_format(self.oldest)} to {_format(self.newest)}"


PYTHON_RANGE: Final = PythonRange((3, 14), (3, 15))
CUDA_12_TORCH: Final = "2.13.0"
"""Current releases need CUDA 13, but the driver of a rented container cannot be updated."""
CUDA_12_PYTHON_RANGE: Final = PythonRange((3, 14), (3, 14))
"""`CUDA_12_TORCH` has no wheels for newer versions."""
PYTHON_FIX: Final = (
    "install uv (https://docs.astral.sh/uv/), and run: uv python install 3.14 && "
    'make clean up PYTHON="$(uv python find --system 3.14)"'
)


class Machine(NamedTuple):
    """What the choice depends on.

    Attributes:
        system: The operating system, as in `sys.platform`.
        architecture: The CPU architecture, as in `platform.machine()`.
        capabilities: The compute capability of each NVIDIA GPU to use, or None if it is unknown.
        driver: The NVIDIA driver's major version, or None if no driver works.
    """

    system: str
    architecture: str
    capabilities: tuple[tuple[int, int] | None, ...] = ()
    driver: int | None = None


class Software(NamedTuple):
    """What to install.

    Attributes:
        build: The PyTorch build: `DEFAULT`, or the name of its index, such as `cu126`.
        obstacle: Why no build suits the machine, and the fix. `build` is then `DEFAULT`.
    """

    build: str
    obstacle: str | None = None

    @property
    def python(self) -> PythonRange:
        """The Python versions for which the build has wheels."""
        return CUDA_12_PYTHON_RANGE if _uses_cuda_12(self.build) else PYTHON_RANGE


class _CudaBuild(NamedTuple):
    name: str
    cuda: str
    min_driver: int
    min_capabilities: dict[str, tuple[int, int]]
    max_major_capability: int


# From PYTORCH_RELEASES_CODE_CC in torch/cuda/__init__.py, in order of preference.
_CUDA_BUILDS: Final = (
    _CudaBuild(DEFAULT, "13.2", 580, {"x86_64": (7, 5), "aarch64": (8, 0)}, 12),
    _CudaBuild("cu126", "12.6", 525, {"x86_64": (5, 0), "aarch64": (8, 0)}, 9),
    _CudaBuild("cu129", "12.9", 525, {"x86_64": (7, 5), "aarch64": (8, 0)}, 12),
)
DRIVER_FIX: Final = "update the NVIDIA driver (on Ubuntu: sudo ubuntu-drivers install), then reboot"
_PLATFORMS: Final = (("linux", "x86_64"), ("linux", "aarch64"), ("darwin", "arm64"))


def choose_software(machine: Machine, *, cpu_index_reachable: bool = False) -> Software:
    """Return the software that can use all of a machine's GPUs.

    Without a GPU, Linux gets the CPU build if its index is reachable, because it is 4 GB smaller.
    """
    if (machine.system, machine.architecture) not in _PLATFORMS:
        return _refuse(
            f"PyTorch has no build for {machine.system} on {machine.architecture}; use Linux on "
            "x86_64 or aarch64, or a Mac with Apple silicon"
        )
    if machine.system != "linux":
        return Software(DEFAULT)
    if not machine.capabilities:
        return Software(CPU if cpu_index_reachable else DEFAULT)
    if machine.driver is None:
        return _refuse(f"the machine has an NVIDIA GPU, but `nvidia-smi` lists none; {DRIVER_FIX}")
    known = sorted({each for each in machine.capabilities if each is not None})
    suitable = [
        build
        for build in _CUDA_BUILDS
        if all(_has_kernels(build, machine.architecture, each) for each in known)
    ]
    if not suitable:
        return _refuse(
            f"no PyTorch build supports compute capability {' and '.join(map(_format, known))}; "
            "select other GPUs with CUDA_VISIBLE_DEVICES"
        )
    for build in suitable:
        if machine.driver >= build.min_driver:
            return Software(build.name)
    needed = min(build.min_driver for build in suitable)
    return _refuse(f"driver {machine.driver} is older than {needed}; {DRIVER_FIX}")


def find_min_driver(cuda: str) -> int | None:
    """Return the oldest driver for a CUDA version, such as "12.8", or None if it is unknown."""
    major = cuda.partition(".")[0]
    return next((it.min_driver for it in _CUDA_BUILDS if it.cuda.startswith(f"{major}.")), None)


def find_torch_version(constraints: str) -> str | None:
    """Return the newest PyTorch version that the text of a constraints file allows."""
    match = re.search(r"^torch\S*[<=]=([\w.]+)", constraints, re.MULTILINE)
    return match[1] if match else None


def choose_torch_version(build: str, preferred: str) -> str:
    """Return the PyTorch version to install a build of."""
    return CUDA_12_TORCH if _uses_cuda_12(build) else preferred


def list_pip_arguments(build: str, version: str) -> list[str]:
    """Return the arguments with which `pip install` selects a build of a PyTorch version."""
    if build == DEFAULT:
        return [f"torch=={version}"]
    return ["--extra-index-url", f"{INDEX_URL}/{build}", f"torch=={version}+{build}"]


def find_tag_mismatch(filename: str, machine: Machine, python: PythonRange) -> str | None:
    """Return why a machine cannot install the wheel with this file name, or None."""
    interpreter, _, platforms = filename.removesuffix(".whl").split("-")[-3:]
    system = "macosx" if machine.system == "darwin" else machine.system
    minor = interpreter.removeprefix("cp3")
    if minor.isdecimal() and not python.includes((3, int(minor))):
        return f"the wheel needs Python 3.{minor}, but this host needs {python}"
    for tag in platforms.split("."):
        if tag == "any" or (system in tag and tag.endswith(f"_{machine.architecture}")):
            return None
    return f"the wheel is for {platforms}, but the host is {system}_{machine.architecture}"


def _uses_cuda_12(build: str) -> bool:
    return build.startswith("cu12")


def _has_kernels(build: _CudaBuild, architecture: str, capability: tuple[int, int]) -> bool:
    oldest = build.min_capabilities[architecture]
    return capability >= oldest and capability[0] <= build.max_major_capability


def _refuse(obstacle: str) -> Software:
    return Software(DEFAULT, obstacle)


def _format(version: tuple[int, ...]) -> str:
    return ".".join(map(str, version))
