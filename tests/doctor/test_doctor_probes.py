"""Test the machine checks, the subprocess probes and the runner."""

import shutil
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import pytest

from ringrift.base.caches import CacheError
from ringrift.deploy.agent import builds
from ringrift.deploy.agent.builds import Machine
from ringrift.doctor import engine, machine
from ringrift.doctor.check import Check, Finding, Installation, ScriptError, run_script
from ringrift.doctor.machine import (
    GB,
    TORCH_SCRIPT,
    check_cache,
    check_cpu,
    check_disk,
    check_memory,
    check_packages,
    check_python,
    check_torch,
)
from ringrift.doctor.node import check_directory
from ringrift.doctor.report import format_report
from ringrift.doctor.runner import all_passed, run_and_repair, run_checks
from ringrift.settings.disk_space import DiskSpace
from ringrift.train.runner import kernel_status, precompile
from tests.support.doctor_site import ENGINE_REPORT, TORCH_RESULT

DATA = Path("/nowhere")


@pytest.fixture(autouse=True)
def cuda_12_supports_this_python(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(builds, "CUDA_12_PYTHON_RANGE", builds.PYTHON_RANGE)


def stub(value: Any) -> Callable[..., Any]:
    def respond(*_: object) -> Any:
        if isinstance(value, Exception):
            raise value
        return value

    return respond


H100 = Machine("linux", "x86_64", ((9, 0),), 580)
RTX_5090 = Machine("linux", "x86_64", ((12, 0),), 570)
NO_STEPS = msgspec.structs.replace(ENGINE_REPORT, replay=engine.Replay(0, 0, 0, (), 0.0))
CASES: list[tuple[Callable[[], Finding], str, str]] = [
    (
        partial(check_packages, stub(["a==1.0", "b>=2", 'c; extra == "dev"']), stub("1.0+cpu")),
        "ok",
        "2 requirements",
    ),
    (partial(check_packages, stub(["a==1.0"]), stub("1.1")), "failed", "a is 1.1, expected 1.0"),
    (partial(check_packages, stub(["a[x]>=1"]), stub(None)), "failed", "a is missing"),
    (partial(check_python, stub((3, 13, 9))), "failed", "3.14"),
    (partial(check_python, stub((3, 16, 0))), "failed", "3.14 to 3.15"),
    (
        partial(check_torch, stub(ScriptError("no kernel image")), lambda: [1], lambda: RTX_5090),
        "failed",
        "+cu129",
    ),
    (partial(check_cpu, stub((40.0, 64, 2))), "ok", "2 of 64 cores"),
    (partial(check_memory, stub(3 * GB)), "warning", "RINGRIFT_WORKER_SLOTS=1"),
    (
        partial(check_disk, DATA, GB // 2, stub(DiskSpace(DATA, 0, GB, 99 * GB))),
        "warning",
        "within days",
    ),
    (
        partial(check_disk, DATA, 10 * GB, stub(DiskSpace(DATA, 0, 5 * GB, 99 * GB))),
        "failed",
        "less than 10 GB",
    ),
    (
        partial(check_disk, DATA, 2 * GB, stub(DiskSpace(DATA, 0, 10 * GB, 99 * GB))),
        "ok",
        "10.0 GB",
    ),
    (partial(check_cache, DATA, stub(DATA / "cache")), "ok", "home directory is not writable"),
    (partial(check_cache, DATA, stub(CacheError("no place"))), "failed", "no place"),
    (
        partial(check_torch, stub(TORCH_RESULT), lambda: ["H100"], lambda: H100),
        "failed",
        f"{sys.executable} -m pip install -i https://pypi.org/simple --force-reinstall torch==2.13",
    ),
    (partial(check_torch, stub(TORCH_RESULT | {"error": float("nan")})), "failed", "error of nan"),
    (partial(engine.check_golden_games, stub(NO_STEPS)), "failed", "nothing was compared"),
    (partial(engine.check_golden_games, stub(ScriptError("no numba"))), "failed", "no numba"),
]


@pytest.mark.parametrize(("run", "state", "expected"), CASES)
def test_check_reports_the_expected_finding(
    run: Callable[[], Finding], state: str, expected: str
) -> None:
    found = run()
    assert found.state == state
    assert expected in f"{found.value} {found.cause} {found.fix}"


TOO_OLD = "The NVIDIA driver on your system is too old (found version 12080)."
NOT_READY = "Unexpected error from cudaGetDeviceCount(). Error 802: system not yet initialized"


def diagnose_cuda_failure(cuda: str, reason: str, host: Machine) -> Finding:
    result = TORCH_RESULT | {"cuda": cuda, "cuda_failure": reason}
    return check_torch(stub(result), lambda: [1], lambda: host)


@pytest.mark.parametrize(
    ("cuda", "reason", "host", "fix", "blames_driver"),
    [
        ("13.0", NOT_READY, H100, "nvidia-fabricmanager", False),
        ("12.8", NOT_READY, H100, "nvidia-fabricmanager", False),
        ("13.0", "CUDA unknown error", H100, "dmesg", False),
        ("13.0", "CUDA unknown error", H100._replace(driver=None), "dmesg", False),
        ("13.0", "device(s) is/are busy or unavailable", H100, "other programs", False),
        ("12.6", "no kernel image is available", RTX_5090, "cu129", False),
        ("13.0", "Error 804", H100._replace(driver=570), "cu126", True),
        ("12.6", TOO_OLD, H100._replace(driver=470), "ubuntu-drivers", True),
        ("14.0", TOO_OLD, H100, "ubuntu-drivers", True),
    ],
)
def test_cuda_failure_has_pytorchs_reason_and_blames_only_an_old_driver(
    cuda: str, reason: str, host: Machine, fix: str, blames_driver: bool
) -> None:
    found = diagnose_cuda_failure(cuda, reason, host)
    assert found.state == "failed" and reason in found.cause and fix in found.fix
    assert ("driver" in found.cause + found.fix) == blames_driver


@pytest.mark.extended
def test_torch_probe_reports_the_first_line_of_a_cuda_error() -> None:
    broken_cuda = (
        "import torch, unittest.mock\n"
        "torch.version.cuda = '13.0'\n"
        "error = RuntimeError('uncorrectable ECC error\\nCompile with TORCH_USE_CUDA_DSA')\n"
        "torch.cuda.init = unittest.mock.Mock(side_effect=error)\n"
    )
    probe = partial(run_script, broken_cuda + machine.TORCH_SCRIPT, timeout_s=120)
    assert check_torch(probe, lambda: [1], lambda: H100).cause.endswith("uncorrectable ECC error")


def test_torch_fix_uses_uv_without_pip(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machine, "find_spec", lambda _name: None)
    fix = diagnose_cuda_failure("13.0", TOO_OLD, RTX_5090).fix
    assert fix.startswith("uv pip install") and "--torch-backend=cu129" in fix
    assert fix.endswith(f"torch=={builds.CUDA_12_TORCH}")


def test_torch_fix_names_the_python_that_the_build_needs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(builds, "CUDA_12_PYTHON_RANGE", builds.PythonRange((3, 13), (3, 13)))
    fix = diagnose_cuda_failure("13.0", TOO_OLD, RTX_5090).fix
    assert "Python 3.13" in fix and "torch==" not in fix


def test_directory_check_validates_the_path(tmp_path: Path) -> None:
    assert check_directory(tmp_path / "not" / "yet").state == "not applicable"
    (tmp_path / "file").touch()
    assert check_directory(tmp_path / "file").state == "failed"
    assert "cannot create the directory" in check_directory(tmp_path / "file" / "below").cause


def test_crashing_check_does_not_stop_the_others() -> None:
    crash = Check("crash", "test", "crash", stub(ZeroDivisionError("division by zero")))
    found = run_checks([crash, Check("python", "python", "version", check_python)])
    assert [each.state for each in found] == ["crashed", "ok"]
    assert found[0].cause == "division by zero"
    assert not all_passed(found) and all_passed(found[1:])
    text = format_report(found)
    assert "☠ crash" in text and "2 checks: 1 ok, 1 crashed." in text


@pytest.mark.extended
@pytest.mark.parametrize(
    ("script", "expected"),
    [
        ("raise SystemExit('out of order')", "out of order"),
        ("import sys; sys.exit(3)", "exit status 3"),
        ("print('no json')", "no result"),
        ("pass", "no result"),
        ("import time; time.sleep(60)", "after 1 s"),
    ],
)
def test_script_failure_reports_the_cause(script: str, expected: str) -> None:
    with pytest.raises(ScriptError, match=expected):
        run_script(script, timeout_s=1.0)


def test_script_result_is_its_last_output_line() -> None:
    script = "import sys; print('noise'); print('{\"a\": \"' + sys.argv[1] + '\"}')"
    assert run_script(script, "b", timeout_s=20.0) == {"a": "b"}


@pytest.mark.extended
def test_pytorch_probe_disables_tf32() -> None:
    result = run_script(
        f"{TORCH_SCRIPT}\nassert torch.backends.cudnn.allow_tf32 is False", timeout_s=120.0
    )
    assert result["error"] <= 1e-3


@pytest.mark.extended
def test_golden_games_check_detects_a_modified_hash(tmp_path: Path) -> None:
    record = msgspec.json.decode(engine.GOLDEN.read_text(encoding="utf-8").splitlines()[-1])
    record["steps"][-1]["sh"] = "0" * 16
    wrong = tmp_path / "wrong.jsonl"
    wrong.write_bytes(msgspec.json.encode(record) + b"\n")
    assert (
        engine.check_golden_games(partial(engine.probe_engine, tmp_path, wrong)).state == "failed"
    )


def test_kernel_status_agrees_with_the_compiler() -> None:
    assert kernel_status.GROUPS == precompile.ALL
    assert kernel_status.marker_path() == precompile.marker_path()


@pytest.mark.slow
def test_fix_rebuilds_damaged_and_missing_kernels(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    engine.probe_engine(tmp_path)  # Compile the golden games' kernels into the shared cache.
    cache = tmp_path / "cache"
    for folder in kernel_status.list_cache_folders():
        shutil.copytree(folder, cache / folder.name)
    for group in kernel_status.GROUPS[:-1]:
        (cache / kernel_status.marker_path(group).name).touch()
    damaged = next(cache.glob("*/compiler/jit.copy-*.1.nbc"))
    other_build = cache / ("0" * 64) / "engine" / damaged.name
    other_build.parent.mkdir(parents=True)
    for path in (damaged, other_build):
        path.write_bytes(b"damaged")
    monkeypatch.setenv("NUMBA_CACHE_DIR", str(cache))

    def require_unchanged(check: str) -> None:
        assert (check, damaged.read_bytes()) == ("kernel-cache", b"damaged")

    installation = Installation("laptop", Path("/nonexistent-ringrift"), 0)
    results = run_and_repair(installation, ("kernel-cache", "golden-games"), require_unchanged)
    assert [each.state for each in results] == ["ok", "ok"], results
    assert "1 damaged file" in results[0].repaired[0]
    groups = len(kernel_status.GROUPS)
    assert f"{groups} of {groups}" in results[0].value
    assert not damaged.exists() or damaged.read_bytes() != b"damaged"
    assert other_build.read_bytes() == b"damaged"
