"""Jobs that are copies of a template do the same as others, and end as they do."""

import os
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

import msgspec
import psutil
import pytest

from ringrift.node.worker.forkserver import SOCKET, SPAWN_COMMAND
from ringrift.train.runner import launch
from ringrift.wire.job import Failed, Finished, Heartbeat, JobLine, Progress, ShardWritten
from tests.train.test_job import selfplay

PATIENCE_S = 240.0


def started(directory: Path, socket: str, *command: str) -> subprocess.Popen[bytes]:
    directory.mkdir(parents=True)
    return subprocess.Popen(
        command or [sys.executable, "-I", "-S", launch.__file__, socket],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        cwd=directory,
        process_group=0,
    )


def lines(process: subprocess.Popen[bytes], spec: object) -> list[JobLine]:
    assert process.stdin is not None and process.stdout is not None
    process.stdin.write(msgspec.json.encode(spec) + b"\n")
    process.stdin.flush()
    return [msgspec.json.decode(line, type=JobLine) for line in process.stdout]


def closed(process: subprocess.Popen[bytes]) -> int:
    for pipe in (process.stdin, process.stdout, process.stderr):
        assert pipe is not None
        pipe.close()
    return process.wait(PATIENCE_S)


def test_a_copy_plays_the_same_games_as_a_job_that_starts_by_itself(template: Path) -> None:
    shards = []
    for name, command in (("1-1", ()), ("2-1", SPAWN_COMMAND)):
        place = template / name
        process = started(place, f"../{SOCKET}", *command)
        said = lines(process, selfplay(place))
        assert isinstance(said[-1], Finished) and not said[-1].partial
        if command:  # importing torch takes longer than a beat
            assert any(isinstance(line, Heartbeat | Progress) for line in said)
        shards.append([line.sha256 for line in said if isinstance(line, ShardWritten)])
        assert closed(process) == 0
    assert shards[0] == shards[1] != []


@pytest.mark.parametrize(
    ("words", "status"),
    [
        ((("p", 1), ("s", 0), ("w", 0)), 0),
        ((("p", 1), ("s", 1), ("w", 1 << 8)), 1),
        ((("p", 1), ("w", signal.SIGKILL)), -signal.SIGKILL),
        ((("p", 1), ("s", 0)), 0),  # the template ended, and the job did not mind
        ((("p", 1),), 1),
        ((), None),
    ],
)
def test_a_launcher_ends_as_its_copy_did(words, status: int | None) -> None:
    ours, theirs = socket.socketpair()
    with ours, theirs:
        for letter, number in words:
            theirs.sendall(launch.encode_message(letter, number))
        theirs.shutdown(socket.SHUT_WR)
        assert launch.wait_for_job(ours, [], []) == status


def test_who_gets_no_copy_starts_a_job_anew_unless_it_was_to_stop(tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(tmp_path / SOCKET))
        listener.listen()
        for stops, status in ((False, 2), (True, -signal.SIGTERM)):
            process = started(tmp_path / str(stops), f"../{SOCKET}")
            link, _ = listener.accept()
            with link:
                link.recv(64)
                if stops:
                    os.killpg(process.pid, signal.SIGTERM)
                    time.sleep(0.2)
            if not stops:
                assert isinstance(lines(process, {"kind": "nothing"})[-1], Failed)
            assert closed(process) == status


def test_where_no_template_listens_the_job_starts_by_itself(tmp_path: Path) -> None:
    process = started(tmp_path / "1-1", "../nobody.sock")
    said = lines(process, {"kind": "nothing"})
    assert isinstance(said[-1], Failed)
    assert closed(process) == 2


@pytest.mark.parametrize("to_group", [True, False])
def test_a_copy_that_is_asked_to_stop_hands_in(template: Path, to_group: bool) -> None:
    place = template / f"3-{int(to_group)}"
    process = started(place, f"../{SOCKET}")
    assert process.stdin is not None and process.stdout is not None
    endless = selfplay(place, games=100_000, games_per_shard=1, parallel_games=1)
    process.stdin.write(msgspec.json.encode(endless) + b"\n")
    process.stdin.flush()
    while not isinstance(
        line := msgspec.json.decode(process.stdout.readline(), type=JobLine), ShardWritten
    ):
        assert not isinstance(line, Failed)
    if to_group:
        os.killpg(process.pid, signal.SIGTERM)
    else:
        process.stdin.close()  # as when whoever wanted the games is gone
    *_, last = [msgspec.json.decode(line, type=JobLine) for line in process.stdout]
    assert isinstance(last, Finished) and last.partial
    assert closed(process) == 0


@pytest.mark.parametrize("group", [True, False])
def test_a_copy_does_not_outlive_its_launcher(template: Path, group: bool) -> None:
    process = started(template / f"4-{int(group)}", f"../{SOCKET}")
    job = None
    while job is None:
        found = [p for p in psutil.process_iter() if os.getpgid(p.pid) == process.pid]
        job = next((each for each in found if each.pid != process.pid), None)
        time.sleep(0.05)
    (os.killpg if group else os.kill)(process.pid, signal.SIGKILL)
    job.wait(PATIENCE_S)
    assert closed(process) == -signal.SIGKILL


def test_how_a_copy_died_is_how_its_launcher_dies(template: Path) -> None:
    process = started(template / "5-1", f"../{SOCKET}")
    while not (
        found := [
            p
            for p in psutil.process_iter()
            if os.getpgid(p.pid) == process.pid and p.pid != process.pid
        ]
    ):
        time.sleep(0.05)
    found[0].send_signal(signal.SIGABRT)
    assert closed(process) == -signal.SIGABRT


TELLS_ITS_CARDS = """
import os, sys
from ringrift.train import job, template
job.main = lambda: print(repr(os.environ["CUDA_VISIBLE_DEVICES"])) or 0
template._load = lambda: None
sys.exit(template.main(sys.argv[1]))
"""


@pytest.mark.parametrize("cards", ["", "GPU-5f1c"])
def test_a_copy_has_the_cards_of_its_launcher_or_none(
    cards: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "0,1")
    command = [sys.executable, "-c", TELLS_ITS_CARDS, SOCKET]
    template = started(tmp_path / "work", "", *command)
    assert template.stdout is not None
    assert template.stdout.readline() == b"ready\n"
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", cards)
    process = started(tmp_path / "work" / "1-1", f"../{SOCKET}")
    assert process.stdout is not None
    assert process.stdout.readline().decode() == f"{cards!r}\n"
    assert closed(process) == closed(template) == 0
