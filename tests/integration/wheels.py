"""Build ringrift wheels, and cache the wheels of its dependencies for hosts without a network."""

import hashlib
import subprocess
import sys
import tomllib
from pathlib import Path

from tests.integration.root_tree import cached_directory

ROOT = Path(__file__).parents[2]
PIP = (sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check")


def dependency_wheels() -> Path:
    """Return a directory with uv and all runtime dependencies, but not ringrift itself."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    requirements, constraints = [*project["dependencies"], "uv"], ROOT / "constraints.txt"
    key = hashlib.sha256(repr(requirements).encode() + constraints.read_bytes()).hexdigest()[:8]

    def download(directory: Path) -> None:
        options = ["--constraint", constraints, "--dest", directory]
        subprocess.run([*PIP, "download", *options, *requirements], check=True)

    return cached_directory(f"wheels-{key}", download)


def build_wheel(source: Path, directory: Path) -> Path:
    """Build the wheel of a source tree in an empty directory, without compiled kernels."""
    options = ["--no-deps", "--no-build-isolation", "--wheel-dir", directory]
    subprocess.run([*PIP, "wheel", *options, source], check=True)
    (wheel,) = directory.glob("*.whl")
    return wheel
