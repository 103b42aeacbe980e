"""A build reports one version and the commit it was made from, however it was installed."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from packaging.version import Version

from ringrift import __version__
from ringrift.build import build_id, source_commit
from ringrift.cluster.state.formats import NEWEST
from tests.support.cli import ringrift
from tests.support.paths import ROOT

BUILD_INPUTS = (
    "pyproject.toml",
    "README.md",
    "LICENSE",
    "hatch_build.py",
    "constraints.txt",
    ".gitignore",
    "profiles/laptop.toml",
    "ringrift/__init__.py",
    "ringrift/base/__init__.py",
    "ringrift/base/subprocesses.py",
    "ringrift/build.py",
)


def run(directory: Path, *command: str | Path) -> str:
    env = {name: value for name, value in os.environ.items() if not name.startswith("GIT_")}
    env["GIT_CONFIG_GLOBAL"] = os.devnull
    return subprocess.check_output(command, cwd=directory, env=env, text=True).strip()


def git(directory: Path, *arguments: str) -> str:
    return run(directory, "git", "-c", "user.name=t", "-c", "user.email=t@example.org", *arguments)


def head(checkout: Path) -> str:
    return git(checkout, "rev-parse", "--short=7", "HEAD")


def build_and_unpack(source: Path, target: str, output: Path) -> Path:
    """Build a wheel or an sdist, and return the directory that contains its package."""
    run(source, sys.executable, "-m", "hatchling", "build", "-t", target, "-d", output)
    (archive,) = output.glob(f"ringrift-{__version__}*")
    if target == "wheel":
        shutil.unpack_archive(archive, output, "zip")
        return output
    run(output, "tar", "-xf", archive)
    return output / f"ringrift-{__version__}"


def build_id_in(directory: Path) -> str:
    script = "from ringrift.build import build_id; print(build_id())"
    return run(directory, sys.executable, "-S", "-c", script)


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    """A git repository with the files that a build reads."""
    if shutil.which("git") is None:
        pytest.skip("git is not installed")
    directory = tmp_path / "checkout"
    for name in BUILD_INPUTS:
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, directory / name)
    git(directory, "init", "-q")
    git(directory, "add", ".")
    git(directory, "commit", "-qm", "Initial commit")
    return directory


@pytest.mark.parametrize("command", ["", "status", "work list"])
def test_version_flag_prints_build_id_and_state_formats(command):
    result = ringrift(*command.split(), "--version")
    first_word, rest = result.stdout.split(maxsplit=1)
    assert (result.returncode, first_word) == (0, build_id())
    assert Version(first_word).public == __version__
    assert f"1-{NEWEST}" in rest


def test_checkout_reports_its_commit_and_uncommitted_changes(checkout, monkeypatch):
    git(checkout, "tag", "-am", "Tags are ignored", "v9")
    monkeypatch.setenv("GIT_DIR", str(checkout / "elsewhere"))
    assert source_commit(checkout / "ringrift") == head(checkout)
    (checkout / "ringrift/base/__init__.py").write_text("")
    assert source_commit(checkout / "ringrift") == f"{head(checkout)}.dirty"


def test_enclosing_repository_is_ignored(checkout):
    package = checkout / ".venv/ringrift"
    package.mkdir(parents=True)
    assert source_commit(package) is None


def test_commit_is_unknown_without_git(checkout, monkeypatch):
    monkeypatch.setenv("PATH", str(checkout))
    assert source_commit(checkout / "ringrift") is None


@pytest.mark.extended
@pytest.mark.parametrize("targets", [["wheel"], ["sdist", "wheel"]], ids="-".join)
def test_distribution_records_the_commit(checkout, tmp_path, targets):
    directory = checkout
    for target in targets:
        directory = build_and_unpack(directory, target, tmp_path / target)
    assert build_id_in(directory) == f"{__version__}+{head(checkout)}"
    assert git(checkout, "status", "--porcelain") == ""


@pytest.mark.extended
def test_build_outside_a_repository_has_an_unknown_commit(checkout, tmp_path):
    shutil.rmtree(checkout / ".git")
    installed = build_and_unpack(checkout, "wheel", tmp_path / "wheel")
    assert build_id_in(installed) == f"{__version__}+unknown"


def test_package_runs_as_a_module():
    command = [sys.executable, "-m", "ringrift", "--version"]
    assert build_id() in subprocess.check_output(command, text=True)
