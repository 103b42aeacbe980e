"""Measure data loss and training stalls while nodes are permanently lost and replaced.

    python -m tests.soak.churn [--minutes 60] [--every 10] [--seed 1] [--port-offset 900]

Three voters and one ephemeral node run real jobs on this machine. Every `--every` minutes, a random
node and its jobs are killed and its data directory is deleted. The node is then revoked, and a
replacement joins.

Exits with status 1 if games were lost, a training job failed, or no job made progress for a minute.
"""

import argparse
import random
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import psutil

from ringrift.client import Client, ClientError
from ringrift.wire.actions import ChangeRole, CreateToken, RevokeMember
from ringrift.wire.join import Role
from ringrift.wire.views import StatusView

PROFILE = """
[worker]
slots = 1
[node]
ephemeral = {ephemeral}
disk_floor_bytes = 0
[peers]
listen = "127.0.0.1"
[discovery]
mdns = false
tailscale = false
[pipeline]
configs = ["hex8_2p"]
selfplay_games_per_item = 32
games_per_shard = 8
parallel_games = 16
full_simulations = 4
full_root_moves = 4
cheap_simulations = 2
cheap_root_moves = 2
min_new_samples = 500
max_new_samples = 1500
"""
RINGRIFT = (sys.executable, "-c", "from ringrift.cli.main import main; main()")
NAMES = ("anvil", "bellows", "ember", "forge", "hammer", "kiln", "quench", "tongs")
LEADER_TIMEOUT_S, MAX_STALL_S = 300.0, 60.0


def run_cli(*arguments: object) -> str:
    result = subprocess.run(
        [*RINGRIFT, *map(str, arguments)], capture_output=True, text=True, check=False, timeout=120
    )
    if result.returncode:
        raise SystemExit(f"ringrift {arguments[0]}: {result.stderr.strip()}")
    return result.stdout.strip()


@dataclass
class Machine:
    """A node, its sentinel and its data directory."""

    directory: Path
    role: Role
    offset: int
    process: subprocess.Popen[bytes] | None = None

    def __post_init__(self) -> None:
        self.directory.mkdir()
        self.profile = self.directory / "churn.toml"
        self.profile.write_text(PROFILE.format(ephemeral=str(self.role == "node").lower()))
        self.data = self.directory / "d"
        self.common_args = ("--data", self.data, "--profile", self.profile)
        self.client = Client(self.data / "node.sock")

    def start(self) -> None:
        command = (
            *RINGRIFT,
            "node",
            *map(str, self.common_args),
            "--port-offset",
            str(self.offset),
        )
        with (self.directory / "output.log").open("ab") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)

    def status(self) -> StatusView | None:
        try:
            return self.client.status()
        except ClientError:
            return None

    def destroy(self) -> None:
        assert self.process is not None
        sentinel = psutil.Process(self.process.pid)
        for process in (sentinel, *sentinel.children(recursive=True)):
            process.kill()
        self.process.wait()
        self.client.close()
        shutil.rmtree(self.directory)


