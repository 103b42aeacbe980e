"""HTTP routes over real sockets: validation, error responses and connection limits."""

import json
import stat
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from unittest.mock import AsyncMock

import httpx
import psutil
import pytest
import trio

from ringrift.node.api.routes import build_actions_route, build_app, build_monitoring_routes
from ringrift.node.lifecycle.sentinel import ProbeError, get
from ringrift.node.net.server import BindError, bind, bind_unix
from ringrift.node.runtime.event_bus import EventBus
from ringrift.wire.actions import ActionReply, ActionRequest, SetNodeMode
from ringrift.wire.http import server
from ringrift.wire.http.requests import RequestError
from ringrift.wire.http.server import serve
from ringrift.wire.views import EventView
from tests.support.node.api.views import FakeViewCache

EVENT = EventView(seq=7, at=1.0, name="X", config=None, node=None, index=3, text="x happened")


class ApiServer:
    """A served app, on loopback or a Unix socket."""

    def __init__(self, client: httpx.AsyncClient, port: int) -> None:
        self.client = client
        self.port = port
        self.events: EventBus[EventView] = EventBus(10)
        self.actions: list[ActionRequest] = []

    async def act(self, request: ActionRequest, member: str | None) -> ActionReply:
        assert member is None
        self.actions.append(request)
        if isinstance(request, SetNodeMode) and request.node == "nobody":
            raise RequestError(404, "node 'nobody' does not exist")
        return ActionReply(5, "done")

    async def recent(
        self, limit: int, after: int | None, search: str, names: list[str]
    ) -> tuple[EventView, ...]:
        is_named = not names or EVENT.name in names
        return (EVENT,) if limit > 1 and search in EVENT.text and is_named else ()


@asynccontextmanager
async def run_api(socket_path: Path | None = None) -> AsyncIterator[ApiServer]:
    listener = bind("127.0.0.1", 0) if socket_path is None else bind_unix(socket_path)
    port = 0 if socket_path is not None else listener.getsockname()[1]
    transport = None
    if socket_path is not None:
        transport = httpx.AsyncHTTPTransport(uds=str(socket_path))
    url = f"http://localhost:{port}" if port else "http://localhost"
    with trio.fail_after(180):
        async with httpx.AsyncClient(base_url=url, transport=transport) as client:
            api = ApiServer(client, port)
            routes = build_monitoring_routes(FakeViewCache(), api.events, api.recent)
            if socket_path is not None:
                routes.append(build_actions_route(api.act))
            app = build_app(routes, 1_000)

            async with trio.open_nursery() as nursery:
                await nursery.start(serve, app, listener, 3_600.0)
                yield api
                nursery.cancel_scope.cancel()


async def read_until(stream: trio.SocketStream, fragment: bytes) -> bytes:
    got = b""
    while fragment not in got:
        more = await stream.receive_some(4096)
        assert more, f"the connection ended after {got!r}"
        got += more
    return got


def read_error(response: httpx.Response) -> str:
    """Validate an error response and return its message."""
    body = json.loads(response.text)
    assert body.keys() == {"error"}
    assert "\n" not in body["error"]
    assert "Traceback" not in body["error"]
    return body["error"]


@pytest.mark.extended
@pytest.mark.parametrize(
    ("path", "headers", "status", "fragment"),
    [
        ("/nowhere", {}, 404, "GET /nowhere does not exist"),
        ("/status", {}, 503, "starting"),
        ("/models%0A", {}, 400, "Invalid path"),
        ("/models", {"host": "evil.example"}, 403, "Host 'evil.example'"),
        ("/models", {"host": "[::1"}, 403, "Host"),
        ("/models", {"origin": "https://evil.example"}, 403, "origin 'https://evil.example'"),
        ("/models?config=hex9_2p", {}, 400, "Unknown config 'hex9_2p'"),
        ("/events/recent?limit=0", {}, 400, "limit must be from 1 to 1000"),
        ("/events/recent?limit=many", {}, 400, "limit must be a single integer"),
        ("/events/recent?limit=1&limit=2", {}, 400, "limit must be a single integer"),
        ("/events/recent?after=-1", {}, 400, "after must be a single integer"),
    ],
)
async def test_invalid_request_returns_error_message(
    path: str, headers: dict[str, str], status: int, fragment: str
) -> None:
    async with run_api() as api:
        response = await api.client.get(path, headers=headers)
    assert response.status_code == status
    assert fragment in read_error(response)


