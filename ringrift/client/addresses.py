"""Node addresses, and the credentials for a remote node."""

import os
import re
import ssl
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import httpx

from ringrift.base.arguments import convert_arguments
from ringrift.base.paths import expand_home
from ringrift.client.errors import AddressError, CredentialsError
from ringrift.wire.join import Place
from ringrift.wire.proxy import Proxy

MAX_PORT: Final = 65_535
MAX_SOCKET_PATH_BYTES: Final = 107  # Linux's sun_path, excluding the NUL terminator
SOCKET_NAME: Final = "node.sock"
NODE_SCHEME: Final = "ringrift:"  # The URI scheme of node IDs in certificates
_SOCKET_PATH: Final = re.compile(r"[^:/]*/.*|[^:]*\.sock")  # A mistyped URL has a colon instead.
_JOIN_AGAIN = "join again with `ringrift join TOKEN --data NEW_DIR`"


def tls_context() -> ssl.SSLContext:
    """Create a TLS 1.3 client context with no trusted certificates."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False  # Nodes are identified by ID, not by host name.
    return context


@convert_arguments
@dataclass(frozen=True, slots=True)
class Remote:
    """The address of a node's peer port and the credentials used to access it.

    Attributes:
        url: The peer port's URL, such as `https://gpu-3:8775`.
        data: A data directory with credentials from `ringrift join`.
        proxy: The proxy to connect through, if any.
        read_only: Never write to `data`, so neither renew the certificate nor save addresses.
    """

    url: str
    data: Path
    proxy: Proxy | None = None
    read_only: bool = False

    def __str__(self) -> str:
        return self.url

    @property
    def tls(self) -> Path:
        """The directory that contains the credentials."""
        return self.data / "tls"

    def context(self) -> ssl.SSLContext:
        """Create a TLS context that trusts only this cluster.

        Raises:
            CredentialsError: The credentials are missing or unreadable.
        """
        context = tls_context()
        try:
            context.load_verify_locations(self.tls / "root.pem")
            context.load_cert_chain(self.tls / "node.pem", self.tls / "node.key")
        except FileNotFoundError as error:
            raise CredentialsError(
                f"No credentials found in {self.tls}; create them with "
                f"`ringrift join TOKEN --data {self.data}`."
            ) from error
        except (OSError, ssl.SSLError) as error:
            reason = error.reason if isinstance(error, ssl.SSLError) else error.strerror
            raise CredentialsError(
                f"The credentials in {self.tls} cannot be used ({reason}); {_JOIN_AGAIN}."
            ) from error
        return context

    def explain_tls_error(self, error: BaseException) -> str | None:
        """Describe a certificate verification failure.

        Args:
            error: The exception raised while connecting. Its causes are searched too.

        Returns:
            The error message, or None for any other kind of failure.
        """
        chain: BaseException | None = error
        while chain is not None:
            if isinstance(chain, ssl.SSLCertVerificationError):
                return (
                    f"Cannot verify the server at {self} with the root certificate in {self.tls} "
                    f"({chain.verify_message}). Check the address, --data and the system clock."
                )
            chain = chain.__cause__ or chain.__context__
        return None

    def explain_disconnect(self) -> str:
        """Return the error message for a connection that the node closed during the handshake."""
        return (
            f"The node at {self} closed the connection. The certificate in {self.tls} may have "
            f"expired; if so, renew it with `ringrift join TOKEN --data {self.data}`."
        )

    def check_certificate(self, tls: Any) -> None:
        """Check that the server is a node, rather than an operator or viewer.

        Args:
            tls: The connection's SSL object after the handshake.

        Raises:
            CredentialsError: The server's certificate has no node ID.
        """
        names = tls.getpeercert().get("subjectAltName", ()) if tls is not None else ()
        if not any(kind == "URI" and name.startswith(NODE_SCHEME) for kind, name in names):
            raise CredentialsError(
                f"The server at {self} is not a ringrift node: its certificate has no node ID."
            )


Address = Path | str | Remote


def node_socket_path(data: Path) -> Path:
    """Return the path of the Unix socket in a node's data directory."""
    return data / SOCKET_NAME


def peer_url(place: Place) -> str:
    """Return the HTTPS URL of a peer port."""
    return f"https://{place}"


def validate_address(address: Address) -> Address:
    """Return a valid address, with a socket path as a `Path`. Raises `AddressError`."""
    if isinstance(address, str) and _SOCKET_PATH.fullmatch(address):
        address = Path(expand_home(address))
    if isinstance(address, Path):
        if len(os.fsencode(address)) > MAX_SOCKET_PATH_BYTES:
            raise AddressError(
                f"The socket path {address} is longer than {MAX_SOCKET_PATH_BYTES} bytes; "
                "choose a shorter data directory with --data."
            )
    elif not _is_url(str(address)):
        raise AddressError(
            f"Invalid address {str(address)!r}: expected a socket path, http://127.0.0.1:8770 "
            "or https://HOST:8775."
        )
    return address


def _is_url(text: str) -> bool:
    try:
        url = httpx.URL(text)
    except httpx.InvalidURL:
        return False
    return url.scheme in ("http", "https") and bool(url.host) and (url.port or 0) <= MAX_PORT
