"""Joining without a token admits a machine only after both ends have confirmed one code."""

import re
import secrets
import signal
from functools import partial
from unittest.mock import Mock

import httpx
import msgspec
import pytest
import trio

from ringrift.base.errors import UserError
from ringrift.cluster.state import commands as c
from ringrift.node.api.join_requests import list_join_requests
from ringrift.node.api.routes import build_app
from ringrift.node.health.reports import ReceivedReport
from ringrift.node.net.join_queue import MAX_REQUESTS_PER_ADDRESS
from ringrift.node.net.joining import MAX_JOINS_PER_MINUTE
from ringrift.node.net.pairing import PairingHandler, build_pairing_routes
from ringrift.ops import cluster_setup, pairing
from ringrift.wire import certificates
from ringrift.wire import pairing as p
from ringrift.wire.actions import ApproveJoin, DenyJoin
from ringrift.wire.http.requests import RequestError
from ringrift.wire.join import JoinRequest, Place, Token, hash_secret, write_token
from ringrift.wire.reports import NodeReport
from ringrift.wire.views import JoinRequestView
from tests.support.cli import ringrift
from tests.support.node.net.peer_server import NOW, reserve_closed_port, run_peer_server

pytestmark = pytest.mark.usefixtures("newest_format")


@pytest.fixture
async def server(tmp_path, newest_format, monkeypatch):
    monkeypatch.setattr(pairing, "POLL_INTERVAL_S", 0.01)
    monkeypatch.setenv("RINGRIFT_DISCOVERY_MDNS", "false")
    monkeypatch.setenv("RINGRIFT_DISCOVERY_TAILSCALE", "false")
    async with run_peer_server(tmp_path) as running:
        monkeypatch.setenv("RINGRIFT_DISCOVERY_SEEDS", f"127.0.0.1:{running.port}")
        yield running


async def join(tmp_path, on_code, answer="y", port=None):
    """Run `ringrift join`, choose the cluster at `port`, and call `on_code` before answering."""
    notes = []

    def ask(_):
        if code := re.search(r"Code: (\S+)", notes[-1]):
            trio.from_thread.run(on_code, code[1])
            return answer
        return re.search(rf"(\d)\. cluster .*:{port}\)", "\n".join(notes))[1]

    user = Mock(note=notes.append, ask=ask)
    request = partial(cluster_setup.request_admission, None, tmp_path / "new", "new", None, user)
    return await trio.to_thread.run_sync(request)


def build_request(key=None, name="new") -> tuple[p.PairRequest, str]:
    nonce = secrets.token_hex(32)
    csr = certificates.create_csr(key or certificates.generate_key(), "new").decode()
    return p.PairRequest(name, csr, hash_secret(nonce)), nonce


async def reveal(server) -> tuple[str, str]:
    request, nonce = build_request()
    server.pairing.open(request, "10.0.0.2")
    await server.pairing.poll(p.PairPoll(nonce, "reveal"))
    return server.pairing.list_views()[-1].code, nonce


def list_roles(server) -> list[str]:
    return [row.role for row in server.voter.state.members.rows.values() if row.name == "new"]


@pytest.mark.extended
@pytest.mark.parametrize("role", ["node", "voter"])
async def test_machine_joins_with_the_approved_role(server, tmp_path, role):
    index = server.voter.state.index

    async def approve(code):
        assert server.voter.state.index == index
        assert [view.code for view in server.pairing.list_views()] == [code]
        await server.actions.act(ApproveJoin(code, role))
        assert [view.role for view in server.pairing.list_views()] == [role]

    assert (await join(tmp_path, approve))["role"] == role
    assert list_roles(server) == [role]
    assert server.pairing.list_views() == ()


