"""What an expired certificate can and cannot do."""

import datetime as dt
import hashlib
import json
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import httpx
import pytest
import trio

from ringrift.base.clock import SystemClock
from ringrift.client import AsyncClient, Remote
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.state import ClusterState
from ringrift.node.health.quorum import diagnose_consensus
from ringrift.node.net import credentials as own
from ringrift.node.net.reissue import ReissueHandler
from ringrift.settings.directory import Identity, NodePaths, write_identity
from ringrift.wire import certificates
from ringrift.wire.http.requests import RequestError
from ringrift.wire.join import Place, ReissueRequest, Token, write_token
from tests.support.cli import ringrift
from tests.support.node.health.observations import cluster, observed
from tests.support.node.net.authority import NOW
from tests.support.node.net.peer_server import ClientIdentity, PeerServer, run_peer_server

pytestmark = pytest.mark.usefixtures("newest_format")

LONG_AGO = NOW - dt.timedelta(days=200)


def build_request(member: ClientIdentity, secret: bytes | None = None) -> ReissueRequest:
    csr = certificates.create_csr(member.key, member.id).decode()
    return ReissueRequest(member.chain.decode(), csr, secret and secret.hex())


async def reissue(server: PeerServer, member: ClientIdentity, secret: bytes | None = None) -> int:
    try:
        await server.reissue.reissue(build_request(member, secret))
    except RequestError as error:
        return error.status
    return 200


async def create_reusable_token(server: PeerServer) -> bytes:
    secret = bytes(32)
    digest = hashlib.sha256(secret).hexdigest()
    me = server.voter.node_id
    await server.propose(
        c.CreateToken(token=digest, role="node", lifetime_s=600, reusable=True, by=me)
    )
    return secret


@pytest.mark.extended
@pytest.mark.parametrize("role", ["node", "operator", "viewer"])
async def test_join_renews_an_expired_member_in_place(tmp_path: Path, role) -> None:
    async with run_peer_server(tmp_path) as server:
        member = await server.admit("old", role, LONG_AGO)
        data = member.save(tmp_path / "old")
        write_identity(NodePaths(data), Identity("old", "ab" * 16, 0))
        places = (Place("127.0.0.1", server.port),)
        token = write_token(
            Token("ab" * 16, places, member.root.decode(), await server.token(role))
        )
        result = await trio.to_thread.run_sync(ringrift, "join", token, "--data", data, "--json")
        assert json.loads(result.stdout)["changed"], result
        renewed = own.read(data / "tls")
        assert renewed.subject.node == "old"
        assert certificates.is_node_certificate(renewed.chain[0]) == (role == "node")
        async with AsyncClient(Remote(server.url, data)) as client:
            await client.models()


@pytest.mark.extended
async def test_expired_certificate_opens_no_route_and_no_link(tmp_path: Path) -> None:
    async with run_peer_server(tmp_path) as server:
        member = await server.admit("old", "voter", LONG_AGO)
        async with server.client(member) as expired, server.client(None) as anonymous:
            for request in (("GET", "/models"), ("POST", "/renew"), ("POST", "/actions")):
                with pytest.raises(httpx.TransportError):
                    await expired.request(*request)
                assert (await anonymous.request(*request)).status_code == 401
        async with await server.stream(member, certificates.ALPN_PEER) as link:
            with pytest.raises(trio.BrokenResourceError):
                await link.receive_some()


async def test_open_connection_ends_with_its_certificate(tmp_path: Path, monkeypatch) -> None:
    async with (
        run_peer_server(tmp_path) as server,
        server.client(await server.admit("op", "operator")) as http,
    ):
        assert (await http.get("/models")).status_code == 200
        later_ms = int(1000 * (NOW + dt.timedelta(days=31)).timestamp())
        monkeypatch.setattr(SystemClock, "wall_ms", lambda _: later_ms)
        response = await http.get("/models")
        assert (response.status_code, response.headers["connection"]) == (401, "close")


