"""Parse proxy URLs and implement the HTTP CONNECT and SOCKS5 client handshakes, without I/O."""

import base64
import ipaddress
import re
from collections.abc import Generator
from dataclasses import dataclass, field
from urllib.parse import quote, unquote_to_bytes, urlsplit

from ringrift.wire.join import Place

DEFAULT_PORTS = {"http": 80, "socks5": 1080, "socks5h": 1080}
MAX_HEADER_BYTES = 8192
MAX_CREDENTIAL_BYTES = 255

_HOST = re.compile(r"[A-Za-z0-9_.:-]{1,253}")
_AUTH_FAILED = "authentication failed; check the user and password in peers.proxy"
_SOCKS_VERSION, _SOCKS_AUTH_VERSION, _SOCKS_CONNECT = 5, 1, 1
_NO_AUTH, _PASSWORD_AUTH = 0, 2
_IPV4, _DOMAIN, _IPV6 = 1, 3, 4
_SOCKS_ERRORS = {
    2: "connection not allowed",
    3: "network unreachable",
    4: "host unreachable",
    5: "connection refused",
    6: "connection timed out",
}

Handshake = Generator[tuple[bytes, int], bytes]
"""Yields the bytes to send and the exact number of bytes to read, and receives those bytes."""


class ProxyError(OSError):
    """The proxy did not open a tunnel. The message never contains credentials."""


@dataclass(frozen=True, slots=True)
class Proxy:
    """A proxy server. `str` and `repr` hide its credentials."""

    scheme: str
    address: Place
    credentials: tuple[bytes, bytes] | None = field(default=None, repr=False)

    def __str__(self) -> str:
        return f"{self.scheme}://{'***@' if self.credentials else ''}{self.address}"

    def secret_url(self) -> str:
        """Return the URL with credentials, for libraries that connect directly. Never log it."""
        userinfo = ":".join(quote(part, safe="") for part in self.credentials or ())
        return f"{self.scheme}://{userinfo}{'@' if userinfo else ''}{self.address}"

    def handshake(self, host: str, port: int) -> Handshake:
        """Request a tunnel. The proxy resolves host names. Raises `ProxyError`."""
        try:
            target = Place(_encode_idna_host(host), port)
        except ValueError as error:
            raise ProxyError(f"invalid host name {host!r}") from error
        connect = _http_connect if self.scheme == "http" else _socks_connect
        yield from connect(target, self.credentials)


def parse_proxy(url: str) -> Proxy | None:
    """Parse a `peers.proxy` value. An empty value means no proxy.

    Raises:
        ValueError: The URL is invalid. The message omits it, because it may contain a password.
    """
    if not url.strip():
        return None
    invalid = ValueError(
        "invalid proxy URL: expected http://[USER:PASSWORD@]HOST:PORT or "
        "socks5://[USER:PASSWORD@]HOST:PORT, with special characters in USER and PASSWORD "
        "percent-encoded"
    )
    try:
        parts = urlsplit(url.strip())
        host, port = _encode_idna_host(parts.hostname or ""), parts.port
        user = unquote_to_bytes(parts.username or "")
        password = unquote_to_bytes(parts.password or "")
    except ValueError:
        raise invalid from None
    has_suffix = parts.path not in ("", "/") or parts.query or parts.fragment
    if parts.scheme not in DEFAULT_PORTS or port == 0 or has_suffix:
        raise invalid
    if parts.scheme != "http" and max(len(user), len(password)) > MAX_CREDENTIAL_BYTES:
        raise ValueError(f"a SOCKS5 user or password must not exceed {MAX_CREDENTIAL_BYTES} bytes")
    address = Place(host, port or DEFAULT_PORTS[parts.scheme])
    return Proxy(parts.scheme, address, (user, password) if user or password else None)


def _encode_idna_host(host: str) -> str:
    encoded = host.encode("idna").decode()
    if not _HOST.fullmatch(encoded):
        raise ValueError("invalid host name")
    return encoded


def _http_connect(target: Place, credentials: tuple[bytes, bytes] | None) -> Handshake:
    request = f"CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n".encode()
    if credentials is not None:
        request += b"Proxy-Authorization: Basic %b\r\n" % base64.b64encode(b":".join(credentials))
    response = yield request + b"\r\n", len(b"HTTP/1.1 200")
    if not re.fullmatch(rb"HTTP/1\.[01] \d{3}", response):
        raise ProxyError("not an HTTP proxy; check the scheme and port in peers.proxy")
    status = int(response[-3:])
    if status in (401, 407):
        raise ProxyError(_AUTH_FAILED)
    if not 200 <= status < 300:
        raise ProxyError(f"CONNECT to {target} failed with HTTP status {status}")
    # Read single bytes, because everything after the blank line belongs to the tunnel.
    while not response.endswith((b"\n\r\n", b"\n\n")):
        if len(response) > MAX_HEADER_BYTES:
            raise ProxyError(f"response headers exceed {MAX_HEADER_BYTES} bytes")
        response += yield b"", 1


def _socks_connect(target: Place, credentials: tuple[bytes, bytes] | None) -> Handshake:
    methods = bytes([_NO_AUTH] if credentials is None else [_NO_AUTH, _PASSWORD_AUTH])
    version, method = yield bytes([_SOCKS_VERSION]) + _prefix_length(methods), 2
    if version != _SOCKS_VERSION:
        raise ProxyError("not a SOCKS5 proxy; check the scheme and port in peers.proxy")
    if method == _PASSWORD_AUTH and credentials is not None:
        _, status = yield (
            bytes([_SOCKS_AUTH_VERSION]) + b"".join(map(_prefix_length, credentials)),
            2,
        )
        if status != 0:
            raise ProxyError(_AUTH_FAILED)
    elif method != _NO_AUTH:
        raise ProxyError(_AUTH_FAILED)

    request = bytes([_SOCKS_VERSION, _SOCKS_CONNECT, 0]) + _encode_socks_host(target.host)
    _, status, _, address_type = yield request + target.port.to_bytes(2, "big"), 4
    if status != 0:
        reason = _SOCKS_ERRORS.get(status, f"SOCKS5 error {status}")
        raise ProxyError(f"cannot connect to {target}: {reason}")
    if address_type == _DOMAIN:
        (length,) = yield b"", 1
    else:
        length = 16 if address_type == _IPV6 else 4
    yield b"", length + 2  # Discard the bound address and port.


def _encode_socks_host(host: str) -> bytes:
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return bytes([_DOMAIN]) + _prefix_length(host.encode())
    return bytes([_IPV4 if address.version == 4 else _IPV6]) + address.packed


def _prefix_length(data: bytes) -> bytes:
    return bytes([len(data)]) + data