@pytest.mark.extended
@pytest.mark.parametrize("ending", ["unconfirmed", "denied", "expired"])
async def test_approval_alone_admits_no_machine(server, tmp_path, ending):
    async def decide(code):
        await server.actions.act(ApproveJoin(code))
        if ending == "denied":
            await server.actions.act(DenyJoin(code))
        if ending == "expired":
            server.skipped_s = p.REQUEST_LIFETIME_S

    with pytest.raises(UserError):
        await join(tmp_path, decide, answer="" if ending == "unconfirmed" else "y")
    assert list_roles(server) == []
    assert server.pairing.list_views() == ()
    assert not (tmp_path / "new/tls/root.pem").exists()


async def test_only_the_approved_and_confirmed_code_is_admitted(server):
    code, nonce = await reveal(server)
    _, namesake = await reveal(server)
    with pytest.raises(RequestError) as raised:
        await server.actions.act(ApproveJoin("0000-0000-0000"))
    assert raised.value.code == "join_request_unknown"
    assert (await server.pairing.poll(p.PairPoll(nonce, "confirm"))).joined is None

    await server.actions.act(ApproveJoin(code))
    with pytest.raises(RequestError):
        await server.actions.act(ApproveJoin(code, "voter"))
    assert (await server.pairing.poll(p.PairPoll(namesake, "confirm"))).joined is None
    assert (await server.pairing.poll(p.PairPoll(nonce, "reveal"))).joined is None
    async with server.client(None) as http:  # The approval is not a token for another key.
        other = JoinRequest(nonce, build_request()[0].request, "new")
        assert (await http.post("/join", content=msgspec.json.encode(other))).status_code == 403
    assert list_roles(server) == []

    first = await server.pairing.poll(p.PairPoll(nonce, "confirm"))
    assert await server.pairing.poll(p.PairPoll(nonce, "confirm")) == first
    assert list_roles(server) == ["node"]


async def test_approval_ignores_a_request_that_a_non_voter_claims_to_hold(server, monkeypatch):
    await server.admit("worker", "node")
    code, _ = await reveal(server)

    async def answer_as_worker(node, _, code):
        if node != "worker":
            raise RequestError(404, "unknown")
        return await server.pairing.serve_query(code, deny=False)

    monkeypatch.setattr(server.actions, "query", answer_as_worker)
    with pytest.raises(RequestError) as raised:
        await server.actions.act(ApproveJoin(code))
    assert raised.value.code == "join_request_unknown"


@pytest.mark.extended
async def test_cluster_with_the_same_name_cannot_relay_a_request(server, tmp_path, monkeypatch):
    async with run_peer_server(tmp_path / "impostor") as impostor:
        seeds = f"127.0.0.1:{server.port},127.0.0.1:{impostor.port}"
        monkeypatch.setenv("RINGRIFT_DISCOVERY_SEEDS", seeds)
        # It forwards every message unchanged, so only its root differs.
        monkeypatch.setattr(impostor.pairing, "open", server.pairing.open)
        monkeypatch.setattr(impostor.pairing, "poll", server.pairing.poll)

        async def compare(code):
            (view,) = server.pairing.list_views()
            assert view.code != code
            with pytest.raises(RequestError):
                await server.actions.act(ApproveJoin(code))

        with pytest.raises(UserError, match="not confirmed"):
            await join(tmp_path, compare, answer="n", port=impostor.port)
        assert list_roles(server) == list_roles(impostor) == []


@pytest.mark.extended
async def test_server_must_hold_a_certificate_from_the_root_that_it_claims(
    server, tmp_path, monkeypatch
):
    async with run_peer_server(tmp_path / "real") as real:
        monkeypatch.setattr(server.pairing, "describe_cluster", real.pairing.describe_cluster)
        with pytest.raises(UserError, match="certificate"):
            await join(tmp_path, pytest.fail)


def test_code_covers_every_input():
    inputs = dict.fromkeys(("cluster", "root", "name", "key", "member_nonce", "voter_nonce"), "a")
    codes = {p.compute_code(**inputs | {name: "b"}) for name in inputs}
    assert len(codes - {p.compute_code(**inputs)}) == len(inputs)