async def test_non_voter_needs_an_unused_token_for_its_role(tmp_path: Path) -> None:
    async with run_peer_server(tmp_path) as server:
        operator = await server.admit("op", "operator", LONG_AGO)
        worker = await server.admit("gpu", "node", LONG_AGO)
        reusable = await create_reusable_token(server)
        assert (
            await reissue(server, operator) == await reissue(server, worker) == own.TOKEN_REQUIRED
        )
        assert server.peers.find_expired_peers() == {"op", "gpu"}
        for wrong in (b"x" * 32, reusable, await server.token("viewer")):
            assert await reissue(server, operator, wrong) == 403
        secret = await server.token("operator")
        assert await reissue(server, worker, secret) == 403  # This must not use up the token.
        statuses = []

        async def use_token() -> None:
            statuses.append(await reissue(server, operator, secret))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(use_token)
            nursery.start_soon(use_token)
        await use_token()
        assert sorted(statuses) == [200, 403, 403]
        assert [await reissue(server, worker, reusable) for _ in range(2)] == [200, 200]
        server.now = lambda: NOW + dt.timedelta(days=1)
        assert await reissue(server, worker, reusable) == 403


@pytest.mark.extended
@pytest.mark.parametrize("role", ["node", "voter", "viewer"])
async def test_revoked_member_never_returns(tmp_path: Path, role) -> None:
    async with run_peer_server(tmp_path) as server:
        member = await server.admit("old", role, LONG_AGO)
        await server.propose(c.RevokeMember(member="old", by=server.voter.node_id))
        for secret in (None, await server.token(role), await create_reusable_token(server)):
            assert await reissue(server, member, secret) == 403


@pytest.mark.extended
@pytest.mark.parametrize("has_state", [True, False])
async def test_voter_needs_only_its_key_even_without_a_quorum(tmp_path: Path, has_state) -> None:
    async with run_peer_server(tmp_path) as server:
        voter = await server.admit("v", "voter", LONG_AGO)
        former = await server.admit("former", "voter", LONG_AGO)
        state = server.voter.state if has_state else ClusterState()
        joining = replace(server.reissue.joining, state=lambda: state, propose=None)
        server.reissue = replace(server.reissue, joining=joining, voters=lambda: ("v",))
        assert await reissue(server, voter) == 200
        assert await reissue(server, former) != 200
        assert await reissue(server, replace(voter, key=former.key)) == 403
        assert await reissue(server, server.issue_identity("v")) == 409
        foreign, _ = own.create_cluster_credentials("v", NOW)
        for chain in (b"junk", certificates.encode_certificates(*foreign.chain)):
            assert await reissue(server, replace(voter, key=foreign.key, chain=chain)) == 400
        if has_state:
            assert await reissue(server, server.issue_identity("v", LONG_AGO)) == 403


@pytest.mark.parametrize(("expired_days", "status"), [(-1, 200), (1, 503)])
async def test_expired_signer_cannot_vouch_for_an_unknown_voter(
    expired_days: int, status: int
) -> None:
    root = certificates.create_root(LONG_AGO)
    signed_at = NOW - dt.timedelta(days=certificates.INTERMEDIATE_DAYS + expired_days)
    signer = certificates.create_signer(root, "old-signer", signed_at)
    key = certificates.generate_key()
    certificate = certificates.issue_certificate(signer, "v", key.public_key(), signed_at)
    chain = certificates.encode_certificates(certificate, signer.certificate)
    issuer = Mock(now=lambda: NOW, credentials=lambda: Mock(root=root.certificate))
    handler = ReissueHandler(Mock(issuer=issuer, state=ClusterState), lambda: ("v",), Mock())
    assert await reissue(Mock(reissue=handler), ClientIdentity("v", key, chain, b"")) == status
    assert issuer.issue_chain.called == (status == 200)


def test_expired_voters_are_not_a_reason_to_recover() -> None:
    state = cluster("a", "b").state
    view = replace(observed(("a", "b"), leader=None), voters=state.voters, expired=frozenset("ab"))
    problem = diagnose_consensus(state, view)
    assert "expired certificate" in problem.because
    assert {step.command[:2] for step in problem.fix} == {("operator", "authority")}
