"""A loopback cluster whose nodes and CLIs run from different source trees.

Jobs are fakes that compute nothing. All other code is the real code of each build.
"""

import json
import os
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from ringrift.cluster.state.state import ClusterState
from ringrift.node.lifecycle.backup import load
from ringrift.wire.views import StatusView
from tests.support.node.process import NodeProcess
from tests.support.paths import FAKE_JOB, ROOT

TIMEOUT_S = 120.0
PROFILE = """
[node]
disk_floor_bytes = 0
memory_tiers = [96.0, 97.0, 98.0, 99.0]
view_interval_s = 0.2
ephemeral = {ephemeral}
[worker]
kinds = {kinds}
slots = 2
command = ['{python}', '{job}', 'good', '1']
[pipeline]
selfplay_games_per_item = 32
games_per_shard = 16
min_new_samples = 320
evaluation_share = 0.5  # A fake test costs as much as any job, so the default would delay tests.
[peers]
listen = "127.0.0.1"
[discovery]
mdns = false
tailscale = false
"""


class CommandResult(NamedTuple):
    code: int
    stdout: str
    stderr: str
    actions: list[str]


class Build:
    """A source tree and its command line."""

    def __init__(self, name: str, source: Path, home: Path) -> None:
        self.name = name
        self.source = source
        self.fake_job = source / FAKE_JOB.relative_to(ROOT)
        self._env = {
            "PATH": os.environ["PATH"],
            "HOME": str(home),
            "PYTHONPATH": str(source),
            "XDG_CACHE_HOME": os.environ.get("XDG_CACHE_HOME", str(Path.home() / ".cache")),
        }
        server = [sys.executable, str(Path(__file__).with_name("cli_server.py"))]
        self._cli = self.spawn(server, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def spawn(self, command: list[str], **options) -> subprocess.Popen:
        return subprocess.Popen(command, cwd=self.source, env=self._env, **options)

    def run(self, command: str) -> CommandResult:
        print(json.dumps(shlex.split(command)), file=self._cli.stdin, flush=True)
        reply = self._cli.stdout.readline()
        assert reply, f"the {self.name} CLI crashed on: {command}"
        return CommandResult(*json.loads(reply))

    def output(self, command: str) -> str:
        result = self.run(command)
        assert result.code == 0, (self.name, command, result)
        return result.stdout.strip()

    def close(self) -> None:
        self._cli.kill()
        self._cli.communicate()


class Node(NodeProcess):
    """A node under its sentinel. Voters run no jobs; workers are ephemeral non-voters."""

    def __init__(self, directory: Path, build: Build, role: str) -> None:
        directory.mkdir()
        super().__init__(directory)
        self.name, self.role = directory.name, role
        self.flags = shlex.join(["--data", str(self.data), "--profile", str(self.profile)])
        self.log = directory / "stderr"
        self.process: subprocess.Popen | None = None
        self.install(build)

    def install(self, build: Build) -> None:
        self.build = build
        is_worker = self.role == "node"
        kinds = ["selfplay", "training", "evaluation"] if is_worker else []
        self.profile.write_text(
            PROFILE.format(
                ephemeral=json.dumps(is_worker),
                kinds=kinds,
                python=sys.executable,
                job=build.fake_job,
            )
        )

    def start(self) -> None:
        command = self.command("ringrift.node.lifecycle.sentinel")
        with self.log.open("ab") as log:
            self.process = self.build.spawn(command, stdout=log, stderr=log, process_group=0)

    def stop(self) -> None:
        if self.process is None:
            return
        self.process.terminate()
        with suppress(subprocess.TimeoutExpired):
            self.process.wait(TIMEOUT_S)
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()
        self.process = None


class Cluster:
    """Nodes by name. Every status poll asserts that digests are equal at equal log indexes."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.nodes: dict[str, Node] = {}
        self.digests: dict[int, dict[str, str]] = {}

    def add(self, name: str, build: Build, role: str, via: str | None = None) -> None:
        """Start a node that joins with a token from `via`, or that creates the cluster."""
        node = self.nodes[name] = Node(self.directory / name, build, role)
        if via is None:
            root = self.directory / "root.pem"
            build.output(f"init --name {name} --timing lan --root {root} {node.flags}")
        else:
            issuer = self.nodes[via]
            token = issuer.build.output(f"token create --role {role} {issuer.flags}")
            build.output(f"join {token} --name {name} {node.flags}")
        node.start()
        self.wait_until_connected()

    def reinstall(self, name: str, build: Build) -> None:
        node = self.nodes[name]
        node.stop()
        node.install(build)
        node.start()
        self.wait_until_connected()

    def poll(self) -> dict[str, StatusView | None]:
        statuses = {name: node.status() for name, node in self.nodes.items()}
        for name, status in statuses.items():
            assert self.nodes[name].process.poll() is None, f"{name} exited"
            if status is not None:
                index, digest = status.state_digest.split(":")
                seen = self.digests.setdefault(int(index), {})
                assert set(seen.values()) <= {digest}, f"{name} diverged at {index} from {seen}"
                seen[name] = digest
        return statuses

    def wait_for(self, description: str, condition: Callable[[StatusView], object]) -> None:
        """Wait until the condition is true for the status of every node."""
        deadline = time.monotonic() + TIMEOUT_S
        while pending := [
            name for name, status in self.poll().items() if not (status and condition(status))
        ]:
            assert time.monotonic() < deadline, f"timed out waiting for {description} on {pending}"
            time.sleep(0.1)

    def wait_until_connected(self) -> None:
        self.wait_for(
            "a leader and all peers",
            lambda status: (
                status.leader_id and status.configs and status.alive_peers == len(self.nodes) - 1
            ),
        )
        self.compare_digests()

    def compare_digests(self) -> None:
        """Wait until all nodes report the same digest at an index that covers earlier actions."""
        started = time.time()
        self.wait_for("a fresh status", lambda status: status.at >= started)
        newest = max(self.digests)
        self.wait_for(
            f"a common index from {newest}",
            lambda _: any(
                index >= newest and seen.keys() >= self.nodes.keys()
                for index, seen in self.digests.items()
            ),
        )

    def state(self, name: str) -> ClusterState:
        """Download a node's state. Loading it verifies its digest and invariants."""
        path = self.directory / "state.snap"
        path.write_bytes(b"".join(self.nodes[name].client.snapshot()))
        return load(path).state

    def close(self) -> None:
        for node in reversed(self.nodes.values()):
            node.stop()
            node.client.close()
            if node.log.exists():
                print(f"--- {node.name} ---\n{node.log.read_text()[-3000:]}")
