"""Run the commands in docs/tutorial.md, in order, in one bash session.

The commands in `INSTALL_COMMANDS` are not run: they download packages and create the environment
that this test already runs in. Nodes use free ports and stand-in jobs. Stand-in models cannot play,
so `ringrift match` gets an untrained model and plays without search.

The tutorial's sample output varies between runs and is not compared. Every command must succeed,
and the cluster must reach each state named by a `<!-- wait: NAME -->` comment.
"""

import os
import re
import select
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from pathlib import Path

import psutil
import pytest

from ringrift.base.caches import cache_directory
from ringrift.client import Client, ClientError
from ringrift.engine.config import Config
from ringrift.train.network import initial_network
from ringrift.train.network.weights import WeightsInfo, save_weights
from ringrift.wire.actions import ApproveJoin
from ringrift.wire.views import StatusView
from tests.support.node.process import descendants
from tests.support.paths import FAKE_JOB, ROOT
from tests.support.ports import free_offset
from tests.support.waiting import DEADLINE_S, wait_until

TUTORIAL = ROOT / "docs/tutorial.md"
INSTALL_COMMANDS = ["make .venv/.runtime", "source .venv/bin/activate"]
STEP = re.compile(r"^\$ (.+)$|^<!-- wait: (.+) -->$", re.MULTILINE)
PEER_PORT = 8775
POLL_INTERVAL_S = 0.25
RETRY_INTERVAL_S = 2.0
RETRIED_COMMANDS = ("grep ", "ringrift health")
"""Read-only commands that can fail briefly while a node catches up."""


def has_champion(status: StatusView) -> bool:
    return any(config.champion for config in status.configs)


def is_connected(status: StatusView) -> bool:
    signers = sum(bool(node.signer) for node in status.nodes)
    return len(status.voters) == signers == 3 and status.alive_peers == 2 and bool(status.leader_id)


def has_new_leader(status: StatusView) -> bool:
    return any(node.id == status.leader_id and node.name != "a" for node in status.nodes)


CONDITIONS: dict[str, tuple[str, Callable[[StatusView], bool]]] = {
    "champion": ("a", has_champion),
    "three voters": ("abc", is_connected),
    "new leader": ("bc", lambda status: has_new_leader(status) and has_champion(status)),
}
"""The nodes to poll and the status that each must report, by the name of the wait comment."""


class Shell:
    """A bash session with its own home directory."""

    def __init__(self, home: Path) -> None:
        self.directory = home / "tutorial"
        self._output = home / "output"
        self._offset = free_offset()
        environment = os.environ | {
            "HOME": str(home),
            "PYTHONDONTWRITEBYTECODE": "",  # Cached bytecode speeds up each command's startup.
            "XDG_CACHE_HOME": str(cache_directory()),
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
            "RINGRIFT_NODE_DISK_FLOOR_BYTES": "0",
            "RINGRIFT_NODE_MEMORY_TIERS": "96,97,98,99",
            "RINGRIFT_PIPELINE_MIN_NEW_SAMPLES": "320",
            "RINGRIFT_WORKER_COMMAND": f"{sys.executable},{FAKE_JOB},good,3",
        }
        self._bash = subprocess.Popen(
            ["bash", "-o", "pipefail"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            bufsize=0,
            cwd=home,
            env=environment,
        )

    def run(self, command: str) -> str:
        """Run a command, check that it succeeds and return its output."""
        if "--port-offset" in command:
            command = re.sub(r"--port-offset \d+", f"--port-offset {free_offset()}", command)
        else:
            command = re.sub(r"ringrift (up|node)", rf"\g<0> --port-offset {self._offset}", command)
        deadline = time.monotonic() + DEADLINE_S
        while self._execute(command) != 0:
            if not command.startswith(RETRIED_COMMANDS) or time.monotonic() > deadline:
                pytest.fail(f"`{command}` failed:\n{self._output.read_text()}")
            time.sleep(RETRY_INTERVAL_S)
        return self._output.read_text()

    def join(self, command: str) -> None:
        """Run `ringrift join` on a terminal, and admit it as the dashboard's `W` does."""
        command = command.replace("127.0.0.1", f"127.0.0.1:{PEER_PORT + self._offset}")
        terminal, device = os.openpty()
        with os.fdopen(terminal, "wb", buffering=0) as keyboard, os.fdopen(device, "rb"):
            self._start(command, os.ttyname(device))
            code = wait_until(
                lambda: re.search(r"Code: (\S+)", self._output.read_text()), self._output.read_text
            )
            with closing(Client(self.directory / "a/node.sock")) as client:
                client.act(ApproveJoin(code[1], "voter"))
            keyboard.write(b"y\n")
            assert self._finish(command) == 0, self._output.read_text()

    def _execute(self, command: str) -> int:
        self._start(command, os.devnull)
        return self._finish(command)

    def _start(self, command: str, stdin: str) -> None:
        self._output.write_text("")
        script = f"{{ {command}\n}} < {stdin} > '{self._output}' 2>&1; echo $?\n"
        self._bash.stdin.write(script.encode())

    def _finish(self, command: str) -> int:
        finished, _, _ = select.select([self._bash.stdout], [], [], DEADLINE_S)
        assert finished, f"`{command}` timed out:\n{self._output.read_text()}"
        return int(self._bash.stdout.readline())

    def wait_for(self, condition: str) -> None:
        nodes, is_met = CONDITIONS[condition]
        deadline = time.monotonic() + DEADLINE_S
        while not all((status := self.fetch_status(node)) and is_met(status) for node in nodes):
            if time.monotonic() > deadline:
                logs = "\n".join(log.read_text()[-2000:] for log in self.directory.glob("*.log"))
                pytest.fail(f"Timed out waiting for {condition}:\n{logs}")
            time.sleep(POLL_INTERVAL_S)

    def fetch_status(self, node: str) -> StatusView | None:
        path = self.directory / node / "node.sock"
        try:
            with closing(Client(path)) as client:
                return client.status()
        except ClientError, OSError:
            return None

    def close(self) -> None:
        for process in descendants(self._bash.pid):
            with suppress(psutil.NoSuchProcess):
                process.kill()
        self._bash.kill()
        self._bash.communicate()


@pytest.fixture
def shell() -> Iterator[Shell]:
    # `tmp_path` can be too long for a Unix socket.
    with tempfile.TemporaryDirectory(prefix="rr-") as home, closing(Shell(Path(home))) as session:
        yield session


def replace_with_untrained_model(path: Path) -> None:
    assert path.is_file()
    config = Config.parse("hex8_2p")
    network = initial_network(config, seed=1, blocks=1, channels=16)
    info = WeightsInfo(
        config=config.name, architecture=network.architecture, parent=None, run_id="0" * 32
    )
    save_weights(path.parent, network, info).path.replace(path)


@pytest.mark.extended
def test_tutorial_commands_succeed(shell: Shell) -> None:
    steps = STEP.findall(TUTORIAL.read_text(encoding="utf-8"))
    assert [command for command, _ in steps[: len(INSTALL_COMMANDS)]] == INSTALL_COMMANDS
    assert {condition for _, condition in steps if condition} == CONDITIONS.keys()

    for command, condition in steps[len(INSTALL_COMMANDS) :]:
        if condition:
            shell.wait_for(condition)
        elif command.startswith("ringrift join"):
            shell.join(command)
        elif command.startswith("ringrift match"):
            replace_with_untrained_model(shell.directory / "champion.safetensors")
            shell.run(f"{command} --simulations 0")
        else:
            shell.run(command)

    assert not shell.run("jobs -r"), "The tutorial left a node running."