async def test_models_route_supports_etag() -> None:
    async with run_api() as api:
        first = await api.client.get("/models")
        again = await api.client.get("/models", headers={"if-none-match": first.headers["etag"]})
        assert (first.status_code, again.status_code, again.content) == (200, 304, b"")
        other = await api.client.get("/models", headers={"if-none-match": '"another"'})
        assert other.content == first.content


async def test_loopback_port_is_read_only() -> None:
    async with run_api() as api:
        assert (await api.client.get("/models?config=hex8_2p")).status_code == 200
        assert (await api.client.get("/events/recent")).json()["events"][0]["seq"] == 7
        assert (await api.client.get("/events/recent?match=champion")).json() == {"events": []}
        assert (await api.client.get("/metrics")).status_code == 200
        acted = await api.client.post("/actions", json={})
        posted = await api.client.post("/models", json={})
    assert acted.status_code == 404
    assert "Unix socket" in read_error(acted)
    assert posted.status_code == 405
    assert "Unix socket" in read_error(posted)
    assert api.actions == []


@pytest.mark.extended
@pytest.mark.parametrize(
    ("body", "status", "fragment"),
    [
        (b'{"action": "set_node_mode", "node": "a", "mode": "asleep"}', 400, "$.mode"),
        (b'{"action": "set_node_mode", "node": "a"}', 400, "mode"),
        (b'{"action": "set_node_mode", "node": "a", "mode": "active", "x": 1}', 400, "x"),
        (b'{"action": "explode"}', 400, "explode"),
        (b'{"action": "cancel_work", "item": 0}', 400, "$.item"),
        (b"{not json", 400, "Invalid action"),
        (b"\xff\xfe", 400, "Invalid action"),
        (b"[" * 900, 400, "Invalid action"),
        (b"{" + b" " * 2_000 + b"}", 413, "1000 bytes"),
        (b'{"action": "set_node_mode", "node": "nobody", "mode": "active"}', 404, "'nobody'"),
    ],
)
async def test_invalid_action_returns_error_message(
    tmp_path: Path, body: bytes, status: int, fragment: str
) -> None:
    async with run_api(tmp_path / "s") as api:
        response = await api.client.post("/actions", content=body)
    assert response.status_code == status
    assert fragment in read_error(response)
    assert len(api.actions) == (1 if status == 404 else 0)


async def test_chunked_body_size_is_limited(tmp_path: Path) -> None:
    head = b"POST /actions HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n"
    async with (
        run_api(tmp_path / "s") as api,
        await trio.open_unix_socket(str(tmp_path / "s")) as stream,
    ):
        await stream.send_all(head)
        for _ in range(11):
            await stream.send_all(b"64\r\n" + b" " * 100 + b"\r\n")
        reply = await read_until(stream, b"}")
    assert b"413" in reply.splitlines()[0]
    assert b"1000 bytes" in reply
    assert api.actions == []


async def test_action_reply_includes_log_index(tmp_path: Path) -> None:
    async with run_api(tmp_path / "s") as api:
        action = {"action": "set_node_mode", "node": "a", "mode": "draining"}
        response = await api.client.post("/actions", json=action)
    assert response.json() == {"index": 5, "text": "done", "token": None}
    assert api.actions == [SetNodeMode(node="a", mode="draining")]
    assert stat.S_IMODE((tmp_path / "s").stat().st_mode) == 0o600


@pytest.mark.extended
async def test_event_stream_delivers_events_until_client_disconnects() -> None:
    async with run_api() as api:
        async with await trio.open_tcp_stream("127.0.0.1", api.port) as stream:
            await stream.send_all(b"GET /events HTTP/1.1\r\nHost: localhost\r\n\r\n")
            assert b"text/event-stream" in await read_until(stream, b": ringrift events")
            assert api.events.readers == 1
            api.events.publish(EVENT)
            assert b"id: 7\ndata: {" in await read_until(stream, b"x happened")
        while api.events.readers:
            await trio.sleep(0.01)


async def wait_until_closed(stream: trio.SocketStream) -> None:
    """Wait until the server closes the connection."""
    with suppress(trio.BrokenResourceError):
        while await stream.receive_some(4096):
            pass


