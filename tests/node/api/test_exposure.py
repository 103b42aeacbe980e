"""`http.listen` exposes only the monitoring routes. 127.0.0.2 stands in for a LAN address."""

import socket
import tempfile
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path

import httpx
import pytest
import trio
from starlette.requests import Request
from starlette.responses import Response

from ringrift.base.listen import list_listen_addresses
from ringrift.node.api.exposure import ReadOnlyApp, is_allowed_host
from ringrift.node.net import local_peer
from ringrift.node.net.access import Access, ApiRoute
from ringrift.node.net.owner_only import is_stranger
from ringrift.node.net.server import bind
from ringrift.settings.profile import load_settings
from ringrift.settings.schema import HttpSettings, SettingsError
from ringrift.wire.http import server
from tests.support.node.api.exposure import EXPOSED_PATHS
from tests.support.node.process import NodeProcess
from tools.docgen.http_api import read_routes

EXPOSED = "127.0.0.2"


def has_second_loopback_address() -> bool:
    with suppress(OSError), socket.create_server((EXPOSED, 0)):
        return True
    return False


needs_second_address = pytest.mark.skipif(
    not has_second_loopback_address(), reason=f"{EXPOSED} is not a loopback address here"
)


async def respond(request: Request) -> Response:
    return Response("ok")


ROUTES = [
    ApiRoute("GET", "/status", respond, Access.EXPOSED),
    ApiRoute("GET", "/settings", respond, Access.LOOPBACK),
]


@asynccontextmanager
async def serve_both_addresses(routes: list[ApiRoute]) -> AsyncIterator[int]:
    app = ReadOnlyApp(routes, HttpSettings(allowed_hosts=("GPU-1.example.com",)))
    with bind("127.0.0.1", 0) as local, trio.fail_after(60):
        port = local.getsockname()[1]
        with bind(EXPOSED, port) as exposed:
            async with trio.open_nursery() as nursery:
                for listener in (local, exposed):
                    await nursery.start(server.serve, app, listener, 3_600.0)
                yield port
                nursery.cancel_scope.cancel()


@needs_second_address
async def test_exposed_address_checks_path_host_and_origin() -> None:
    async with serve_both_addresses(ROUTES) as port, httpx.AsyncClient(trust_env=False) as client:

        async def get(address: str, path: str, **headers: str) -> int:
            return (await client.get(f"http://{address}:{port}{path}", headers=headers)).status_code

        assert await get("127.0.0.1", "/settings") == 200
        assert await get("127.0.0.1", "/status", host="gpu-1") == 403
        assert await get(EXPOSED, "/status") == 200
        assert await get(EXPOSED, "/status", host="gpu-1.example.com:8770") == 200
        assert await get(EXPOSED, "/status", host="other.example.com") == 403
        assert await get(EXPOSED, "/status", origin="http://localhost") == 403
        assert await get(EXPOSED, "/settings") == 404
        assert await get(EXPOSED, "/settings", host="localhost") == 404


