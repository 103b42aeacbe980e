"""The HTTP clients against a fake node on a Unix socket, and the event stream parser."""

import gc
import tempfile
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path

import httpx
import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.client import (
    AddressError,
    AsyncClient,
    Client,
    EventParser,
    InvalidResponseError,
    NotRunningError,
    RefusedError,
    node_socket_path,
)
from ringrift.client.transport import map_transport_error
from ringrift.wire.actions import SetConfigMode
from ringrift.wire.backup import BackupRequest
from tests.support import dashboard
from tests.support.fake_node import FakeNode, fake_node
from tests.support.node.net.peer_server import reserve_closed_port
from tests.support.replacing import ConstantPatcher


@pytest.fixture
def data() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="rr-") as folder:  # tmp_path may exceed 107 bytes
        yield Path(folder)


@pytest.fixture
def node(data: Path) -> Iterator[FakeNode]:
    with fake_node(node_socket_path(data)) as server:
        yield server


@pytest.fixture
def client(node: FakeNode, data: Path) -> Iterator[Client]:
    with Client(node_socket_path(data)) as opened:
        yield opened


def test_client_decodes_views(client: Client) -> None:
    assert client.status() == dashboard.STATUS
    assert client.models() == dashboard.MODELS
    assert [e.seq for e in client.recent_events(limit=2)] == [311, 312]
    assert [e.seq for e in client.recent_events(after=310)] == [311, 312]
    assert [e.seq for e in client.events()] == [310, 311, 312]


