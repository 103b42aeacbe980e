"""Peer links and HTTPS over real TLS connections on loopback."""

import datetime as dt
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import httpx
import pytest
import trio
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import PlainTextResponse, StreamingResponse
from starlette.routing import Route

from ringrift.base.clock import SystemClock
from ringrift.node.net.link import Link, LinkError
from ringrift.node.net.mesh import ConnectionPolicy, Mesh
from ringrift.node.net.tls import PeerPort, TlsDialer
from ringrift.wire import peer as p
from ringrift.wire.certificates import Subject, encode_certificates
from ringrift.wire.raft import TimeoutNow
from tests.support.node.net.authority import NOW, Certificates


async def _hello(_: Request) -> PlainTextResponse:
    return PlainTextResponse("hello")


async def _stream_then_stay_silent(_: Request) -> StreamingResponse:
    async def parts() -> AsyncIterator[str]:
        yield "hello"
        await trio.sleep_forever()

    return StreamingResponse(parts())


class TlsNode:
    """A node with a mesh and a peer port that records received messages."""

    def __init__(self, name: str, certificates: Certificates, *wanted: TlsNode) -> None:
        self.name = name
        self.received: list[tuple[str, p.PeerMessage]] = []
        self.message_arrived = trio.Event()
        self.listener = socket.create_server(("127.0.0.1", 0))
        contexts = certificates.contexts(name)
        self.dial = TlsDialer(lambda: contexts, self.is_trusted)
        self.certificates = certificates
        targets = {node.name: [node.address] for node in wanted}
        self.mesh = Mesh(
            p.Hello(name, 1, "0", 1),
            bytes(16),
            SystemClock(),
            ConnectionPolicy(self.dial, dial_targets=lambda: targets, check_peer=lambda peer: None),
            receive=self._receive,
            on_connected=lambda peer: None,
            on_disconnected=lambda peer: None,
        )
        self.peer_port = PeerPort(
            self.listener,
            lambda: contexts,
            SystemClock(),
            is_trusted=self.is_trusted,
            accept=self.mesh.accept,
            app=Starlette(
                routes=[Route("/hello", _hello), Route("/silent", _stream_then_stay_silent)]
            ),
        )

    @property
    def address(self) -> tuple[str, int]:
        return self.listener.getsockname()

    def is_trusted(self, subject: Subject) -> bool:
        return subject in self.certificates.known

    def _receive(self, link: Link, message: p.PeerMessage) -> None:
        self.received.append((link.peer, message))
        self.message_arrived.set()


@asynccontextmanager
async def run_nodes(*nodes: TlsNode) -> AsyncIterator[None]:
    with trio.fail_after(180):
        async with trio.open_nursery() as nursery:
            for node in nodes:
                nursery.start_soon(node.peer_port.run)
                nursery.start_soon(node.mesh.run)
            yield
            nursery.cancel_scope.cancel()
    for node in nodes:
        node.listener.close()


async def _wait_for_link(node: TlsNode, peer: str) -> None:
    while peer not in node.mesh.links:
        await trio.sleep(0.01)


async def test_tls_link_is_bidirectional() -> None:
    certificates = Certificates()
    voter = TlsNode("v", certificates)
    gpu = TlsNode("gpu-1", certificates, voter)
    async with run_nodes(voter, gpu):
        await _wait_for_link(voter, "gpu-1")
        await _wait_for_link(gpu, "v")
        voter.mesh.send("gpu-1", TimeoutNow(5))
        await gpu.message_arrived.wait()
        gpu.mesh.send("v", TimeoutNow(6))
        await voter.message_arrived.wait()
    assert gpu.received == [("v", p.Consensus(TimeoutNow(5)))]
    assert voter.received == [("gpu-1", p.Consensus(TimeoutNow(6)))]