@pytest.mark.parametrize(
    ("address", "status"),
    [("::1", 200), ("::ffff:127.0.0.1", 200), ("::ffff:127.0.0.2", 404), ("fd00::2", 404)],
)
async def test_dual_stack_socket_keeps_the_full_api_on_localhost(
    address: str, status: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(local_peer, "is_own_connection", lambda *_: True)
    app = ReadOnlyApp(ROUTES, HttpSettings())

    async def accept_on_address(scope, receive, send) -> None:
        await app(scope | {"server": (address, 8770)}, receive, send)

    async with httpx.AsyncClient(transport=httpx.ASGITransport(accept_on_address)) as client:
        assert (await client.get("http://localhost/settings")).status_code == status


@pytest.mark.parametrize("host", ["localhost", "100.64.0.7:8770"])
@pytest.mark.parametrize(("listen", "exposed"), [("127.0.0.1", set()), ("::", {"/status"})])
async def test_another_account_reads_only_metrics_probes_and_what_is_exposed(
    host: str, listen: str, exposed: set[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def show_caller(request: Request) -> Response:
        return Response("stranger" if is_stranger(request) else "ok")

    monkeypatch.setattr(local_peer, "is_own_connection", lambda *_: False)
    public = {"/metrics", "/live", "/ready", "/health"}
    routes = [*ROUTES, *(ApiRoute("GET", path, show_caller, Access.EXPOSED) for path in public)]
    transport = httpx.ASGITransport(ReadOnlyApp(routes, HttpSettings(listen=listen)))
    async with httpx.AsyncClient(transport=transport, headers={"host": host}) as client:
        replies = {it.path: await client.get(f"http://127.0.0.1:8770{it.path}") for it in routes}
    assert {path for path, reply in replies.items() if reply.is_success} == public | exposed
    assert replies["/health"].text == ("ok" if exposed else "stranger")


@needs_second_address
async def test_exposed_connections_are_limited_separately(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "MAX_EXPOSED_CONNECTIONS", 2)
    started = trio.Semaphore(0)

    async def stall(request: Request) -> Response:
        started.release()
        await trio.sleep_forever()
        raise AssertionError

    async with (
        serve_both_addresses([*ROUTES, ApiRoute("GET", "/metrics", stall, Access.EXPOSED)]) as port,
        httpx.AsyncClient(trust_env=False) as client,
        AsyncExitStack() as stack,
    ):
        for _ in range(2):
            stream = await stack.enter_async_context(await trio.open_tcp_stream(EXPOSED, port))
            await stream.send_all(b"GET /metrics HTTP/1.1\r\nHost: gpu-1\r\n\r\n")
            await started.acquire()
        with pytest.raises(httpx.TransportError):
            await client.get(f"http://{EXPOSED}:{port}/status")
        assert (await client.get(f"http://127.0.0.1:{port}/status")).status_code == 200


@pytest.mark.parametrize(
    "host", ["10.0.0.5:8770", "[fd00::2]:8770", "gpu-1", "localhost:8770", "GPU-1.lan.:80"]
)
def test_host_that_cannot_be_rebound_is_allowed(host: str) -> None:
    assert is_allowed_host(host, {"gpu-1.lan"})


@pytest.mark.parametrize("host", ["", "[", "example.", "10.0.0.5.example.com", "a.gpu-1.lan"])
def test_other_hosts_are_rejected(host: str) -> None:
    assert not is_allowed_host(host, {"gpu-1.lan"})


def test_loopback_is_always_served() -> None:
    assert list_listen_addresses(HttpSettings().listen) == ["127.0.0.1"]
    assert list_listen_addresses("10.0.0.5") == ["127.0.0.1", "10.0.0.5"]
    assert list_listen_addresses("0.0.0.0") == ["0.0.0.0"]
    assert list_listen_addresses("::0") == ["::"]


@pytest.mark.parametrize(
    ("variable", "value"),
    [
        *(("LISTEN", it) for it in ("", "gpu-1", "0", "10.0.0.5:80", "224.0.0.1", "fe80::1%lo")),
        *(("ALLOWED_HOSTS", it) for it in ("*", "gpu-1.lan:8770", "http://gpu-1.lan")),
    ],
)
def test_invalid_setting_is_rejected(variable: str, value: str) -> None:
    with pytest.raises(SettingsError, match=f"RINGRIFT_HTTP_{variable}"):
        load_settings("laptop", {f"RINGRIFT_HTTP_{variable}": value})


@pytest.mark.extended
@needs_second_address
def test_node_exposes_only_monitoring_routes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RINGRIFT_HTTP_LISTEN", EXPOSED)
    monkeypatch.setenv("RINGRIFT_WORKER_KINDS", "")
    with tempfile.TemporaryDirectory(prefix="rr-") as directory:
        node = NodeProcess(Path(directory))
        port = 8770 + node.offset
        with (
            socket.create_server((EXPOSED, port)) as squatter,
            socket.create_server(("127.0.0.1", 8790 + node.offset)),
            node.client,
            node.running("ringrift.node.lifecycle.sentinel"),
            httpx.Client(trust_env=False) as client,
        ):
            # Monitoring ports that are in use do not keep the node down.
            in_use = f"port {port} of {EXPOSED}: already in use"
            node.until(lambda s: s.leader_id and any(in_use in loop.reason for loop in s.loops))
            squatter.close()
            node.until(lambda s: not any(in_use in loop.reason for loop in s.loops))
            node.until(lambda status: status.readiness == "ready" and bool(status.healthy))
            served = set()
            for title in read_routes():
                method, path, *_ = title.split()
                with client.stream(method, f"http://{EXPOSED}:{port}{path}") as response:
                    if response.status_code not in (403, 404, 405):
                        served.add(f"{method} {path} {response.status_code}")
            assert served == {f"GET {path} 200" for path in EXPOSED_PATHS}
            assert client.get(f"http://127.0.0.1:{port}/settings").status_code == 200
        assert "without authentication" in (Path(directory) / "stderr").read_text()
