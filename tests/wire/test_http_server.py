"""The end of a connection, over real sockets on loopback."""

from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio
from starlette.responses import StreamingResponse
from structlog.testing import capture_logs

from ringrift.node.net.server import bind
from ringrift.wire.http.server import ClosingProtocol, ConnectionLimiter, serve

GET = b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"
POST = b"POST / HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n"
START = {"type": "http.response.start", "status": 200, "headers": []}
END = {"type": "http.response.body"}


@asynccontextmanager
async def connect(app, **options):
    """Yield a connection to `app`, then close it and wait until the server has done so too."""
    limiter = ConnectionLimiter(1)
    with bind("127.0.0.1", 0) as listener, trio.fail_after(10):
        port = listener.getsockname()[1]
        async with trio.open_nursery() as nursery:
            await nursery.start(partial(serve, app, listener, 60, limiter=limiter, **options))
            async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
                yield stream
            while limiter._open:
                await trio.sleep(0.005)
            nursery.cancel_scope.cancel()


async def read_until_closed(stream):
    return b"".join([part async for part in stream])


async def test_response_before_the_end_of_the_body_closes_the_connection():
    is_sent = trio.Event()

    async def handler(scope, receive, send):
        await is_sent.wait()  # The body fills hypercorn's queue.
        await send(START)
        await send(END)

    async with connect(handler) as stream:
        await stream.send_all(POST.replace(b"Content-Length: %d", b"Transfer-Encoding: chunked"))
        await stream.send_all(b"1\r\nx\r\n" * 20)
        await trio.sleep(0.1)
        is_sent.set()
        assert (await read_until_closed(stream)).startswith(b"HTTP/1.1 200")


@pytest.mark.parametrize("requests", [1, 2])
async def test_handler_that_fails_during_its_response_closes_the_connection(requests):
    async def handler(scope, receive, send):
        await send(START)
        await trio.sleep(0.05)
        raise OSError("unreadable file")

    async with connect(handler) as stream:
        await stream.send_all(GET * requests)
        assert not (await read_until_closed(stream)).endswith(b"0\r\n\r\n")


async def test_idle_stream_ends_when_its_client_disconnects():
    has_ended = trio.Event()

    async def generate():
        yield b"first"
        try:
            await trio.sleep_forever()
        finally:
            has_ended.set()

    async with connect(StreamingResponse(generate())) as stream:
        await stream.send_all(GET)
        received = b""
        while b"first" not in received:
            received += await stream.receive_some()
    assert has_ended.is_set()


async def test_response_to_a_disconnected_client_is_not_an_error():
    has_started = trio.Event()
    has_responded = trio.Event()

    async def handler(scope, receive, send):
        has_started.set()
        while (await receive())["type"] != "http.disconnect":
            pass
        await send(START)
        await send(END)
        has_responded.set()

    async with connect(handler) as stream:
        await stream.send_all(GET)
        await has_started.wait()
    assert has_responded.is_set()


async def test_connection_that_is_reset_after_its_response_is_not_kept_alive():
    async def handler(scope, receive, send):
        await send(START)
        await send(END)
        await trio.sleep(0.2)

    async with connect(handler) as stream:
        await stream.send_all(GET)
        await trio.sleep(0.1)  # Closing with an unread response resets the connection.


async def test_upload_that_ends_during_a_shutdown_is_answered():
    has_started = trio.Event()

    async def handler(scope, receive, send):
        has_started.set()
        await receive()
        await trio.sleep(0.05)
        await send(START)
        await send(END)

    async with connect(handler, until=has_started.wait, grace_s=10) as stream:
        await stream.send_all(POST % 1)
        await trio.sleep(0.1)
        await stream.send_all(b"x")
        assert (await read_until_closed(stream)).startswith(b"HTTP/1.1 200")


async def test_shutdown_closes_idle_connections_immediately():
    async with connect(None, until=partial(trio.sleep, 0.1), grace_s=60) as stream:
        assert await read_until_closed(stream) == b""


async def test_shutdown_cancels_requests_after_the_grace_period():
    has_started = trio.Event()

    async def handler(scope, receive, send):
        has_started.set()
        await trio.sleep_forever()

    async with connect(handler, until=has_started.wait, grace_s=0.05) as stream:
        await stream.send_all(GET)
        assert not (await read_until_closed(stream)).startswith(b"HTTP/1.1 200")


async def test_failure_in_the_protocol_is_logged(monkeypatch):
    async def fail(self, event):
        raise ValueError("unexpected event")

    monkeypatch.setattr(ClosingProtocol, "handle", fail)
    with capture_logs() as logs:
        async with connect(None) as stream:
            await stream.send_all(GET)
            assert await read_until_closed(stream) == b""
    assert ["unexpected event" in entry["reason"] for entry in logs] == [True]