@pytest.mark.extended
async def test_key_and_nonce_cannot_change_after_the_voter_has_responded(server):
    request, _ = build_request()
    server.pairing.open(request, "10.0.0.2")
    with pytest.raises(RequestError):
        await server.pairing.poll(p.PairPoll("0" * 64, "reveal"))
    other_key = msgspec.structs.replace(build_request()[0], commitment=request.commitment)
    with pytest.raises(RequestError):
        server.pairing.open(other_key, "10.0.0.2")
    assert server.pairing.list_views() == ()


async def test_revoked_key_is_refused_under_another_name(server):
    member = await server.admit("old", "node")
    await server.propose(c.RevokeMember(member="old", by=server.voter.node_id))
    with pytest.raises(RequestError) as raised:
        server.pairing.open(build_request(member.key)[0], "10.0.0.2")
    assert raised.value.code == "key_in_use"


@pytest.mark.parametrize("reason", ["disabled", "non-voter", "cannot sign"])
def test_only_an_enabled_signing_voter_accepts_requests(reason):
    joining = Mock(state=lambda: Mock(voters=[] if reason == "non-voter" else ["a"]))
    joining.issuer.node = "a"
    if reason == "cannot sign":
        joining.issuer.require_signer.side_effect = RequestError(503, reason)
    handler = PairingHandler(joining, lambda: 0.0, is_enabled=reason != "disabled")
    with pytest.raises(RequestError) as raised:
        handler.open(build_request()[0], "10.0.0.2")
    assert raised.value.code == "join_requests_refused"


async def test_requests_come_only_from_private_networks_and_the_tailnet(server):
    app = build_app(build_pairing_routes(server.pairing), 10_000, local=False)
    nearby = ["192.168.1.5", "::ffff:10.0.0.5", "100.101.0.5", "fd7a:115c:a1e0::5", "fe80::5"]
    for address in (*nearby, "203.0.113.5", "::ffff:203.0.113.5", "2001:db8::5", "2001::5"):
        request, nonce = build_request()
        poll = p.PairPoll(nonce, "reveal")
        transport = httpx.ASGITransport(app, client=(address, 1))
        async with httpx.AsyncClient(transport=transport, base_url="http://voter") as http:
            responses = [
                await http.get(p.CLUSTER_PATH),
                await http.post(p.PAIR_PATH, content=msgspec.json.encode(request)),
                await http.post(p.POLL_PATH, content=msgspec.json.encode(poll)),
            ]
        assert {each.status_code for each in responses} == {200 if address in nearby else 403}


async def test_name_cannot_hold_markup_or_control_characters(server):
    async with server.client(None) as http:
        for name in ("[red]a", "a\x1b[2J", "a\n", "$(a)", "a" * 49):
            body = msgspec.json.encode(build_request(name=name)[0])
            assert (await http.post(p.PAIR_PATH, content=body)).status_code == 400


@pytest.mark.extended
async def test_flood_neither_blocks_the_voter_nor_evicts_a_request(server):
    code, nonce = await reveal(server)
    statuses = []

    async def flood():
        async with server.client(None) as http:
            for _ in range(100):
                body = msgspec.json.encode(build_request()[0])
                statuses.append((await http.post(p.PAIR_PATH, content=body)).status_code)

    async with trio.open_nursery() as nursery:
        for _ in range(10):
            nursery.start_soon(flood)
        while len(statuses) < 50:
            await trio.sleep(0.001)
        await server.actions.act(ApproveJoin(code))
        assert (await server.pairing.poll(p.PairPoll(nonce, "confirm"))).joined
        assert len(statuses) < 1000
    assert statuses.count(429) == 1000 - MAX_REQUESTS_PER_ADDRESS


