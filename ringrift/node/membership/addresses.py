"""Node addresses: this machine's own addresses and hints about where peers can be reached.

Hints come from untrusted sources, so their number is bounded and a flood of hints cannot evict an
address verified by a connection. Addresses with no known node are stored separately until they are
identified. Callers pass in the time, in seconds.

This module also reads two hint sources: static seeds (HOST, HOST:PORT or [IPV6]:PORT) and the
online machines in the tailnet.
"""

import ipaddress
import math
import os
import re
import shutil
import subprocess
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import partial
from typing import Literal, TypeVar

import msgspec
import psutil
import trio

from ringrift.base.backoff import compute_backoff_s
from ringrift.base.format import format_limit
from ringrift.node.membership.tailnet import TailnetMachine
from ringrift.node.runtime.clock import Clock
from ringrift.node.runtime.error_groups import unwrap_errors
from ringrift.wire.decoding import json_decoder

Source = Literal["mdns", "tailscale", "static", "members", "seeds"]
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

_K = TypeVar("_K")
_TRUST: dict[Source, int] = {"members": 4, "static": 3, "seeds": 2, "mdns": 1, "tailscale": 0}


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


def _select_evictions(entries: Iterable[tuple[_K, _Entry]], count: int) -> list[_K]:
    """Return the keys of the `count` lowest-priority entries."""
    return [key for key, _ in sorted(entries, key=lambda item: item[1].eviction_key())[:count]]


MAX_ADDRESSES = 8
_TAILSCALE = (ipaddress.ip_network("100.64.0.0/10"), ipaddress.ip_network("fd7a:115c:a1e0::/48"))
_BRIDGES = ("docker", "br-", "veth", "virbr", "cni", "lxc", "podman")
"""Name prefixes of container bridges, which are usually unreachable from other machines."""


def list_local_addresses(listen: str) -> tuple[str, ...]:
    """Return up to 8 addresses of a node that listens on `listen`; see `rank_addresses`.

    A specific address is returned as is. ``0.0.0.0`` expands to all IPv4 addresses; ``::`` and the
    empty string expand to both families. Blocks for a few milliseconds.
    """
    try:
        bind_address = ipaddress.ip_address(listen or "::")
    except ValueError:
        return (listen,)
    if not bind_address.is_unspecified:
        return (listen,)
    up = {name for name, stats in psutil.net_if_stats().items() if stats.isup}
    found = [
        (name, address.address)
        for name, addresses in psutil.net_if_addrs().items()
        for address in addresses
        if name in up
    ]
    return rank_addresses(found, only_v4=bind_address.version == 4)


def rank_addresses(
    interfaces: Iterable[tuple[str, str]], *, only_v4: bool = False
) -> tuple[str, ...]:
    """Rank (interface, address) pairs and return the best 8 addresses.

    The order is private LAN, Tailscale, public, then container bridges, with IPv4 first in each
    group. Loopback, link-local and hardware addresses are omitted.
    """
    found: dict[str, tuple[int, int]] = {}
    for name, text in interfaces:
        try:
            address = ipaddress.ip_address(text.partition("%")[0])
        except ValueError:
            continue
        if only_v4 and address.version != 4:
            continue
        if not (address.is_loopback or address.is_link_local or not is_unicast(address)):
            rank = 3 if name.startswith(_BRIDGES) else _rank(address)
            found.setdefault(str(address), (rank, address.version))
    return tuple(sorted(found, key=found.__getitem__)[:MAX_ADDRESSES])


