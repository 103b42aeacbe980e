"""Multicast DNS: announce this node on the local network and browse for other nodes.

Announcements are untrusted, so they are bounded and validated; invalid ones are only counted. The
zeroconf library runs its own threads. `Mdns` methods block and must be called through a
`BlockingRunner`. Only the `changed` callback runs on a zeroconf thread.
"""

import ipaddress
import re
import socket
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

import psutil

from ringrift.node.membership.addresses import MAX_ADDRESSES, Hint, is_unicast

MAX_NAMES = 128
"""Maximum number of cached service names."""

_FIELDS = {
    b"incarnation": re.compile(rb"[0-9a-f]{32}"),
    b"node": re.compile(rb"[A-Za-z0-9._-]{1,64}"),
    b"version": re.compile(rb"[A-Za-z0-9.+_-]{1,64}"),
}


@dataclass(frozen=True, slots=True)
class Announcement:
    """A node's announced ID, cluster ID, software version and peer port."""

    node: str
    cluster_id: str
    version: str
    port: int

    def txt(self) -> dict[str, str]:
        """Return the fields of the DNS TXT record.

        The `incarnation` field holds the cluster ID. The port is announced in the SRV record.
        """
        return {"incarnation": self.cluster_id, "node": self.node, "version": self.version}


@dataclass(frozen=True, slots=True)
class ServiceRecords:
    """The DNS records of one service name."""

    txt: Mapping[bytes, bytes | None]
    addresses: tuple[str, ...]
    port: int | None


def parse_records(records: ServiceRecords) -> tuple[Announcement, tuple[str, ...]] | None:
    """Return the announcement and up to 8 of its addresses, or None if the records are invalid."""
    values: dict[bytes, str] = {}
    for name, pattern in _FIELDS.items():
        value = records.txt.get(name) or b""
        if not pattern.fullmatch(value):
            return None
        values[name] = value.decode("ascii")
    if records.port is None or not 1 <= records.port <= 65_535:
        return None
    announcement = Announcement(
        values[b"node"], values[b"incarnation"], values[b"version"], records.port
    )
    return announcement, tuple(_filter_usable(records.addresses))[:MAX_ADDRESSES]


def _filter_usable(addresses: Iterable[str]) -> Iterable[str]:
    for text in addresses:
        try:
            address = ipaddress.ip_address(text)
        except ValueError:
            continue
        # A link-local IPv6 address is unusable without its interface.
        if is_unicast(address) and not (address.version == 6 and address.is_link_local):
            yield str(address)


@dataclass(frozen=True, slots=True)
class _Service:
    """The cached result for one service name. Empty until the name is resolved."""

    resolved: bool = False
    announcement: Announcement | None = None
    hints: tuple[Hint, ...] = ()


@dataclass(slots=True)
class ServiceCache:
    """The services currently announced on the local network, by name."""

    me: Announcement
    _services: dict[str, _Service] = field(default_factory=dict[str, _Service])
    _pending: dict[str, None] = field(default_factory=dict[str, None])

    def on_change(self, name: str, *, gone: bool) -> None:
        """Handle a service being added, updated or, if `gone` is set, removed."""
        if gone:
            self._drop(name)
            return
        if name not in self._services and len(self._services) >= MAX_NAMES:
            evictable = (n for n, service in self._services.items() if not self._is_peer(service))
            self._drop(next(evictable, name))
        if name in self._services or len(self._services) < MAX_NAMES:
            self._services.setdefault(name, _Service())
            self._pending[name] = None

    def take_queries(self, limit: int) -> tuple[str, ...]:
        """Remove and return the next names to resolve, oldest first."""
        names = tuple(self._pending)[:limit]
        for name in names:
            del self._pending[name]
        return names

    def record_response(self, name: str, records: ServiceRecords | None) -> None:
        """Cache the DNS records of a service.

        Does nothing if the query failed (`records` is None) or the service has been removed.
        """
        if name in self._services and records is not None:
            announcement, addresses = parse_records(records) or (None, ())
            self._services[name] = _Service(
                True,
                announcement,
                tuple(
                    Hint(a, announcement.port, announcement.node, "mdns")
                    for a in addresses
                    if announcement
                ),
            )

    @property
    def has_pending_queries(self) -> bool:
        """Whether any names are waiting to be resolved."""
        return bool(self._pending)

    def retry_unresolved(self) -> None:
        """Queue another query for each unresolved service name."""
        self._pending |= {
            name: None for name, service in self._services.items() if not service.resolved
        }

    def hints(self) -> list[Hint]:
        """Return the addresses announced by other nodes in this cluster."""
        return [
            hint
            for service in self._services.values()
            if self._is_peer(service)
            for hint in service.hints
        ]

    def metrics(self) -> dict[str, int]:
        """Count peers, other clusters and their nodes, and invalid announcements."""
        services = self._services.values()
        others = {
            (s.announcement.cluster_id, s.announcement.node)
            for s in services
            if s.announcement and not self._is_peer(s)
        }
        others.discard((self.me.cluster_id, self.me.node))
        return {
            "nodes": len(
                {s.announcement.node for s in services if s.announcement and self._is_peer(s)}
            ),
            "foreign_nodes": len(others),
            "foreign_clusters": len({cluster_id for cluster_id, _ in others}),
            "unreadable": sum(s.resolved and s.announcement is None for s in services),
        }

    def _is_peer(self, service: _Service) -> bool:
        """Return whether the service is another node in this cluster."""
        announcement, me = service.announcement, self.me
        return (
            announcement is not None
            and announcement.cluster_id == me.cluster_id
            and announcement.node != me.node
        )

    def _drop(self, name: str) -> None:
        self._services.pop(name, None)
        self._pending.pop(name, None)


