"""Test the passing and failing outcomes of every doctor check."""

import os
import socket
import sys
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import dashboard
import msgspec
import psutil
import pytest
from fake_node import fake_node

from ringrift.client import NotRunningError, RefusedError
from ringrift.doctor.check import Check, Finding, Installation, ScriptError, run_script
from ringrift.doctor.machine import (
    GAMES_SCRIPT,
    GB,
    GOLDEN,
    TORCH_SCRIPT,
    check_cache,
    check_cpu,
    check_disk,
    check_golden_games,
    check_memory,
    check_packages,
    check_python,
    check_torch,
)
from ringrift.doctor.network import check_proxy, check_tailscale
from ringrift.doctor.node import (
    check_architecture,
    check_directory,
    check_health,
    check_port,
    check_problems,
    check_profile,
    check_raft_log,
    check_sentinel,
    check_socket_path,
)
from ringrift.doctor.runner import all_passed, build_checks, format_report, run_checks
from ringrift.engine.caches import CacheError, temporary_cache_path
from ringrift.node.membership import addresses
from ringrift.wire.views import SentinelView, StatusView

DATA = Path("/nowhere")
HEALTHY = msgspec.structs.replace(dashboard.STATUS, healthy=True, reason="")
NO_PROBLEMS = msgspec.structs.replace(HEALTHY, problems=())
EARLIER_RELEASE = msgspec.structs.replace(HEALTHY, problems=None)
GOLDEN_RESULT = {"games": 9, "steps": 106, "differences": 0, "examples": [], "seconds": 0.3}
TORCH_RESULT = {"version": "2.13.0+cpu", "device": "cpu", "cuda": None, "error": 1e-6}


def stub(value: Any) -> Callable[..., Any]:
    def respond(*_: object) -> Any:
        if isinstance(value, Exception):
            raise value
        return value

    return respond


def make_status(**changes: object) -> StatusView:
    return msgspec.structs.replace(HEALTHY, **changes)


SENTINEL = SentinelView(
    node_pid=77,
    node_alive=True,
    node_answers=True,
    restarts=1,
    last_exit="killed",
    last_restart_age_s=4000.0,
    resilience_score=0.92,
    resilience_level="HEALTHY",
    components={},
    formula="",
    memory_pressure_tier="NORMAL",
    memory_percent=41.0,
)


def make_sentinel(**changes: object) -> SentinelView:
    return msgspec.structs.replace(SENTINEL, **changes)