def test_local_client_ignores_ssl_cert_file(
    node: FakeNode, data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", "/nonexistent/ca.pem")
    with Client(node_socket_path(data)) as client:
        assert client.status() == dashboard.STATUS


def test_client_submits_action(client: Client, node: FakeNode) -> None:
    request = SetConfigMode(config="hex8_2p", mode="paused")
    assert client.act(request).index == 1874
    assert node.actions == [request]


def test_refused_error_has_message_status_and_code(client: Client, node: FakeNode) -> None:
    for body, code in ((b'{"error":"no"}', None), (b'{"error":"no","code":"used"}', "used")):
        node.raw["/models"] = (409, body)
        with pytest.raises(RefusedError) as caught:
            client.models()
        assert (str(caught.value), caught.value.status, caught.value.code) == ("no", 409, code)


async def test_unchanged_models_keep_the_connection_open(
    node: FakeNode, data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    accepted = []
    monkeypatch.setattr(node.RequestHandlerClass, "protocol_version", "HTTP/1.1")
    monkeypatch.setattr(node, "verify_request", lambda *request: not accepted.append(request))
    with Client(node_socket_path(data)) as client:
        async with AsyncClient(node_socket_path(data)) as async_client:
            for _ in range(4):
                assert client.models() == await async_client.models() == dashboard.MODELS
                node.raw["/models"] = (304, b"")
    assert len(accepted) == 2


@pytest.mark.parametrize(("timeout_s", "reported"), [(5, "5 s"), (300, "5 min")])
def test_timeout_error_states_the_limit_that_applied(timeout_s, reported):
    extensions = {"timeout": httpx.Timeout(1, read=timeout_s).as_dict()}
    request = httpx.Request("GET", "http://127.0.0.1/files", extensions=extensions)
    error = map_transport_error(httpx.ReadTimeout("", request=request), Path("sock"), "/files")
    assert str(error).endswith(f"within {reported}.")


async def test_async_client_reads_administrative_routes(node: FakeNode, data: Path) -> None:
    node.raw = {
        "/audit?limit=5": (200, b'{"lines":[]}'),
        "/tokens": (200, b'{"tokens":[]}'),
        "/backup": (200, b'{"state":"ok","message":"","requested":3}'),
        "/snapshot": (200, b"snapshot"),
    }
    async with AsyncClient(node_socket_path(data)) as client:
        assert await client.audit(5) == await client.tokens() == ()
        assert (await client.backup()).state == "ok"
        assert (await client.start_backup(BackupRequest())).requested == 3
        assert b"".join([chunk async for chunk in client.snapshot()]) == b"snapshot"
        with pytest.raises(InvalidResponseError, match="SentinelView"):
            await client.sentinel()


def test_error_without_message_reports_http_status(client: Client, node: FakeNode) -> None:
    node.raw["/status"] = (502, b"<html>")
    with pytest.raises(RefusedError, match="502"):
        client.status()


@pytest.mark.parametrize("body", [b"{", b'{"at": 1}', b"\xff", b"[" * 100_000, b"null"])
def test_invalid_response_error_names_the_view(client: Client, node: FakeNode, body: bytes) -> None:
    node.raw["/status"] = (200, body)
    with pytest.raises(InvalidResponseError, match="StatusView"):
        client.status()


def test_oversized_response_is_rejected(
    client: Client, node: FakeNode, bounds: ConstantPatcher
) -> None:
    bounds("ringrift.client.responses", MAX_BODY_BYTES=1 << 20)
    node.raw["/status"] = (200, b" " * (2 << 20))
    with pytest.raises(InvalidResponseError, match="longer than 1 MiB"):
        client.status()


def test_not_running_error_suggests_ringrift_up(data: Path) -> None:
    with Client(node_socket_path(data)) as client:
        with pytest.raises(NotRunningError, match="ringrift up"):
            client.status()
        with pytest.raises(NotRunningError, match="ringrift up"):
            next(client.events())
    with (
        reserve_closed_port() as port,
        Client(f"http://127.0.0.1:{port}") as client,
        pytest.raises(NotRunningError),
    ):
        client.status()
    gc.collect()


def test_overlong_socket_path_is_rejected() -> None:
    with pytest.raises(AddressError, match="107 bytes"):
        Client(Path("/tmp") / ("x" * 120) / "node.sock")


@pytest.mark.parametrize(
    "address",
    ["", "here", "127.0.0.1:8770", "ftp://127.0.0.1", "http://", "http://[::1", "http://h:x"],
)
def test_invalid_address_is_rejected(address: str) -> None:
    for kind in (Client, AsyncClient):
        with pytest.raises(AddressError, match="Invalid address"):
            kind(address)


def test_out_of_range_port_is_rejected() -> None:
    with pytest.raises(AddressError, match="Invalid address"):
        Client("http://127.0.0.1:99999")


async def test_async_client_decodes_views_and_raises_errors(node: FakeNode, data: Path) -> None:
    async with AsyncClient(node_socket_path(data)) as client:
        assert await client.status() == dashboard.STATUS
        assert await client.models() == dashboard.MODELS
        assert [e.seq for e in await client.recent_events(after=310)] == [311, 312]
        assert [e.seq async for e in client.events()] == [310, 311, 312]
        assert (await client.act(SetConfigMode(config="hex8_2p", mode="active"))).index == 1874
        node.raw["/models"] = (503, b"{}")
        with pytest.raises(RefusedError):
            await client.models()
    async with AsyncClient(data / "other.sock") as client:
        with pytest.raises(NotRunningError):
            await client.status()


@pytest.mark.extended
@given(cuts=st.lists(st.integers(0, 4000), max_size=12), crlf=st.booleans())
def test_event_parser_handles_arbitrary_chunking(cuts: list[int], crlf: bool) -> None:
    wanted = dashboard.EVENTS[:5]
    end = b"\r\n" if crlf else b"\n"
    text = b": comment" + end + end
    for event in wanted:
        text += b"id: 1" + end + b"data: " + msgspec.json.encode(event) + end + end
    borders = [0, *sorted(min(cut, len(text)) for cut in cuts), len(text)]
    parser = EventParser()
    found = [e for a, b in pairwise(borders) for e in parser.feed(text[a:b])]
    assert tuple(found) == wanted


def test_event_parser_rejects_oversized_line() -> None:
    parser = EventParser()
    with pytest.raises(InvalidResponseError, match="longer than"):
        for _ in range(100):
            parser.feed(b"data: " + b"x" * 1024)