@pytest.mark.extended
@pytest.mark.parametrize(
    ("step", "limit"), [("reveal", p.MAX_PENDING_REQUESTS), ("withdraw", MAX_JOINS_PER_MINUTE)]
)
async def test_requests_from_many_addresses_are_bounded(server, step, limit):
    request, _ = build_request()
    accepted = 0
    for number in range(1000):
        nonce = f"{number:064x}"
        request = msgspec.structs.replace(request, commitment=hash_secret(nonce))
        try:
            server.pairing.open(request, f"fd00::{number}")
        except RequestError:
            continue
        await server.pairing.poll(p.PairPoll(nonce, step))
        accepted += 1
    assert accepted == limit
    server.skipped_s = p.REQUEST_LIFETIME_S
    code, _ = await reveal(server)
    assert [view.code for view in server.pairing.list_views()] == [code]


def test_only_current_reports_of_voters_are_listed():
    def report(name, **options):
        view = JoinRequestView(code="1", name=name, address="::1", expires_in_s=1)
        return ReceivedReport(NodeReport(boot=1, at_ms=0, join_requests=(view,)), **options)

    reports = {"a": report("a"), "b": report("b", is_stale=True), "worker": report("worker")}
    assert [view.name for view in list_join_requests(["a", "b"], reports)] == ["a"]


@pytest.mark.extended
@pytest.mark.parametrize("is_same_root", [True, False])
async def test_token_with_stale_addresses_uses_discovery(server, tmp_path, is_same_root):
    async with run_peer_server(tmp_path / "other") as other:
        root = (server if is_same_root else other).pairing.describe_cluster().root
    with reserve_closed_port() as port:
        token = Token("ab" * 16, (Place("127.0.0.1", port),), root, await server.token())
        options = ("--name", "new", "--data", tmp_path / "new")
        done = await trio.to_thread.run_sync(ringrift, "join", write_token(token), *options)
    assert (done.returncode, list_roles(server)) == ((0, ["node"]) if is_same_root else (1, []))


@pytest.mark.parametrize("number", [signal.SIGHUP, signal.SIGTERM])
def test_closed_terminal_withdraws_the_request(monkeypatch, number):
    root = certificates.encode_certificates(certificates.create_root(NOW).certificate).decode()
    user = Mock(ask=lambda _: signal.getsignal(number)(number, None))
    attempt = pairing.Pairing(Place("voter", 1), p.ClusterInfo("ab" * 16, "a", root), None, user)
    post = Mock(return_value=p.PairReply("0" * 64))
    monkeypatch.setattr(attempt, "_post", post)
    with pytest.raises(SystemExit):
        attempt.send(JoinRequest("00" * 16, build_request()[0].request, "new"))
    assert post.call_args.args[1].step == "withdraw"


async def test_second_request_of_a_machine_replaces_the_first(server):
    key = certificates.generate_key()
    for address in ("10.0.0.2", "10.0.0.3", "10.0.0.2"):
        request, nonce = build_request(key)
        server.pairing.open(request, address)
        await server.pairing.poll(p.PairPoll(nonce, "reveal"))
    assert [view.address for view in server.pairing.list_views()] == ["10.0.0.3", "10.0.0.2"]


@pytest.mark.extended
@pytest.mark.parametrize("is_revoked", [False, True])
async def test_new_token_finishes_an_interrupted_join(server, tmp_path, is_revoked):
    root = server.pairing.describe_cluster().root
    members = []
    for _ in range(2):
        token = Token("ab" * 16, (Place("127.0.0.1", server.port),), root, await server.token())
        options = ("--name", "new", "--data", tmp_path / "new", "--json")
        done = await trio.to_thread.run_sync(ringrift, "join", write_token(token), *options)
        members.append(msgspec.json.decode(done.stdout)["member"])
        (tmp_path / "new/identity.json").unlink()
        if is_revoked:
            await server.propose(c.RevokeMember(member=members[-1], by=server.voter.node_id))
    assert (members[0] == members[1]) == (not is_revoked)
    assert all(row.used for row in server.voter.state.tokens.rows.values())


async def test_key_of_a_member_that_has_started_is_refused(server):
    member = await server.admit("old", "node")
    with pytest.raises(RequestError) as raised:
        server.pairing.open(build_request(member.key)[0], "10.0.0.2")
    assert raised.value.code == "key_in_use"