CASES: list[tuple[Callable[[], Finding], str, str]] = [
    (partial(check_python, stub((3, 11, 7))), "ok", "3.11.7"),
    (partial(check_python, stub((3, 10, 2))), "failed", "3.11 or newer"),
    (
        partial(check_packages, stub(["a==1.0", "b>=2", 'c; extra == "dev"']), stub("1.0+cpu")),
        "ok",
        "2 requirements",
    ),
    (partial(check_packages, stub(["a==1.0"]), stub("1.1")), "failed", "a is 1.1, expected 1.0"),
    (partial(check_packages, stub(["a[x]>=1"]), stub(None)), "failed", "a is missing"),
    (partial(check_cpu, stub((0.5, 2, 2))), "ok", "2 cores"),
    (partial(check_cpu, stub((40.0, 64, 2))), "ok", "2 of 64 cores"),
    (partial(check_cpu, stub((4.1, 2, 2))), "warning", "more than twice"),
    (partial(check_memory, stub(8 * GB)), "ok", "8.0 GB"),
    (partial(check_memory, stub(3 * GB)), "warning", "RINGRIFT_WORKER_SLOTS=1"),
    (partial(check_memory, stub(1 * GB)), "failed", "killed"),
    (partial(check_disk, DATA, stub(50 * GB)), "ok", "50.0 GB"),
    (partial(check_disk, DATA, stub(5 * GB)), "warning", "within days"),
    (partial(check_disk, DATA, stub(1 * GB)), "failed", "claims no work"),
    (partial(check_cache, DATA, stub(Path("/home/me/.cache"))), "ok", "/home/me/.cache"),
    (partial(check_cache, DATA, stub(DATA / "cache")), "ok", "home directory is not writable"),
    (partial(check_cache, DATA, stub(temporary_cache_path())), "warning", "XDG_CACHE_HOME"),
    (partial(check_cache, DATA, stub(CacheError("no place"))), "failed", "no place"),
    (partial(check_torch, stub(TORCH_RESULT)), "ok", "torch 2.13.0+cpu on cpu"),
    (partial(check_torch, stub(TORCH_RESULT | {"error": 0.5})), "failed", "error of 0.5"),
    (
        partial(check_torch, stub(TORCH_RESULT), list_gpus=lambda: ["GPU 0: NVIDIA H100"]),
        "failed",
        f"{sys.executable} -m pip install -i https://pypi.org/simple --force-reinstall torch==2.13",
    ),
    (
        partial(check_torch, stub(TORCH_RESULT | {"cuda": "13.0"}), list_gpus=lambda: [1, 2]),
        "failed",
        "sudo ubuntu-drivers install",
    ),
    (
        partial(check_torch, stub(TORCH_RESULT | {"error": float("nan")})),
        "failed",
        "error of nan",
    ),
    (
        partial(check_torch, stub(ScriptError("ImportError: no"))),
        "failed",
        "ImportError: no",
    ),
    (partial(check_golden_games, DATA, stub(GOLDEN_RESULT)), "ok", "no differences"),
    (
        partial(
            check_golden_games,
            DATA,
            stub(GOLDEN_RESULT | {"differences": 2, "examples": ["g step 3: hash"]}),
        ),
        "failed",
        "g step 3: hash",
    ),
    (
        partial(check_golden_games, DATA, stub(GOLDEN_RESULT | {"steps": 0})),
        "failed",
        "nothing was compared",
    ),
    (partial(check_golden_games, DATA, stub(ScriptError("no cache"))), "failed", "no cache"),
    (partial(check_socket_path, DATA), "ok", "18 of 107"),
    (partial(check_socket_path, DATA / ("x" * 100)), "failed", "too long"),
    (partial(check_raft_log, DATA), "not applicable", "no node"),
    (partial(check_profile, "laptop", stub({})), "ok", "trains hex8_2p"),
    (
        partial(check_profile, "laptop", stub({"RINGRIFT_HTTP_PROT": "1"})),
        "failed",
        "RINGRIFT_HTTP_PORT",
    ),
    (partial(check_profile, "desktop", stub({})), "failed", "profile 'desktop'"),
    (partial(check_port, 1, DATA, stub(False)), "ok", "1 is free"),
    (partial(check_port, 1, DATA, stub(True), stub(None)), "failed", "another user"),
    (
        partial(check_port, 1, DATA, stub(True), stub(psutil.AccessDenied())),
        "failed",
        "another user",
    ),
    (partial(check_health, DATA, stub(HEALTHY)), "ok", "anvil, process 41207"),
    (partial(check_health, DATA, stub(dashboard.STATUS)), "failed", "loop history"),
    (partial(check_health, DATA, stub(make_status(voter_quorum_ok=False))), "failed", "no quorum"),
    (
        partial(check_health, DATA, stub(make_status(healthy=None))),
        "warning",
        "ringrift health --data",
    ),
    (
        partial(check_health, DATA, stub(make_status(healthy=None, uptime_s=9.0))),
        "warning",
        "anvil",
    ),
    (
        partial(
            check_health,
            DATA,
            stub(make_status(nodes=(msgspec.structs.replace(dashboard.NODE, loop_lag_ms=900.0),))),
        ),
        "warning",
        "blocked for 900 ms",
    ),
    (partial(check_health, DATA, stub(NotRunningError("none"))), "not applicable", "no node"),
    (partial(check_health, DATA, stub(RefusedError("starting"))), "failed", "starting"),
    (partial(check_sentinel, 1, DATA, stub(SENTINEL)), "ok", "resilience 0.92, 1 restarts"),
    (
        partial(
            check_sentinel, 1, DATA, stub(SENTINEL), lambda port, data: (port, data) == (1, DATA)
        ),
        "not applicable",
        "another data directory",
    ),
    (
        partial(check_sentinel, 1, DATA, stub(make_sentinel(node_answers=False))),
        "failed",
        "last exit: killed",
    ),
    (
        partial(check_sentinel, 1, DATA, stub(make_sentinel(last_restart_age_s=20.0))),
        "warning",
        "20 s ago (killed)",
    ),
    (
        partial(check_sentinel, 1, DATA, stub(make_sentinel(resilience_score=None))),
        "warning",
        "resilience –",
    ),
    (
        partial(check_sentinel, 1, DATA, stub(NotRunningError("none"))),
        "not applicable",
        "no sentinel",
    ),
    (partial(check_sentinel, 1, DATA, stub(RefusedError("who?"))), "failed", "another program"),
    (partial(check_architecture, DATA, list), "not applicable", "no NVIDIA GPU"),
    (
        partial(check_architecture, DATA, lambda: [1, 2], stub({"", "tiny"})),
        "warning",
        "2 NVIDIA GPUs",
    ),
    (partial(check_architecture, DATA, lambda: [1], stub({"tiny", "v3"})), "ok", "v3"),
    (
        partial(check_architecture, DATA, lambda: [1], stub({"", "4 × 48"})),
        "warning",
        "network=v3",
    ),
    (
        partial(check_architecture, DATA, lambda: [1], stub(NotRunningError("x"))),
        "not applicable",
        "x",
    ),
    (partial(check_problems, DATA, stub(HEALTHY)), "failed", "ringrift work retry 57"),
    (partial(check_problems, DATA, stub(NO_PROBLEMS)), "ok", "none"),
    (partial(check_problems, DATA, stub(EARLIER_RELEASE)), "not applicable", "version"),
    (partial(check_problems, DATA, stub(NotRunningError("x"))), "not applicable", "no node"),
]