SERVICE = "_ringrift._tcp.local."
MAX_LABEL = 60
"""The DNS label limit (63), minus space for a suffix that resolves name conflicts."""
QUERY_TIMEOUT_MS = 1_000
"""Timeout for resolving one service name."""


class MdnsError(Exception):
    """Announcing or browsing over mDNS failed."""


class Mdns:
    """An mDNS registration and browser, active until `close`.

    The constructor blocks for about two seconds and raises `MdnsError` on failure.

    Args:
        me: The announcement, or None to only browse.
        addresses: All addresses of this node. Each interface announces its own.
        interfaces: Interface names or addresses. Empty means all interfaces.
        changed: Called with (name, gone) when a service changes. It must not block.
    """

    def __init__(
        self,
        me: Announcement | None,
        addresses: Sequence[str],
        interfaces: Sequence[str],
        changed: Callable[[str, bool], None],
    ) -> None:
        # Import lazily, so that nodes without mDNS avoid the cost.
        import zeroconf as z

        from ringrift.node.membership.mdns_responder import InterfaceZeroconf

        def on_change(*, name: str, state_change: z.ServiceStateChange, **_: Any) -> None:
            changed(name, state_change is z.ServiceStateChange.Removed)

        self._z = z
        try:
            available = _list_interfaces()
            self._zeroconf = InterfaceZeroconf(
                select_multicast_interfaces(interfaces, available, sys.platform),
                addresses,
                (link for _, link in available.values()),
            )
        except (OSError, RuntimeError) as error:
            raise MdnsError(
                f"cannot multicast on {', '.join(interfaces) or 'any interface'}: {error}; check "
                "[discovery] interfaces, or set mdns = false"
            ) from error
        try:
            if me is not None:
                service = z.ServiceInfo(
                    SERVICE,
                    f"{me.node[:MAX_LABEL]}.{SERVICE}",
                    port=me.port,
                    properties=me.txt(),
                    parsed_addresses=list(addresses),
                )
                # The name is only for display. The TXT record identifies the node.
                self._zeroconf.register_service(service, allow_name_change=True)
            self._browser = z.ServiceBrowser(self._zeroconf, SERVICE, [on_change])
        except (OSError, RuntimeError, z.Error) as error:
            self._zeroconf.close()
            reason = str(error) or type(error).__name__
            raise MdnsError(f"cannot announce this node: {reason}") from error

    def resolve(self, name: str) -> ServiceRecords | None:
        """Query the records of a service name, or return None if there is no response."""
        with suppress(OSError, self._z.Error):
            service = self._z.ServiceInfo(SERVICE, name)
            if service.request(self._zeroconf, QUERY_TIMEOUT_MS):
                return ServiceRecords(
                    service.properties, tuple(service.parsed_addresses()), service.port
                )
        return None

    def close(self) -> None:
        """Withdraw the announcement and stop zeroconf's threads. Takes about 0.25 s."""
        # Cancel the browser first, or its thread leaks.
        self._browser.cancel()
        self._zeroconf.close()


InterfaceTable = Mapping[str, tuple[int, Sequence[str]]]
"""The index and addresses of each network interface, by name."""


def select_multicast_interfaces(
    requested: Sequence[str], available: InterfaceTable, platform: str
) -> list[str | int]:
    """Return the interfaces to multicast on: addresses for IPv4 and indexes for IPv6.

    `requested` lists names or addresses; empty means all interfaces. Raises `MdnsError` if a
    requested interface does not exist.
    """
    selected: list[str | int] = []
    for interface in requested or available:
        number, addresses = available.get(interface, (0, ()))
        if not addresses and not any(interface in known for _, known in available.values()):
            raise MdnsError(
                f"interface {interface!r} does not exist or has no address (available: "
                f"{', '.join(sorted(available))}); check [discovery] interfaces"
            )
        selected += [a for a in addresses if ":" not in a] if addresses else [interface]
        selected += [number] if any(map(_is_routable_ipv6, addresses)) else []
    if requested and not selected:
        raise MdnsError(
            f"{', '.join(requested)} has no routable address; check [discovery] interfaces"
        )
    ipv4 = [item for item in selected if isinstance(item, str) and ":" not in item]
    # On macOS, a dual-stack socket cannot join IPv4 multicast groups.
    ipv4_only = platform == "darwin" and any(not item.startswith("127.") for item in ipv4)
    return [*ipv4] if ipv4_only else selected


def _is_routable_ipv6(text: str) -> bool:
    """Return whether `text` is an IPv6 address that is neither link-local nor loopback.

    This excludes container interfaces, which have only link-local IPv6 addresses.
    """
    address = ipaddress.ip_address(text)
    return address.version == 6 and not address.is_link_local and not address.is_loopback


def _list_interfaces() -> dict[str, tuple[int, list[str]]]:
    numbers = {name: number for number, name in socket.if_nameindex()}
    known = {
        name: [a.address for a in addresses if a.family in (socket.AF_INET, socket.AF_INET6)]
        for name, addresses in psutil.net_if_addrs().items()
    }
    return {name: (numbers.get(name, 0), known[name]) for name in known if known[name]}
