"""Members return after long pauses, and after all voters have been replaced."""

import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from ringrift.client import Client, ClientError
from ringrift.wire.fixes import summarize_fix
from ringrift.wire.views import ProblemView, StatusView
from tests.support.integration.cluster import data_directory, is_listening
from tests.support.integration.hosts import RINGRIFT, Host, Network, wait_for
from tests.support.soak.clock import build_clock_variables, shift_clock

MONITOR = """
import pathlib, sys, ringrift
with ringrift.Client(ringrift.Remote(sys.argv[1], pathlib.Path(sys.argv[2])), failover=True) as it:
    for _ in sys.stdin:
        try:
            print("ok", it.status(watch=False).name, flush=True)
        except ringrift.ClientError as error:
            print(error, flush=True)
"""


def fetch_status(host: Host) -> StatusView | None:
    if not is_listening(host):
        return None
    try:
        with Client(data_directory(host) / "node.sock") as client:
            return client.status(watch=False)
    except ClientError:
        return None


def await_status(host: Host, description: str, check) -> object:
    return wait_for(f"{host.name}: {description}", lambda: (s := fetch_status(host)) and check(s))


def await_ready(*hosts: Host) -> None:
    for host in hosts:
        await_status(host, "ready", lambda status: status.readiness == "ready")


def await_problem(host: Host, kind: str, cause: str) -> ProblemView:
    def find(status: StatusView) -> ProblemView | None:
        return next((it for it in status.problems if it.kind == kind and cause in it.because), None)

    return await_status(host, f"{kind}, {cause}", find)


def read_certificate(host: Host) -> bytes:
    return (data_directory(host) / "tls/node.pem").read_bytes()


def start(*hosts: Host) -> None:
    for host in hosts:
        host.start(RINGRIFT, "node")


def stop(*hosts: Host) -> None:
    for host in hosts:
        host.terminate()


class Site:
    """Three voters with one signer, an outbound-only worker, an operator and an open monitor."""

    def __init__(self, network: Network) -> None:
        self._network = network
        self._clock = network.directory / "clock"
        self._variables = build_clock_variables(self._clock)
        first = self._add_host("voter0")
        first.run(RINGRIFT, "init", "--root", first.home / "ringrift-root.pem")
        # Every voter would become a signer while the key is where `init` wrote it.
        self.root: Path = (first.home / "ringrift-root.pem").rename(first.home / "moved-root.pem")
        self.voters = [first]
        start(first)
        await_ready(first)
        self.worker = self.admit("worker", "node")
        self.worker.env["RINGRIFT_PEERS_INBOUND"] = "false"
        self.operator = self.admit("operator", "operator")
        viewer = self.viewer = self.admit("viewer", "viewer")
        self.voters += [self.admit(f"voter{number}", "voter") for number in (1, 2)]
        start(self.worker, *self.voters[1:])
        self.await_voters()
        arguments = [f"https://{first.address}:8775", data_directory(viewer)]
        command = [*viewer.enter, sys.executable, "-c", MONITOR, *arguments]
        self._monitor = network.stack.enter_context(
            subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=viewer.env, text=True
            )
        )
        self.check_clients()

    def _add_host(self, name: str) -> Host:
        host = self._network.add_host(name)
        host.env |= {**self._variables, "RINGRIFT_WORKER_KINDS": ""}
        return host

    def create_token(self, role: str) -> str:
        return self.voters[-1].run(RINGRIFT, "token", "create", "--role", role)

    def admit(self, name: str, role: str) -> Host:
        host = self._add_host(name)
        host.run(RINGRIFT, "join", self.create_token(role))
        return host

    def await_voters(self) -> None:
        for host in (*self.voters, self.worker):
            await_status(
                host,
                "voters",
                lambda s: s.readiness == "ready" and len(s.voters) == len(self.voters),
            )

    def set_day(self, day: int) -> None:
        shift_clock(self._clock, day * 86_400)

    def poll(self) -> str:
        print(file=self._monitor.stdin, flush=True)
        return self._monitor.stdout.readline()

    def check_clients(self) -> None:
        self.operator.run(RINGRIFT, "members")
        assert (output := self.poll()).startswith("ok"), output

    def apply_fix(self, host: Host, role: str, message: str) -> None:
        command = re.search(r"`ringrift (join TOKEN[^`]*)`", message)[1]
        host.run(RINGRIFT, *shlex.split(command.replace("TOKEN", self.create_token(role))))


def test_cluster_returns_after_27_and_200_days(network: Network) -> None:
    site = Site(network)
    signer, *others = site.voters
    nodes = [site.worker, *site.voters]
    revoked = site.admit("revoked", "node")
    signer.run(RINGRIFT, "operator", "revoke", "revoked")
    worker_id = fetch_status(site.worker).node_id
    signer.run(RINGRIFT, "config", "set", "pipeline.batch_size=136")

    stop(*nodes)
    site.set_day(27)
    start(*nodes, revoked)
    await_ready(*nodes)
    site.check_clients()
    await_problem(revoked, "node_rejected", "revoked")

    stop(revoked, *nodes)
    site.set_day(227)
    start(*others)
    assert "recover" not in summarize_fix(
        await_problem(others[0], "certificate_expired", "expired on")
    )
    start(signer, site.worker, revoked)
    await_ready(*site.voters)
    await_problem(signer, "node_away", "certificate has expired")
    site.apply_fix(
        site.worker, "node", summarize_fix(await_problem(site.worker, "certificate_expired", ""))
    )
    with pytest.raises(AssertionError, match="expired on") as caught:
        site.operator.run(RINGRIFT, "members")
    site.apply_fix(site.operator, "operator", str(caught.value))
    site.apply_fix(site.viewer, "viewer", site.poll())
    await_ready(site.worker)
    site.check_clients()
    assert fetch_status(site.worker).node_id == worker_id
    assert "136" in site.operator.run(RINGRIFT, "config", "show")
    with pytest.raises(AssertionError, match="was revoked"):
        revoked.run(RINGRIFT, "join", site.create_token("node"))
    await_problem(revoked, "node_rejected", "revoked")


def test_members_follow_the_replacement_of_all_voters(network: Network) -> None:
    site = Site(network)
    for number in (3, 4, 5):
        new = site.admit(f"voter{number}", "voter")
        new.run(RINGRIFT, "operator", "authority", "--root", site.root)
        start(new)
        site.voters.append(new)
        site.await_voters()
        old = site.voters.pop(0)
        new.run(RINGRIFT, "operator", "role", old.name, "node")
        site.await_voters()
        stop(old)
        site.await_voters()
        new.run(RINGRIFT, "operator", "revoke", old.name)
        if number == 3:  # A client learns of new voters only when it is used.
            site.check_clients()

    stop(site.worker)
    before = {host: read_certificate(host) for host in (site.worker, site.operator, site.viewer)}
    site.set_day(2)
    start(site.worker)
    await_ready(site.worker)
    site.check_clients()
    wait_for("renewal", lambda: all(read_certificate(host) != pem for host, pem in before.items()))