@pytest.mark.parametrize(("run", "state", "expected"), CASES)
def test_check_reports_the_expected_finding(
    run: Callable[[], Finding], state: str, expected: str
) -> None:
    found = run()
    assert found.state == state
    assert expected in f"{found.value} {found.cause} {found.fix}"
    if state in ("warning", "failed"):
        assert found.cause and found.fix


def unwrap(run: Callable[[], Finding]) -> object:
    return run.func if isinstance(run, partial) else run


def test_every_check_has_a_failing_case() -> None:
    broken = {unwrap(run) for run, state, _ in CASES if state in ("failed", "warning")}
    broken |= {check_directory, check_raft_log, check_proxy, check_tailscale}  # Tested below.
    assert {unwrap(check.run) for check in build_checks(Installation("laptop", DATA, 0))} == broken


def test_proxy_check_connects_and_hides_credentials(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("RINGRIFT_PEERS_PROXY", raising=False)
    assert check_proxy("laptop").state == "not applicable"
    with socket.socket() as proxy:
        proxy.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{proxy.getsockname()[1]}"
        monkeypatch.setenv("RINGRIFT_PEERS_PROXY", f"http://user:secret@{address}")
        refused = check_proxy("laptop")
        proxy.listen()
        accepted = check_proxy("laptop")
    assert (refused.state, accepted.state) == ("failed", "ok")
    assert address in refused.value and refused.cause and "peers.proxy" in refused.fix
    assert "secret" not in repr((refused, accepted))


@pytest.mark.parametrize(
    ("tailnet", "proxy", "state", "expected"),
    [
        (addresses.Tailnet("not installed"), "", "not applicable", "not installed"),
        (addresses.Tailnet("2 online", machines=2), "", "ok", "2 online"),
        (addresses.Tailnet("up", userspace=True), "", "warning", "RINGRIFT_PEERS_PROXY"),
        (addresses.Tailnet("up", userspace=True), "socks5://localhost:1055", "ok", "1055"),
        (addresses.TailscaleError("timed out"), "", "warning", "timed out"),
    ],
)
def test_tailscale_check_reports_the_tailnet_status(
    monkeypatch: pytest.MonkeyPatch, tailnet: object, proxy: str, state: str, expected: str
) -> None:
    async def query(*_: object) -> addresses.Tailnet:
        return stub(tailnet)()

    monkeypatch.setattr(addresses, "query_tailscale", query)
    monkeypatch.setenv("RINGRIFT_PEERS_PROXY", proxy)
    monkeypatch.setenv("RINGRIFT_DISCOVERY_TAILSCALE", "true")
    found = check_tailscale("laptop")
    assert found.state == state
    assert expected in f"{found.value} {found.cause} {found.fix}"
    monkeypatch.setenv("RINGRIFT_DISCOVERY_TAILSCALE", "false")
    assert check_tailscale("laptop").state == "not applicable"


def test_network_checks_are_skipped_for_an_invalid_profile() -> None:
    assert check_proxy("desktop").state == check_tailscale("desktop").state == "not applicable"


def test_architecture_check_queries_the_node() -> None:
    with (
        tempfile.TemporaryDirectory(prefix="rr-") as folder,
        fake_node(Path(folder, "node.sock")) as node,
    ):
        assert check_architecture(Path(folder), lambda: [1]).state == "ok"
        node.status = msgspec.structs.replace(node.status, architectures=None)
        found = check_architecture(Path(folder), lambda: [1])
    assert found.state == "warning" and "config set pipeline.network=v3" in found.fix


def test_pytorch_check_is_listed_first() -> None:
    assert build_checks(Installation("laptop", DATA, 0))[0].run is check_torch


def test_inaccessible_file_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "log").mkdir(parents=True)
    (tmp_path / "log" / "vote").touch()
    # Permissions cannot be used here, because the tests may run as root.
    monkeypatch.setattr(os, "access", lambda path, _: Path(path).name != "vote")
    found = check_directory(tmp_path)
    assert found.state == "failed" and "log/vote" in found.cause and "chown -R" in found.fix


