"""Observations of a deployed cluster that the fleet tests share."""

import itertools
import re
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from ringrift.client import Client, ClientError
from ringrift.wire.actions import SetNodeMode
from tests.support.integration.hosts import wait_for
from tests.support.integration.servers import Server, Servers

VOTERS = ("voter1", "voter2", "voter3")
NAMES = (*VOTERS, "worker")
CONFIG = "hex8_2p"
WRITE_INTERVAL_S = 0.1
JOB_TIMEOUT_S = 1200.0
"""The first job may have to compile the kernels."""


def read_pids(servers: Servers) -> dict[str, int | None]:
    """Return each node's process ID, which changes with every restart."""
    return {server.name: (status := server.status()) and status.pid for server in servers}


def read_builds(servers: Servers) -> set[str]:
    return {(status := server.status()).build or status.version for server in servers}


def find_leader(servers: Servers) -> str:
    observer = servers.hosts.get("worker") or servers["voter1"]
    status = wait_for("a leader", lambda: (s := observer.status()) and s.leader_id and s)
    return next(node.name for node in status.nodes if node.id == status.leader_id)


def wait_until_ready(*servers: Server) -> None:
    for server in servers:
        wait_for(
            f"{server.name} is ready",
            lambda server=server: (status := server.status()) and status.readiness == "ready",
        )


def count_games(server: Server) -> int:
    status = server.status()
    return sum(config.games for config in status.configs) if status else 0


def wait_for_new_games(server: Server) -> None:
    before = count_games(server)
    wait_for("new games", lambda: count_games(server) > before, JOB_TIMEOUT_S)


@contextmanager
def check_games_are_kept(servers: Servers) -> Iterator[None]:
    """Check that registered games stay registered, and that some host still has their files."""
    before = servers["voter1"].state().shards
    assert before.rows
    yield
    after = servers["voter1"].state().shards
    assert after.rows.keys() >= before.rows.keys()
    directories = [server.data for server in servers if server.data is not None]
    for sha256 in after.rows:
        assert any((data / "blobs" / sha256[:2] / sha256).exists() for data in directories)
    games = [shards.totals_for(CONFIG).games for shards in (before, after)]
    print(f"Registered games: {games[0]} before, {games[1]} after")


@contextmanager
def measure_write_pauses(
    servers: Servers, interval_s: float = WRITE_INTERVAL_S
) -> Iterator[list[float]]:
    """Write through every voter. Afterwards, the list holds the seconds between commits."""
    commits, pauses, stopped = [time.monotonic()], [], threading.Event()
    action = SetNodeMode(node=servers["voter1"].status().node_id, mode="active")

    def write(server: Server) -> None:
        with Client(server.data / "node.sock") as client:
            while not stopped.wait(interval_s):
                with suppress(ClientError):
                    if server.is_listening():
                        client.act(action)
                        commits.append(time.monotonic())

    threads = [threading.Thread(target=write, args=(servers[name],)) for name in VOTERS]
    for thread in threads:
        thread.start()
    try:
        yield pauses
    finally:
        commits.append(time.monotonic())
        stopped.set()
        for thread in threads:
            thread.join()
    pauses += [later - earlier for earlier, later in itertools.pairwise(sorted(commits))]
    print(f"{len(pauses)} writes; the longest pause was {max(pauses):.2f} s")


def list_upgraded(log: str) -> list[str]:
    """Return the hosts that an upgrade confirmed, in order."""
    return re.findall(
        r"^(\S+): (?:upgraded|confirmed the interrupted switch) to ", log, re.MULTILINE
    )
