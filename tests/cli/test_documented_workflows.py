"""Run the documented workflows end to end: cluster setup, a game, a match and the wheel."""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.request
import zipfile
from collections.abc import Iterator
from contextlib import chdir
from pathlib import Path
from unittest.mock import patch

import psutil
import pytest

from ringrift.engine.config import Config
from ringrift.train.network import initial_network
from ringrift.train.network.weights import WeightsInfo, save_weights
from tests.support.cli import ringrift as run_in_process
from tests.support.paths import FAKE_JOB, ROOT
from tests.support.ports import free_offset
from tests.support.tui.terminal import run_in_terminal
from tests.support.waiting import wait_until

pytestmark = pytest.mark.extended

TIMEOUT_S = 900.0  # The first run may have to compile kernels.
FAKE_JOBS = {"RINGRIFT_WORKER_COMMAND": f"{sys.executable},{FAKE_JOB},good"}
"""Spares `doctor` the jobs of the known-answer check, which tests/train/check runs."""


@pytest.fixture(autouse=True)
def disable_discovery(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RINGRIFT_DISCOVERY_MDNS", "false")
    monkeypatch.setenv("RINGRIFT_DISCOVERY_TAILSCALE", "false")


def build_command(line: str) -> list[str]:
    """Convert a documented command line to arguments that run this checkout."""
    program, *arguments = shlex.split(line, comments=True)
    assert program == "ringrift"
    return [sys.executable, "-c", "from ringrift.cli.main import main; main()", *arguments]


def ringrift(line: str, **options: object) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        build_command(line),
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
        **options,
    )  # type: ignore[call-overload]


class Machine:
    """A simulated machine with its own home directory. Its jobs are stand-ins."""

    def __init__(self, home: Path) -> None:
        home.mkdir()
        self.home = home
        self.offset = free_offset()
        self.running: list[subprocess.Popen[bytes]] = []
        command = ",".join((sys.executable, str(FAKE_JOB), "good", "3"))
        self.environment = os.environ | {
            "HOME": str(home),
            "RINGRIFT_PEERS_LISTEN": "127.0.0.1",
            "RINGRIFT_NODE_DISK_FLOOR_BYTES": "0",
            "RINGRIFT_WORKER_COMMAND": command,
            "RINGRIFT_WORKER_SLOTS": "1",
        }

    def run(self, line: str) -> str:
        """Run a command in this process and return its output."""
        with chdir(self.home), patch.dict(os.environ, self.environment):
            done = run_in_process(*shlex.split(line, comments=True)[1:])
        assert done.returncode == 0, done.stderr
        return done.stdout

    def start(self, line: str) -> None:
        command = build_command(f"{line} --port-offset {self.offset}")
        with (self.home / "log").open("ab") as log:
            self.running.append(
                subprocess.Popen(command, cwd=self.home, env=self.environment, stderr=log)
            )

    def get_json(self, url: str) -> dict[str, object]:
        """Poll a documented URL, adjusted for the port offset, and return its JSON."""
        host, port, path = re.fullmatch(r"([a-z]+):(\d+)(/.*)", url).groups()  # type: ignore[union-attr]
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            try:
                moved = f"http://{host}:{int(port) + self.offset}{path}"
                with urllib.request.urlopen(moved, timeout=10) as response:
                    return json.load(response)
            except OSError:
                assert time.monotonic() < deadline, (self.home / "log").read_text()
                time.sleep(0.2)


@pytest.fixture
def machines() -> Iterator[list[Machine]]:
    with tempfile.TemporaryDirectory(prefix="rr-") as folder:  # a socket's path must be short
        created = [Machine(Path(folder) / name) for name in ("one", "two")]
        yield created
        started = [process for machine in created for process in machine.running]
        descendants = [child for p in started for child in psutil.Process(p.pid).children(True)]
        for process in started:
            process.terminate()
        for process in started:
            process.wait(TIMEOUT_S)
        psutil.wait_procs(descendants, TIMEOUT_S)


