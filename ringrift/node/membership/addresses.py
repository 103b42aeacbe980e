"""Node addresses: this machine's own addresses and hints about where peers can be reached.

Hints come from untrusted sources, so their number is bounded and a flood of hints cannot evict an
address verified by a connection. Addresses with no known node are stored separately until they are
identified. Callers pass in the time, in seconds.

This module also parses static seeds: HOST, HOST:PORT or [IPV6]:PORT.
"""

import ipaddress
import math
import os
import re
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal, NamedTuple

import psutil

from ringrift.base.backoff import compute_backoff_s

Source = Literal["mdns", "tailscale", "static", "members", "seeds", "joined"]
Address = tuple[str, int]
"""Host and port of a node."""

MAX_HINTS = 1_024
MAX_PER_NODE = 16
HINT_TTL_S = 3_600.0
"""Time after which a hint expires unless it is seen again."""
PRUNE_INTERVAL_S = 60.0
MIN_BACKOFF_S = 1.0
MAX_BACKOFF_S = 30.0
MAX_TAILSCALE_BACKOFF_S = 600.0
"""Maximum backoff for an address that is known only from Tailscale."""

_TRUST: dict[Source, int] = {
    "members": 4,
    "static": 3,
    "joined": 3,
    "seeds": 2,
    "mdns": 1,
    "tailscale": 0,
}


@dataclass(frozen=True, slots=True)
class Hint:
    """A possible address of `node`, according to `source`. `node` is None if unknown."""

    host: str
    port: int
    node: str | None
    source: Source


@dataclass(slots=True)
class _Entry:
    """The history of one address of one node. A time of negative infinity means never."""

    seen: dict[Source, float] = field(default_factory=dict[Source, float])
    last_success: float = -math.inf
    failures: int = 0
    due_at: float = -math.inf

    @property
    def trust(self) -> int:
        return max((_TRUST[source] for source in self.seen), default=0)

    @property
    def known_at(self) -> float:
        """The time of the latest hint or successful connection."""
        return max([self.last_success, *self.seen.values()])

    @property
    def is_verified(self) -> bool:
        """Whether the latest connection attempt reached the expected node."""
        return self.last_success > -math.inf and not self.failures

    def is_fresh(self, now: float) -> bool:
        return now - self.known_at <= HINT_TTL_S

    def eviction_key(self) -> tuple[bool, int, float]:
        """Return the eviction key. Entries with lower keys are evicted first."""
        return (self.last_success > -math.inf, self.trust, self.known_at)

    def dial_key(self) -> tuple[float, int, int]:
        """Return the sort key for dialing: latest success, fewest failures, most trusted source."""
        return (-self.last_success, self.failures, -self.trust)


_AddressEntries = dict[Address, _Entry]


