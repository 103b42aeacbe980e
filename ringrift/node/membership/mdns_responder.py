"""Respond to mDNS queries with the addresses of the interface that carries the response.

RFC 6762, section 6.2, requires this, because the others may be unreachable from that network. The
zeroconf library sends the same records everywhere. One instance per interface would not help: on
Linux, each would receive the queries of all interfaces.
"""

# zeroconf exposes its record classes, but omits them from `__all__`.
# pyright: reportPrivateImportUsage=false

import ipaddress
import socket
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from typing import Any

import zeroconf

from ringrift.node.membership.addresses import MAX_ADDRESSES

MDNS_PORT = 5353


class InterfaceZeroconf(zeroconf.Zeroconf):
    """A `Zeroconf` that omits the address records of other interfaces.

    Args:
        interfaces: The interfaces to multicast on.
        announced: All addresses of the service, best first.
        links: The addresses of each network interface.
    """

    def __init__(
        self, interfaces: list[str | int], announced: Sequence[str], links: Iterable[Sequence[str]]
    ) -> None:
        self._announced = announced
        self._links = [set(map(_remove_zone, link)) for link in links]
        super().__init__(interfaces)

    def async_send(
        self,
        out: zeroconf.DNSOutgoing,
        addr: str | None = None,
        port: int = MDNS_PORT,
        v6_flow_scope: tuple[()] | tuple[int, int] = (),
        transport: Any = None,
    ) -> None:
        if out.is_query():
            super().async_send(out, addr, port, v6_flow_scope, transport)
            return
        senders: list[Any] = [transport] if transport else self.engine.senders
        for sender in senders:
            # A unicast response leaves through the listening socket, which has no interface.
            source = sender.sock_name[0] if addr is None else _find_source(addr, v6_flow_scope)
            response = _filter_addresses(out, self._list_addresses_beside(source))
            super().async_send(response, addr, port, v6_flow_scope, sender)

    def _list_addresses_beside(self, source: str) -> Sequence[str]:
        """Return the announced addresses of an interface or, if it has none, the best ones."""
        link = next((each for each in self._links if _remove_zone(source) in each), ())
        return ([it for it in self._announced if it in link] or self._announced)[:MAX_ADDRESSES]


def _remove_zone(address: str) -> str:
    return address.partition("%")[0]


def _find_source(destination: str, flow_scope: tuple[()] | tuple[int, int]) -> str:
    """Return the local address of the route to `destination`, or "". This sends no packet."""
    family = socket.AF_INET6 if ":" in destination else socket.AF_INET
    with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.connect((destination, MDNS_PORT, *flow_scope))
        return probe.getsockname()[0].removeprefix("::ffff:")
    return ""


def _filter_addresses(out: zeroconf.DNSOutgoing, kept: Collection[str]) -> zeroconf.DNSOutgoing:
    def is_kept(record: zeroconf.DNSRecord) -> bool:
        is_address = isinstance(record, zeroconf.DNSAddress)
        return not is_address or str(ipaddress.ip_address(record.address)) in kept

    response = zeroconf.DNSOutgoing(out.flags, out.multicast, out.id)
    response.questions = out.questions
    response.answers = [answer for answer in out.answers if is_kept(answer[0])]
    response.authorities = out.authorities
    response.additionals = list(filter(is_kept, out.additionals))
    return response
