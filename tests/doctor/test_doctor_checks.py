"""Every check says ok where all is well, and is seen to break where something is not."""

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
from ringrift.doctor import check as child
from ringrift.doctor.check import Check, Finding, Installation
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
from ringrift.wire.views import SentinelView, StatusView

HERE = Path("/nowhere")
HEALTHY = msgspec.structs.replace(dashboard.STATUS, healthy=True, reason="")
CALM = msgspec.structs.replace(HEALTHY, problems=())
OLD = msgspec.structs.replace(HEALTHY, problems=None)
GOLDEN_TOLD = {"games": 9, "steps": 106, "differences": 0, "examples": [], "seconds": 0.3}
TORCH_TOLD = {"version": "2.13.0+cpu", "device": "cpu", "cuda": None, "error": 1e-6}


def gives(value: Any) -> Callable[..., Any]:
    def give(*_: object) -> Any:
        if isinstance(value, Exception):
            raise value
        return value

    return give


def changed(**changes: object) -> StatusView:
    return msgspec.structs.replace(HEALTHY, **changes)


KEPT = SentinelView(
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


def kept(**changes: object) -> SentinelView:
    return msgspec.structs.replace(KEPT, **changes)


CASES: list[tuple[Callable[[], Finding], str, str]] = [
    (partial(check_python, gives((3, 11, 7))), "ok", "3.11.7"),
    (partial(check_python, gives((3, 10, 2))), "failed", "3.11 or newer"),
    (
        partial(check_packages, gives(["a==1.0", "b>=2", 'c; extra == "dev"']), gives("1.0+cpu")),
        "ok",
        "2 as",
    ),
    (partial(check_packages, gives(["a==1.0"]), gives("1.1")), "failed", "a is 1.1, not 1.0"),
    (partial(check_packages, gives(["a[x]>=1"]), gives(None)), "failed", "a is missing"),
    (partial(check_cpu, gives((0.5, 2, 2))), "ok", "2 cores"),
    (partial(check_cpu, gives((40.0, 64, 2))), "ok", "2 of 64 cores"),
    (partial(check_cpu, gives((4.1, 2, 2))), "warning", "more than twice"),
    (partial(check_memory, gives(8 * GB)), "ok", "8.0 GB"),
    (partial(check_memory, gives(3 * GB)), "warning", "RINGRIFT_WORKER_SLOTS=1"),
    (partial(check_memory, gives(1 * GB)), "failed", "killed"),
    (partial(check_disk, HERE, gives(50 * GB)), "ok", "50.0 GB"),
    (partial(check_disk, HERE, gives(5 * GB)), "warning", "within days"),
    (partial(check_disk, HERE, gives(1 * GB)), "failed", "claims no work"),
    (partial(check_cache, HERE, gives(Path("/home/me/.cache"))), "ok", "/home/me/.cache"),
    (partial(check_cache, HERE, gives(HERE / "cache")), "ok", "home directory cannot be written"),
    (partial(check_cache, HERE, gives(temporary_cache_path())), "warning", "XDG_CACHE_HOME"),
    (partial(check_cache, HERE, gives(CacheError("no place"))), "failed", "no place"),
    (partial(check_torch, gives(TORCH_TOLD)), "ok", "torch 2.13.0+cpu on cpu"),
    (partial(check_torch, gives(TORCH_TOLD | {"error": 0.5})), "failed", "wrong by 0.5"),
    (
        partial(check_torch, gives(TORCH_TOLD), list_gpus=lambda: ["GPU 0: NVIDIA H100"]),
        "failed",
        f"{sys.executable} -m pip install -i https://pypi.org/simple --force-reinstall torch==2.13",
    ),
    (
        partial(check_torch, gives(TORCH_TOLD | {"cuda": "13.0"}), list_gpus=lambda: [1, 2]),
        "failed",
        "sudo ubuntu-drivers install",
    ),
    (
        partial(check_torch, gives(TORCH_TOLD | {"error": float("nan")})),
        "failed",
        "wrong by nan",
    ),
    (
        partial(check_torch, gives(child.ScriptError("ImportError: no"))),
        "failed",
        "ImportError: no",
    ),
    (partial(check_golden_games, HERE, gives(GOLDEN_TOLD)), "ok", "all as recorded"),
    (
        partial(
            check_golden_games,
            HERE,
            gives(GOLDEN_TOLD | {"differences": 2, "examples": ["g step 3: hash"]}),
        ),
        "failed",
        "g step 3: hash",
    ),
    (
        partial(check_golden_games, HERE, gives(GOLDEN_TOLD | {"steps": 0})),
        "failed",
        "nothing was compared",
    ),
    (partial(check_golden_games, HERE, gives(child.ScriptError("no cache"))), "failed", "no cache"),
    (partial(check_socket_path, HERE), "ok", "18 of 107"),
    (partial(check_socket_path, HERE / ("x" * 100)), "failed", "too long"),
    (partial(check_raft_log, HERE), "not applicable", "founded"),
    (partial(check_profile, "laptop", gives({})), "ok", "trains hex8_2p"),
    (
        partial(check_profile, "laptop", gives({"RINGRIFT_HTTP_PROT": "1"})),
        "failed",
        "RINGRIFT_HTTP_PORT",
    ),
    (partial(check_profile, "desktop", gives({})), "failed", "no profile 'desktop'"),
    (partial(check_port, 1, HERE, gives(False)), "ok", "1 is free"),
    (partial(check_port, 1, HERE, gives(True), gives(None)), "failed", "another user"),
    (
        partial(check_port, 1, HERE, gives(True), gives(psutil.AccessDenied())),
        "failed",
        "another user",
    ),
    (partial(check_health, HERE, gives(HEALTHY)), "ok", "anvil, process 41207"),
    (partial(check_health, HERE, gives(dashboard.STATUS)), "failed", "loop history"),
    (partial(check_health, HERE, gives(changed(voter_quorum_ok=False))), "failed", "no quorum"),
    (
        partial(check_health, HERE, gives(changed(healthy=None))),
        "warning",
        "ringrift health --data",
    ),
    (partial(check_health, HERE, gives(changed(healthy=None, uptime_s=9.0))), "warning", "anvil"),
    (
        partial(
            check_health,
            HERE,
            gives(changed(nodes=(msgspec.structs.replace(dashboard.NODE, loop_lag_ms=900.0),))),
        ),
        "warning",
        "stood still for 900 ms",
    ),
    (partial(check_health, HERE, gives(NotRunningError("none"))), "not applicable", "no node runs"),
    (partial(check_health, HERE, gives(RefusedError("starting"))), "failed", "starting"),
    (partial(check_sentinel, 1, HERE, gives(KEPT)), "ok", "resilience 0.92, 1 restarts"),
    (
        partial(check_sentinel, 1, HERE, gives(KEPT), lambda port, data: (port, data) == (1, HERE)),
        "not applicable",
        "keeps another data directory",
    ),
    (
        partial(check_sentinel, 1, HERE, gives(kept(node_answers=False))),
        "failed",
        "ended so: killed",
    ),
    (
        partial(check_sentinel, 1, HERE, gives(kept(last_restart_age_s=20.0))),
        "warning",
        "20 s ago (killed)",
    ),
    (
        partial(check_sentinel, 1, HERE, gives(kept(resilience_score=None))),
        "warning",
        "resilience –",
    ),
    (
        partial(check_sentinel, 1, HERE, gives(NotRunningError("none"))),
        "not applicable",
        "no sentinel",
    ),
    (partial(check_sentinel, 1, HERE, gives(RefusedError("who?"))), "failed", "another program"),
    (partial(check_architecture, HERE, list), "not applicable", "no NVIDIA card"),
    (
        partial(check_architecture, HERE, lambda: [1, 2], gives({"", "tiny"})),
        "warning",
        "2 NVIDIA cards here, but small networks are trained",
    ),
    (partial(check_architecture, HERE, lambda: [1], gives({"tiny", "v3"})), "ok", "v3"),
    (
        partial(check_architecture, HERE, lambda: [1], gives({"", "4 × 48"})),
        "warning",
        "network=v3",
    ),
    (
        partial(check_architecture, HERE, lambda: [1], gives(NotRunningError("x"))),
        "not applicable",
        "x",
    ),
    (partial(check_problems, HERE, gives(HEALTHY)), "failed", "ringrift work retry 57"),
    (partial(check_problems, HERE, gives(CALM)), "ok", "none"),
    (partial(check_problems, HERE, gives(OLD)), "not applicable", "does not say"),
    (partial(check_problems, HERE, gives(NotRunningError("x"))), "not applicable", "no node"),
]


@pytest.mark.parametrize(("look", "state", "words"), CASES)
def test_each_check_holds_and_breaks(look: Callable[[], Finding], state: str, words: str) -> None:
    found = look()
    assert found.state == state
    assert words in f"{found.value} {found.cause} {found.fix}"
    if state in ("warning", "failed"):
        assert found.cause and found.fix


def function(look: Callable[[], Finding]) -> object:
    return look.func if isinstance(look, partial) else look


def test_every_check_has_a_case_that_breaks_it() -> None:
    broken = {function(look) for look, state, _ in CASES if state in ("failed", "warning")}
    broken |= {check_directory, check_raft_log}  # broken on a real disk, below
    assert {
        function(check.run) for check in build_checks(Installation("laptop", HERE, 0))
    } == broken


def test_which_networks_are_trained_is_asked_of_the_node() -> None:
    with (
        tempfile.TemporaryDirectory(prefix="rr-") as folder,
        fake_node(Path(folder, "node.sock")) as node,
    ):
        assert check_architecture(Path(folder), lambda: [1]).state == "ok"
        node.status = msgspec.structs.replace(node.status, architectures=None)
        found = check_architecture(Path(folder), lambda: [1])
    assert found.state == "warning" and "config set pipeline.network=v3" in found.fix


def test_cards_that_would_do_nothing_are_told_first() -> None:
    assert build_checks(Installation("laptop", HERE, 0))[0].run is check_torch


def test_a_file_that_a_call_with_sudo_left_behind_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "log").mkdir(parents=True)
    (tmp_path / "log" / "vote").touch()
    # Root, as whom the tests may run, can write everything.
    monkeypatch.setattr(os, "access", lambda path, _: Path(path).name != "vote")
    found = check_directory(tmp_path)
    assert found.state == "failed" and "log/vote" in found.cause and "chown -R" in found.fix