def test_documented_cluster_setup_works(machines: list[Machine]) -> None:
    page = (ROOT / "docs/guides/cluster.md").read_text()
    node, init, tui, join = re.findall(r"^ringrift [^#\n]+", page, re.MULTILINE)[:4]
    first, second = machines
    for machine in machines:
        machine.start(node)
    for machine in machines:
        machine.get_json("localhost:8770/status")
    first.run(init)
    seeds = {"RINGRIFT_DISCOVERY_SEEDS": f"127.0.0.1:{8775 + first.offset}"}
    with (
        patch.dict(os.environ, second.environment | seeds),
        run_in_terminal(build_command(join), 120, 40) as terminal,
    ):
        code = terminal.wait_for(r"(?s)Code: (\S+).*\[y/N\]")[1]
        wait_until(lambda: code in first.run(f"{tui} --once"))
        first.run(re.search("`(ringrift admit .*?)`", page)[1].replace("CODE", code))
        terminal.type("y\n")
        assert terminal.wait_for_exit() == 0, terminal.text
    monitoring = (ROOT / "docs/guides/monitoring.md").read_text()
    queries = re.findall(r"^curl -s (\S+) \| jq '\{(.*)\}'", monitoring, re.MULTILINE)
    assert len(queries) == 2
    for url, fields in queries:
        for machine in machines:
            assert set(fields.split(", ")) <= machine.get_json(url).keys()
    wait_until(lambda: second.get_json("localhost:8770/status")["readiness"] == "ready")
    members = second.run("ringrift members")
    assert all(str(m.get_json("localhost:8770/status")["node_id"]) in members for m in machines)
    assert "selfplay" in first.run("ringrift work list")
    # Not in its home, where the rules would have to be compiled once more.
    data = first.home / ".local" / "share" / "ringrift" / "h100"
    doctor = ringrift(
        f"ringrift doctor --json --data {data} --port-offset {first.offset}",
        env=os.environ | FAKE_JOBS,
    )
    assert doctor.returncode in (0, 1) and doctor.stdout, doctor
    found = {check["name"]: check["state"] for check in json.loads(doctor.stdout)}
    assert "crashed" not in found.values()
    assert found["golden games"] == "ok"


def test_game_can_be_played_saved_and_resumed(tmp_path: Path) -> None:
    lines = "?\n1\n1\ns game.json\nq\n"
    played = ringrift("ringrift play --seats human,random --seed 1", cwd=tmp_path, input=lines)
    assert played.returncode == 0, played.stderr
    assert "seat 2: place_ring" in played.stdout and "Saved to game.json" in played.stdout
    moves = ringrift("ringrift play --load game.json --moves", cwd=tmp_path).stdout.splitlines()
    assert moves[0].startswith("place_ring") and len(moves) >= 8
    rest = ringrift("ringrift play --load game.json --seats random,random", cwd=tmp_path)
    assert "won by" in rest.stdout.splitlines()[-1]


def test_match_saves_its_results(tmp_path: Path) -> None:
    config = Config.parse("hex8_2p")
    network = initial_network(config, seed=1, blocks=1, channels=16)
    info = WeightsInfo(
        config=config.name, architecture=network.architecture, parent=None, run_id="0" * 32
    )
    file = save_weights(tmp_path, network, info)
    line = f"ringrift match --model {file.path} --against random-1 --openings 20 --simulations 0"
    done = ringrift(f"{line} --out {tmp_path}", cwd=tmp_path)
    assert done.returncode == 0, done.stderr
    assert "random-1" in done.stdout
    [record] = (tmp_path / "matches.jsonl").read_text().splitlines()
    assert len(json.loads(record)["blocks"]) == 20


def test_wheel_contains_all_runtime_files(tmp_path: Path) -> None:
    source, installed = tmp_path / "source", tmp_path / "installed"
    source.mkdir()
    for name in ("pyproject.toml", "README.md", "LICENSE", "hatch_build.py", "constraints.txt"):
        shutil.copy(ROOT / name, source)
    for name in ("ringrift", "profiles"):
        shutil.copytree(ROOT / name, source / name, ignore=shutil.ignore_patterns("__pycache__"))
    pip = [sys.executable, "-m", "pip", "wheel", "--no-deps", "--no-build-isolation", "--no-index"]
    subprocess.run([*pip, "-q", "-w", tmp_path, source], check=True, timeout=TIMEOUT_S)
    [wheel] = tmp_path.glob("ringrift-*.whl")
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(installed)
    files = [path for name in ("ringrift", "profiles") for path in (ROOT / name).rglob("*")]
    data = {path.name for path in files if path.is_file() and path.suffix not in (".py", ".pyc")}
    assert {"laptop.toml", "golden.jsonl"} <= data
    assert data <= {path.name for path in installed.rglob("*")}
    environment = os.environ | {"PYTHONPATH": str(installed)}
    version = ringrift("ringrift --version", cwd=tmp_path, env=environment)
    assert re.fullmatch(r"(ringrift )?\d+\.\d+\.\d+.*\n", version.stdout), version.stderr
    doctor = ringrift(
        f"ringrift doctor --json --data {tmp_path / 'd'} --port-offset {free_offset()}",
        cwd=tmp_path,
        env=environment | FAKE_JOBS,
    )
    found = {check["name"]: check["state"] for check in json.loads(doctor.stdout)}
    assert "crashed" not in found.values()
    assert found["golden games"] == "ok"
