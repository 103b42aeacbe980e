"""Multicast DNS: announces this node on the local network and hears who else is announced.

Anybody on that network may say anything, so all of it is bounded and checked, and what does not fit
is counted, not believed. The library has threads of its own: `Mdns` blocks, so it is called through
a `BlockingRunner`, and only `changed` is called by a thread of the library.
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
"""Announcements that are kept in mind; more are not looked at until some are withdrawn."""

_FIELDS = {
    b"incarnation": re.compile(rb"[0-9a-f]{32}"),
    b"node": re.compile(rb"[A-Za-z0-9._-]{1,64}"),
    b"version": re.compile(rb"[A-Za-z0-9.+_-]{1,64}"),
}


@dataclass(frozen=True, slots=True)
class Announcement:
    """I am `node` of the cluster `incarnation`, run `version` and accept streams at `port`."""

    node: str
    cluster_id: str
    version: str
    port: int

    def txt(self) -> dict[str, str]:
        """What the TXT record says; the port is the SRV record's."""
        return {"incarnation": self.cluster_id, "node": self.node, "version": self.version}


@dataclass(frozen=True, slots=True)
class ServiceRecords:
    """What the records of one announced name said."""

    txt: Mapping[bytes, bytes | None]
    addresses: tuple[str, ...]
    port: int | None


def parse_records(answer: ServiceRecords) -> tuple[Announcement, tuple[str, ...]] | None:
    """Return who announces, and at which addresses (at most 8); None when it makes no sense."""
    values: dict[bytes, str] = {}
    for name, pattern in _FIELDS.items():
        value = answer.txt.get(name) or b""
        if not pattern.fullmatch(value):
            return None
        values[name] = value.decode("ascii")
    if answer.port is None or not 1 <= answer.port <= 65_535:
        return None
    who = Announcement(values[b"node"], values[b"incarnation"], values[b"version"], answer.port)
    return who, tuple(_usable(answer.addresses))[:MAX_ADDRESSES]


def _usable(addresses: Iterable[str]) -> Iterable[str]:
    for text in addresses:
        try:
            address = ipaddress.ip_address(text)
        except ValueError:
            continue
        # A link-local IPv6 address means nothing without the interface it was heard on.
        if is_unicast(address) and not (address.version == 6 and address.is_link_local):
            yield str(address)


@dataclass(frozen=True, slots=True)
class _Heard:
    """What is known behind a name; not yet anything, while nobody answered for it."""

    answered: bool = False
    who: Announcement | None = None
    hints: tuple[Hint, ...] = ()


@dataclass(slots=True)
class ServiceCache:
    """All that is announced on this network now, by announced name."""

    me: Announcement
    _heard: dict[str, _Heard] = field(default_factory=dict[str, _Heard])
    _asked: dict[str, None] = field(default_factory=dict[str, None])

    def on_change(self, name: str, *, gone: bool) -> None:
        """A name was announced, changed or (`gone`) withdrawn."""
        if gone:
            self._drop(name)
            return
        if name not in self._heard and len(self._heard) >= MAX_NAMES:
            useless = (n for n, heard in self._heard.items() if not self._is_ours(heard))
            self._drop(next(useless, name))
        if name in self._heard or len(self._heard) < MAX_NAMES:
            self._heard.setdefault(name, _Heard())
            self._asked[name] = None

    def take_queries(self, at_most: int) -> tuple[str, ...]:
        """Take names whose records are to be asked for, the longest waiting first."""
        names = tuple(self._asked)[:at_most]
        for name in names:
            del self._asked[name]
        return names

    def record_response(self, name: str, answer: ServiceRecords | None) -> None:
        """Take the records of a name, unless it was withdrawn meanwhile; None: nobody answered."""
        if name in self._heard and answer is not None:
            who, addresses = parse_records(answer) or (None, ())
            self._heard[name] = _Heard(
                True, who, tuple(Hint(a, who.port, who.node, "mdns") for a in addresses if who)
            )

    @property
    def has_pending_queries(self) -> bool:
        """Whether there are names to ask for."""
        return bool(self._asked)

    def retry_unresolved(self) -> None:
        """Let the names that nobody answered for be asked for once more."""
        self._asked |= {name: None for name, heard in self._heard.items() if not heard.answered}

    def hints(self) -> list[Hint]:
        """Where other nodes of this cluster say they are."""
        return [
            hint for heard in self._heard.values() if self._is_ours(heard) for hint in heard.hints
        ]

    def metrics(self) -> dict[str, int]:
        """Counts: other nodes of this cluster, other clusters and their nodes, what is no node."""
        heard = self._heard.values()
        others = {(h.who.cluster_id, h.who.node) for h in heard if h.who and not self._is_ours(h)}
        others.discard((self.me.cluster_id, self.me.node))
        return {
            "nodes": len({h.who.node for h in heard if h.who and self._is_ours(h)}),
            "foreign_nodes": len(others),
            "foreign_clusters": len({incarnation for incarnation, _ in others}),
            "unreadable": sum(h.answered and h.who is None for h in heard),
        }

    def _is_ours(self, heard: _Heard) -> bool:
        """Whether another node of this cluster is behind it."""
        who, me = heard.who, self.me
        return who is not None and who.cluster_id == me.cluster_id and who.node != me.node

    def _drop(self, name: str) -> None:
        self._heard.pop(name, None)
        self._asked.pop(name, None)