@dataclass
class ChurnCluster:
    """The current nodes and the measurements collected from them."""

    root: Path
    offset: int
    machines: list[Machine] = field(default_factory=list[Machine])
    nodes_created: int = 0
    games: int = 0
    done: dict[tuple[int, int | None], int] = field(default_factory=dict)
    last_game_at: float = 0.0
    last_progress_at: float = 0.0
    max_game_gap_s: float = 0.0
    max_stall_s: float = 0.0
    failures: list[str] = field(default_factory=list[str])

    def add(self, role: Role) -> Machine:
        self.nodes_created += 1
        name, key = (
            f"{NAMES[self.nodes_created % len(NAMES)]}-{self.nodes_created}",
            self.root / "root.pem",
        )
        machine = Machine(self.root / name, role, self.offset + 100 * self.nodes_created)
        if not self.machines:
            run_cli(
                "init", *machine.common_args, "--name", name, "--timing", "local", "--root", key
            )
        else:
            token = self.wait_for_voter().client.act(CreateToken(role=role, lifetime_s=600)).token
            self.run_command("join", token, "--name", name, *machine.common_args)
            if role == "voter":  # any surviving voter must be able to admit new nodes
                self.run_command("operator", "authority", "--root", key, *machine.common_args)
        machine.start()
        self.machines.append(machine)
        return machine

    def run_command(self, *arguments: object) -> None:
        """Run a CLI command while continuing to poll the cluster."""
        with ThreadPoolExecutor(1) as pool:
            future = pool.submit(run_cli, *arguments)
            while not future.done():
                self.poll()
            future.result()

    def wait_for_voter(self) -> Machine:
        """Return a reachable voter that has a leader. Only voters accept role changes."""
        deadline = time.monotonic() + LEADER_TIMEOUT_S
        while time.monotonic() < deadline:
            for machine in self.machines:
                status = machine.status() if machine.role == "voter" else None
                if status is not None and status.leader_id is not None:
                    return machine
            self.poll()
        raise SystemExit(f"No leader was elected within {LEADER_TIMEOUT_S:.0f} s")

    def poll(self) -> StatusView | None:
        """Wait one second, record progress and failures, and return the most recent status."""
        time.sleep(1)
        statuses = [status for machine in self.machines if (status := machine.status()) is not None]
        if not statuses:
            return None
        newest = max(statuses, key=lambda status: status.applied_index)
        games = sum(config.games for config in newest.configs)
        if games < self.games:
            self.failures.append(f"Only {games} of {self.games} acknowledged games remain")
        self._record_progress(games, statuses)
        for item in newest.work:
            if item.kind == "training" and item.state == "failed":
                self.failures.append(f"training #{item.id} failed: {item.error}")
        return newest

    def _record_progress(self, games: int, statuses: list[StatusView]) -> None:
        """Update the longest intervals without a new game and without any job progress."""
        now = time.monotonic()
        done = {
            (item.id, item.claim): item.progress.done
            for status in statuses
            for item in status.work
            if item.progress is not None
        }
        if games > self.games:
            self.max_game_gap_s = max(self.max_game_gap_s, now - self.last_game_at)
            self.last_game_at = now
        if games > self.games or any(count > self.done.get(key, 0) for key, count in done.items()):
            self.max_stall_s = max(self.max_stall_s, now - self.last_progress_at)
            self.last_progress_at = now
        self.games, self.done = games, self.done | done

    def replace(self, victim: Machine) -> None:
        """Demote and revoke a lost node, then add a node with the same role."""
        gone_id = next(m.id for m in self._list_members() if m.name == victim.directory.name)
        client = self.wait_for_voter().client
        if victim.role == "voter":
            client.act(ChangeRole(member=gone_id, role="node"))
            while any(m.id == gone_id and m.votes for m in self._list_members()):
                self.poll()
        client.act(RevokeMember(member=gone_id))
        self.add(victim.role)

    def _list_members(self):
        status = self.wait_for_voter().status()
        return () if status is None else status.members


@contextmanager
def start_cluster(offset: int) -> Iterator[ChurnCluster]:
    with tempfile.TemporaryDirectory(prefix="churn-") as directory:
        churn = ChurnCluster(Path(directory), offset)
        try:
            for role in ("voter", "voter", "voter", "node"):
                churn.add(role)
                churn.wait_for_voter()
            yield churn
        finally:
            for machine in churn.machines:
                machine.destroy()


def main() -> int:
    parser = argparse.ArgumentParser(description="Destroy and replace nodes during training.")
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--every", type=float, default=10)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--port-offset", type=int, default=900)
    options = parser.parse_args()
    rng = random.Random(options.seed)
    with start_cluster(options.port_offset) as churn:
        while (status := churn.poll()) is None or status.configs[0].generation < 2:
            pass
        started = churn.last_game_at = churn.last_progress_at = time.monotonic()
        churn.max_game_gap_s = churn.max_stall_s = 0.0
        losses = 0
        while (minutes := (time.monotonic() - started) / 60) < options.minutes:
            if minutes >= (losses + 1) * options.every:
                losses += 1
                victim = churn.machines.pop(rng.randrange(len(churn.machines)))
                before, generation = churn.games, status.configs[0].generation if status else 0
                victim.destroy()
                churn.replace(victim)
                print(
                    f"{minutes:5.1f} min: destroyed {victim.directory.name} ({victim.role}) "
                    f"at {before} games, generation {generation}",
                    flush=True,
                )
            status = churn.poll() or status
        failures = sorted(set(churn.failures))
        generation = status.configs[0].generation if status else 0
    print(
        f"{losses} nodes lost in {options.minutes:.0f} minutes: {churn.games} games, "
        f"{generation} models; up to {churn.max_game_gap_s:.0f} s without a new game and "
        f"{churn.max_stall_s:.0f} s without any job progress"
    )
    print("\n".join(failures) or "No games were lost and no training jobs failed.")
    return int(bool(failures) or churn.max_stall_s > MAX_STALL_S)


if __name__ == "__main__":
    sys.exit(main())