def test_the_data_directory_on_a_real_disk(tmp_path: Path) -> None:
    assert check_directory(tmp_path / "not" / "yet").state == "not applicable"
    tmp_path.chmod(0o700)
    assert check_directory(tmp_path).state == "ok"
    tmp_path.chmod(0o777)
    assert check_directory(tmp_path).state == "warning"
    tmp_path.chmod(0o700)
    (tmp_path / "file").touch()
    assert check_directory(tmp_path / "file").state == "failed"
    assert "cannot make it" in check_directory(tmp_path / "file" / "below").cause


def test_a_sound_log_and_a_damaged_one(tmp_path: Path) -> None:
    log = tmp_path / "log"
    log.mkdir()
    assert check_raft_log(tmp_path) == Finding("ok", "intact up to entry 0")
    (log / "vote").write_bytes(b"\0" * 20)
    found = check_raft_log(tmp_path)
    assert found.state == "failed"
    assert "vote file is damaged" in found.cause


def test_a_taken_port_names_its_owner() -> None:
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        other.listen()
        found = check_port(other.getsockname()[1], HERE)
    assert found.state == "failed"
    assert f"process {os.getpid()}" in found.cause


class OwnNode:
    pid = 77

    def cmdline(self) -> list[str]:
        return [sys.executable, "-m", "ringrift.node.lifecycle.sentinel", "--data", str(HERE)]


