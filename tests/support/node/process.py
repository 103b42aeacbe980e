"""Run a node as a real process with fake jobs."""

import subprocess
import sys
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path

import httpx
import psutil

from ringrift.client import Client, ClientError, RefusedError
from ringrift.cluster.state.state import ClusterState
from ringrift.node.lifecycle.backup import load
from ringrift.wire.actions import ActionReply, ActionRequest
from ringrift.wire.views import StatusView
from tests.support.paths import FAKE_JOB
from tests.support.ports import free_offset
from tests.support.waiting import DEADLINE_S, wait_until

PROFILE = f"""
[node]
name = "tester"
disk_floor_bytes = 0
memory_tiers = [96.0, 97.0, 98.0, 99.0]
[worker]
slots = 2
command = ['{sys.executable}', '{FAKE_JOB}', 'good', '0.5']
claim_interval_s = 0.05
[pipeline]
selfplay_games_per_item = 16
games_per_shard = 4
min_new_samples = 320
"""
LOG_TAIL_LINES = 10


class NodeProcess:
    """A node's data directory, profile and API client."""

    def __init__(self, directory: Path) -> None:
        self.profile = directory / "test.toml"
        self.profile.write_text(PROFILE)
        self.data = directory / "d"
        self.offset = free_offset()
        self.client = Client(self.data / "node.sock")

    def command(self, module: str) -> list[str]:
        return [
            *(sys.executable, "-m", module, "--profile", str(self.profile)),
            *("--data", str(self.data), "--port-offset", str(self.offset)),
        ]

    def running(self, module: str) -> AbstractContextManager[subprocess.Popen[bytes]]:
        return self.running_command(self.command(module))

    @contextmanager
    def running_command(self, command: list[str]) -> Iterator[subprocess.Popen[bytes]]:
        """Start `command`, and kill it and its descendants when the context exits."""
        log = self.profile.parent / "stderr"
        with log.open("wb") as stderr:
            process = subprocess.Popen(command, stderr=stderr)
        processes = [psutil.Process(process.pid)]
        try:
            yield process
        except AssertionError as error:
            # The log is deleted with the test's directory.
            tail = log.read_text(errors="replace").splitlines()[-LOG_TAIL_LINES:]
            state = "is running" if process.poll() is None else f"exited with {process.returncode}"
            error.add_note("\n".join([f"The node in {self.data} {state}:", *tail]))
            raise
        finally:
            processes += descendants(process.pid)
            for member in processes:
                with suppress(psutil.NoSuchProcess):  # A job exits when its node is killed.
                    member.kill()
            process.wait(DEADLINE_S)

    def act(self, action: ActionRequest) -> ActionReply:
        """Submit an action, retrying while the cluster responds with 503."""
        deadline = time.monotonic() + DEADLINE_S
        while True:
            try:
                return self.client.act(action)
            except RefusedError as error:
                if error.status != 503 or time.monotonic() > deadline:
                    raise

    def startup_error(self, module: str, code: int = 2) -> str:
        result = subprocess.run(
            self.command(module), capture_output=True, timeout=DEADLINE_S, check=False
        )
        assert result.returncode == code
        lines = result.stderr.decode().splitlines()
        (message,) = [line for line in lines if not line.startswith("{")]
        assert message.startswith("ringrift: ")
        return message

    def status(self) -> StatusView | None:
        try:
            return self.client.status()
        except ClientError, OSError:
            return None

    def until(self, predicate: Callable[[StatusView], bool]) -> StatusView:
        """Poll until the node's status satisfies `predicate`, and return that status."""
        return wait_for_all([self], lambda statuses: predicate(statuses[0]))[0]

    def read_state(self) -> ClusterState:
        path = self.profile.with_name("snapshot")
        path.write_bytes(b"".join(self.client.snapshot()))
        return load(path).state

    def sentinel(self) -> dict[str, object]:
        return httpx.get(f"http://127.0.0.1:{8790 + self.offset}/status").json()


def wait_for_all(
    nodes: Collection[NodeProcess], predicate: Callable[[list[StatusView]], object]
) -> list[StatusView]:
    """Poll until all nodes respond and their statuses satisfy `predicate`, and return those."""

    def check() -> list[StatusView] | None:
        statuses = [status for node in nodes if (status := node.status()) is not None]
        return statuses if len(statuses) == len(nodes) and predicate(statuses) else None

    # A node refreshes its status twice a second, so faster polling would only use CPU time.
    return wait_until(check, lambda: [node.status() for node in nodes], interval_s=0.15)


def descendants(pid: int) -> list[psutil.Process]:
    try:
        return psutil.Process(pid).children(recursive=True)
    except psutil.NoSuchProcess:
        return []


def games(status: StatusView) -> int:
    return sum(config.games for config in status.configs)


def is_gone(pid: int) -> bool:
    return not psutil.pid_exists(pid) or psutil.Process(pid).status() == psutil.STATUS_ZOMBIE
