"""Run three voters and rented workers on simulated hosts, using the commands operators use."""

import hashlib
import os
import socket
import sys
from pathlib import Path

from ringrift.client import Client
from ringrift.cluster.state.members import Member
from ringrift.cluster.state.state import ClusterState
from ringrift.node.lifecycle.backup import load
from tests.support.integration.hosts import RINGRIFT, Host, Network, wait_for
from tests.support.paths import FAKE_JOB

DROP_NEW_CONNECTIONS = "tcp flags & (syn | ack) == syn drop"
ON_ONE_CORE = ("taskset", "--cpu-list", str(min(os.sched_getaffinity(0))))
SLOW_JOB = (*ON_ONE_CORE, "nice", "-n", "19", sys.executable, "-m", "ringrift.train.job")
"""A simulated GPU is slower than a CPU, unless the CPU's jobs share its core at low priority."""
PROXY_PASSWORD = "correct-horse"


def data_directory(host: Host) -> Path:
    (identity,) = host.home.rglob("identity.json")
    return identity.parent


def has_intact_file(host: Host, sha256: str) -> bool:
    paths = host.home.glob(f".local/share/ringrift/*/blobs/{sha256[:2]}/{sha256}")
    return any(hashlib.sha256(path.read_bytes()).hexdigest() == sha256 for path in paths)


def use_fake_jobs(host: Host, kinds: str) -> None:
    host.env["RINGRIFT_WORKER_COMMAND"] = f"{sys.executable},{FAKE_JOB},good,2"
    host.env["RINGRIFT_WORKER_KINDS"] = kinds
    host.env["RINGRIFT_WORKER_SLOTS"] = "1"


def read_state(host: Host) -> ClusterState:
    path = host.home / "snapshot"
    with Client(data_directory(host) / "node.sock") as client:
        path.write_bytes(b"".join(client.snapshot()))
    return load(path).state


def is_listening(host: Host) -> bool:
    with socket.socket(socket.AF_UNIX) as probe:
        sockets = host.home.glob(".local/share/ringrift/*/node.sock")
        return any(probe.connect_ex(str(path)) == 0 for path in sockets)


class StandaloneNode:
    def __init__(self, host: Host, profile: str) -> None:
        self.host, self.profile = host, profile
        host.start(RINGRIFT, "node", "--profile", profile)
        wait_for("the node starts", lambda: is_listening(host))

    def command(self, *arguments: str) -> str:
        return self.host.run(RINGRIFT, *arguments, "--profile", self.profile)

    def state(self) -> ClusterState:
        return read_state(self.host)


class Cluster:
    def __init__(
        self, network: Network, computing_voters: int = 0, env: dict[str, str] | None = None
    ) -> None:
        self.network = network
        self.voters = [network.add_host(f"voter{number}") for number in range(3)]
        for voter in self.voters:
            # The tests wait for trained champions, which take long to beat a built-in model.
            voter.env["RINGRIFT_PIPELINE_INITIAL_MODELS"] = "random"
            voter.env |= env or {}
        for voter in self.voters[:computing_voters]:
            voter.env["RINGRIFT_WORKER_KINDS"] = "selfplay,training,evaluation"
            voter.env["RINGRIFT_WORKER_SLOTS"] = "1"
            voter.env["RINGRIFT_WORKER_COMMAND"] = ",".join(SLOW_JOB)
        first = self.voters[0]
        self.command("init")
        first.start(RINGRIFT, "node", "--profile", "voter")
        wait_for("the first voter starts", lambda: is_listening(first) and self.member(first))
        for voter in self.voters[1:]:
            (voter.home / "token").write_text(self.command("token", "create", "--role", "voter"))
            voter.start(RINGRIFT, "node", "--profile", "voter", "--join-file", "token")
        wait_for("three voters", lambda: len(self.state().voters) == 3)
        self.token = self.command("token", "create", "--role", "node", "--reusable")

    def command(self, *arguments: str) -> str:
        return self.voters[0].run(RINGRIFT, *arguments, "--profile", "voter")

    def configure(self, **pipeline: object) -> None:
        self.command("config", "set", *(f"pipeline.{k}={v}" for k, v in pipeline.items()))

    def state(self) -> ClusterState:
        return read_state(self.voters[0])

    def member(self, host: Host) -> Member | None:
        """Return the host's member record, if it has started and not left."""
        rows = self.state().members.nodes()
        return next((row for row in rows if row.name == host.name and row.boot_record), None)

    def uses_relays(self, host: Host) -> bool:
        member = self.member(host)
        return member is not None and not member.reach.inbound

    def files_missing_from_voters(self) -> list[str]:
        """List needed files that no voter both stores intact and is recorded to hold."""
        state = self.state()
        hosts = {voter.name: voter for voter in self.voters}
        voters = {node: hosts[state.members.rows[node].name] for node in state.voters}
        return [
            file.sha256
            for file in state.needed_files()
            if not any(
                has_intact_file(voters[node], file.sha256)
                for node in file.holders
                if node in voters
            )
        ]

    def start_worker(self, host: Host, profile: str = "h100") -> None:
        (host.home / "token").write_text(self.token)
        host.start(RINGRIFT, "node", "--profile", profile, "--join-file", "token")

    def add_rented_host(self, name: str, proxy_scheme: str | None = None) -> Host:
        """Add a host that drops inbound connections. With a proxy, it can reach nothing else."""
        host = self.network.add_host(name)
        if proxy_scheme is None:
            host.firewall(DROP_NEW_CONNECTIONS)
            return host
        proxy = self.network.add_host(f"{name}-proxy")
        if proxy_scheme == "http":
            (proxy.home / "proxy.conf").write_text(
                f"Port 1055\nListen {proxy.address}\nTimeout 600\nMaxClients 100\n"
                f"BasicAuth renter {PROXY_PASSWORD}\nLogLevel Connect\n"
            )
            proxy.start("tinyproxy", "-d", "-c", "proxy.conf")
        else:
            proxy.start("microsocks", "-p", "1055", "-u", "renter", "-P", PROXY_PASSWORD)
        wait_for("the proxy listens", lambda: ":1055" in proxy.run("ss", "-ltn"))
        host.firewall(DROP_NEW_CONNECTIONS, f"ip daddr {proxy.address} accept; drop")
        url = f"{proxy_scheme}://renter:{PROXY_PASSWORD}@{proxy.address}:1055"
        host.env["RINGRIFT_PEERS_PROXY"] = url
        return host
