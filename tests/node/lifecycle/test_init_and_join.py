"""Cluster creation and token-based joining: keys, secrets and retries."""

import datetime as dt
import hashlib
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path

import httpx
import msgspec
import pytest
import trio
from trio.testing import MockClock

from ringrift.base.disk import RealDisk
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.results import Done
from ringrift.node.api.routes import build_app
from ringrift.node.health.clocks import ClockSkew
from ringrift.node.lifecycle.create import (
    build_join_request,
    complete_join,
    create_cluster,
    require_unused,
)
from ringrift.node.lifecycle.seeds import load_seeds
from ringrift.node.net import credentials as own
from ringrift.node.net.credentials import CertificateIssuer
from ringrift.node.net.joining import JoinHandler, build_join_route
from ringrift.node.raft.proposer import Proposer
from ringrift.node.raft.storage import Vote, write_vote
from ringrift.settings.directory import Identity, NodePaths, PathError
from ringrift.wire import certificates
from ringrift.wire.join import JoinReply, Place, Token
from tests.support.blocking import run_inline
from tests.support.node.raft.single_voter import open_single_voter
from tests.support.node.virtual_clock import VirtualClock

pytestmark = pytest.mark.usefixtures("newest_format")

NOW = dt.datetime.now(dt.UTC).replace(microsecond=0)
SECRET = bytes(range(32))
HASH = hashlib.sha256(SECRET).hexdigest()
AT = Place("127.0.0.1", 8775)