@pytest.mark.extended
async def test_client_disconnect_releases_file_descriptor() -> None:
    async with run_api() as api:
        before = psutil.Process().num_fds()
        for sent in (b"", b"GET /mod", b"GET /models HTTP/1.1\r\nHost: localhost\r\n\r\n") * 10:
            async with await trio.open_tcp_stream("127.0.0.1", api.port) as stream:
                await stream.send_all(sent)
        while psutil.Process().num_fds() > before:
            await trio.sleep(0.01)


async def test_longest_idle_connection_is_evicted(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(server, "get_open_file_limit", lambda: 2 * server.FILE_LIMIT_DIVISOR)
    async with run_api() as api:
        idle = [await trio.open_tcp_stream("127.0.0.1", api.port) for _ in range(3)]
        await wait_until_closed(idle[0])
        assert (await api.client.get("/models")).status_code == 200
        await wait_until_closed(idle[1])
        for stream in idle:
            await stream.aclose()


async def test_active_connection_is_not_evicted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "get_open_file_limit", lambda: server.FILE_LIMIT_DIVISOR)
    async with run_api() as api, await trio.open_tcp_stream("127.0.0.1", api.port) as reader:
        await reader.send_all(b"GET /events HTTP/1.1\r\nHost: localhost\r\n\r\n")
        await read_until(reader, b"\r\n\r\n")
        async with await trio.open_tcp_stream("127.0.0.1", api.port) as late:
            await wait_until_closed(late)
        api.events.publish(EVENT)
        await read_until(reader, b"x happened")


@pytest.mark.extended
async def test_malformed_requests_do_not_stop_the_server() -> None:
    upgrade = (
        b"GET /events HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
        b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n"
    )
    hostile = [
        upgrade + b"\xff\xff\xff\xff garbage",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + b"\x00" * 64,
        b"GET / HTTP/9.9\r\n\r\n",
        b"\x00" * 300,
        b"GET /status HTTP/1.1\r\nHost: localhost\r\nContent-Length: -5\r\n\r\n",
        b"POST /actions HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n",
    ]
    async with run_api() as api:
        for packet in hostile * 5:
            stream = await trio.open_tcp_stream("127.0.0.1", api.port)
            async with stream:
                await stream.send_all(packet)
                with trio.move_on_after(0.05):
                    while await stream.receive_some(1024):
                        pass
        assert (await api.client.get("/models")).status_code == 200


async def test_sentinel_probe_returns_body_or_raises() -> None:
    async with run_api() as api:
        assert b"heuristic-2" in await get(api.port, "/models", 5.0)
        with pytest.raises(ProbeError, match="503"):
            await get(api.port, "/status", 5.0)
    with pytest.raises(ProbeError):
        await get(api.port, "/models", 5.0)


async def test_sentinel_probe_times_out() -> None:
    with bind("127.0.0.1", 0) as listener, pytest.raises(ProbeError, match=r"within 0\.1 s"):
        await get(listener.getsockname()[1], "/status", 0.1)


def test_port_in_use_error_names_the_process() -> None:
    with bind("127.0.0.1", 0) as listener:
        port = listener.getsockname()[1]
        with pytest.raises(BindError) as caught:
            bind("127.0.0.1", port)
    assert str(port) in str(caught.value)
    assert "--port-offset" in str(caught.value)
    assert "(pid " in str(caught.value)


def test_stale_unix_socket_is_replaced(tmp_path: Path) -> None:
    bind_unix(tmp_path / "s").close()
    with bind_unix(tmp_path / "s"):
        pass


async def test_recent_events_are_filtered_by_name() -> None:
    async with run_api() as api:

        async def request(names: str) -> httpx.Response:
            return await api.client.get("/events/recent", params={"names": names})

        assert (await request(f"OTHER, {EVENT.name}")).json()["events"]
        assert not (await request("OTHER")).json()["events"]
        assert (await request("A," * 61)).status_code == 400


async def test_fast_polling_is_opt_in(monkeypatch: pytest.MonkeyPatch) -> None:
    watch = AsyncMock()
    monkeypatch.setattr(FakeViewCache, "watch", watch)
    async with run_api() as api:
        for query, calls in (("", 0), ("?watch=0", 0), ("?watch=1", 1)):
            await api.client.get(f"/status{query}")
            assert watch.await_count == calls
        assert (await api.client.get("/status?watch=yes")).status_code == 400
