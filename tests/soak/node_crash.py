"""Kill a working node at random times and check that no game is lost or duplicated.

    python -m tests.soak.node_crash [--kills 10] [--seed 1] [--port-offset 500]

Each kill targets a job process, the node, or both the node and its sentinel. The node must recover
all acknowledged games and produce new ones. Finally, the state is rebuilt from the Raft log and
every registered shard is read: each game ID (run ID and game number) must occur exactly once.

Exits with status 1 if a game was lost or duplicated.
"""

import argparse
import os
import random
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import psutil
import trio

from ringrift.base.clock import SystemClock
from ringrift.base.disk import RealDisk
from ringrift.client import Client, ClientError
from ringrift.cluster.state.state import ClusterState
from ringrift.node.data.blobs import BlobStore
from ringrift.node.raft.timing import TIMINGS
from ringrift.node.raft.voter import NullTransport, Voter
from ringrift.node.worker.forkserver import COMMAND, SPAWN_COMMAND
from ringrift.settings.directory import NodePaths, start_next_boot
from ringrift.train.data.shards import read_shard
from ringrift.wire.views import StatusView
from tests.support.blocking import run_inline
from tests.support.processes import read_command_line

PROFILE = """
[peers]
listen = "127.0.0.1"
[discovery]
mdns = false
tailscale = false
[pipeline]
configs = ["hex8_2p"]
selfplay_games_per_item = 32
games_per_shard = 4
parallel_games = 16
min_new_samples = 1000
"""
WAIT_TIMEOUT_S = 240.0


class NodeRunner:
    """A node and its sentinel, which can be restarted on the same data directory."""

    def __init__(self, directory: Path, offset: int) -> None:
        profile = directory / "drill.toml"
        profile.write_text(PROFILE)
        self.data = directory / "d"
        self.command = [
            *(sys.executable, "-m", "ringrift.node.lifecycle.sentinel", "--profile", str(profile)),
            *("--data", str(self.data), "--port-offset", str(offset)),
        ]
        self.client = Client(self.data / "node.sock")
        self.log_path = directory / "output.log"
        self.sentinel = self.start()

    def start(self) -> subprocess.Popen[bytes]:
        with self.log_path.open("ab") as log:
            return subprocess.Popen(self.command, stdout=log, stderr=log)

    def wait_until(self, condition: Callable[[StatusView], bool]) -> StatusView:
        deadline = time.monotonic() + WAIT_TIMEOUT_S
        status = None
        while time.monotonic() < deadline:
            try:
                status = self.client.status()
                if condition(status):
                    return status
            except ClientError:
                pass
            time.sleep(0.1)
        raise SystemExit(
            f"Timed out waiting for the node after {WAIT_TIMEOUT_S:.0f} s; last status: {status}"
        )


def count_games(status: StatusView) -> int:
    return sum(config.games for config in status.configs)


def find_jobs(node: int) -> list[psutil.Process]:
    return [
        p
        for p in psutil.Process(node).children()
        if {COMMAND[-2], SPAWN_COMMAND[-1]} & set(read_command_line(p).split())
    ]


def kill(runner: NodeRunner, victim: str, status: StatusView, rng: random.Random) -> None:
    if victim == "job":
        rng.choice(find_jobs(status.pid)).kill()
    elif victim == "node":
        os.kill(status.pid, signal.SIGKILL)
    else:
        runner.sentinel.kill()
        os.kill(status.pid, signal.SIGKILL)
        runner.sentinel.wait()
        runner.sentinel = runner.start()


def kill_and_recover(runner: NodeRunner, number: int, rng: random.Random) -> None:
    status = runner.wait_until(
        lambda s: s.work_counts.get("claimed", 0) > 0 and bool(find_jobs(s.pid))
    )
    time.sleep(rng.uniform(0.0, 12.0))
    status = runner.wait_until(lambda s: bool(find_jobs(s.pid)))
    before = {item.id: item for item in status.work if item.state == "claimed"}
    victim = rng.choice(["job", "node", "sentinel and node"])
    kill(runner, victim, status, rng)
    killed = time.monotonic()
    after = runner.wait_until(
        lambda s: (victim == "job" or s.pid != status.pid) and count_games(s) > count_games(status)
    )
    recovery_s = time.monotonic() - killed
    print(
        f"kill {number}: {victim}, {count_games(status)} games acknowledged before, "
        f"{count_games(after)} after {recovery_s:.1f} s, claimed work items: {sorted(before)}",
        flush=True,
    )


def replay_log(data: Path) -> ClusterState:
    """Rebuild a stopped node's state from its Raft log."""

    async def run() -> ClusterState:

        identity = start_next_boot(NodePaths(data), "drill", lambda n: "0" * n)
        replica = await Voter.open(
            RealDisk(data / "log"),
            SystemClock(),
            run_inline,  # type: ignore[arg-type]
            random.Random(0),
            NullTransport(),
            TIMINGS["local"],
            node_id=identity.node_id,
            cluster_id=identity.incarnation,
        )
        return replica.state

    return trio.run(run)


def audit_games(data: Path) -> tuple[int, int, int, int]:
    """Return the numbers of shards, indexed games, games read and distinct game IDs."""
    state = replay_log(data)
    blobs = BlobStore(data / "blobs")
    seen: set[tuple[str, int]] = set()
    read = 0
    for shard in state.shards.rows.values():
        header, records = read_shard(blobs.verify(shard.facts.sha256))
        read += len(records)
        seen |= {(header.run_id, record.number) for record in records}
    return len(state.shards.rows), state.shards.totals_for("hex8_2p").games, read, len(seen)


def main() -> int:
    parser = argparse.ArgumentParser(description="Kill a node at random and count its games.")
    parser.add_argument("--kills", type=int, default=10)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--port-offset", type=int, default=500)
    options = parser.parse_args()
    rng = random.Random(options.seed)
    with tempfile.TemporaryDirectory(prefix="drill-") as directory:
        runner = NodeRunner(Path(directory), options.port_offset)
        try:
            for number in range(1, options.kills + 1):
                kill_and_recover(runner, number, rng)
            acknowledged = count_games(runner.wait_until(lambda s: True))
        finally:
            runner.sentinel.send_signal(signal.SIGINT)
            runner.sentinel.wait()
        shards, indexed, read, distinct = audit_games(runner.data)
    print(f"{shards} shards: {indexed} games in the index, {read} read back, {distinct} distinct;")
    print(f"{acknowledged} games were acknowledged before shutdown.")
    return int(not (indexed == read == distinct >= acknowledged))


if __name__ == "__main__":
    sys.exit(main())
