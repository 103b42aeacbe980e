"""Operate a cluster with real jobs, using the commands in docs/guides/cluster.md and backup.md."""

import json
import os
import shlex
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from tests.support.node.process import NodeProcess
from tests.support.node.process_cluster import NAMES as VOTERS
from tests.support.node.process_cluster import Cluster, is_converged
from tests.support.paths import ROOT
from tests.support.waiting import DEADLINE_S

RINGRIFT = Path(sys.executable).with_name("ringrift")
FAULTY_JOB = ROOT / "tests/support/jobs/faulty_job.py"
FAULTS = {"crasher": "crash", "liar": "lie"}
"""The fault of each faulty worker, by node name."""
HEALTHY_WORKERS = 2
DASHBOARD_COLUMNS = 160

ONE_MACHINE = '[discovery]\nmdns = false\ntailscale = false\n[peers]\nlisten = "127.0.0.1"\n'
FROM_SCRATCH = '[pipeline]\ninitial_models = "random"\nconfigs = ["hex8_2p"]\n'
"""The drill needs several promotions within an hour, which only one weak model allows."""
VOTER_PROFILE = f'extends = "voter"\n{ONE_MACHINE}{FROM_SCRATCH}'
WORKER_PROFILE = f'extends = "ephemeral"\n{ONE_MACHINE}[worker]\nslots = 1\n'


class CommandError(AssertionError):
    """A `ringrift` command failed or timed out."""