def is_unicast(address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> bool:
    """Return whether the address identifies a single host."""
    return not (address.is_multicast or address.is_unspecified)


def _rank(address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> int:
    if any(address in network for network in _TAILSCALE):
        return 1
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


TAILSCALE_PROGRAMS = ("tailscale", "/Applications/Tailscale.app/Contents/MacOS/Tailscale")
MAX_STATUS_BYTES = 4 << 20
MAX_MACHINES = 2_000
EXIT_NODE_SUFFIX = ".mullvad.ts.net."
MAX_TAILNET_ADDRESSES = 2
"""Maximum addresses per tailnet machine: one IPv4 and one IPv6."""
TAILSCALE_TIMEOUT_S = 10.0

_STATES = {
    "NeedsLogin": "logged out",
    "NeedsMachineAuth": "waiting for an administrator to approve this machine",
    "Stopped": "stopped",
    "Starting": "starting",
    "NoState": "starting",
}


class TailscaleError(Exception):
    """The tailscale command failed or returned invalid output."""


class _Machine(msgspec.Struct):
    online: bool = msgspec.field(default=False, name="Online")
    ips: list[str] | None = msgspec.field(default=None, name="TailscaleIPs")
    name: str = msgspec.field(default="", name="DNSName")
    active: bool = msgspec.field(default=False, name="Active")
    direct_address: str | None = msgspec.field(default=None, name="CurAddr")
    expired: bool = msgspec.field(default=False, name="Expired")
    key_expiry: str | None = msgspec.field(default=None, name="KeyExpiry")


class _Status(msgspec.Struct):
    state: str = msgspec.field(default="", name="BackendState")
    tun: bool = msgspec.field(default=True, name="TUN")
    me: _Machine | None = msgspec.field(default=None, name="Self")
    peers: dict[str, _Machine] | None = msgspec.field(default=None, name="Peer")


@dataclass(frozen=True, slots=True)
class Tailnet:
    """The status of the tailnet.

    Attributes:
        reason: A short status message.
        machines: Number of other machines in the tailnet.
        online: Number of those machines that are online.
        userspace_ips: This machine's tailnet addresses in userspace mode, where no interface has
            them.
        by_address: The machines, including this one, by tailnet IP address.
    """

    reason: str
    hints: tuple[Hint, ...] = ()
    machines: int = 0
    online: int = 0
    userspace: bool = False
    userspace_ips: tuple[str, ...] = ()
    by_address: Mapping[str, TailnetMachine] = field(default_factory=dict[str, TailnetMachine])


def parse_tailscale_status(data: bytes, port: int) -> Tailnet:
    """Parse the output of ``tailscale status --json``, using `port` as the peer port.

    Raises:
        TailscaleError: The output is too large or malformed.
    """
    if len(data) > MAX_STATUS_BYTES:
        raise TailscaleError(
            f"tailscale status returned more than {format_limit(MAX_STATUS_BYTES)}"
        )
    try:
        status = json_decoder(_Status).decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise TailscaleError(f"cannot parse tailscale status: {error}") from error
    if status.state != "Running":
        return Tailnet(_STATES.get(status.state, f"unknown state {status.state[:40]!r}"))
    local = set(_parse_machine_ips(status.me))
    machines = (status.peers or {}).values()
    online = [machine for machine in machines if machine.online]
    # Skip commercial exit nodes: there can be hundreds, and none run ringrift.
    others = [machine for machine in machines if not machine.name.endswith(EXIT_NODE_SUFFIX)]
    candidates = [machine for machine in others if machine.online]
    hints = tuple(
        Hint(address, port, None, "tailscale")
        for machine in candidates[:MAX_MACHINES]
        for address in _parse_machine_ips(machine)
        if address not in local
    )
    reason = f"{len(online)} of {len(machines)} other machines in the tailnet are online"
    by_address = {
        address: _describe_machine(machine)
        for machine in (*others[:MAX_MACHINES], *filter(None, [status.me]))
        for address in _parse_machine_ips(machine)
    }
    tailnet = Tailnet(reason, hints, len(machines), len(online), by_address=by_address)
    if status.tun:
        return tailnet
    reason += "; in userspace mode they are reachable only through peers.proxy"
    own_ips = tuple(_parse_machine_ips(status.me))
    return replace(tailnet, reason=reason, userspace=True, userspace_ips=own_ips)


def _describe_machine(machine: _Machine) -> TailnetMachine:
    try:
        expires_at = datetime.fromisoformat(machine.key_expiry or "").timestamp()
    except (ValueError, OverflowError):
        expires_at = None
    return TailnetMachine(
        online=machine.online,
        expired=machine.expired,
        # Go encodes a missing time as the year 1.
        key_expires_at=expires_at if expires_at is not None and expires_at > 0 else None,
        is_direct=bool(machine.direct_address) if machine.active and machine.online else None,
    )


async def query_tailscale(
    port: int, clock: Clock, programs: Sequence[str] = TAILSCALE_PROGRAMS
) -> Tailnet:
    """Query the tailnet with the first installed program in `programs`. Raises `TailscaleError`."""
    program = next(filter(None, map(shutil.which, programs)), None)
    if program is None:
        return Tailnet("not installed")
    with clock.move_on_after(TAILSCALE_TIMEOUT_S):
        try:
            with unwrap_errors(OSError):
                code, data = await _capture_output((program, "status", "--json"))
        except OSError as error:
            raise TailscaleError(f"cannot run {program}: {error}") from error
        # If the daemon is not running, the command fails and writes only to stderr.
        if code != 0 and not data:
            return Tailnet("daemon is not running")
        return parse_tailscale_status(data, port)
    raise TailscaleError(f"{program} did not respond within {TAILSCALE_TIMEOUT_S:g} s")


async def _capture_output(command: Sequence[str]) -> tuple[int | None, bytes]:
    """Run a command and return its exit code and stdout, stopping at the size limit."""
    data = bytearray()
    async with trio.open_nursery() as nursery:
        run = partial(
            trio.run_process,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            check=False,
            # On macOS the CLI is the app binary, which would otherwise open a window.
            env=os.environ | {"TAILSCALE_BE_CLI": "1"},
        )
        process: trio.Process = await nursery.start(run, command)
        assert process.stdout is not None
        async for chunk in process.stdout:
            data += chunk
            if len(data) > MAX_STATUS_BYTES:
                nursery.cancel_scope.cancel()
    return process.returncode, bytes(data)


def _parse_machine_ips(machine: _Machine | None) -> list[str]:
    found: list[str] = []
    for text in ((machine and machine.ips) or [])[:MAX_TAILNET_ADDRESSES]:
        try:
            found.append(str(ipaddress.ip_address(text)))
        except ValueError:
            continue
    return found
