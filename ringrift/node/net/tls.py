"""Open and accept TLS connections: mutual TLS for peer links, and HTTPS for other traffic.

Both protocols share the peer port and are selected by ALPN. A peer link requires a certificate from
this cluster that matches a current member record.
"""

import ssl
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from socket import socket

import structlog
import trio
from hypercorn.trio.worker_context import WorkerContext
from starlette.types import ASGIApp

from ringrift.base.clock import Clock
from ringrift.node.net.link import LinkError
from ringrift.node.net.mesh import Address
from ringrift.wire.certificates import ALPN_PEER, Subject, parse_peer_expiry, parse_peer_subject
from ringrift.wire.http.server import SafeTCPServer, build_server_config, wrap_app
from ringrift.wire.join import Place
from ringrift.wire.proxy import Proxy
from ringrift.wire.tunnel import open_stream

HANDSHAKE_TIMEOUT_S = 10.0
X509_CERTIFICATE_EXPIRED = 10
MAX_CONNECTIONS = 512
"""The limit on open connections, including those still in the TLS handshake."""

TlsStream = trio.SSLStream[trio.SocketStream]
log: structlog.stdlib.BoundLogger = structlog.get_logger("tls")


@dataclass(frozen=True, slots=True)
class TlsContexts:
    """The TLS contexts for the peer port, outbound peer links and outbound HTTPS.

    HTTPS needs a separate context because httpx overwrites the ALPN protocols.
    """

    server: ssl.SSLContext
    client: ssl.SSLContext
    https: ssl.SSLContext


class TlsDialer:
    """Dials peers, using the current certificate for each new connection."""

    def __init__(
        self,
        contexts: Callable[[], TlsContexts],
        is_trusted: Callable[[Subject], bool],
        proxy: Proxy | None = None,
        on_expired: Callable[[str], None] = lambda peer: None,
    ) -> None:
        self._on_expired = on_expired
        self._contexts, self._is_trusted, self._proxy = contexts, is_trusted, proxy

    async def __call__(self, peer: str, address: Address, /) -> trio.abc.Stream:
        stream, subject = await self._open(peer, address)
        if subject.node != peer:
            await trio.aclose_forcefully(stream)
            raise LinkError(f"Expected {peer} at {Place(*address)}, but found {subject.node}.")
        return stream

    async def identify(self, address: Address) -> str:
        """Return the ID of the cluster node at an address. Raises `LinkError` if there is none."""
        stream, subject = await self._open("an unidentified node", address)
        await trio.aclose_forcefully(stream)
        return subject.node

    async def _open(self, peer: str, address: Address) -> tuple[TlsStream, Subject]:
        """Connect to an address and verify that it belongs to a trusted node."""
        endpoint = Place(*address)
        try:
            tcp = await open_stream(*address, self._proxy)
        except (OSError, ValueError) as error:  # A malformed host name raises ValueError.
            raise LinkError(f"Cannot connect to {peer} at {endpoint}: {error}") from error
        stream: TlsStream = trio.SSLStream(tcp, self._contexts().client)
        try:
            await stream.do_handshake()
            return stream, self._verify_peer(stream, str(endpoint))
        except trio.BrokenResourceError as error:
            await trio.aclose_forcefully(tcp)
            if getattr(error.__cause__, "verify_code", None) == X509_CERTIFICATE_EXPIRED:
                self._on_expired(peer)
            raise LinkError(
                f"TLS handshake with {peer} at {endpoint} failed: {error.__cause__ or error}"
            ) from error
        except BaseException:
            await trio.aclose_forcefully(tcp)
            raise

    def _verify_peer(self, stream: TlsStream, endpoint: str) -> Subject:
        subject = _read_peer_subject(stream)
        if subject is None:
            raise LinkError(f"The certificate at {endpoint} has no node ID.")
        if not self._is_trusted(subject):
            raise LinkError(f"{subject.node} at {endpoint} does not have a current member's key.")
        if stream.selected_alpn_protocol() != ALPN_PEER:
            raise LinkError(f"{subject.node} at {endpoint} does not support {ALPN_PEER}.")
        return subject


class PeerPort:
    """Accepts TLS connections on a listening socket.

    Peer links that pass `is_trusted` go to `accept(stream, peer)`; other peer links are closed.
    HTTP requests go to `app`. Their `request.state` contains the client's verified `subject` and
    `certificate_expiry` (both None without a certificate), and `hang_up`, which closes the
    connection immediately.
    """

    def __init__(
        self,
        listener: socket,
        contexts: Callable[[], TlsContexts],
        clock: Clock,
        *,
        is_trusted: Callable[[Subject], bool],
        accept: Callable[[trio.abc.Stream, str], Awaitable[None]],
        app: ASGIApp,
    ) -> None:
        self.open = self.rejected = 0
        self._listener, self._contexts, self._clock = listener, contexts, clock
        self._is_trusted, self._accept = is_trusted, accept
        self._app = wrap_app(app)
        self._config = build_server_config()

    async def run(self) -> None:
        listener = trio.SocketListener(trio.socket.from_stdlib_socket(self._listener))
        await trio.serve_listeners(self._serve, [listener])

    async def _serve(self, tcp: trio.SocketStream) -> None:
        self.open += 1
        try:
            if self.open > MAX_CONNECTIONS:
                self.rejected += 1
                await trio.aclose_forcefully(tcp)
                return
            stream: TlsStream = trio.SSLStream(tcp, self._contexts().server, server_side=True)
            if not await self._handshake(stream):
                self.rejected += 1
                await trio.aclose_forcefully(stream)
                return
            await self._dispatch(stream)
        finally:
            self.open -= 1

    async def _handshake(self, stream: TlsStream) -> bool:
        with self._clock.move_on_after(HANDSHAKE_TIMEOUT_S):
            try:
                await stream.do_handshake()
            except (trio.BrokenResourceError, OSError) as error:
                log.debug("TLS handshake failed", reason=str(error.__cause__ or error)[:300])
                return False
            return True
        return False

    async def _dispatch(self, stream: TlsStream) -> None:
        subject = _read_peer_subject(stream)
        if stream.selected_alpn_protocol() != ALPN_PEER:
            state = {
                "subject": subject,
                "certificate_expiry": parse_peer_expiry(stream.getpeercert(binary_form=True)),
                "hang_up": partial(trio.aclose_forcefully, stream),
            }
            await SafeTCPServer(self._app, self._config, WorkerContext(None), state, stream).run()
            return
        if subject is None or not self._is_trusted(subject):
            self.rejected += 1
            await trio.aclose_forcefully(stream)
            return
        await self._accept(stream, subject.node)


def _read_peer_subject(stream: TlsStream) -> Subject | None:
    return parse_peer_subject(stream.getpeercert(binary_form=True))
