"""Choosing Python and PyTorch for a machine, and the files that must agree with that choice."""

import subprocess
import sys
import tomllib
from importlib import metadata

import pytest

from ringrift.deploy.agent import builds, machine
from ringrift.deploy.agent.builds import PYTHON_RANGE, Machine, choose_software
from tests.support.paths import ROOT
from tests.support.simulated_gpu import build_environment
from tools import select_software

V100, T4, H100, RTX_5090 = (7, 0), (7, 5), (9, 0), (12, 0)


def linux(driver, *capabilities, architecture="x86_64"):
    return Machine("linux", architecture, capabilities, driver)


@pytest.mark.parametrize(
    ("host", "build"),
    [
        (linux(580, H100), "default"),
        (linux(580, T4), "default"),
        (linux(570, H100), "cu126"),
        (linux(570, H100, architecture="aarch64"), "cu126"),
        (linux(580, V100), "cu126"),
        (linux(580, H100, V100), "cu126"),
        (linux(570, RTX_5090), "cu129"),
        (linux(535, None), "cu126"),
        (linux(None), "cpu"),
        (Machine("darwin", "arm64"), "default"),
    ],
)
def test_build_suits_the_driver_and_every_gpu(host, build):
    assert choose_software(host, cpu_index_reachable=True) == (build, None)


def test_old_driver_gets_a_pytorch_and_python_that_have_a_cuda_12_build():
    software = choose_software(linux(570, H100))
    assert software.python.includes((3, 14, 8)) and not software.python.includes((3, 15, 0))
    constraints = (ROOT / "constraints.txt").read_text()
    newest = builds.find_torch_version(constraints)
    assert f"torch>={builds.choose_torch_version(software.build, newest)},<={newest}" in constraints
    assert builds.choose_torch_version("cpu", newest) == newest != builds.CUDA_12_TORCH


@pytest.mark.parametrize(
    ("host", "obstacle"),
    [
        (linux(470, None), "driver 470 is older than 525"),
        (linux(None, None), "`nvidia-smi` lists none"),
        (linux(580, V100, RTX_5090), "7.0 and 12.0"),
        (linux(580, T4, architecture="aarch64"), "compute capability 7.5"),
        (Machine("darwin", "x86_64"), "no build for darwin on x86_64"),
    ],
)
def test_unsupported_machine_has_an_obstacle(host, obstacle):
    assert obstacle in choose_software(host).obstacle


def test_tables_match_the_pinned_pytorch():
    from torch.cuda import PYTORCH_RELEASES_CODE_CC

    # PyTorch's table omits CUDA 12.9, whose last build is older.
    for build in (it for it in builds._CUDA_BUILDS if it.name != "cu129"):
        for architecture, codes in PYTORCH_RELEASES_CODE_CC[build.cuda].items():
            assert divmod(min(codes), 10) == build.min_capabilities[architecture]
            assert max(codes) // 10 == build.max_major_capability


def test_package_requires_the_same_python():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    assert project["requires-python"] == PYTHON_RANGE.specifier


def test_image_searches_the_driver_directories_of_gke():
    dockerfile = (ROOT / "deploy/Dockerfile").read_text()
    assert "PATH=$PATH:/usr/local/nvidia/bin LD_LIBRARY_PATH=/usr/local/nvidia/lib64" in dockerfile


@pytest.mark.parametrize(
    ("tag", "fits"),
    [
        ("py3-none-any", True),
        ("cp314-cp314-linux_aarch64", True),
        ("cp314-cp314-linux_x86_64", False),
        ("cp314-cp314-macosx_14_0_arm64", False),
        ("cp311-cp311-linux_aarch64", False),
    ],
)
def test_wheel_tags_are_compared_with_the_host(tag, fits):
    host = linux(580, H100, architecture="aarch64")
    mismatch = builds.find_tag_mismatch(f"ringrift-0.2.0-{tag}.whl", host, PYTHON_RANGE)
    assert (mismatch is None) == fits


@pytest.mark.parametrize(
    ("visible", "capabilities"),
    [(None, (V100, H100)), ("1", (H100,)), ("GPU-a", (V100,)), ("MIG-c", (V100, H100)), ("", ())],
)
def test_only_visible_gpus_count(visible, capabilities, monkeypatch):
    output = "0, GPU-aa, 580.65.06, 7.0\n1, GPU-bb, 580.65.06, 9.0\n"
    monkeypatch.setattr(machine, "run", lambda *_, **__: output)
    env = {} if visible is None else {"CUDA_VISIBLE_DEVICES": visible}
    assert machine.detect_machine(env).capabilities == capabilities


def test_gpu_without_a_driver_is_detected(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(machine, "PCI_DEVICES", tmp_path)
    assert machine.detect_machine({}).capabilities == ()
    (tmp_path / "01:00.0").mkdir()
    (tmp_path / "01:00.0/vendor").write_text("0x10de\n")
    (tmp_path / "01:00.0/class").write_text("0x030200\n")
    assert machine.detect_machine({})[2:] == ((None,), None)


@pytest.mark.extended
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has several builds")
@pytest.mark.parametrize(("gpus", "expected"), [(0, ""), (1, "/cu129 torch==2.13.0+cu129")])
def test_offline_makefile_needs_another_index_only_for_a_gpu(gpus, expected):
    env = build_environment(gpus) | {"SIMULATED_DRIVER": "570.1", "SIMULATED_CAPABILITY": "12.0"}
    env["PIP_NO_INDEX"] = "1"
    command = [sys.executable, "-ES", "-m", "tools.select_software", "torch"]
    output = subprocess.check_output(command, cwd=ROOT, env=env, text=True)
    assert output.strip().removeprefix(f"--extra-index-url {builds.INDEX_URL}") == expected


INSTALLED = {"CUDA build": "2.16.0", "CPU build": "2.16.0+cpu", "old CPU build": "2.9.1+cpu"}


@pytest.mark.parametrize("case", ["laptop", "login node", "offline", *INSTALLED])
def test_makefile_selects_the_cpu_build_without_a_gpu(case, monkeypatch, capsys):
    def read_version(name: str) -> str:
        if case not in INSTALLED:
            raise metadata.PackageNotFoundError(name)
        return INSTALLED[case]

    machine = builds.Machine("linux", "x86_64")
    monkeypatch.setattr(select_software, "detect_machine", lambda _: machine)
    monkeypatch.setattr(select_software, "is_index_reachable", lambda *_: case != "offline")
    monkeypatch.setattr(select_software.shutil, "which", lambda _: case == "login node")
    monkeypatch.setattr(metadata, "version", read_version)
    assert select_software.main("torch") == 0
    assert capsys.readouterr().out.strip().endswith("+cpu") == (case in ("laptop", "old CPU build"))