class AddressBook:
    """Address hints by node ID. Unidentified addresses are stored under `None`."""

    def __init__(self) -> None:
        self._nodes: dict[str | None, _AddressEntries] = {}
        self._pruned_at = -math.inf

    def __len__(self) -> int:
        return sum(map(len, self._nodes.values()))

    def add(self, hints: Iterable[Hint], now: float) -> bool:
        """Add expiring hints and return whether any address is new."""
        return self._add_hints(hints, now, now)

    def replace(self, source: Source, hints: Iterable[Hint], now: float) -> bool:
        """Replace all hints from `source` with hints that do not expire.

        Returns whether any address is new. Raises ValueError if a hint has a different source.
        """
        hints = tuple(hints)
        if any(hint.source != source for hint in hints):
            raise ValueError(f"all hints must have source {source}")
        new = self._add_hints(hints, math.inf, now)
        listed = {(hint.node, (hint.host, hint.port)) for hint in hints}
        for node, by_address in self._nodes.items():
            for address, entry in by_address.items():
                if (node, address) not in listed:
                    entry.seen.pop(source, None)
        self._prune(now)
        return new

    def record_success(self, node: str, address: Address, now: float) -> None:
        """Record that `node` was verified at `address`. Call on both connect and disconnect."""
        entry = self._nodes.setdefault(node, {}).setdefault(address, _Entry())
        entry.last_success, entry.failures, entry.due_at = now, 0, -math.inf
        self._enforce_limits({node}, now)

    def record_failure(self, node: str | None, address: Address, now: float) -> None:
        """Back off from an address that did not respond or belonged to a different node."""
        entry = self._nodes.get(node, {}).get(address)
        if entry is not None:
            entry.failures += 1
            tailscale_only = entry.seen.keys() <= {"tailscale"}
            max_backoff = MAX_TAILSCALE_BACKOFF_S if tailscale_only else MAX_BACKOFF_S
            entry.due_at = now + compute_backoff_s(entry.failures, MIN_BACKOFF_S, max_backoff)

    def nodes(self, now: float) -> tuple[str, ...]:
        """Return the nodes that have at least one known address."""
        return tuple(node for node in self._nodes if node is not None and self.addresses(node, now))

    def addresses(self, node: str, now: float) -> tuple[Address, ...]:
        """Return a node's addresses in dial order."""
        return self._select_addresses(node, lambda entry: entry.is_fresh(now))

    def list_unidentified_addresses(self, now: float) -> tuple[Address, ...]:
        """Return the addresses that should be dialed now to find out which node is listening.

        An address is excluded only if a connection has verified its node; a hint is not enough.
        """
        verified = {
            address
            for node, by_address in self._nodes.items()
            for address, entry in by_address.items()
            if node is not None and entry.is_verified and entry.is_fresh(now)
        }
        due = self._select_addresses(
            None, lambda entry: entry.is_fresh(now) and entry.due_at <= now
        )
        return tuple(address for address in due if address not in verified)

    def _select_addresses(
        self, node: str | None, predicate: Callable[[_Entry], bool]
    ) -> tuple[Address, ...]:
        found = [item for item in self._nodes.get(node, {}).items() if predicate(item[1])]
        return tuple(address for address, _ in sorted(found, key=lambda item: item[1].dial_key()))

    def _add_hints(self, hints: Iterable[Hint], seen_at: float, now: float) -> bool:
        new = False
        nodes: set[str | None] = set()
        for hint in hints:
            nodes.add(hint.node)
            entry = self._nodes.setdefault(hint.node, {}).setdefault(
                (hint.host, hint.port), _Entry()
            )
            new |= not entry.is_fresh(now)
            entry.seen[hint.source] = seen_at
        self._enforce_limits(nodes, now)
        return new

    def _enforce_limits(self, nodes: Iterable[str | None], now: float) -> None:
        """Evict the lowest-priority entries to enforce the per-node and total limits."""
        for node in nodes:
            if node is not None and len(by_address := self._nodes[node]) > MAX_PER_NODE:
                for address in _select_evictions(
                    by_address.items(), len(by_address) - MAX_PER_NODE
                ):
                    del by_address[address]
        if len(self) > MAX_HINTS or now - self._pruned_at >= PRUNE_INTERVAL_S:
            self._prune(now)
        if (excess := len(self) - MAX_HINTS) > 0:
            entries = [
                ((node, address), entry)
                for node, by_address in self._nodes.items()
                for address, entry in by_address.items()
            ]
            # Evict extra entries, so that a flood does not cause a sort for every hint.
            for node, address in _select_evictions(entries, excess + MAX_HINTS // 8):
                del self._nodes[node][address]
            self._prune(now)

    def _prune(self, now: float) -> None:
        self._pruned_at = now
        for by_address in self._nodes.values():
            for address in [
                address for address, entry in by_address.items() if not entry.is_fresh(now)
            ]:
                del by_address[address]
        self._nodes = {node: by_address for node, by_address in self._nodes.items() if by_address}


def _select_evictions[K](entries: Iterable[tuple[K, _Entry]], count: int) -> list[K]:
    """Return the keys of the `count` lowest-priority entries."""
    return [key for key, _ in sorted(entries, key=lambda item: item[1].eviction_key())[:count]]


MAX_ADDRESSES = 8
_TAILSCALE = (ipaddress.ip_network("100.64.0.0/10"), ipaddress.ip_network("fd7a:115c:a1e0::/48"))
# `is_private` would also accept tunnels to the internet, such as 6to4 and Teredo.
_PRIVATE = tuple(
    map(ipaddress.ip_network, ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7"))
)
_BRIDGES = ("docker", "br-", "veth", "virbr", "cni", "lxc", "podman")
"""Name prefixes of container bridges, which are usually unreachable from other machines."""
_TAILSCALE_RANK = 1
_BRIDGE_RANK = 3
ROUTES = Path("/proc/net")


class _AddressKind(NamedTuple):
    """The kind of an address. `block` is its private range, such as 10.0.0.0/8."""

    rank: int
    version: int
    is_routed: bool
    block: ipaddress.IPv4Network | ipaddress.IPv6Network | None


def list_local_addresses(listen: str, limit: int | None = MAX_ADDRESSES) -> tuple[str, ...]:
    """Return up to `limit` addresses of a node that listens on `listen`; see `rank_addresses`.

    A specific address is returned as is. ``0.0.0.0`` expands to all IPv4 addresses; ``::`` and the
    empty string expand to both families. Blocks for a few milliseconds.
    """
    try:
        bind_address = ipaddress.ip_address(listen or "::")
    except ValueError:
        return (listen,)
    if not bind_address.is_unspecified:
        return (listen,)
    try:
        down = {name for name, stats in psutil.net_if_stats().items() if not stats.isup}
    except OSError:  # Some sandboxes lack the system call. Peers skip the addresses that are down.
        down = set[str]()
    found = [
        (name, address.address)
        for name, addresses in psutil.net_if_addrs().items()
        for address in addresses
        if name not in down
    ]
    only_v4 = bind_address.version == 4
    return rank_addresses(found, only_v4=only_v4, routed=list_default_interfaces(), limit=limit)


def list_default_interfaces() -> set[str]:
    """Return the interfaces that have a default route. Only Linux reports them."""
    # The columns are the interface, the destination and, at index 7, its mask.
    ipv4 = {row[0] for row in _read_routes("route") if row[1:2] == row[7:8] == ["00000000"]}
    # The second column is the prefix length, and the last is the interface.
    return ipv4 | {row[-1] for row in _read_routes("ipv6_route") if row[1:2] == ["00"]}


def _read_routes(table: str) -> list[list[str]]:
    try:
        return [line.split() for line in os.fsdecode((ROUTES / table).read_bytes()).splitlines()]
    except OSError:
        return []


def rank_addresses(
    interfaces: Iterable[tuple[str, str]],
    *,
    only_v4: bool = False,
    routed: Collection[str] = (),
    limit: int | None = MAX_ADDRESSES,
) -> tuple[str, ...]:
    """Rank (interface, address) pairs and return the best `limit` addresses.

    The order is private LAN, Tailscale, public, then container bridges, with IPv4 first in each
    group. Loopback, link-local and hardware addresses are omitted.

    A GPU server has a private address on each of its RDMA NICs, which could fill the list. The
    `routed` interfaces, which have a default route, and one address of each kind therefore stay.
    """
    found: dict[str, _AddressKind] = {}
    for name, text in interfaces:
        try:
            address = ipaddress.ip_address(text.partition("%")[0])
        except ValueError:
            continue
        if only_v4 and address.version != 4:
            continue
        if not (address.is_loopback or address.is_link_local or not is_unicast(address)):
            is_bridge = name.startswith(_BRIDGES) and name not in routed
            rank = _BRIDGE_RANK if is_bridge else _rank(address)
            block = next((network for network in _PRIVATE if address in network), None)
            kind = _AddressKind(rank, address.version, name in routed, block)
            found.setdefault(str(address), kind)
    ranked = sorted(found, key=lambda it: (*found[it][:2], not found[it].is_routed))
    first_of_kind = {found[it]: it for it in reversed(ranked) if found[it].rank != _BRIDGE_RANK}
    # A reserved address of the default route or the tailnet precedes those of the other kinds.
    reserved = sorted(
        (it for it in ranked if it in first_of_kind.values()),
        key=lambda it: not (found[it].is_routed or found[it].rank == _TAILSCALE_RANK),
    )
    kept = list(dict.fromkeys([*reserved, *ranked]))[:limit]
    return tuple(it for it in ranked if it in kept)


def is_unicast(address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> bool:
    """Return whether the address identifies a single host."""
    return not (address.is_multicast or address.is_unspecified)


def parse_nearby_address(text: str) -> str | None:
    """Normalize an IP address on this machine, a private network or a tailnet, or return None."""
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        return None
    if isinstance(address, ipaddress.IPv6Address):
        address = address.ipv4_mapped or address
    is_private = any(address in network for network in (*_PRIVATE, *_TAILSCALE))
    return str(address) if is_private or address.is_loopback or address.is_link_local else None


def _rank(address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> int:
    if any(address in network for network in _TAILSCALE):
        return _TAILSCALE_RANK
    return 0 if address.is_private else 2


_ENTRY = re.compile(r"(?:\[(?P<v6>[^\]]*)\]|(?P<host>[^\[\]:]*))(?::(?P<port>[^:]*))?")
_NAME = re.compile(r"(?=.{1,253}$)[A-Za-z0-9_]([A-Za-z0-9_.-]*[A-Za-z0-9_.])?")


class InvalidSeedError(ValueError):
    """A seed address is malformed."""


def parse_seeds(entries: Iterable[str], default_port: int) -> tuple[Hint, ...]:
    """Parse seed addresses, using `default_port` if omitted. Raises `InvalidSeedError`."""
    return tuple(
        Hint(*_parse_address(entry.strip(), default_port), None, "static") for entry in entries
    )


def _parse_address(entry: str, default_port: int) -> tuple[str, int]:
    match = _ENTRY.fullmatch(entry)
    if match is None:
        raise InvalidSeedError(
            f"invalid seed address {entry!r}: expected HOST, HOST:PORT or [IPV6]:PORT"
        )
    return _parse_host(entry, match["v6"], match["host"]), _parse_port(
        entry, match["port"], default_port
    )


def _parse_host(entry: str, v6: str | None, host: str | None) -> str:
    try:
        if v6 is not None:
            return str(ipaddress.IPv6Address(v6))
        # Validate numeric hosts as IPv4, because the resolver would accept malformed addresses.
        if host and re.fullmatch(r"[0-9.]+", host):
            return str(ipaddress.IPv4Address(host))
    except ValueError as error:
        raise InvalidSeedError(f"invalid IP address in {entry!r}: {error}") from error
    if host is None or not _NAME.fullmatch(host):
        raise InvalidSeedError(
            f"invalid host name in {entry!r}: expected letters, digits, dots and hyphens"
        )
    return host.lower()


def _parse_port(entry: str, port: str | None, default: int) -> int:
    if port is None:
        return default
    if not re.fullmatch(r"[0-9]{1,5}", port) or not 1 <= int(port) <= 65_535:
        raise InvalidSeedError(f"invalid port in {entry!r}: expected a number from 1 to 65535")
    return int(port)