class DrillCluster(Cluster):
    """Three voters without jobs, two faulty workers and two healthy workers that get replaced."""

    def __init__(self, directory: Path, stack: ExitStack) -> None:
        super().__init__(directory, stack)
        self.directory = directory
        self.backup = directory / "backup"
        self.node_ids: dict[str, str] = {}
        self._running: dict[str, ExitStack] = {}
        self._healthy: list[str] = []
        self._next_worker = 1
        self._cluster_id = ""
        self._root_key = directory / "ringrift-root.pem"
        self._worker_token = directory / "worker.token"
        self.backup.mkdir()
        for site in self.sites.values():
            site.profile.write_text(VOTER_PROFILE)
        backup = f"[backup]\nto = {json.dumps(str(self.backup))}\n"
        self.sites["first"].profile.write_text(VOTER_PROFILE + backup)

    def run(self, node: str, *arguments: str | Path, exit_codes: tuple[int, ...] = (0,)) -> str:
        """Run `ringrift` on a node's data directory, and return its output."""
        command = [*map(str, arguments), "--data", str(self.sites[node].data)]
        text = f"ringrift {shlex.join(command)}"
        try:
            done = subprocess.run(
                [RINGRIFT, *command],
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                env=os.environ | {"COLUMNS": str(DASHBOARD_COLUMNS)},
                timeout=DEADLINE_S,
                check=False,
            )
        except subprocess.TimeoutExpired:
            raise CommandError(f"`{text}` did not finish in {DEADLINE_S:.0f} s") from None
        # Tokens are secret, and the JSON that is polled every minute would bury the other output.
        shown = "" if arguments[0] == "token" or "--json" in arguments else done.stdout
        with (self.directory / "commands.log").open("a") as log:
            log.write(f"$ {text}\n{shown}{done.stderr}[exit {done.returncode}]\n\n")
        if done.returncode not in exit_codes or (done.returncode and not done.stdout):
            raise CommandError(f"`{text}` exited {done.returncode}: {done.stderr or shown}".strip())
        return done.stdout

    def found(self) -> None:
        """Create the cluster, and start its voters and workers."""
        self.start_voters()
        for _ in range(HEALTHY_WORKERS):
            self.add_healthy_worker()
        for name, fault in FAULTS.items():
            command = [sys.executable, str(FAULTY_JOB), fault, str(self._get_fault_record(name))]
            self.add_worker(name, f"command = {json.dumps(command)}\n")

    def start_voters(self) -> None:
        """Create the cluster without workers."""
        first = self.sites["first"]
        self.run(
            "first", "init", "--name", "first", "--profile", first.profile, "--root", self._root_key
        )
        self.start("first")
        for name in VOTERS[1:]:
            token = self.directory / name / "token"
            token.write_text(self.run("first", "token", "create", "--role", "voter"))
            self.run(name, "join", token, "--name", name, "--profile", self.sites[name].profile)
            self.start(name)
        self._cluster_id = self.until(is_converged)["first"].cluster
        self.run("second", "operator", "authority", "--root", self._root_key)
        self._restart("second")
        token = self.run("first", "token", "create", "--reusable", "--lifetime", "7d")
        self._worker_token.write_text(token)

    def start(self, name: str, *options: str | Path) -> None:
        """Run `ringrift node`, and wait until the node knows the leader."""
        site = self.sites[name]
        flags = ("--profile", site.profile, "--data", site.data, "--port-offset", site.offset)
        command = list(map(str, (RINGRIFT, "node", *flags, *options)))
        stack = self._running[name] = self.stack.enter_context(ExitStack())
        stack.callback(site.client.close)
        stack.enter_context(site.running_command(command))
        self.node_ids[name] = site.until(lambda status: status.leader_id is not None).node_id

    def replace_worker(self, *, kill: bool) -> tuple[str, str]:
        """Replace the oldest healthy worker, and return the old and the new name."""
        old = self._healthy.pop(0)
        if not kill:
            self.run(old, "stop")
        self._kill(old)
        return old, self.add_healthy_worker()

    def list_injected_faults(self, name: str) -> list[str]:
        record = self._get_fault_record(name)
        return record.read_text().splitlines() if record.exists() else []

    def back_up(self) -> str | None:
        """Back up the running cluster, and return the hash of the champion in that backup."""
        while True:
            champion = self._read_champion("first")
            self.run("first", "backup", "now")
            # After a promotion during the backup, the snapshot could hold either champion.
            if self._read_champion("first") == champion:
                return champion

    def kill_all(self) -> None:
        # The first voter goes first, so that it cannot write a newer backup.
        for name in list(self._running):
            self._kill(name)

    def restore(self) -> str | None:
        """Start a node from the backup in a new directory, and return the hash of its champion."""
        site = self._add_site("restored", VOTER_PROFILE)
        self.run("restored", "backup", "verify", self.backup)
        self.run(
            "restored",
            *("restore", self.backup, "--root", self._root_key, "--profile", site.profile),
            *("--at", f"127.0.0.1:{8775 + site.offset}", "--confirm", self._cluster_id[:8]),
        )
        self.start("restored")
        champion = self._read_champion("restored")
        if champion is not None:  # The hash alone does not show that the weights were restored.
            self.run("restored", "models", "export", "champion", self.directory / "restored")
        self.run("restored", "stop", "--yes", exit_codes=(1,))  # No other member has its files.
        return champion

    def read_json(self, node: str, *arguments: str, exit_codes: tuple[int, ...] = (0,)) -> Any:
        return json.loads(self.run(node, *arguments, "--json", exit_codes=exit_codes))

    def _read_champion(self, node: str) -> str | None:
        (config,) = self.sites[node].until(lambda status: bool(status.configs)).configs
        return config.champion

    def _restart(self, name: str) -> None:
        site = self.sites[name]
        pid = site.until(lambda status: True).pid
        self.run(name, "restart")
        site.until(lambda status: status.pid != pid)
        self.until(is_converged)

    def _add_site(self, name: str, profile: str) -> NodeProcess:
        (self.directory / name).mkdir()
        site = self.sites[name] = NodeProcess(self.directory / name)
        site.profile.write_text(profile)
        return site

    def add_healthy_worker(self) -> str:
        name = f"worker{self._next_worker}"
        self._next_worker += 1
        self.add_worker(name)
        self._healthy.append(name)
        return name

    def add_worker(self, name: str, worker_settings: str = "") -> None:
        self._add_site(name, f'{WORKER_PROFILE}{worker_settings}[node]\nname = "{name}"\n')
        self.start(name, "--join-file", self._worker_token)

    def _kill(self, name: str) -> None:
        """Kill a node's sentinel and all its descendants, as the loss of its machine would."""
        self._running.pop(name).close()
        del self.sites[name]

    def _get_fault_record(self, name: str) -> Path:
        return self.directory / name / "faults.txt"
