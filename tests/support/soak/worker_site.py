"""A voter that runs no jobs, and a worker whose machine can be broken without affecting it."""

import json
import os
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from ringrift.wire.views import StatusView
from tests.support.node.process import NodeProcess
from tests.support.paths import ROOT
from tests.support.soak.clock import build_clock_variables
from tests.support.soak.drill_cluster import ONE_MACHINE, RINGRIFT
from tests.support.waiting import DEADLINE_S

WORKER = "worker"
CONFIG = "hex8_2p"
DISK_SIZE = "10200000000"
"""Slightly above the disk floor of the `cpu` profile. A tmpfs uses memory only for its files."""


def mount(*arguments: str | Path) -> None:
    subprocess.run(["mount", *arguments], check=True)


class WorkerSite:
    """The two nodes. It must run in a private mount namespace, which the voter then leaves.

    Attributes:
        code: The worker's own copy of the installation, which is first on its module path.
        clock_file: The file with which `shift_clock` moves the worker's clock.
    """

    def __init__(self, directory: Path, stack: ExitStack) -> None:
        self.directory = directory
        self.code = directory / "code"
        self.clock_file = directory / "clock-is-ahead"
        self._stack = stack
        for name in ("voter", WORKER):
            (directory / name).mkdir()
        self.voter = NodeProcess(directory / "voter")
        self.worker = NodeProcess(directory / WORKER)

    def start(self) -> None:
        """Start both nodes, with self-play paused."""
        self.voter.profile.write_text(f'extends = "voter"\n{ONE_MACHINE}')
        root_key = self.directory / "root.pem"
        self.run("init", "--name", "voter", "--profile", self.voter.profile, "--root", root_key)
        self._start_node(self.voter, "unshare", "--mount")
        self.voter.until(lambda status: bool(status.configs))
        self.run("pause", CONFIG)

        for package in ("ringrift", "profiles"):
            shutil.copytree(ROOT / package, self.code / package)
        self.worker.data.mkdir()
        mount("-t", "tmpfs", "-o", f"size={DISK_SIZE},mode=700", "tmpfs", self.worker.data)
        self.write_profile()
        token = self.directory / "token"
        token.write_text(self.run("token", "create", "--role", "node"))
        self.run("join", token, "--name", WORKER, "--profile", self.worker.profile, on=self.worker)
        variables = {"PYTHONPATH": self.code, **build_clock_variables(self.clock_file)}
        self._start_node(
            self.worker, "env", *(f"{name}={path}" for name, path in variables.items())
        )

    def write_profile(self, base: str = "cpu", settings: str = "") -> None:
        """Write the worker's profile. It runs one self-play job, and accepts no connections."""
        worker = '[worker]\nslots = 1\nkinds = ["selfplay"]\n'
        profile = f'extends = "{base}"\n{ONE_MACHINE}inbound = false\n{worker}{settings}'
        self.worker.profile.write_text(profile)

    def use_job(self, *arguments: str | Path) -> None:
        """Restart the worker with `broken_job.py` as its job command."""
        command = [sys.executable, ROOT / "tests/support/jobs/broken_job.py", *arguments]
        self.write_profile(settings=f"command = {json.dumps(list(map(str, command)))}\n")
        self.restart_worker()

    def restart_worker(self) -> None:
        pid = self.read_status(self.worker).pid
        self.run("restart", WORKER, "--yes")
        self.worker.until(lambda status: status.pid != pid and status.readiness == "ready")

    def read_status(self, node: NodeProcess) -> StatusView:
        return node.until(lambda status: status.readiness == "ready")

    def run(self, *arguments: str | Path, on: NodeProcess | None = None) -> str:
        """Run `ringrift` on a node's data directory, by default the voter's."""
        data = [] if "--data" in arguments else ["--data", (on or self.voter).data]
        done = subprocess.run(
            [RINGRIFT, *arguments, *data],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            env=os.environ | {"COLUMNS": "300"},
            timeout=DEADLINE_S,
            check=False,
        )
        # These two commands exit 1 while there is a problem.
        assert not done.returncode or arguments[0] in ("health", "tui"), (arguments, done.stderr)
        return done.stdout

    def _start_node(self, node: NodeProcess, *wrapper: str) -> None:
        flags = ("--profile", node.profile, "--data", node.data, "--port-offset", node.offset)
        self._stack.callback(node.client.close)
        command = list(map(str, (*wrapper, RINGRIFT, "node", *flags)))
        self._stack.enter_context(node.running_command(command))
        self.read_status(node)
