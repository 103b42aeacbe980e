"""A voter's decisions on joins and reissues, without a socket and in virtual time."""

import dataclasses
import datetime as dt
from unittest.mock import AsyncMock, Mock

import httpx
import msgspec
import pytest
import trio

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.members import Reach
from ringrift.cluster.state.results import Refused
from ringrift.node.api.routes import build_app
from ringrift.node.health.clocks import ClockSkew
from ringrift.node.net import joining
from ringrift.node.net.credentials import CertificateIssuer, create_cluster_credentials
from ringrift.node.net.join_queue import JoinQueue, PendingJoin
from ringrift.node.net.pairing import PairingHandler, build_pairing_routes
from ringrift.node.net.reissue import ReissueHandler, build_reissue_route
from ringrift.node.raft.replica import ReplicaError
from ringrift.wire import certificates, pairing
from ringrift.wire.http.requests import RequestError
from ringrift.wire.join import MAX_JOIN_BYTES, JoinRequest, Place, ReissueRequest, hash_secret
from tests.support.cluster.state.admission import make_closed_cluster
from tests.support.cluster.state.cluster import make_boot, sha
from tests.support.node.net.authority import NOW

SECRET = sha(77)
UNKNOWN_SECRET = sha(78)


class Signer:
    """Voter n, with a token for `SECRET`. A proposal takes one second."""

    def __init__(self) -> None:
        self.ledger = make_closed_cluster()
        self.ledger.clock_offset_ms = int(1000 * NOW.timestamp())
        self.ledger.do(
            c.CreateToken(by="n", token=hash_secret(SECRET), role="node", lifetime_s=900)
        )
        self.credentials, _ = create_cluster_credentials("n", NOW)
        self.now = NOW
        self.clocks = ClockSkew()
        self.propose = AsyncMock(side_effect=self._commit)
        self.barrier = AsyncMock(side_effect=lambda: self.ledger.state.index)
        issuer = CertificateIssuer("n", lambda: self.credentials, lambda: self.now, self.clocks)
        handler = joining.JoinHandler(
            issuer, "ab" * 16, lambda: self.ledger.state, self.propose, self.barrier
        )
        routes = [
            joining.build_join_route(handler, trio.current_time),
            build_reissue_route(ReissueHandler(handler, tuple, Mock())),
            *build_pairing_routes(PairingHandler(handler, trio.current_time, is_enabled=True)),
        ]
        self._transport = httpx.ASGITransport(build_app(routes, 2 * MAX_JOIN_BYTES, local=False))

    async def _commit(self, command):
        await trio.sleep(1)
        return self.ledger.apply(command)

    async def post(self, path: str, body: object) -> int:
        async with httpx.AsyncClient(transport=self._transport) as http:
            self.response = await http.post(
                f"http://voter.test{path}", content=msgspec.json.encode(body)
            )
        return self.response.status_code

    async def join(self, csr: str, secret: str = SECRET) -> int:
        return await self.post("/join", JoinRequest(secret, csr, "new"))


def create_csr() -> str:
    return certificates.create_csr(certificates.generate_key(), "new").decode()


async def test_used_token_admits_only_the_same_key_until_it_expires(autojump_clock):
    signer = Signer()
    csr = create_csr()
    assert [await signer.join(csr), await signer.join(csr)] == [200, 200]
    assert await signer.join(create_csr()) == await signer.join(csr, UNKNOWN_SECRET) == 403
    expires_at_ms = signer.ledger.state.tokens.rows[hash_secret(SECRET)].expires_at_ms
    signer.now = dt.datetime.fromtimestamp(expires_at_ms / 1000, dt.UTC)
    assert await signer.join(csr) == 403
    assert await signer.join("not a signing request") == 400
    assert signer.propose.call_count == 2


@pytest.mark.parametrize("fault", ["no signer", "expired signer", "wrong clock"])
async def test_voter_that_cannot_sign_keeps_the_token_and_names_a_signer(fault):
    signer = Signer()
    signer.ledger.state.members.signers = lambda: ["n", "other"]
    if fault == "no signer":
        signer.credentials = dataclasses.replace(signer.credentials, signer=None)
    elif fault == "expired signer":
        signer.now += dt.timedelta(days=certificates.INTERMEDIATE_DAYS + 1)
    else:
        for peer in "ab":
            signer.clocks.record(peer, 0, 7_200_000)
    assert await signer.join(create_csr()) == 503
    assert "(other)" in signer.response.text
    assert not signer.propose.called


