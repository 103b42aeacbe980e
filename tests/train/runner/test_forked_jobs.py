"""Jobs started through the fork server behave like directly spawned jobs."""

import os
import signal
import socket
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

import msgspec
import psutil
import pytest

from ringrift.node.worker.forkserver import SOCKET, SPAWN_COMMAND
from ringrift.train.runner import launch
from ringrift.wire.job import Failed, Finished, Heartbeat, JobLine, Progress, ShardWritten
from tests.support.train.selfplay import make_quick_job

TIMEOUT_S = 240.0


def start_process(directory: Path, socket: str, *command: str) -> subprocess.Popen[bytes]:
    directory.mkdir(parents=True)
    return subprocess.Popen(
        command or [sys.executable, "-I", "-S", launch.__file__, socket],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        cwd=directory,
        process_group=0,
    )


def submit_job(process: subprocess.Popen[bytes], spec: object) -> list[JobLine]:
    assert process.stdin is not None and process.stdout is not None
    process.stdin.write(msgspec.json.encode(spec) + b"\n")
    process.stdin.flush()
    return [msgspec.json.decode(line, type=JobLine) for line in process.stdout]


def wait_for_job(launcher: subprocess.Popen[bytes]) -> psutil.Process:
    """Return the forked process once it has joined the launcher's process group."""
    while launcher.poll() is None:
        for process in psutil.process_iter():
            with suppress(ProcessLookupError):  # Another test's process has just exited.
                if process.pid != launcher.pid and os.getpgid(process.pid) == launcher.pid:
                    return process
        time.sleep(0.05)
    pytest.fail(f"The launcher exited with code {launcher.returncode}.")


def close_and_wait(process: subprocess.Popen[bytes]) -> int:
    for pipe in (process.stdin, process.stdout, process.stderr):
        assert pipe is not None
        pipe.close()
    return process.wait(TIMEOUT_S)


@pytest.mark.extended
def test_forked_and_spawned_jobs_play_same_games(forkserver: Path) -> None:
    shards = []
    for name, command in (("1-1", ()), ("2-1", SPAWN_COMMAND)):
        job_dir = forkserver / name
        process = start_process(job_dir, f"../{SOCKET}", *command)
        output = submit_job(process, make_quick_job(job_dir))
        assert isinstance(output[-1], Finished) and not output[-1].partial
        if command:  # importing PyTorch takes longer than the heartbeat interval
            assert any(isinstance(line, Heartbeat | Progress) for line in output)
        shards.append([line.sha256 for line in output if isinstance(line, ShardWritten)])
        assert close_and_wait(process) == 0
    assert shards[0] == shards[1] != []


@pytest.mark.parametrize(
    ("messages", "status"),
    [
        ((("p", 1), ("s", 0), ("w", 0)), 0),
        ((("p", 1), ("s", 1), ("w", 1 << 8)), 1),
        ((("p", 1), ("w", signal.SIGKILL)), -signal.SIGKILL),
        ((("p", 1), ("s", 0)), 0),  # the job outlived the fork server
        ((("p", 1),), 1),
        ((), None),
    ],
)
def test_launcher_returns_job_exit_status(messages, status: int | None) -> None:
    ours, theirs = socket.socketpair()
    with ours, theirs:
        for letter, number in messages:
            theirs.sendall(launch.encode_message(letter, number))
        theirs.shutdown(socket.SHUT_WR)
        assert launch.wait_for_job(ours, [], []) == status


@pytest.mark.extended
def test_failed_fork_falls_back_to_spawn_unless_stopped(tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(tmp_path / SOCKET))
        listener.listen()
        for stops, status in ((False, 2), (True, -signal.SIGTERM)):
            process = start_process(tmp_path / str(stops), f"../{SOCKET}")
            link, _ = listener.accept()
            with link:
                link.recv(64)
                if stops:
                    os.killpg(process.pid, signal.SIGTERM)
                    time.sleep(0.2)
            if not stops:
                assert isinstance(submit_job(process, {"kind": "nothing"})[-1], Failed)
            assert close_and_wait(process) == status


@pytest.mark.extended
def test_job_is_spawned_without_fork_server(tmp_path: Path) -> None:
    process = start_process(tmp_path / "1-1", "../missing.sock")
    output = submit_job(process, {"kind": "nothing"})
    assert isinstance(output[-1], Failed)
    assert close_and_wait(process) == 2


@pytest.mark.extended
@pytest.mark.parametrize("to_group", [True, False])
def test_forked_job_stops_gracefully(forkserver: Path, to_group: bool) -> None:
    job_dir = forkserver / f"3-{int(to_group)}"
    process = start_process(job_dir, f"../{SOCKET}")
    assert process.stdin is not None and process.stdout is not None
    endless = make_quick_job(job_dir, games=100_000, games_per_shard=1, parallel_games=1)
    process.stdin.write(msgspec.json.encode(endless) + b"\n")
    process.stdin.flush()
    while not isinstance(
        line := msgspec.json.decode(process.stdout.readline(), type=JobLine), ShardWritten
    ):
        assert not isinstance(line, Failed)
    if to_group:
        os.killpg(process.pid, signal.SIGTERM)
    else:
        process.stdin.close()  # simulate the parent's exit
    *_, last = [msgspec.json.decode(line, type=JobLine) for line in process.stdout]
    assert isinstance(last, Finished) and last.partial
    assert close_and_wait(process) == 0


@pytest.mark.extended
@pytest.mark.parametrize("group", [True, False])
def test_forked_job_dies_with_launcher(forkserver: Path, group: bool) -> None:
    process = start_process(forkserver / f"4-{int(group)}", f"../{SOCKET}")
    job = wait_for_job(process)
    (os.killpg if group else os.kill)(process.pid, signal.SIGKILL)
    job.wait(TIMEOUT_S)
    assert close_and_wait(process) == -signal.SIGKILL


@pytest.mark.extended
def test_launcher_exits_with_same_signal_as_job(forkserver: Path) -> None:
    process = start_process(forkserver / "5-1", f"../{SOCKET}")
    forked = wait_for_job(process)
    assert process.stdin is not None and process.stdout is not None and process.stderr is not None
    job = make_quick_job(forkserver / "5-1")
    process.stdin.write(msgspec.json.encode(msgspec.structs.replace(job, games=10_000)) + b"\n")
    process.stdin.flush()
    process.stdout.readline()  # The job has installed its signal handlers.
    forked.send_signal(signal.SIGABRT)
    assert b"Fatal Python error: Aborted" in process.stderr.read()
    assert close_and_wait(process) == -signal.SIGABRT


PRINT_GPUS_SCRIPT = """
import os, sys
from ringrift.train import job
from ringrift.train import forkserver
job.main = lambda: print(repr(os.environ["CUDA_VISIBLE_DEVICES"])) or 0
forkserver._preload = lambda: None
sys.exit(forkserver.main(sys.argv[1]))
"""


@pytest.mark.extended
@pytest.mark.parametrize("gpus", ["", "GPU-5f1c"])
def test_forked_job_inherits_launcher_gpus(
    gpus: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "0,1")
    command = [sys.executable, "-c", PRINT_GPUS_SCRIPT, SOCKET]
    forkserver = start_process(tmp_path / "work", "", *command)
    assert forkserver.stdout is not None
    assert forkserver.stdout.readline() == b"ready\n"
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", gpus)
    process = start_process(tmp_path / "work" / "1-1", f"../{SOCKET}")
    assert process.stdout is not None
    assert process.stdout.readline().decode() == f"{gpus!r}\n"
    assert close_and_wait(process) == close_and_wait(forkserver) == 0