SERVICE = "_ringrift._tcp.local."
MAX_LABEL = 60
"""Characters of a name in DNS (63), less those that tell two of the same name apart."""
QUERY_TIMEOUT_MS = 1_000
"""How long the records of an announced name are waited for."""


class MdnsError(Exception):
    """Why nothing can be announced or heard; one sentence."""


class Mdns:
    """An announcement that stands, and an ear, until `close`.

    Making one blocks for about two seconds. `interfaces` are addresses or names of interfaces, none
    means all; `changed(name, gone)` must not block. Raises `MdnsError`.
    """

    def __init__(
        self,
        me: Announcement,
        addresses: Sequence[str],
        interfaces: Sequence[str],
        changed: Callable[[str, bool], None],
    ) -> None:
        # A node that needs no mDNS need not pay for this import.
        import zeroconf as z

        def tell(*, name: str, state_change: z.ServiceStateChange, **_: Any) -> None:
            changed(name, state_change is z.ServiceStateChange.Removed)

        self._z = z
        try:
            self._zeroconf = z.Zeroconf(
                select_multicast_interfaces(interfaces, _own(), sys.platform)
            )
        except (OSError, RuntimeError) as error:
            raise MdnsError(
                f"this machine cannot multicast on {', '.join(interfaces) or 'any interface'}: "
                f"{error}; correct [discovery] interfaces, or set mdns = false"
            ) from error
        try:
            service = z.ServiceInfo(
                SERVICE,
                f"{me.node[:MAX_LABEL]}.{SERVICE}",
                port=me.port,
                properties=me.txt(),
                parsed_addresses=list(addresses),
            )
            # The name is for people; who it is, the TXT record says.
            self._zeroconf.register_service(service, allow_name_change=True)
            self._browser = z.ServiceBrowser(self._zeroconf, SERVICE, [tell])
        except (OSError, RuntimeError, z.Error) as error:
            self._zeroconf.close()
            reason = str(error) or type(error).__name__
            raise MdnsError(f"this node cannot be announced: {reason}") from error

    def resolve(self, name: str) -> ServiceRecords | None:
        """Ask for the records of an announced name; None when there is no answer."""
        with suppress(OSError, self._z.Error):
            service = self._z.ServiceInfo(SERVICE, name)
            if service.request(self._zeroconf, QUERY_TIMEOUT_MS):
                return ServiceRecords(
                    service.properties, tuple(service.parsed_addresses()), service.port
                )
        return None

    def close(self) -> None:
        """Withdraw the announcement and end the library's threads; takes a quarter of a second."""
        # A browser that is not cancelled first leaves its thread behind.
        self._browser.cancel()
        self._zeroconf.close()


InterfaceTable = Mapping[str, tuple[int, Sequence[str]]]
"""The interfaces of a machine by name: each with its number and its addresses."""


def select_multicast_interfaces(
    wanted: Sequence[str], own: InterfaceTable, platform: str
) -> list[str | int]:
    """Where to multicast: an interface by its IPv4 addresses, and by its number for IPv6.

    `wanted` are names or addresses, none means all interfaces. Raises `MdnsError` for one that is
    not there.
    """
    places: list[str | int] = []
    for each in wanted or own:
        number, addresses = own.get(each, (0, ()))
        if not addresses and not any(each in known for _, known in own.values()):
            raise MdnsError(
                f"there is no interface {each!r} with an address, there are "
                f"{', '.join(sorted(own))}; correct [discovery] interfaces"
            )
        places += [a for a in addresses if ":" not in a] if addresses else [each]
        places += [number] if any(map(_is_global_6, addresses)) else []
    if wanted and not places:
        raise MdnsError(
            f"{', '.join(wanted)} has no address that others can be told; correct [discovery] "
            "interfaces"
        )
    old = [place for place in places if isinstance(place, str) and ":" not in place]
    # There a socket for both takes part in no multicast of IPv4.
    one_family = platform == "darwin" and any(not place.startswith("127.") for place in old)
    return [*old] if one_family else places


def _is_global_6(text: str) -> bool:
    """Whether it is an IPv6 address that others can be told; every container's cable has others."""
    address = ipaddress.ip_address(text)
    return address.version == 6 and not address.is_link_local and not address.is_loopback


def _own() -> dict[str, tuple[int, list[str]]]:
    numbers = {name: number for number, name in socket.if_nameindex()}
    known = {
        name: [a.address for a in addresses if a.family in (socket.AF_INET, socket.AF_INET6)]
        for name, addresses in psutil.net_if_addrs().items()
    }
    return {name: (numbers.get(name, 0), known[name]) for name in known if known[name]}
