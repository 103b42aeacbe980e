"""Build ringrift wheels, and cache the wheels of its dependencies for hosts without a network."""

import hashlib
import shutil
import subprocess
import sys
import tempfile
import tomllib
import zipfile
from collections.abc import Mapping
from pathlib import Path

import pytest

from ringrift.cluster.state.formats import MIN_WORKING_FORMAT
from tests.support.integration.root_tree import DEBIAN_PYTHON, cached_directory, install_python
from tests.support.paths import ROOT
from tests.support.released.releases import RELEASES

PIP = (sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check")
JOB_ENTRY_POINTS = {
    "selfplay": ("ringrift/train/games/selfplay.py", "run_selfplay"),
    "training": ("ringrift/train/training/trainer.py", "train_model"),
    "evaluation": ("ringrift/train/games/evaluation.py", "run_evaluation"),
}


def dependency_wheels() -> Path:
    """Return a directory with uv and the dependencies of this checkout and an upgrade's source."""
    release = next(commit for commit, number in RELEASES.items() if number == MIN_WORKING_FORMAT)
    inputs = (release, _read_requirements(ROOT), (ROOT / "constraints.txt").read_text())
    key = hashlib.sha256(repr(inputs).encode()).hexdigest()[:8]

    def download(directory: Path) -> None:
        _download(ROOT, Path(sys.executable), directory)
        with tempfile.TemporaryDirectory() as scratch:
            python = install_python(DEBIAN_PYTHON) / "bin/python"
            _download(export_commit(release, Path(scratch)), python, directory)

    return cached_directory(f"wheels-{key}", download)


def _read_requirements(source: Path) -> list[str]:
    return tomllib.loads((source / "pyproject.toml").read_text())["project"]["dependencies"]


def _download(source: Path, python: Path, directory: Path) -> None:
    command = [*PIP, "--python", python, "download", "--dest", directory]
    command += ["--constraint", source / "constraints.txt", *_read_requirements(source), "uv"]
    subprocess.run(command, check=True)


def read_uv() -> bytes:
    """Return the uv executable."""
    (wheel,) = dependency_wheels().glob("uv-*.whl")
    with zipfile.ZipFile(wheel) as archive:
        return archive.read(next(n for n in archive.namelist() if n.endswith("/scripts/uv")))


def export_commit(commit: str, directory: Path) -> Path:
    """Return a source tree of a commit inside `directory`. Skips the test in a shallow clone."""
    archive = subprocess.run(["git", "archive", commit], cwd=ROOT, capture_output=True)
    if archive.returncode != 0:
        pytest.skip(f"commit {commit} is not available; use a clone with full history")
    source = directory / commit
    source.mkdir()
    subprocess.run(["tar", "-x"], input=archive.stdout, cwd=source, check=True)
    return source


def build_wheel(source: Path, directory: Path) -> Path:
    """Build the wheel of a source tree in an empty directory, without compiled kernels."""
    options = ["--no-deps", "--no-build-isolation", "--wheel-dir", directory]
    subprocess.run([*PIP, "wheel", *options, source], check=True)
    (wheel,) = directory.glob("*.whl")
    return wheel


def modify_wheel(wheel: Path, commit: str, edits: Mapping[str, tuple[str, str]]) -> Path:
    """Copy a wheel under another commit ID, replacing one text in each of some modules."""
    copy = wheel.parent / commit / wheel.name
    copy.parent.mkdir()
    with zipfile.ZipFile(wheel) as source, zipfile.ZipFile(copy, "w") as target:
        contents = {name: source.read(name) for name in source.namelist()}
        contents["ringrift/COMMIT"] = commit.encode()
        for name, (old, new) in edits.items():
            assert old.encode() in contents[name], name
            contents[name] = contents[name].replace(old.encode(), new.encode(), 1)
        for name, content in contents.items():
            target.writestr(name, content)
    return copy


def patch_wheel(wheel: Path, commit: str, patch: Path) -> Path:
    """Copy a wheel under another commit ID, with a `git diff` of the package applied."""
    copy = modify_wheel(wheel, commit, {})
    tree = copy.parent / "tree"
    shutil.unpack_archive(copy, tree, "zip")
    subprocess.run(["git", "init", "--quiet"], cwd=tree, check=True)
    apply = ["git", "apply", "-C1", "--include=ringrift/*", patch.resolve()]
    subprocess.run(apply, cwd=tree, check=True)
    shutil.rmtree(tree / ".git")
    Path(shutil.make_archive(str(tree), "zip", tree)).replace(copy)
    return copy


def break_jobs(kind: str) -> dict[str, tuple[str, str]]:
    """Return the edit that makes one kind of job crash, although every module still imports."""
    module, function = JOB_ENTRY_POINTS[kind]
    crash = f'def {function}(*_):\n    raise RuntimeError("broken {kind}")\n\n\ndef _unused('
    return {module: (f"def {function}(", crash)}
