"""Proxy URLs, handshakes, and dialers that use a stand-in proxy on loopback."""

import random
import socket
from collections.abc import Iterator
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import httpx
import pytest
import trio

from ringrift.base.clock import SystemClock, ThreadRunner
from ringrift.client import tls_context
from ringrift.cluster.circuits import CircuitBreakers
from ringrift.node.data.fetch import Fetcher
from ringrift.node.data.push import Pusher
from ringrift.node.data.transfer import SourceSelector
from ringrift.node.net.credentials import send_peer_request
from ringrift.node.net.tls import TlsDialer
from ringrift.settings.profile import load_settings
from ringrift.settings.schema import SettingsError
from ringrift.wire.proxy import ProxyError, parse_proxy
from ringrift.wire.transports import AsyncTransport, Transport
from tests.support.cli import ringrift
from tests.support.node.data.blob_cluster import BlobCluster, put_blob, random_content


def exchange(url: str, host: str, response: bytes) -> tuple[bytes, bytes]:
    """Run a handshake against a fixed response. Return the bytes sent and the bytes left unread."""
    handshake, sent, received = parse_proxy(url).handshake(host, 8775), b"", None
    while True:
        try:
            request, length = handshake.send(received)
        except StopIteration:
            return sent, response
        assert len(response) >= length
        sent, received, response = sent + request, response[:length], response[length:]


@pytest.mark.parametrize(
    "url",
    [
        "u:secret@h:1",
        "ftp://u:secret@h",
        "http://u:secret",
        "http://u:secret/x@h:1",
        "http://u:secret@[::1",
        "http://u:secret@h:0",
        "http://u:secret@a b:1",
        f"socks5://u:{'secret' * 50}@h",
    ],
)
def test_invalid_url_is_rejected_without_showing_the_password(url: str) -> None:
    with pytest.raises(SettingsError, match="RINGRIFT_PEERS_PROXY") as error:
        load_settings("cpu", {"RINGRIFT_PEERS_PROXY": url})
    assert "secret" not in str(error.value)


def test_credentials_are_hidden(monkeypatch: pytest.MonkeyPatch) -> None:
    url = "socks5://u:secret%40@[::1]:1055"
    proxy = parse_proxy(url)
    assert proxy.secret_url() == url
    monkeypatch.setenv("RINGRIFT_PEERS_PROXY", url)
    for text in (str(proxy), repr(proxy), ringrift("profile", "show", "cpu", "--json").stdout):
        assert "1055" in text and "secret" not in text


def test_http_handshake_brackets_ipv6_and_stops_at_the_tunnel() -> None:
    sent, unread = exchange("http://u:p@h", "::1", b"HTTP/1.0 200 OK\r\nVia: x\r\n\r\ntunnel")
    assert sent.startswith(b"CONNECT [::1]:8775 HTTP/1.1\r\n")
    assert sent.endswith(b"Proxy-Authorization: Basic dTpw\r\n\r\n")
    assert unread == b"tunnel"


@pytest.mark.parametrize(
    ("host", "encoded"),
    [("127.0.0.1", b"\1\x7f\0\0\1"), ("::1", b"\4" + bytes(15) + b"\1"), ("gpu", b"\3\3gpu")],
)
def test_socks_handshake_supports_every_address_type(host: str, encoded: bytes) -> None:
    sent, unread = exchange("socks5://u:p@h", host, b"\5\2\1\0\5\0\0" + encoded + b"\0\0tunnel")
    assert sent == b"\5\2\0\2\1\1u\1p\5\1\0" + encoded + b"\x22\x47"
    assert unread == b"tunnel"


@pytest.mark.parametrize(
    ("scheme", "response"),
    [
        ("http", b"HTTP/1.1 407"),
        ("http", b"HTTP/1.1 502"),
        ("http", b"SSH-2.0-OpenSSH"),
        pytest.param("http", b"HTTP/1.1 200" + b"x" * 10_000, id="endless"),
        ("socks5", b"HTTP"),
        ("socks5", b"\5\xff"),
        ("socks5", b"\5\2\1\1"),
        ("socks5", b"\5\0\5\5\0\1"),
    ],
)
def test_refusals_raise_proxy_error(scheme: str, response: bytes) -> None:
    with pytest.raises(ProxyError):
        exchange(f"{scheme}://u:p@h", "gpu", response)


@pytest.fixture
def silent_proxy() -> Iterator[str]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield f"127.0.0.1:{listener.getsockname()[1]}"


def test_silent_proxy_times_out(silent_proxy: str) -> None:
    transport = Transport(tls_context(), parse_proxy(f"socks5://{silent_proxy}"))
    with httpx.Client(transport=transport, timeout=0.05) as http, pytest.raises(httpx.ProxyError):
        http.get(f"https://{silent_proxy}")


@pytest.mark.extended
@pytest.mark.asyncio
async def test_silent_proxy_times_out_under_asyncio(silent_proxy: str) -> None:
    transport = AsyncTransport(tls_context(), parse_proxy(f"socks5://{silent_proxy}"))
    async with httpx.AsyncClient(transport=transport, timeout=0.5) as http:
        with pytest.raises(httpx.ProxyError):
            await http.get(f"https://{silent_proxy}")


@pytest.mark.extended
async def test_dialers_use_the_proxy(tmp_path: Path, nursery: trio.Nursery) -> None:
    cluster = BlobCluster(tmp_path)
    voter, worker = cluster.add_node("voter"), cluster.add_node("worker")
    address, requests = (voter.address.host, voter.address.port), []

    async def forward(source: trio.SocketStream, sink: trio.SocketStream) -> None:
        with suppress(trio.BrokenResourceError):
            async for data in source:
                await sink.send_all(data)

    async def serve(client: trio.SocketStream) -> None:
        requests.append(await client.receive_some())
        await client.send_all(b"HTTP/1.1 200 OK\r\n\r\n")
        async with await trio.open_tcp_stream(*address) as server, trio.open_nursery() as tasks:
            tasks.start_soon(forward, server, client)
            await forward(client, server)
            tasks.cancel_scope.cancel()

    (listener,) = await nursery.start(partial(trio.serve_tcp, serve, 0, host="127.0.0.1"))
    proxy = parse_proxy(f"http://127.0.0.1:{listener.socket.getsockname()[1]}")
    clock, threads, context = SystemClock(), ThreadRunner(1), lambda: worker.contexts.https
    pusher = Pusher(worker.store, lambda: [("voter", address)], context, clock, threads, proxy)
    fetcher = Fetcher(
        worker.store,
        SourceSelector("worker", CircuitBreakers()),
        lambda: cluster.ledger.state,
        context,
        cluster.is_member,
        clock,
        threads,
        random.Random(0),
        proxy,
    )
    holder = SimpleNamespace(contexts=worker.contexts, is_trusted=cluster.is_member)
    with closing(cluster):
        async with cluster.open():
            assert (
                await TlsDialer(lambda: worker.contexts, cluster.is_member, proxy).identify(address)
                == "voter"
            )
            assert await pusher.try_push(put_blob(worker.store, random_content(1, 100)))
            path = await fetcher.fetch(cluster.register_shard(voter, b"games"))
            assert await send_peer_request(
                holder, "voter", address, "GET", f"/blobs/{path.name}", b"", proxy
            )
    assert len(requests) == 4
