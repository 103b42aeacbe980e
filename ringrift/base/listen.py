"""Classify the addresses that the read-only port listens on."""

from ipaddress import IPv6Address, ip_address

LOOPBACK = "127.0.0.1"
LOCAL_ADDRESSES = frozenset({LOOPBACK, "::1", f"::ffff:{LOOPBACK}"})
"""The addresses of `localhost`. A dual-stack socket reports IPv4 addresses in mapped form."""


def is_listen_address(text: str) -> bool:
    """Return whether `text` is a valid value for `http.listen`."""
    try:
        address = ip_address(text)
    except ValueError:
        return False
    is_mapped = isinstance(address, IPv6Address) and address.ipv4_mapped is not None
    return not (address.is_multicast or is_mapped or "%" in text)


def is_local_address(host: str) -> bool:
    """Return whether an IP address is one that `localhost` resolves to."""
    return host in LOCAL_ADDRESSES


def list_listen_addresses(listen: str) -> list[str]:
    """Return the addresses to bind so that both 127.0.0.1 and the IP address `listen` work."""
    address = ip_address(listen)
    if address.is_unspecified or listen == LOOPBACK:
        return [str(address)]
    return [LOOPBACK, str(address)]
