"""Selection and persistence of the default profile."""

from dataclasses import replace
from pathlib import Path

import pytest

from ringrift.settings import hardware
from ringrift.settings.directory import (
    Identity,
    NodePaths,
    save_profile_name,
    write_identity,
)
from ringrift.settings.hardware import choose_default_profile, detect_gpus
from ringrift.settings.profile import load_settings
from ringrift.settings.profile_selection import (
    GB,
    GPU_PROFILES,
    GpuInfo,
    Machine,
    select_profile,
)

SERVER = Machine(cores=96, memory_bytes=1000 * GB, disk_free_bytes=900 * GB)
SMALL = Machine(cores=2, memory_bytes=8 * GB, disk_free_bytes=90 * GB)
NVIDIA_SMI_OUTPUT = """NVIDIA GeForce GT 710, 2048
NVIDIA H100 80GB HBM3, 81559
NVIDIA GH200 480GB, [N/A]
Unable to determine the device handle for GPU0000:41:00.0: Unknown Error
"""


@pytest.mark.parametrize(
    ("name", "profile"),
    [
        ("NVIDIA H100 80GB HBM3", "h100"),
        ("NVIDIA H100 PCIe", "h100"),
        ("NVIDIA H200", "h200"),
        ("NVIDIA GH200 480GB", "gh200"),
        ("NVIDIA A100-SXM4-80GB", "a100"),
        ("NVIDIA L40S", "l40s"),
        ("NVIDIA GeForce RTX 4090", "rtx4090"),
        ("NVIDIA GeForce RTX 3090 Ti", "rtx3090"),
        ("NVIDIA RTX A1000", "cuda"),
        ("Tesla T4", "cuda"),
    ],
)
def test_gpu_model_selects_profile(name: str, profile: str) -> None:
    chosen = select_profile(replace(SERVER, gpus=(GpuInfo(name, 80 * GB),) * 8))
    assert chosen.profile == profile
    assert f"8 NVIDIA GPUs ({name})" in chosen.reason
    assert load_settings(profile, {}).node.gpu


def test_gpu_with_most_memory_selects_profile() -> None:
    gpus = (GpuInfo("NVIDIA GeForce GT 710", 2 * GB), GpuInfo("NVIDIA GeForce RTX 4090", 24 * GB))
    chosen = select_profile(replace(SMALL, gpus=gpus))
    assert chosen.profile == "rtx4090"
    assert chosen.reason.endswith("and 2 NVIDIA GPUs (NVIDIA GeForce RTX 4090 and others)")


@pytest.mark.parametrize(
    ("machine", "profile", "word"),
    [
        (SERVER, "cpu", "96 cores, 1.0 TB of memory and no NVIDIA GPU"),
        (SMALL, "laptop", "2 cores, 8.0 GB of memory and no NVIDIA GPU"),
        (replace(SERVER, mac=True, battery=True), "mac", "a Mac"),
        (replace(SERVER, battery=True, gpus=(GpuInfo("NVIDIA H100"),)), "laptop", "a battery"),
    ],
)
def test_platform_battery_and_size_select_profile(
    machine: Machine, profile: str, word: str
) -> None:
    chosen = select_profile(machine)
    assert chosen.profile == profile
    assert word in chosen.reason


@pytest.mark.extended
def test_server_profile_requires_enough_free_disk() -> None:
    for gpus in ((), *((GpuInfo(f"NVIDIA {model}"),) for model in (*GPU_PROFILES, "T4"))):
        for free in range(0, 100 * GB, GB):
            chosen = select_profile(replace(SERVER, gpus=gpus, disk_free_bytes=free))
            floor = load_settings(chosen.profile, {}).node.disk_floor_bytes
            assert free >= 2 * floor or chosen.profile == ("gpu-container" if gpus else "laptop")


def fake_free_disk(_: Path) -> int:
    return 900 * GB


def test_data_directory_remembers_profile(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hardware, "detect_gpus", lambda: (GpuInfo("NVIDIA H100"),))
    monkeypatch.setattr(hardware, "get_free_disk_bytes", fake_free_disk)
    monkeypatch.setattr(hardware, "_has_battery", lambda: False)
    monkeypatch.setattr("sys.platform", "linux")
    paths = NodePaths(tmp_path / "data")
    assert choose_default_profile(paths).profile == "h100"
    paths.data.mkdir()
    write_identity(paths, Identity("n-1", "0" * 32, boot=0))  # joined but never started
    assert choose_default_profile(paths).profile == "h100"
    # Earlier releases did not record the profile and defaulted to laptop.
    write_identity(paths, Identity("n-1", "0" * 32, boot=7))
    assert choose_default_profile(paths).profile == "laptop"
    paths.identity.write_text("damaged")
    assert choose_default_profile(paths).profile == "laptop"
    save_profile_name(paths, "ephemeral")
    chosen = choose_default_profile(paths)
    assert (chosen.profile, "last used" in chosen.reason) == ("ephemeral", True)
    monkeypatch.chdir(tmp_path)
    save_profile_name(paths, "own.toml")
    assert choose_default_profile(paths).profile == str(tmp_path / "own.toml")


def test_gpus_are_parsed_from_nvidia_smi(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    monkeypatch.delenv("CUDA_VISIBLE_DEVICES", raising=False)
    program = tmp_path / "nvidia-smi"
    program.write_text(f"#!/bin/sh\ncat <<'END'\n{NVIDIA_SMI_OUTPUT}END\n")
    program.chmod(0o755)
    assert detect_gpus() == (
        GpuInfo("NVIDIA GeForce GT 710", 2 << 30),
        GpuInfo("NVIDIA H100 80GB HBM3", 81_559 << 20),
        GpuInfo("NVIDIA GH200 480GB", 0),
    )
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "")
    assert detect_gpus() == ()
    monkeypatch.delenv("CUDA_VISIBLE_DEVICES")
    program.write_text("#!/bin/sh\necho 'No devices were found'\nexit 6\n")
    assert detect_gpus() == ()
