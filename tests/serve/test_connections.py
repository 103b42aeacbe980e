"""The limits on connections and on buffered bodies, over real sockets on loopback."""

from contextlib import asynccontextmanager
from functools import partial

import httpx
import pytest
import trio
from msgspec.structs import replace

from ringrift.node.net.server import bind
from ringrift.serve.app import build_app
from ringrift.serve.endpoints import Endpoints
from ringrift.serve.messages import Limits
from ringrift.serve.pool import WorkerPool
from ringrift.serve.tasks import Reply
from ringrift.wire.http.server import ConnectionLimiter, serve

LIMITS = Limits(2, 2, max_queue=80, time_limit_s=600)


class Server:
    """A move server with one worker, which answers once `released` is set."""

    def __init__(self, limits):
        self.started = trio.Event()
        self.released = trio.Event()
        self.pool = WorkerPool(1, limits, self.open_worker)
        self.pool.is_loaded = True
        self.endpoints = Endpoints(self.pool, tuple, limits)
        self.limiter = ConnectionLimiter(
            self.endpoints.max_connections, self.endpoints.report_dropped_connection
        )

    @asynccontextmanager
    async def open_worker(self):
        yield self

    async def run(self, task):
        self.started.set()
        await self.released.wait()
        return Reply(200, b"%d" % len(task.body))

    def interrupt_evaluation(self):
        """Ignore the interruption, so that the test decides when each request ends."""

    async def wait_for_exit(self):
        await trio.sleep_forever()

    async def send(self, path, length, body=b""):
        stream = await trio.open_tcp_stream("127.0.0.1", self.port)
        head = f"POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n"
        await stream.send_all(head.encode() + body)
        return stream


@asynccontextmanager
async def start_server(limits=LIMITS):
    server = Server(limits)
    app = build_app(server.endpoints, limits, None)
    with bind("127.0.0.1", 0) as listener, trio.fail_after(60):
        server.port = listener.getsockname()[1]
        url = f"http://127.0.0.1:{server.port}"
        async with (
            trio.open_nursery() as nursery,
            httpx.AsyncClient(base_url=url, trust_env=False, timeout=60) as client,
        ):
            nursery.start_soon(server.pool.run)
            await nursery.start(partial(serve, app, listener, 60, limiter=server.limiter))
            yield server, client
            nursery.cancel_scope.cancel()


async def wait_until(condition):
    while not condition():
        await trio.sleep(0.005)


@pytest.mark.extended
async def test_whole_queue_is_usable_and_stalled_uploads_leave_room_for_probes():
    async with start_server() as (server, client):
        queued = [await server.send("/move", 2, b"{}") for _ in range(server.pool.capacity)]
        await wait_until(lambda: server.pool.waiting == LIMITS.max_queue)
        assert (await client.post("/move", json={})).status_code == 429
        paths = ("/move", "/ai/evaluate_position") * (server.endpoints.max_connections // 2)
        stalled = [await server.send(path, 2) for path in paths]
        assert (await client.get("/live", headers={"Connection": "close"})).status_code == 200
        server.released.set()
        assert {(await stream.receive_some())[:12] for stream in queued} == {b"HTTP/1.1 200"}
        for stream in (*queued, *stalled):
            await stream.aclose()


@pytest.mark.extended
async def test_connection_that_is_dropped_at_the_limit_is_counted():
    async with start_server() as (server, client):
        count = server.endpoints.max_connections
        idle = [await trio.open_tcp_stream("127.0.0.1", server.port) for _ in range(count)]
        await wait_until(lambda: len(server.limiter._idle) == count)
        assert "dropped_connections_total 1.0" in (await client.get("/metrics")).text
        for stream in idle:
            await stream.aclose()


@pytest.mark.parametrize("first", ["/move", "/ai/evaluate_position"])
async def test_moves_wait_for_buffer_space_and_evaluations_do_not(first):
    limits = replace(LIMITS, max_buffered_bytes=4_000_000)
    body = bytes(1_400_000)
    async with start_server(limits) as (server, client):
        responses = []

        async def post(path):
            responses.append(await client.post(path, content=body))

        others = ["/move"] * 4 + ["/ai/evaluate_position"] * 2
        others.remove(first)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(post, first)
            await server.started.wait()
            for path in others:
                nursery.start_soon(post, path)
            await wait_until(lambda: responses and server.pool.waiting == 2)
            assert [response.status_code for response in responses] == [429]
            server.released.set()
    assert [response.json() for response in responses[1:]] == [len(body)] * 5