def fake_hex(count: int) -> str:
    return "ab" * (count // 2)


class CurrentDateClock(VirtualClock):
    """A virtual clock whose wall time matches the test certificates."""

    def wall_ms(self) -> int:
        return int(NOW.timestamp() * 1000)


class JoinServer:
    """A new cluster's first voter and its join endpoint."""

    def __init__(self, paths: NodePaths, root: bytes, propose, voter) -> None:  # type: ignore[no-untyped-def]
        self.paths, self.root = paths, root
        self.propose, self.voter = propose, voter
        credentials = own.read(paths.tls)
        assert credentials is not None
        self.credentials, self.now = credentials, NOW
        signing = CertificateIssuer(
            voter.node_id, lambda: self.credentials, lambda: self.now, ClockSkew()
        )
        handler = JoinHandler(signing, "ab" * 16, lambda: voter.state, propose, voter.read_barrier)
        self.clock = VirtualClock()
        transport = httpx.ASGITransport(
            build_app([build_join_route(handler, self.clock.now)], 1 << 20, local=False)
        )
        self.client = httpx.AsyncClient(transport=transport, base_url="https://voter")

    async def token(self, role: str = "node") -> Token:
        made = c.CreateToken(by=self.voter.node_id, token=HASH, role=role, lifetime_s=600)  # type: ignore[arg-type]
        assert isinstance((await self.propose(made)).result, Done)
        pem = self.root[: self.root.index(b"-----BEGIN PRIVATE")].decode()
        return Token("ab" * 16, (AT,), pem, SECRET)

    async def post_join(self, body: bytes) -> httpx.Response:
        return await self.client.post("/join", content=body)


@asynccontextmanager
async def run_join_server(tmp_path: Path) -> AsyncIterator[JoinServer]:
    paths = NodePaths(tmp_path / "first")
    paths.data.mkdir()
    roots: list[bytes] = []
    identity = create_cluster(paths, "first", "lan", fake_hex, NOW, roots.append)
    async with trio.open_nursery() as nursery:
        voter = await open_single_voter(
            RealDisk(paths.log), CurrentDateClock(), run_inline,
            node_id=identity.node_id, cluster_id=identity.incarnation,
        )  # fmt: skip
        await nursery.start(voter.run)
        propose = Proposer(voter, CurrentDateClock(), identity.node_id, 1).propose
        server = JoinServer(paths, roots[0], propose, voter)
        yield server
        await server.client.aclose()
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("role", ["node", "voter"])
async def test_joining_node_is_admitted_with_its_own_key(
    tmp_path: Path, autojump_clock: MockClock, role: str
) -> None:
    async with run_join_server(tmp_path) as server:
        token = await server.token(role)
        paths = NodePaths(tmp_path / "second")
        join_request = build_join_request(paths, token, "gpu")
        result = await server.post_join(msgspec.json.encode(join_request))
        assert result.status_code == 200, result.text
        reply = msgspec.json.decode(result.content, type=JoinReply)
        identity = complete_join(paths, token, reply)
        row = server.voter.state.members.rows[identity.node_id]
        saved = own.read(paths.tls)
        assert saved is not None
        assert (row.key, row.role) == (saved.subject.fingerprint, role)
        assert saved.subject.node == identity.node_id
        assert identity == Identity(identity.node_id, "ab" * 16, 0, role == "voter", "lan")
        assert (paths.log / "vote").exists() == (role == "voter")
        assert load_seeds(paths) == reply.voters
        with pytest.raises(PathError, match="already belongs"):
            require_unused(paths)
        # The same key may retry after a lost response, but another key may not reuse the token.
        again = await server.post_join(msgspec.json.encode(join_request))
        assert again.status_code == 200
        other = build_join_request(NodePaths(tmp_path / "third"), token, "gpu")
        refused = await server.post_join(msgspec.json.encode(other))
        assert refused.status_code == 403
        assert len(server.voter.state.members.rows) == 1


async def test_root_key_and_token_secret_are_never_stored(
    tmp_path: Path, autojump_clock: MockClock
) -> None:
    async with run_join_server(tmp_path) as server:
        token = await server.token()
        join_request = build_join_request(NodePaths(tmp_path / "second"), token, "gpu")
        assert (await server.post_join(msgspec.json.encode(join_request))).status_code == 200
        signing = server.paths.tls / own.SIGNER_KEY
        key = server.root[server.root.index(b"-----BEGIN PRIVATE") :]
        secrets = [key, SECRET, SECRET.hex().encode(), key.splitlines()[1]]
        for path in server.paths.data.rglob("*"):
            if path.is_file():
                found = [secret for secret in secrets if secret in path.read_bytes()]
                assert found == [], path
        kept = b"".join(server.voter.snapshot()) + b"".join(
            path.read_bytes() for path in server.paths.log.iterdir()
        )
        for path in (signing, server.paths.tls / own.KEY):
            assert path.read_bytes().splitlines()[1] not in kept


@pytest.mark.extended
@pytest.mark.parametrize(
    ("body", "status", "words"),
    [
        (b"", 400, "join request"),
        (b"[]", 400, "join request"),
        (b"\xff" * 40, 400, "join request"),
        (b'{"secret":"00","request":"x","name":"gpu"}', 400, "join request"),
        (msgspec.json.encode({"secret": "00" * 32, "request": "x", "name": "gpu"}), 400, "request"),
        (b"x" * 20_000, 413, "bytes"),
    ],
    ids=["empty", "list", "bytes", "short secret", "no request in it", "endless"],
)
async def test_malformed_join_request_is_rejected(
    tmp_path: Path, autojump_clock: MockClock, body: bytes, status: int, words: str
) -> None:
    async with run_join_server(tmp_path) as server:
        index = server.voter.applied_index
        result = await server.post_join(body)
        assert result.status_code == status
        assert words in result.text
        assert server.voter.applied_index == index


@pytest.mark.extended
async def test_wrong_secret_is_rejected_and_rate_limited(
    tmp_path: Path, autojump_clock: MockClock
) -> None:
    async with run_join_server(tmp_path) as server:
        token = msgspec.structs.replace(await server.token(), secret=bytes(32))
        join_request = msgspec.json.encode(
            build_join_request(NodePaths(tmp_path / "second"), token, "gpu")
        )
        index = server.voter.applied_index
        statuses = [(await server.post_join(join_request)).status_code for _ in range(70)]
        assert set(statuses[:60]) == {403}
        assert set(statuses[60:]) == {429}
        assert server.voter.applied_index == index
        valid = msgspec.structs.replace(token, secret=SECRET)
        request = build_join_request(NodePaths(tmp_path / "third"), valid, "gpu")
        assert (await server.post_join(msgspec.json.encode(request))).status_code == 200
        await trio.sleep(61)
        assert (await server.post_join(join_request)).status_code == 403
        assert (await server.client.get("/join")).status_code == 405


async def test_join_is_retryable_for_missing_signer_but_not_expired_token(
    tmp_path: Path, autojump_clock: MockClock
) -> None:
    async with run_join_server(tmp_path) as server:
        request = build_join_request(NodePaths(tmp_path / "second"), await server.token(), "gpu")
        expires_at_ms = server.voter.state.tokens.rows[HASH].expires_at_ms
        server.now = dt.datetime.fromtimestamp(expires_at_ms / 1000 + 1, dt.UTC)
        assert (await server.post_join(msgspec.json.encode(request))).status_code == 403
        server.credentials = replace(server.credentials, signer=None)
        response = await server.post_join(msgspec.json.encode(request))
        assert response.status_code == 503 and "operator authority" in response.text


async def test_mismatched_join_reply_is_rejected(tmp_path: Path, autojump_clock: MockClock) -> None:
    async with run_join_server(tmp_path) as server:
        token = await server.token()
        paths = NodePaths(tmp_path / "second")
        result = await server.post_join(
            msgspec.json.encode(build_join_request(paths, token, "gpu"))
        )
        reply = msgspec.json.decode(result.content, type=JoinReply)
        take = partial(complete_join, paths)
        with pytest.raises(certificates.CertificateError, match="another cluster"):
            take(msgspec.structs.replace(token, incarnation="cd" * 16), reply)
        with pytest.raises(certificates.CertificateError, match="different node"):
            take(token, msgspec.structs.replace(reply, node="gpu-2"))
        assert not paths.identity.exists()
        paths.seeds.write_bytes(b"{")
        with pytest.raises(PathError, match="damaged"):
            load_seeds(paths)


def test_interrupted_init_resumes_but_never_overwrites_used_log(
    tmp_path: Path,
) -> None:
    paths = NodePaths(tmp_path / "first")
    paths.data.mkdir()

    def full(root: bytes) -> None:
        raise OSError(28, "No space left on device")

    with pytest.raises(OSError, match="space"):
        create_cluster(paths, "first", "lan", fake_hex, NOW, full)
    assert not paths.identity.exists()
    assert not paths.tls.exists()
    first = create_cluster(paths, "first", "lan", fake_hex, NOW, lambda root: None)
    paths.identity.unlink()
    # The IDs in the existing log take precedence over newly generated IDs.
    again = create_cluster(paths, "other", "wan", lambda n: "cd" * (n // 2), NOW, lambda root: None)
    assert (again.node_id, again.incarnation) == (first.node_id, first.incarnation)
    saved = own.read(paths.tls)
    assert saved is not None
    assert saved.subject.node == first.node_id
    paths.identity.unlink()
    used_vote = Vote(
        incarnation=first.incarnation, node=first.node_id, term=2, voted_for=first.node_id, sealed=1
    )
    write_vote(RealDisk(paths.log), used_vote)
    with pytest.raises(PathError, match=r"identity\.json is missing"):
        create_cluster(paths, "first", "lan", fake_hex, NOW, lambda root: None)
