"""Parse the addresses in `peers.advertise`."""

import ipaddress
import re

import idna

from ringrift.wire.join import Place

_ADDRESS = re.compile(
    r"(?:\[(?P<v6>[^\]]*:[^\]]*)\]|(?P<host>[^\[\]:]+))(?::(?P<port>[0-9]{1,9}))?"
)
_HOST_NAME = re.compile(rb"[A-Za-z0-9_][A-Za-z0-9_.-]{0,252}")


def parse_address(text: str, default_port: int) -> Place:
    """Parse HOST, HOST:PORT, IPV6 or [IPV6]:PORT. Raises `ValueError`."""
    entry = text.strip()
    if entry.count(":") > 1 and "[" not in entry:
        entry = f"[{entry}]"
    match = _ADDRESS.fullmatch(entry)
    if match is None or "/" in entry:
        raise ValueError(f"invalid address {text!r}: expected HOST, HOST:PORT or [IPV6]:PORT")
    if match["port"] and not 1 <= int(match["port"]) <= 65_535:
        raise ValueError(f"invalid port in {text!r}: expected a number from 1 to 65535")
    host = match["v6"] or match["host"]
    if not _is_valid_host(host):
        raise ValueError(
            f"invalid host in {text!r}: expected a host name or an IP address that other nodes "
            "can connect to, as HOST, HOST:PORT or [IPV6]:PORT"
        )
    return Place(host, int(match["port"] or default_port))


def _is_valid_host(host: str) -> bool:
    try:
        if ":" in host or re.fullmatch(r"[0-9.]+", host):
            address = ipaddress.ip_address(host)
            return not (address.is_unspecified or address.is_multicast)
        # Encode the name as trio's resolver does.
        encoded = host.encode("idna") if host.isascii() else idna.encode(host, uts46=True)
    except ValueError:
        return False
    return _HOST_NAME.fullmatch(encoded) is not None
