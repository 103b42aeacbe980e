"""Operators and viewers use a remembered address and fail over to other nodes."""

import datetime as dt
import json
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from ringrift import client as client_module
from ringrift.cli.shared.target import Target
from ringrift.client import Client, NotRunningError, OutcomeUnknownError, RefusedError, known_nodes
from ringrift.node.health.clocks import ClockSkew
from ringrift.node.net import credentials
from ringrift.ops import enrollment
from ringrift.registry.connection import failover
from ringrift.wire import certificates
from ringrift.wire.actions import ActionReply
from ringrift.wire.join import JoinReply, Place, Token, write_token
from tests.support import dashboard
from tests.support.cli import ringrift
from tests.support.dashboard import change

A, B, C, TUNNEL = (f"https://127.0.0.1:{port}" for port in (1, 2, 3, 4))


class FakeCluster:
    """Stands in for the network. A and B were the voters at the join; C joined later."""

    def __init__(self) -> None:
        self.errors: dict[str, Exception] = {}
        self.action_error: Exception | None = None
        self.contacted: list[str] = []
        self.actions: list[str] = []
        members = tuple(
            change(dashboard.MEMBER, id=f"m{n}", addresses=(url.removeprefix("https://"),))
            for n, url in enumerate((A, B, C))
        )
        self.status = change(dashboard.STATUS, members=members)

    def connect(self, address) -> Client:
        client, url = Client(address), str(address)

        def status():
            self.contacted.append(url)
            if url in self.errors:
                raise self.errors[url]
            return self.status

        def act(_request):
            self.actions.append(url)
            if self.action_error is not None:
                raise self.action_error
            return ActionReply(1, "done")

        client.status, client.act = status, act
        return client


@pytest.fixture
def data(monkeypatch) -> Iterator[Path]:
    """The default data directory of an operator who has just joined."""
    now = dt.datetime.now(dt.UTC)
    own, _ = credentials.create_cluster_credentials("first", now)
    issuer = credentials.CertificateIssuer("first", lambda: own, lambda: now, ClockSkew())
    voters = {"a": (Place("127.0.0.1", 1),), "b": (Place("127.0.0.1", 2),)}
    root = certificates.encode_certificates(own.root).decode()

    def admit(token, request, _proxy) -> JoinReply:
        chain = issuer.issue_chain("me", credentials.read_csr_key(request.request), "operator")
        return JoinReply("me", "operator", token.incarnation, "lan", chain, voters)

    monkeypatch.setattr(enrollment, "request_join", admit)
    with tempfile.TemporaryDirectory(prefix="rr-") as home:
        monkeypatch.setenv("HOME", home)
        done = ringrift(
            "join", write_token(Token("ab" * 16, voters["a"], root, bytes(32))), "--json"
        )
        yield Path(json.loads(done.stdout)["data"])


@pytest.fixture
def cluster(monkeypatch, data) -> FakeCluster:
    fake = FakeCluster()
    monkeypatch.setattr(client_module, "Client", fake.connect)
    monkeypatch.setattr(failover, "Client", fake.connect)
    return fake


def list_urls() -> list[str]:
    return list(map(str, Target().locate()))


@pytest.mark.extended
def test_commands_fail_over_to_a_node_that_joined_later(cluster) -> None:
    assert list_urls() == [A, B]
    assert ringrift("status").returncode == 0
    cluster.errors = {A: NotRunningError("down"), B: RefusedError("starting", 503)}
    done = ringrift("pause", "hex8_2p", "--json")
    assert json.loads(done.stdout)["index"] == 1 and C in done.stderr
    assert cluster.actions == [C]
    assert list_urls() == [C, A, B]
    assert ringrift("status").stderr == ""


def test_explicit_url_is_never_replaced(cluster) -> None:
    cluster.errors = {B: NotRunningError("down")}
    assert ringrift("status", "--url", B).returncode == 1
    assert cluster.contacted == [B] and list_urls() == [A, B]


def test_action_with_unknown_outcome_is_not_repeated(cluster) -> None:
    cluster.action_error = OutcomeUnknownError("Outcome unknown.")
    assert ringrift("pause", "hex8_2p").returncode == 1
    assert cluster.actions == [A]


def test_rejected_credentials_are_not_tried_elsewhere(cluster) -> None:
    cluster.errors = {A: RefusedError("Revoked.", 403)}
    assert ringrift("status").stderr == "Revoked.\n"
    assert cluster.contacted == [A]


def test_error_lists_every_unavailable_address(cluster) -> None:
    cluster.errors = dict.fromkeys((A, B), NotRunningError("down"))
    done = ringrift("status")
    assert done.returncode == 1 and A in done.stderr and B in done.stderr


@pytest.mark.extended
@pytest.mark.parametrize("command", ["restart", "drain", "circuits reset", "stop", "import x"])
def test_remembered_node_is_not_the_default_subject_of_an_action(cluster, command) -> None:
    assert ringrift(*command.split()).returncode == 2
    assert cluster.actions == []


def test_remote_set_accepts_only_a_working_address(cluster) -> None:
    cluster.errors = {B: NotRunningError("down")}
    assert ringrift("remote", "set", "gpu-1").returncode == 2
    assert ringrift("remote", "set", B).returncode == 1
    assert ringrift("remote", "set", TUNNEL).returncode == 0
    shown = json.loads(ringrift("remote", "--json").stdout)
    assert (shown["url"], shown["failover"]) == (TUNNEL, [A, B, C])


def test_damaged_address_file_is_reported_and_replaceable(cluster, data) -> None:
    (data / known_nodes.FILE_NAME).write_text("{")
    done = ringrift("status")
    assert done.returncode == 2 and "ringrift remote set" in done.stderr
    assert ringrift("remote", "set", B).returncode == 0
    (data / known_nodes.FILE_NAME).unlink()
    assert list_urls() == [A, B]  # From seeds.json, as for an operator of an earlier release.


def test_candidates_are_bounded_and_exclude_unusable_members() -> None:
    def member(number: int, **changes):
        addresses = (f"first-{number}:1", f"second-{number}:1")
        return change(dashboard.MEMBER, id=f"m{number}", addresses=addresses, **changes)

    workers = [member(number, votes=False) for number in range(200)]
    members = (member(-1, revoked=True), member(-2, left=True), *workers, member(999, votes=True))
    relayed = change(dashboard.NODE, id="m0", inbound=False)
    urls = known_nodes.list_candidate_urls(
        change(dashboard.STATUS, members=members, nodes=(relayed,))
    )
    assert urls[:2] == ["https://first-999:1", "https://first-1:1"]
    assert len(urls) == known_nodes.MAX_URLS