def test_directory_check_validates_type_and_permissions(tmp_path: Path) -> None:
    assert check_directory(tmp_path / "not" / "yet").state == "not applicable"
    tmp_path.chmod(0o700)
    assert check_directory(tmp_path).state == "ok"
    tmp_path.chmod(0o777)
    assert check_directory(tmp_path).state == "warning"
    tmp_path.chmod(0o700)
    (tmp_path / "file").touch()
    assert check_directory(tmp_path / "file").state == "failed"
    assert "cannot create the directory" in check_directory(tmp_path / "file" / "below").cause


def test_raft_log_check_detects_corruption(tmp_path: Path) -> None:
    log = tmp_path / "log"
    log.mkdir()
    assert check_raft_log(tmp_path) == Finding("ok", "intact up to entry 0")
    (log / "vote").write_bytes(b"\0" * 20)
    found = check_raft_log(tmp_path)
    assert found.state == "failed"
    assert "vote file" in found.cause


def test_port_check_identifies_the_listening_process() -> None:
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        other.listen()
        found = check_port(other.getsockname()[1], DATA)
    assert found.state == "failed"
    assert f"process {os.getpid()}" in found.cause


class FakeSentinelProcess:
    pid = 77

    def cmdline(self) -> list[str]:
        return [sys.executable, "-m", "ringrift.node.lifecycle.sentinel", "--data", str(DATA)]


def test_port_check_accepts_only_this_node() -> None:
    ours = check_port(8790, DATA, stub(True), stub(FakeSentinelProcess()))
    assert ours == Finding("ok", "8790 is held by this node, process 77")
    assert (
        check_port(8790, Path("/other"), stub(True), stub(FakeSentinelProcess())).state == "failed"
    )


def crash() -> Finding:
    raise ZeroDivisionError("division by zero")


def test_crashing_check_does_not_stop_the_others() -> None:
    found = run_checks(
        [
            Check("test", "crash", crash),
            Check("python", "version", partial(check_python, stub((3, 11, 7)))),
        ]
    )
    assert [one.state for one in found] == ["crashed", "ok"]
    assert found[0].cause == "division by zero"
    assert not all_passed(found)
    assert all_passed(found[1:])
    text = format_report(found)
    assert "☠ test crash" in text and "2 checks: 1 ok, 1 crashed." in text


def test_warnings_count_as_passing() -> None:
    assert all_passed(
        run_checks([Check("machine", "free memory", partial(check_memory, stub(3 * GB)))])
    )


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


def test_golden_games_check_detects_a_modified_hash(tmp_path: Path) -> None:
    line = GOLDEN.read_text(encoding="utf-8").splitlines()[-1]
    record = msgspec.json.decode(line)
    record["steps"][-1]["sh"] = "0" * 16
    wrong = tmp_path / "wrong.jsonl"
    wrong.write_bytes(msgspec.json.encode(record) + b"\n")
    result = run_script(GAMES_SCRIPT, str(wrong), timeout_s=300.0)
    assert check_golden_games(tmp_path, stub(result)).state == "failed"
    assert check_golden_games(tmp_path).state == "ok"


def test_pytorch_probe_disables_tf32() -> None:
    result = run_script(
        f"{TORCH_SCRIPT}\nassert torch.backends.cudnn.allow_tf32 is False", timeout_s=120.0
    )
    assert result["error"] <= 1e-3