async def test_lagging_voter_leaves_an_unknown_token_to_the_leader():
    signer = Signer()
    signer.barrier.side_effect = lambda: signer.ledger.state.index + 1
    signer.propose.side_effect = ReplicaError("no leader")
    assert await signer.join(create_csr(), UNKNOWN_SECRET) == 503


async def test_concurrent_joins_are_limited(autojump_clock):
    signer = Signer()
    csr = create_csr()
    statuses = []

    async def join() -> None:
        statuses.append(await signer.join(csr))

    for _ in range(2):
        async with trio.open_nursery() as nursery:
            for _ in range(joining.MAX_CONCURRENT_JOINS + 1):
                nursery.start_soon(join)
    assert statuses == 2 * [429, *[200] * joining.MAX_CONCURRENT_JOINS]


async def test_unknown_tokens_have_their_own_limit_in_each_minute(autojump_clock, monkeypatch):
    monkeypatch.setattr(joining, "MAX_JOINS_PER_MINUTE", 2)
    signer = Signer()
    csr = create_csr()
    for _ in range(2):
        assert [await signer.join(csr, UNKNOWN_SECRET) for _ in range(3)] == [403, 403, 429]
        await trio.sleep(60)
    for _ in range(2):
        await signer.join(csr, UNKNOWN_SECRET)
    assert [await signer.join(csr), await signer.join(csr)] == [200, 429]


def test_new_member_learns_the_voters_that_have_an_address():
    ledger = make_closed_cluster()
    places = (Place("voter.test", 8775),)
    state = Mock(voters=("n", "unknown"), members=ledger.state.members)
    assert joining.voter_addresses(state) == {}
    boot = make_boot(2, reach=Reach(addresses=places))
    ledger.do(c.JoinMember(node="n", name="n", key=sha(500), boot_record=boot))
    assert joining.voter_addresses(state) == {"n": places}


async def test_reissue_needs_a_committed_use_of_the_token(autojump_clock):
    signer = Signer()
    csr = create_csr()
    await signer.join(csr)
    request = ReissueRequest(signer.response.json()["chain"], csr, UNKNOWN_SECRET)
    signer.now += dt.timedelta(days=certificates.NODE_DAYS)
    signer.barrier.side_effect = lambda: signer.ledger.state.index + 1
    assert await signer.post("/reissue", request) == 503
    signer.ledger.clock_offset_ms = int(1000 * signer.now.timestamp())
    signer.ledger.do(
        c.CreateToken(by="n", token=hash_secret(UNKNOWN_SECRET), role="voter", lifetime_s=900)
    )
    commit = signer.propose.side_effect
    signer.propose.side_effect = [ReplicaError("no leader"), Mock(result=Refused("no"))]
    assert [await signer.post("/reissue", request) for _ in range(2)] == [503, 403]
    signer.propose.side_effect = commit
    assert await signer.post("/reissue", request) == 200


async def test_signer_that_does_not_vote_refuses_join_requests():
    signer = Signer()
    assert "n" not in signer.ledger.state.voters
    assert (
        await signer.post(pairing.PAIR_PATH, pairing.PairRequest("new", create_csr(), sha(1)))
        == 403
    )
    assert signer.response.json()["code"] == "join_requests_refused"


def test_join_request_cannot_be_replaced_or_used_after_a_denial():
    queue = JoinQueue(lambda: 0.0)
    queue.add("denied", PendingJoin(Mock(), "key", "address", "nonce", is_denied=True))
    for call, status in (
        (lambda: queue.reserve("denied", "other"), 409),
        (lambda: queue.get("denied"), 403),
        (lambda: queue.get("unknown"), 404),
    ):
        with pytest.raises(RequestError) as raised:
            call()
        assert raised.value.status == status


@pytest.mark.parametrize("path", ["/join", "/reissue", pairing.PAIR_PATH, pairing.POLL_PATH])
async def test_anonymous_routes_accept_only_small_bodies(path):
    assert await Signer().post(path, "x" * MAX_JOIN_BYTES) == 413
