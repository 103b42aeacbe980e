"""Post JSON to a webhook whose URL is a secret."""

import re
import socket
import ssl
from email.utils import parsedate_to_datetime

import httpx

from ringrift import __version__
from ringrift.base.clock import BlockingRunner, Clock
from ringrift.wire.proxy import Proxy
from ringrift.wire.transports import AsyncTransport

TIMEOUT_S = 10.0
HEADERS = {"content-type": "application/json", "user-agent": f"ringrift/{__version__}"}


class WebhookError(Exception):
    """A delivery failed. The message contains no part of the URL or of the response body.

    Attributes:
        retry_after_s: The delay that the server requested, or 0.
    """

    def __init__(self, message: str, retry_after_s: float = 0.0) -> None:
        super().__init__(message)
        self.retry_after_s = retry_after_s


class Webhook:
    """A webhook client that verifies TLS and does not follow redirects."""

    def __init__(
        self, url: str, proxy: Proxy | None, clock: Clock, blocking: BlockingRunner
    ) -> None:
        self._url, self._proxy, self._clock, self._blocking = url.strip(), proxy, clock, blocking
        self._context: ssl.SSLContext | None = None

    async def post(self, body: bytes) -> None:
        """Send one request. Raises `WebhookError` unless the response has a 2xx status."""
        try:
            response = await self._request(body)
        except (httpx.HTTPError, httpx.InvalidURL, OSError, ValueError) as error:
            # Library messages can contain the host or the whole URL.
            raise WebhookError(_describe_failure(error)) from None
        if not response.is_success:
            header = response.headers.get("retry-after", "")
            raise WebhookError(
                f"the webhook responded with HTTP status {response.status_code}",
                parse_retry_after(header, self._clock.wall_ms() / 1000),
            )

    async def _request(self, body: bytes) -> httpx.Response:
        self._context = self._context or await self._blocking(_create_tls_context)
        transport = AsyncTransport(self._context, self._proxy)
        # One deadline covers the whole request, because a server can send a response slowly.
        with self._clock.move_on_after(TIMEOUT_S):
            async with (
                httpx.AsyncClient(transport=transport, timeout=None, trust_env=False) as client,
                client.stream("POST", self._url, content=body, headers=HEADERS) as response,
            ):
                return response
        raise WebhookError(f"the webhook did not respond within {TIMEOUT_S:g} s")


def parse_retry_after(header: str, now_s: float) -> float:
    """Return the seconds that a `Retry-After` header asks for, or 0 if it is invalid."""
    if re.fullmatch(r"[0-9]{1,10}(\.[0-9]+)?", header):
        return float(header)
    try:
        return max(0.0, parsedate_to_datetime(header).timestamp() - now_s)
    except ValueError, OverflowError:
        return 0.0


def _create_tls_context() -> ssl.SSLContext:
    """Trust the system's authorities, and the bundled ones for systems that have none."""
    context = httpx.create_ssl_context(trust_env=False)
    context.load_default_certs()
    return context


def _describe_failure(error: BaseException) -> str:
    if isinstance(error, httpx.ProxyError):
        return "the proxy in peers.proxy did not open a connection to the webhook"
    cause: BaseException | None = error
    while cause is not None:
        if isinstance(cause, ssl.SSLCertVerificationError):
            return "the webhook's TLS certificate failed verification"
        if isinstance(cause, ssl.SSLError):
            return "the TLS connection to the webhook failed"
        if isinstance(cause, socket.gaierror):
            return "cannot resolve the webhook's host name"
        cause = cause.__cause__ or cause.__context__
    if isinstance(error, httpx.ConnectError):
        return "cannot connect to the webhook"
    return f"the request to the webhook failed ({type(error).__name__})"
