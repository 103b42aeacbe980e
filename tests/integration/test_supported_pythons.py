"""Every dependency has a wheel for each Python version and platform that the README names."""

import subprocess
from pathlib import Path

import pytest

from tests.support.integration.wheels import ROOT, read_uv

VERSIONS = ("3.14", "3.15")
PLATFORMS = ("x86_64-manylinux_2_28", "aarch64-manylinux_2_28", "aarch64-apple-darwin")


@pytest.fixture(scope="module")
def uv(tmp_path_factory: pytest.TempPathFactory) -> Path:
    program = tmp_path_factory.mktemp("uv") / "uv"
    program.write_bytes(read_uv())
    program.chmod(0o755)
    return program


@pytest.mark.parametrize("platform", PLATFORMS)
@pytest.mark.parametrize("version", VERSIONS)
def test_dependencies_install_without_a_compiler(uv, monkeypatch, version, platform) -> None:
    monkeypatch.setenv("MACOSX_DEPLOYMENT_TARGET", "14.0")
    target = ["--python-version", version, "--python-platform", platform, "--only-binary", ":all:"]
    command = [uv, "pip", "compile", "pyproject.toml", "--constraints", "constraints.txt", *target]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert result.returncode == 0 and "torch==" in result.stdout, result.stderr