async def test_untrusted_key_or_wrong_node_id_is_rejected() -> None:
    certificates = Certificates()
    voter = TlsNode("v", certificates)
    revoked = certificates.contexts("gpu-1")
    certificates.known = {subject for subject in certificates.known if subject.node == "v"}
    async with run_nodes(voter):
        stream = await TlsDialer(lambda: revoked, voter.is_trusted)("v", voter.address)
        # In TLS 1.3, the client sees the rejection on its first read.
        with pytest.raises((trio.BrokenResourceError, AssertionError)):
            assert await stream.receive_some(1) != b""
        await trio.aclose_forcefully(stream)
        assert voter.peer_port.rejected == 1
        with pytest.raises(LinkError, match=r"Expected x at .* found v"):
            await TlsDialer(lambda: revoked, voter.is_trusted)("x", voter.address)
        with pytest.raises(LinkError, match="current member's key"):
            await TlsDialer(lambda: revoked, lambda subject: False)("v", voter.address)


async def test_expired_or_foreign_certificate_fails_handshake() -> None:
    certificates = Certificates()
    voter = TlsNode("v", certificates)
    expired = certificates.contexts("gpu-1", NOW - dt.timedelta(days=40))
    foreign = Certificates().contexts("gpu-1")
    async with run_nodes(voter):
        with pytest.raises(LinkError, match="certificate verify failed"):
            await TlsDialer(lambda: foreign, lambda subject: True)("v", voter.address)
        stream = await TlsDialer(lambda: expired, voter.is_trusted)("v", voter.address)
        with pytest.raises((trio.BrokenResourceError, AssertionError)):
            assert await stream.receive_some(1) != b""
        await trio.aclose_forcefully(stream)
        while voter.peer_port.rejected < 2:
            await trio.sleep(0.01)


async def test_unreachable_address_raises_link_error() -> None:
    certificates = Certificates()
    voter = TlsNode("v", certificates)
    voter.listener.close()
    contexts = certificates.contexts("a")
    with socket.create_server(("127.0.0.1", 0)) as probe:
        address = probe.getsockname()
    # Malformed host names do not raise OSError, but must also become LinkError.
    for target in (address, ("gpu-3..lan", 1), ("gpu\u2011" + 64 * "x", 1)):
        with trio.fail_after(180), pytest.raises(LinkError, match="Cannot connect to v"):
            await TlsDialer(lambda: contexts, lambda subject: True)("v", target)


def _build_anonymous_context(certificates: Certificates) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.load_verify_locations(
        cadata=encode_certificates(certificates.root.certificate).decode()
    )
    return context


async def test_peer_port_also_serves_https() -> None:
    certificates = Certificates()
    voter = TlsNode("v", certificates)
    context = _build_anonymous_context(certificates)
    host, port = voter.address
    async with run_nodes(voter), httpx.AsyncClient(verify=context) as client:
        response = await client.get(f"https://{host}:{port}/hello")
        assert (response.status_code, response.text) == (200, "hello")
        # Garbage after a good handshake ends that connection only.
        stream = trio.SSLStream(await trio.open_tcp_stream(host, port), context)
        await stream.send_all(b"\x00\xff garbage \r\n\r\n" * 100)
        assert (await client.get(f"https://{host}:{port}/hello")).status_code == 200
        await trio.aclose_forcefully(stream)


async def test_client_that_leaves_a_silent_stream_frees_its_connection() -> None:
    certificates = Certificates()
    voter = TlsNode("v", certificates)
    context = _build_anonymous_context(certificates)
    host, port = voter.address
    async with run_nodes(voter), httpx.AsyncClient(verify=context) as client:
        async with client.stream("GET", f"https://{host}:{port}/silent") as response:
            assert response.status_code == 200
            assert voter.peer_port.open == 1
        with trio.fail_after(10):
            while voter.peer_port.open:
                await trio.sleep(0.01)


async def test_idle_connections_do_not_block_handshakes() -> None:
    certificates = Certificates()
    voter = TlsNode("v", certificates)
    gpu = TlsNode("gpu-1", certificates, voter)
    async with run_nodes(voter, gpu):
        idle = [await trio.open_tcp_stream(*voter.address) for _ in range(20)]
        await _wait_for_link(gpu, "v")
        for stream in idle:
            await stream.aclose()
