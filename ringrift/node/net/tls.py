"""Opens and accepts streams to other machines: mutual TLS for peers, HTTPS for the rest.

One port serves both; the protocol is agreed in the handshake (ALPN). A peer without a certificate
of this cluster does not get past it; whether the one it has still counts, the member record says.
"""

import ssl
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from socket import socket
from typing import cast

import structlog
import trio
from hypercorn.app_wrappers import ASGIWrapper
from hypercorn.trio.worker_context import WorkerContext
from hypercorn.typing import ASGIFramework
from starlette.types import ASGIApp

from ringrift.node.net.certificates import ALPN_PEER, Subject, parse_peer_subject
from ringrift.node.net.link import LinkError
from ringrift.node.net.mesh import Address
from ringrift.node.net.server import SafeTCPServer, build_server_config
from ringrift.node.runtime.clock import Clock
from ringrift.wire.join import Place
from ringrift.wire.proxy import Proxy
from ringrift.wire.tunnel import open_stream

HANDSHAKE_TIMEOUT_S = 10.0
MAX_CONNECTIONS = 512
"""Streams that may be open at once, those in their handshake included."""

TlsStream = trio.SSLStream[trio.SocketStream]
log: structlog.stdlib.BoundLogger = structlog.get_logger("tls")


@dataclass(frozen=True, slots=True)
class TlsContexts:
    """What this node shows and asks for: as a server, as a client of peers, as one of HTTPS.

    The last is a context of its own, since httpx writes its protocols into whatever it is given.
    """

    server: ssl.SSLContext
    client: ssl.SSLContext
    https: ssl.SSLContext


class TlsDialer:
    """Dials peers; renewed certificates take effect with the next stream."""

    def __init__(
        self,
        contexts: Callable[[], TlsContexts],
        knows: Callable[[Subject], bool],
        proxy: Proxy | None = None,
    ) -> None:
        self._contexts, self._knows, self._proxy = contexts, knows, proxy

    async def __call__(self, peer: str, address: Address, /) -> trio.abc.Stream:
        stream, subject = await self._open(peer, address)
        if subject.node != peer:
            await trio.aclose_forcefully(stream)
            raise LinkError(f"{Place(*address)} should be {peer}, but is {subject.node}.")
        return stream

    async def identify(self, address: Address) -> str:
        """The node of this cluster at an address; raises LinkError when there is none."""
        stream, subject = await self._open("whoever is there", address)
        await trio.aclose_forcefully(stream)
        return subject.node

    async def _open(self, peer: str, address: Address) -> tuple[TlsStream, Subject]:
        """Reach a node of this cluster."""
        place = Place(*address)
        try:
            plain = await open_stream(*address, self._proxy)
        except (OSError, ValueError) as error:  # a name that cannot even be looked up is the latter
            raise LinkError(f"{peer} cannot be reached at {place}: {error}") from error
        stream: TlsStream = trio.SSLStream(plain, self._contexts().client)
        try:
            await stream.do_handshake()
            return stream, self._known(stream, str(place))
        except trio.BrokenResourceError as error:
            await trio.aclose_forcefully(plain)
            raise LinkError(
                f"{peer} at {place} does not shake hands: {error.__cause__ or error}"
            ) from error
        except BaseException:
            await trio.aclose_forcefully(plain)
            raise

    def _known(self, stream: TlsStream, place: str) -> Subject:
        subject = _subject(stream)
        if subject is None:
            raise LinkError(f"{place} shows a certificate that names no node.")
        if not self._knows(subject):
            raise LinkError(f"{subject.node} at {place} has a key that is not its member's.")
        if stream.selected_alpn_protocol() != ALPN_PEER:
            raise LinkError(f"{subject.node} at {place} does not speak {ALPN_PEER}.")
        return subject


class PeerPort:
    """Accepts streams on a bound, listening socket.

    `accept(stream, peer)` takes those of peers that `knows` their certificate's subject, `app`
    answers HTTP. Everybody else is shown out. The app finds in `request.state` the `subject` of the
    verified certificate (None without one), and `disconnect`, which ends the connection at once.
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
        self._knows, self._accept = is_trusted, accept
        self._app = ASGIWrapper(cast("ASGIFramework", app))
        self._config = build_server_config()

    async def run(self) -> None:
        listener = trio.SocketListener(trio.socket.from_stdlib_socket(self._listener))
        await trio.serve_listeners(self._serve, [listener])

    async def _serve(self, plain: trio.SocketStream) -> None:
        self.open += 1
        try:
            if self.open > MAX_CONNECTIONS:
                self.rejected += 1
                await trio.aclose_forcefully(plain)
                return
            stream: TlsStream = trio.SSLStream(plain, self._contexts().server, server_side=True)
            if not await self._shake_hands(stream):
                self.rejected += 1
                await trio.aclose_forcefully(stream)
                return
            await self._let_in(stream)
        finally:
            self.open -= 1

    async def _shake_hands(self, stream: TlsStream) -> bool:
        with self._clock.move_on_after(HANDSHAKE_TIMEOUT_S):
            try:
                await stream.do_handshake()
            except (trio.BrokenResourceError, OSError) as error:
                log.debug("a handshake failed", reason=str(error.__cause__ or error)[:300])
                return False
            return True
        return False

    async def _let_in(self, stream: TlsStream) -> None:
        subject = _subject(stream)
        if stream.selected_alpn_protocol() != ALPN_PEER:
            state = {"subject": subject, "hang_up": partial(trio.aclose_forcefully, stream)}
            await SafeTCPServer(self._app, self._config, WorkerContext(None), state, stream).run()
            return
        if subject is None or not self._knows(subject):
            self.rejected += 1
            await trio.aclose_forcefully(stream)
            return
        await self._accept(stream, subject.node)


def _subject(stream: TlsStream) -> Subject | None:
    return parse_peer_subject(stream.getpeercert(binary_form=True))