def test_a_port_of_our_own_node_is_fine_and_of_another_is_not() -> None:
    ours = check_port(8790, HERE, gives(True), gives(OwnNode()))
    assert ours == Finding("ok", "8790 is held by our node, process 77")
    assert check_port(8790, Path("/other"), gives(True), gives(OwnNode())).state == "failed"


def crash() -> Finding:
    raise ZeroDivisionError("divided by nothing")


def test_a_crash_is_a_finding_and_the_rest_go_on() -> None:
    found = run_checks(
        [
            Check("test", "crash", crash),
            Check("python", "version", partial(check_python, gives((3, 11, 7)))),
        ]
    )
    assert [one.state for one in found] == ["crashed", "ok"]
    assert found[0].cause == "divided by nothing"
    assert not all_passed(found)
    assert all_passed(found[1:])
    text = format_report(found)
    assert "☠ test crash" in text and "2 checks: 1 ok, 1 crashed." in text


def test_warnings_are_no_failure() -> None:
    assert all_passed(
        run_checks([Check("machine", "free memory", partial(check_memory, gives(3 * GB)))])
    )


@pytest.mark.parametrize(
    ("script", "words"),
    [
        ("raise SystemExit('out of order')", "out of order"),
        ("import sys; sys.exit(3)", "exit status 3"),
        ("print('no json')", "no answer"),
        ("pass", "no answer"),
        ("import time; time.sleep(60)", "within 1 s"),
    ],
)
def test_a_child_that_fails_says_why(script: str, words: str) -> None:
    with pytest.raises(child.ScriptError, match=words):
        child.run_script(script, timeout_s=1.0)


def test_a_childs_answer_is_its_last_line() -> None:
    script = "import sys; print('noise'); print('{\"a\": \"' + sys.argv[1] + '\"}')"
    assert child.run_script(script, "b", timeout_s=20.0) == {"a": "b"}


def test_golden_games_break_when_a_recorded_hash_is_changed(tmp_path: Path) -> None:
    line = GOLDEN.read_text(encoding="utf-8").splitlines()[-1]
    record = msgspec.json.decode(line)
    record["steps"][-1]["sh"] = "0" * 16
    wrong = tmp_path / "wrong.jsonl"
    wrong.write_bytes(msgspec.json.encode(record) + b"\n")
    told = child.run_script(GAMES_SCRIPT, str(wrong), timeout_s=300.0)
    assert check_golden_games(tmp_path, gives(told)).state == "failed"
    assert check_golden_games(tmp_path).state == "ok"


def test_the_convolution_is_not_rounded_as_nvidias_cards_do_by_default() -> None:
    told = child.run_script(
        f"{TORCH_SCRIPT}\nassert torch.backends.cudnn.allow_tf32 is False", timeout_s=120.0
    )
    assert told["error"] <= 1e-3
