"""`make` recovers from a failed installation, and pip accepts no untested old version."""

import subprocess

import pytest

from tests.support.paths import ROOT
from tools.minimum_versions import pin_minimum, read_project

# Like Debian's Python without python3-venv, it creates bin/python and then fails to install pip.
PYTHON = """#!/bin/sh
[ "$2" = venv ] || exit 0
mkdir -p "$3/bin" && ln -sf /bin/sh "$3/bin/python" && [ -e has-ensurepip ] && touch "$3/bin/pip"
"""


def test_environment_is_created_again_after_venv_has_failed(tmp_path):
    python = tmp_path / "python"
    python.write_text(PYTHON)
    python.chmod(0o755)
    for name in ("pyproject.toml", "constraints.txt", ".python-version"):
        (tmp_path / name).touch()

    def make() -> int:
        variables = (f"PYTHON={python}", "TORCH=")
        command = ["make", "-f", ROOT / "Makefile", ".venv/.runtime", *variables]
        return subprocess.run(command, cwd=tmp_path, capture_output=True).returncode

    assert make() != 0
    (tmp_path / "has-ensurepip").touch()
    make()
    assert (tmp_path / ".venv/bin/pip").exists()


def test_environment_with_an_unsupported_python_is_not_updated(tmp_path):
    python = tmp_path / ".venv/bin/python"
    python.parent.mkdir(parents=True)
    python.write_text('#!/bin/sh\n[ "$2" != tools.select_software ] && touch installed\n')
    python.chmod(0o755)
    for name in (".venv/bin/pip", "pyproject.toml", "constraints.txt"):
        (tmp_path / name).touch()
    command = ["make", "-f", ROOT / "Makefile", ".venv/.runtime", "TORCH="]
    assert subprocess.run(command, cwd=tmp_path, capture_output=True).returncode != 0
    assert not (tmp_path / "installed").exists()


def test_every_dependency_has_a_lower_bound():
    project = read_project()
    for requirement in (*project["dependencies"], *project["optional-dependencies"]["dev"]):
        assert "==" in pin_minimum(requirement)
    assert pin_minimum("torch>=2.9.1,<2.17") == "torch==2.9.1"
    with pytest.raises(ValueError, match="no lower bound"):
        pin_minimum("rich<16")
