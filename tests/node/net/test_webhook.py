"""Webhook requests on loopback, and errors that do not reveal the URL."""

import ssl
import traceback
from contextlib import suppress

import pytest
import trio

from ringrift.base.clock import SystemClock, ThreadRunner
from ringrift.node.net import webhook
from ringrift.node.net.webhook import Webhook, WebhookError
from ringrift.wire.proxy import parse_proxy
from tests.support.node.net.authority import Certificates
from tests.support.node.net.peer_server import reserve_closed_port

BODY = b'{"text": "hello"}'


async def serve(
    nursery: trio.Nursery, *responses: bytes, tls: ssl.SSLContext | None = None
) -> tuple[int, list[bytes]]:
    """Send one response for each request on a connection. Return the port and the requests."""
    requests: list[bytes] = []

    async def handle(stream: trio.abc.Stream) -> None:
        stream = trio.SSLStream(stream, tls, server_side=True) if tls else stream
        with suppress(trio.BrokenResourceError):
            for response in responses:
                request = b""
                async for chunk in stream:
                    request += chunk
                    if request.endswith(b"\r\n\r\n" if request.startswith(b"CONNECT") else BODY):
                        break
                requests.append(request)
                await stream.send_all(response)
            await trio.sleep_forever()

    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    await nursery.start(trio.serve_listeners, handle, [listener])
    return listener.socket.getsockname()[1], requests


async def post(port: int, scheme: str = "http", proxy: str = "") -> None:
    url = f"{scheme}://127.0.0.1:{port}/s3cret"
    await Webhook(url, parse_proxy(proxy), SystemClock(), ThreadRunner(1)).post(BODY)


async def expect_failure(match: str, port: int, **options: str) -> None:
    with pytest.raises(WebhookError, match=match) as caught:
        await post(port, **options)
    report = "".join(traceback.format_exception(caught.value, limit=0))
    assert "s3cret" not in report and "127.0.0.1" not in report


async def test_json_is_posted_through_the_proxy(nursery: trio.Nursery) -> None:
    port, requests = await serve(nursery, b"HTTP/1.1 200 OK\r\n\r\n", b"HTTP/1.1 204 OK\r\n\r\n")
    with reserve_closed_port() as target:
        await post(target, proxy=f"http://127.0.0.1:{port}")
    assert requests[0].startswith(b"CONNECT 127.0.0.1:%d " % target)
    assert requests[1].startswith(b"POST /s3cret ") and b"application/json" in requests[1]


@pytest.mark.extended
@pytest.mark.parametrize(
    ("response", "error"),
    [
        (b"HTTP/1.1 404 Not Found\r\nContent-Length: 6\r\n\r\ns3cret", "404"),
        (b"HTTP/1.1 302 Found\r\nLocation: /s3cret\r\nContent-Length: 0\r\n\r\n", "302"),
        (b"POST /s3cret\r\n\r\n", "RemoteProtocolError"),
    ],
)
async def test_rejection_is_reported(nursery: trio.Nursery, response: bytes, error: str) -> None:
    port, requests = await serve(nursery, response)
    await expect_failure(error, port)
    assert len(requests) == 1


@pytest.mark.extended
async def test_connection_failures_are_reported(nursery: trio.Nursery, monkeypatch) -> None:
    with reserve_closed_port() as closed:
        await expect_failure("cannot connect", closed)
        await expect_failure("peers.proxy", closed, proxy=f"http://127.0.0.1:{closed}")
    untrusted, _ = await serve(nursery, b"", tls=Certificates().contexts("hook").server)
    await expect_failure("failed verification", untrusted, scheme="https")
    silent, _ = await serve(nursery)
    monkeypatch.setattr(webhook, "TIMEOUT_S", 0.1)
    await expect_failure("did not respond", silent)


async def test_requested_delay_is_passed_on(nursery):
    port, _ = await serve(
        nursery, b"HTTP/1.1 429 X\r\nRetry-After: 60\r\nContent-Length: 0\r\n\r\n"
    )
    with pytest.raises(WebhookError) as caught:
        await post(port)
    assert caught.value.retry_after_s == 60


@pytest.mark.parametrize(
    ("header", "seconds"),
    [
        ("1.5", 1.5),
        ("Thu, 01 Jan 1970 00:02:00 GMT", 20),
        ("Thu, 01 Jan 1970 00:00:01 GMT", 0),
        *((invalid, 0) for invalid in ("", "soon", "-5", "nan", "9" * 400)),
    ],
)
def test_retry_after_is_seconds_or_a_date(header, seconds):
    assert webhook.parse_retry_after(header, now_s=100) == seconds
