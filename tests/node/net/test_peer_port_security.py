"""Unauthorized and malformed requests to the peer port are rejected without changing state."""

import datetime as dt
import hashlib
import random
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import httpx
import msgspec
import pytest
import structlog
import trio
from hypercorn.config import Config
from structlog.testing import LogCapture

from ringrift.client import Remote
from ringrift.cluster.state import commands as c
from ringrift.node.net.link import MAX_FRAME_BYTES, encode_frame
from ringrift.wire import certificates as pki
from ringrift.wire import peer as p
from ringrift.wire.actions import CreateToken, SetConfigMode, SetNodeMode
from ringrift.wire.join import JoinRequest, RenewRequest
from ringrift.wire.raft import Append, RequestVote, TimeoutNow
from tests.support.node.net.authority import NOW, Certificates
from tests.support.node.net.peer_server import MAX_BODY, ClientIdentity, PeerServer, run_peer_server
from tests.support.replacing import ConstantPatcher

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("newest_format")]

PAUSE = msgspec.json.encode(SetConfigMode(config="hex8_2p", mode="paused"))
READ_PATHS = ("/status", "/health", "/models", "/events", "/events/recent", "/metrics")


@pytest.fixture(autouse=True)
def short_keep_alive(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the keep-alive timeout so that idle connections close quickly."""
    monkeypatch.setattr(Config, "keep_alive_timeout", 0.5)


@pytest.fixture
def log() -> object:
    """Capture log output, and fail if it contains errors or tracebacks."""
    capture = LogCapture()
    before = structlog.get_config()
    structlog.configure(processors=[capture], wrapper_class=structlog.stdlib.BoundLogger)
    yield capture
    structlog.configure(**before)
    assert [line for line in capture.entries if line["log_level"] in ("error", "critical")] == []
    assert "Traceback" not in repr(capture.entries)


@asynccontextmanager
async def run_unchanged_server(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> AsyncIterator[PeerServer]:
    """Run a peer server, and assert on exit that its state has not changed."""
    async with run_peer_server(tmp_path) as node:
        members = {
            name: await node.admit(name, role)  # type: ignore[arg-type]
            for name, role in {"op": "operator", "viewer": "viewer", "gpu": "node"}.items()
        }
        await node.propose(c.SetConfigMode(config="hex8_2p", mode="active", by=node.voter.node_id))
        node.members = members
        index, digest = node.voter.applied_index, node.voter.state.digest()
        yield node
        await node.wait_until_idle()
        assert (node.voter.applied_index, node.voter.state.digest()) == (index, digest)
    output = capsys.readouterr()
    assert "Traceback" not in output.out + output.err


def read_error(response: httpx.Response) -> str:
    output = response.json()["error"]
    assert "\n" not in output and len(output) < 500
    return output


async def test_anonymous_client_can_only_join(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], log: LogCapture
) -> None:
    async with run_unchanged_server(tmp_path, capsys) as node, node.client(None) as http:
        for path in (
            *READ_PATHS,
            "/nowhere",
            "/blobs/" + "0" * 64,
            "/snapshot",
            "/join/",
            "//join",
        ):
            response = await http.get(path)
            assert (response.status_code, path) == (401, path)
            assert "ringrift join" in read_error(response)
        for path in ("/actions", "/renew", "/status"):
            assert (await http.post(path, content=PAUSE)).status_code == 401
        assert (await http.put("/blobs/" + "0" * 64, content=b"x")).status_code == 401
        assert (await http.get("/join")).status_code == 405
        assert (await http.post("/join", content=PAUSE)).status_code == 400
        stream = await node.stream(None, pki.ALPN_PEER)
        with pytest.raises((trio.BrokenResourceError, AssertionError)):
            assert await stream.receive_some(1) != b""
        await trio.aclose_forcefully(stream)


async def test_foreign_or_expired_certificate_fails_handshake(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], log: LogCapture
) -> None:
    async with run_unchanged_server(tmp_path, capsys) as node:
        foreign = Certificates().contexts("op").https
        foreign.verify_mode = ssl.CERT_NONE
        # The key is correct, but the certificate expired ten days ago.
        gpu: ClientIdentity = node.members["gpu"]
        assert node.credentials.signer is not None
        old = pki.issue_certificate(
            node.credentials.signer, "gpu", gpu.key.public_key(), NOW - dt.timedelta(days=40)
        )
        chain = pki.encode_certificates(old, node.credentials.signer.certificate)
        expired = ClientIdentity("gpu", gpu.key, chain, gpu.root).context()
        for context in (foreign, expired):
            async with httpx.AsyncClient(verify=context, base_url=node.url) as http:
                for path in ("/status", "/join"):
                    with pytest.raises(httpx.TransportError):
                        await http.get(path)
        await node.wait_until_idle()
        assert node.port_reporter.metrics["shown_out"] == 4


async def test_unknown_member_or_wrong_key_is_rejected(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], log: LogCapture
) -> None:
    async with run_unchanged_server(tmp_path, capsys) as node:
        for identity, fragment in (
            (node.issue_identity("new"), "not a member"),
            (node.issue_identity("op"), "does not match"),
        ):
            async with node.client(identity) as http:
                for response in (
                    await http.get("/status"),
                    await http.post("/actions", content=PAUSE),
                ):
                    assert response.status_code == 403
                    assert fragment in read_error(response)
            stream = await node.stream(identity, pki.ALPN_PEER)
            with pytest.raises((trio.BrokenResourceError, AssertionError)):
                assert await stream.receive_some(1) != b""
            await trio.aclose_forcefully(stream)


async def test_actions_require_operator_role_and_are_audited(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], log: LogCapture
) -> None:
    async with run_unchanged_server(tmp_path, capsys) as node:
        for name in ("viewer", "gpu"):
            async with node.client(node.members[name]) as http:
                for path in ("/models", "/metrics", "/events/recent"):
                    assert (await http.get(path)).status_code == 200
                for body in (PAUSE, b"", b"x" * 100, b"{}"):
                    response = await http.post("/actions", content=body)
                    assert response.status_code == 403
                    assert "operator role" in read_error(response)
                assert (await http.delete("/actions")).status_code == 403
                put = await http.put("/blobs/" + "0" * 64, content=b"wrong")
                assert put.status_code == (422 if name == "gpu" else 403)
                assert (await http.get("/snapshot")).status_code == 404
    async with run_peer_server(tmp_path / "other") as node:
        op = await node.admit("op", "operator")
        await node.propose(c.SetConfigMode(config="hex8_2p", mode="active", by=node.voter.node_id))
        async with node.client(op) as http:
            response = await http.post("/actions", content=PAUSE)
            assert response.status_code == 200
            token = msgspec.json.encode(CreateToken(role="viewer", lifetime_s=60))
            assert (await http.post("/actions", content=token)).json()["token"] == "rr1.word"
            missing = msgspec.json.encode(SetNodeMode(node="nobody", mode="active"))
            assert (await http.post("/actions", content=missing)).status_code == 404
        assert node.voter.state.configs.rows["hex8_2p"].mode == "paused"
        (_, first), (_, second) = node.voter.state.audit.after(response.json()["index"] - 1)
        assert (first.actor, second.actor) == ("op", "op")


async def test_invalid_headers_and_bodies_are_rejected(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], log: LogCapture
) -> None:
    async with run_unchanged_server(tmp_path, capsys) as node:
        async with node.client(node.members["op"]) as http:
            for origin in ("https://evil.example", "http://localhost", "null", node.url):
                response = await http.post("/actions", content=PAUSE, headers={"origin": origin})
                assert response.status_code == 403
                assert "origin" in read_error(response)
            for host, status in (
                ("any.name:1", 200),
                ("10.1.2.3", 200),
                ("a:b:c", 400),
                ("/", 400),
            ):
                response = await http.get("/models", headers={"host": host})
                assert (response.status_code, host) == (status, host)
            response = await http.post("/actions", content=b"x" * (MAX_BODY + 1))
            assert response.status_code == 413

            stream = await node.stream(node.members["op"], pki.ALPN_HTTP)
            await stream.send_all(
                b"POST /actions HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n"
            )
            with suppress(trio.BrokenResourceError):  # The server may disconnect mid-write.
                for _ in range(MAX_BODY // 64 + 1):
                    await stream.send_all(b"40\r\n" + b"x" * 64 + b"\r\n")
                assert await stream.receive_some(12) == b"HTTP/1.1 413"
            await trio.aclose_forcefully(stream)
            for body in (b"", b"[" * 5_000, b'{"action":"restart_node"}', b"\xff" * 50):
                response = await http.post("/actions", content=body)
                assert response.status_code == 400
                assert "Invalid action" in read_error(response)
                assert (await http.post("/renew", content=body)).status_code == 400
            assert (await http.get("/events/recent?limit=x")).status_code == 400
        async with node.client(None) as http:
            response = await http.post("/join", content=b"{}", headers={"origin": "null"})
            assert response.status_code == 403


async def test_incomplete_body_times_out(
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    log: LogCapture,
    bounds: ConstantPatcher,
) -> None:
    bounds("ringrift.wire.http.requests", BODY_TIMEOUT_S=0.3)
    async with run_unchanged_server(tmp_path, capsys) as node:
        for caller, path in ((None, "/join"), (node.members["op"], "/actions")):
            stream = await node.stream(caller, pki.ALPN_HTTP)
            await stream.send_all(
                f"POST {path} HTTP/1.1\r\nHost: x\r\nContent-Length: 50\r\n\r\n{{".encode()
            )
            assert (await stream.receive_some(12)) == b"HTTP/1.1 408"
            await trio.aclose_forcefully(stream)


async def test_malformed_http_closes_only_its_connection(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], log: LogCapture
) -> None:
    rng = random.Random(7)
    good = b"GET /models HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\nabc"
    upgrades = (
        (
            b"GET /models HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
            b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n\xff"
        ),
        (
            b"GET / HTTP/1.1\r\nHost: x\r\nUpgrade: h2c\r\nHTTP2-Settings: AAMAAABkAARAAAAAA\r\n"
            b"Connection: Upgrade, HTTP2-Settings\r\n\r\n"
        ),
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes(40),
        b"GET /models HTTP/1.1\r\n\r\n",
        b"GET /models HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n",
        b"A" * 100_000,
    )

    def mutate_request() -> bytes:
        data = bytearray(good)
        for _ in range(rng.randint(1, 6)):
            data[rng.randrange(len(data))] = rng.randrange(256)
        return bytes(data)

    async with run_unchanged_server(tmp_path, capsys) as node:
        for caller in (None, node.members["viewer"]):
            for garbage in (*upgrades, *(mutate_request() for _ in range(150))):
                stream = await node.stream(caller, pki.ALPN_HTTP)
                try:
                    await stream.send_all(garbage)
                    with trio.move_on_after(0.02):
                        await stream.receive_some(100)
                except trio.BrokenResourceError:
                    pass
                await trio.aclose_forcefully(stream)
        async with node.client(node.members["viewer"]) as http:
            assert (await http.get("/models")).status_code == 200


async def test_token_admits_one_key_until_it_expires(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], log: LogCapture
) -> None:
    def encode_join(secret: bytes, key: pki.PrivateKey, name: str = "gpu-9") -> bytes:
        request = pki.create_csr(key, name).decode()
        return msgspec.json.encode(JoinRequest(secret.hex(), request, name))

    async with run_peer_server(tmp_path) as node, node.client(None) as http:
        key, other = pki.generate_key(), pki.generate_key()
        secret, late = await node.token(), await node.token()
        digest = hashlib.sha256(late).hexdigest()
        await node.propose(c.ExpireToken(token=digest, by="token-expiry"))
        expired = await http.post("/join", content=encode_join(late, key))
        assert expired.status_code == 403
        first = await http.post("/join", content=encode_join(secret, key))
        assert first.status_code == 200
        state = node.voter.state.digest(), len(node.voter.state.members.rows)
        # A replay returns a certificate for the same key, which is useless without that key.
        again = await http.post("/join", content=encode_join(secret, key))
        assert again.json()["node"] == first.json()["node"]
        reused = await http.post("/join", content=encode_join(secret, other))
        assert (reused.status_code, "already been used" in read_error(reused)) == (403, True)
        renamed = await http.post("/join", content=encode_join(secret, key, "gpu-8"))
        assert renamed.json()["node"] == first.json()["node"]
        stolen = await http.post("/join", content=encode_join(secret, other, "gpu-8"))
        assert stolen.status_code == 403
        assert len(node.voter.state.members.rows) == state[1]
        assert secret.hex() not in repr(log.entries)


def sample_frames() -> list[bytes]:
    """Return a mix of frames that a non-voter may and may not send."""
    expire = c.encode_command(c.ExpireClaim(item=1, claim=1))
    forged = c.encode_command(c.RevokeMember(member="op", by="op"))
    messages: list[p.PeerMessage] = [
        p.KeepAlive(),
        p.Subscribe(0),
        p.LogAck(3),
        p.Barrier(1),
        p.Renew(2, ((1, 2), (3, 4))),
        p.Propose(3, 0, 0, expire),
        p.Propose(4, 0, 0, forged),
        p.RequestFailed(5, "not_leader", "gpu"),
        p.Consensus(TimeoutNow(1)),
        p.Consensus(RequestVote(99, 99, 99, False, True)),
        p.Consensus(Append(1, 0, 0, 0, 1)),
        p.Consensus(Append(99, 0, 0, 99, 1)),
    ]
    return [encode_frame(bytes.fromhex("ab" * 16), message) for message in messages]


async def test_malformed_frames_close_only_their_link(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], log: LogCapture
) -> None:
    """Open 400 links as a member, each with corrupt, truncated or oversized frames."""
    rng = random.Random(11)
    cluster, whole = bytes.fromhex("ab" * 16), sample_frames()

    def corrupt_frames() -> bytes:
        frames = rng.choices(whole, k=rng.randint(1, 4))
        match rng.randrange(6):
            case 0:
                frames.append((MAX_FRAME_BYTES + 1).to_bytes(4, "big") + cluster)
            case 1:
                frames.append((2**32 - 1).to_bytes(4, "big") + cluster)
            case 2:
                frames.append(encode_frame(bytes(16), p.KeepAlive()))
            case 3:
                frames[-1] = frames[-1][: rng.randrange(len(frames[-1]))]
            case _:
                data = bytearray(frames[-1])
                for _ in range(rng.randint(1, 5)):
                    data[rng.randrange(len(data))] ^= 1 << rng.randrange(8)
                frames[-1] = bytes(data)
        return b"".join(frames)

    async with run_unchanged_server(tmp_path, capsys) as node:
        gpu: ClientIdentity = node.members["gpu"]
        context = gpu.context(pki.ALPN_PEER)

        async def send_invalid_frames(count: int) -> None:
            for number in range(count):
                plain = await trio.open_tcp_stream("127.0.0.1", node.port)
                stream = trio.SSLStream(plain, context)
                # Some links omit the hello, and some use another member's ID.
                hello = encode_frame(
                    cluster, p.Hello("gpu" if number % 8 else "op", number + 1, "0", 1)
                )
                try:
                    await stream.do_handshake()
                    await stream.send_all((hello if number % 5 else b"") + corrupt_frames())
                    with trio.move_on_after(0.01):
                        await stream.receive_some(4096)
                except trio.BrokenResourceError:
                    pass
                await trio.aclose_forcefully(stream)

        term = node.voter.term
        async with trio.open_nursery() as nursery:
            for _ in range(8):
                nursery.start_soon(send_invalid_frames, 50)
        await node.wait_until_idle()
        assert node.voter.term == term
        assert node.voter.leader_id == node.voter.node_id
        stream = node.peers.router.log_stream
        assert stream is not None and stream.observers == {}
        assert node.peers.router.ignored_raft_messages > 0


async def test_revocation_closes_all_member_connections(tmp_path: Path, log: LogCapture) -> None:
    cluster = bytes.fromhex("ab" * 16)
    async with run_peer_server(tmp_path) as node:
        viewer, gpu = await node.admit("viewer", "viewer"), await node.admit("gpu", "node")
        data = random.Random(1).randbytes(30_000_000)
        sha256 = hashlib.sha256(data).hexdigest()
        path = node.paths.blobs / sha256[:2] / sha256
        path.parent.mkdir(parents=True)
        path.write_bytes(data)

        peer = await node.stream(gpu, pki.ALPN_PEER)
        await peer.send_all(
            encode_frame(cluster, p.Hello("gpu", 1, "0", 1)) + encode_frame(cluster, p.Subscribe(0))
        )
        while "gpu" not in node.peers.connected_peers():
            await trio.sleep(0.01)
        blob, events = [await node.stream(gpu, pki.ALPN_HTTP) for _ in range(2)]
        await blob.send_all(f"GET /blobs/{sha256} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
        await events.send_all(b"GET /events HTTP/1.1\r\nHost: x\r\n\r\n")
        seen = await node.stream(viewer, pki.ALPN_HTTP)
        await seen.send_all(b"GET /events HTTP/1.1\r\nHost: x\r\n\r\n")
        for stream in (blob, events, seen):
            assert await stream.receive_some(12) == b"HTTP/1.1 200"

        async def read_until_closed(stream: trio.SSLStream[trio.SocketStream], read: bool) -> None:
            try:
                while await stream.receive_some(65536 if read else 1):
                    pass
            except trio.BrokenResourceError:
                pass

        me = node.voter.node_id
        for member in ("gpu", "viewer"):
            await node.propose(c.RevokeMember(member=member, by=me))
        began = trio.current_time()
        with trio.fail_after(180):
            async with trio.open_nursery() as nursery:
                for stream in (peer, events, seen):
                    nursery.start_soon(read_until_closed, stream, True)
            took = trio.current_time() - began
            for identity in (gpu, viewer):
                async with node.client(identity) as http:
                    for path in ("/status", "/events", f"/blobs/{sha256}"):
                        response = await http.get(path)
                        assert (response.status_code, "revoked" in response.text) == (403, True)
                    request = pki.create_csr(identity.key, identity.id).decode()
                    renewal = msgspec.json.encode(RenewRequest(request))
                    assert (await http.post("/renew", content=renewal)).status_code == 403
        print(f"cut off after {took:.2f} s")
        # The stalled download must be closed too.
        await node.wait_until_idle()
        for stream in (peer, blob, events, seen):
            await trio.aclose_forcefully(stream)


async def test_demoted_operator_cannot_submit_actions(tmp_path: Path, log: LogCapture) -> None:
    async with run_peer_server(tmp_path) as node:
        op = await node.admit("op", "operator")
        await node.admit("op2", "operator")
        await node.propose(c.SetConfigMode(config="hex8_2p", mode="active", by=node.voter.node_id))
        async with node.client(op) as http:
            assert (await http.post("/actions", content=PAUSE)).status_code == 200
            await node.propose(c.ChangeRole(member="op", role="viewer", by=node.voter.node_id))
            index = node.voter.applied_index
            assert (await http.post("/actions", content=PAUSE)).status_code == 403
            assert node.voter.applied_index == index


async def test_concurrent_requests_are_limited_per_member(
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    log: LogCapture,
    bounds: ConstantPatcher,
) -> None:
    bounds("ringrift.node.net.access", MAX_REQUESTS_PER_MEMBER=3)
    async with run_unchanged_server(tmp_path, capsys) as node:
        viewer, op = node.members["viewer"], node.members["op"]
        streams = [await node.stream(viewer, pki.ALPN_HTTP) for _ in range(3)]
        for stream in streams:
            await stream.send_all(b"GET /events HTTP/1.1\r\nHost: x\r\n\r\n")
            assert (await stream.receive_some(12)) == b"HTTP/1.1 200"
        async with node.client(viewer) as http, node.client(op) as other:
            assert (await http.get("/models")).status_code == 429
            assert (await other.get("/models")).status_code == 200
            await trio.aclose_forcefully(streams[0])
            while (await http.get("/models")).status_code != 200:
                await trio.sleep(0.02)
        for stream in streams[1:]:
            await trio.aclose_forcefully(stream)


async def test_operator_certificate_cannot_authenticate_a_server(tmp_path: Path) -> None:
    certificates = Certificates()
    key = pki.generate_key()
    person = pki.issue_certificate(
        certificates.signer, "op", key.public_key(), NOW, server_auth=False
    )
    chain, root = (
        pki.encode_certificates(person, certificates.signer.certificate),
        certificates.root.certificate,
    )
    server = pki.create_tls_context(server=True, root=root, chain=chain, key=pki.encode_key(key))
    client = certificates.contexts("gpu").https

    async def handshake(stream: trio.SSLStream[trio.SocketStream]) -> None:
        with suppress(trio.BrokenResourceError):
            await stream.do_handshake()
            await stream.receive_some(1)
        await trio.aclose_forcefully(stream)

    with trio.fail_after(180):
        async with trio.open_nursery() as nursery:
            listeners = await trio.open_ssl_over_tcp_listeners(0, server, host="127.0.0.1")
            nursery.start_soon(trio.serve_listeners, handshake, listeners)
            port = listeners[0].transport_listener.socket.getsockname()[1]  # type: ignore[attr-defined]
            async with httpx.AsyncClient(verify=client) as http:
                with pytest.raises(httpx.ConnectError) as caught:
                    await http.get(f"https://127.0.0.1:{port}/")
            assert "purpose" in str(Remote("https://x", tmp_path).explain_tls_error(caught.value))
            nursery.cancel_scope.cancel()
