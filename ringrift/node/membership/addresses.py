"""Where nodes may be reached: this machine's own addresses, and hints of where others are.

Hints come from sources that anybody may write to, so they are bounded, and what has been proven by
a connection outlives any flood of what was merely said. An address whose node is not known yet is
kept apart, to be asked who is there. Time is handed in, in the clock's seconds. Two sources are
read here: places that an operator wrote down (HOST, HOST:PORT or [IPV6]:PORT), and the machines of
the same tailnet that are on.
"""

import ipaddress
import math
import os
import re
import shutil
import subprocess
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Literal, TypeVar

import msgspec
import psutil
import trio

from ringrift.node.runtime.clock import Clock
from ringrift.wire.decoding import json_decoder

Source = Literal["mdns", "tailscale", "static", "members", "seeds"]
Address = tuple[str, int]
"""Host and port of a node."""

MAX_HINTS = 1_024
MAX_PER_NODE = 16
HINT_TTL_S = 3_600.0
"""A sighting that is not repeated for so long is forgotten."""
PRUNE_INTERVAL_S = 60.0
MIN_BACKOFF_S = 1.0
MAX_BACKOFF_S = 30.0
MAX_TAILSCALE_BACKOFF_S = 600.0
"""Longest pause for a machine that is only known to be in the same tailnet."""

_K = TypeVar("_K")
_TRUST: dict[Source, int] = {"members": 4, "static": 3, "seeds": 2, "mdns": 1, "tailscale": 0}


@dataclass(frozen=True, slots=True)
class Hint:
    """`node` may be found at this host and port, says `source`; None: some node may be."""

    host: str
    port: int
    node: str | None
    source: Source


@dataclass(slots=True)
class _Entry:
    """What is known of one address of one node; never is an infinite time ago."""

    seen: dict[Source, float] = field(default_factory=dict[Source, float])
    worked_at: float = -math.inf
    failures: int = 0
    due_at: float = -math.inf

    @property
    def trust(self) -> int:
        return max((_TRUST[source] for source in self.seen), default=0)

    @property
    def known_at(self) -> float:
        """When it was last seen, or last worked."""
        return max([self.worked_at, *self.seen.values()])

    @property
    def is_proven(self) -> bool:
        """Whether the node was there when this address was last tried."""
        return self.worked_at > -math.inf and not self.failures

    def keeps(self, now: float) -> bool:
        return now - self.known_at <= HINT_TTL_S

    def worth(self) -> tuple[bool, int, float]:
        """What is worth less is forgotten first when there is too much."""
        return (self.worked_at > -math.inf, self.trust, self.known_at)

    def order(self) -> tuple[float, int, int]:
        """Smaller is tried first: what worked last, what failed least, who is to be believed."""
        return (-self.worked_at, self.failures, -self.trust)


_Places = dict[Address, _Entry]


class AddressBook:
    """All hints, by node; `None` stands for whoever it may be."""

    def __init__(self) -> None:
        self._nodes: dict[str | None, _Places] = {}
        self._forgot_at = -math.inf

    def __len__(self) -> int:
        return sum(map(len, self._nodes.values()))

    def add(self, hints: Iterable[Hint], now: float) -> bool:
        """Note sightings, which fade; returns whether any tells of a new address."""
        return self._note(hints, now, now)

    def replace(self, source: Source, hints: Iterable[Hint], now: float) -> bool:
        """Note all that a source knows: it does not fade, and what it said before is void.

        Returns whether any tells of a new address. Raises ValueError for hints of another source.
        """
        hints = tuple(hints)
        if any(hint.source != source for hint in hints):
            raise ValueError(f"not all of these hints are of {source}")
        new = self._note(hints, math.inf, now)
        listed = {(hint.node, (hint.host, hint.port)) for hint in hints}
        for node, places in self._nodes.items():
            for address, entry in places.items():
                if (node, address) not in listed:
                    entry.seen.pop(source, None)
        self._forget(now)
        return new

    def record_success(self, node: str, address: Address, now: float) -> None:
        """Note that `node` proved to be at an address; say so when a link begins and ends."""
        entry = self._nodes.setdefault(node, {}).setdefault(address, _Entry())
        entry.worked_at, entry.failures, entry.due_at = now, 0, -math.inf
        self._make_room({node}, now)

    def record_failure(self, node: str | None, address: Address, now: float) -> None:
        """Note that nobody answered there, or (with a `node`) somebody else did."""
        entry = self._nodes.get(node, {}).get(address)
        if entry is not None:
            entry.failures += 1
            guess = entry.seen.keys() <= {"tailscale"}
            longest = MAX_TAILSCALE_BACKOFF_S if guess else MAX_BACKOFF_S
            entry.due_at = now + min(MIN_BACKOFF_S * 2.0 ** min(entry.failures - 1, 30), longest)

    def nodes(self, now: float) -> tuple[str, ...]:
        """The nodes of which an address is known."""
        return tuple(node for node in self._nodes if node is not None and self.addresses(node, now))

    def addresses(self, node: str, now: float) -> tuple[Address, ...]:
        """All addresses of a node in the order in which to try them."""
        return self._ordered(node, lambda entry: entry.keeps(now))

    def unidentified_addresses(self, now: float) -> tuple[Address, ...]:
        """Addresses to be asked now who is there; none where somebody has proven to be.

        A claim that a node is there is no proof, so it does not keep anybody from asking.
        """
        proven = {
            address
            for node, places in self._nodes.items()
            for address, entry in places.items()
            if node is not None and entry.is_proven and entry.keeps(now)
        }
        due = self._ordered(None, lambda entry: entry.keeps(now) and entry.due_at <= now)
        return tuple(address for address in due if address not in proven)

    def _ordered(self, node: str | None, wanted: Callable[[_Entry], bool]) -> tuple[Address, ...]:
        found = [item for item in self._nodes.get(node, {}).items() if wanted(item[1])]
        return tuple(address for address, _ in sorted(found, key=lambda item: item[1].order()))

    def _note(self, hints: Iterable[Hint], until: float, now: float) -> bool:
        new = False
        nodes: set[str | None] = set()
        for hint in hints:
            nodes.add(hint.node)
            entry = self._nodes.setdefault(hint.node, {}).setdefault(
                (hint.host, hint.port), _Entry()
            )
            new |= not entry.keeps(now)
            entry.seen[hint.source] = until
        self._make_room(nodes, now)
        return new

    def _make_room(self, nodes: Iterable[str | None], now: float) -> None:
        """Drop what is worth least, if there is too much of one of these nodes or in all."""
        for node in nodes:
            if node is not None and len(places := self._nodes[node]) > MAX_PER_NODE:
                for address in _least(places.items(), len(places) - MAX_PER_NODE):
                    del places[address]
        if len(self) > MAX_HINTS or now - self._forgot_at >= PRUNE_INTERVAL_S:
            self._forget(now)
        if (excess := len(self) - MAX_HINTS) > 0:
            entries = [
                ((node, address), entry)
                for node, places in self._nodes.items()
                for address, entry in places.items()
            ]
            # Some more go, so that a flood does not cost this for each of its drops.
            for node, address in _least(entries, excess + MAX_HINTS // 8):
                del self._nodes[node][address]
            self._forget(now)

    def _forget(self, now: float) -> None:
        self._forgot_at = now
        for places in self._nodes.values():
            for address in [address for address, entry in places.items() if not entry.keeps(now)]:
                del places[address]
        self._nodes = {node: places for node, places in self._nodes.items() if places}


def _least(entries: Iterable[tuple[_K, _Entry]], count: int) -> list[_K]:
    """The keys of what is worth least."""
    return [key for key, _ in sorted(entries, key=lambda item: item[1].worth())[:count]]


MAX_ADDRESSES = 8
_TAILSCALE = (ipaddress.ip_network("100.64.0.0/10"), ipaddress.ip_network("fd7a:115c:a1e0::/48"))
_BRIDGES = ("docker", "br-", "veth", "virbr", "cni", "lxc", "podman")
"""Interfaces with such names lead to containers of this machine, mostly to nowhere from others."""


def list_local_addresses(listen: str) -> tuple[str, ...]:
    """Say where a node that listens on `listen` can be reached: at most 8, see `ranked`.

    That is `listen` itself, unless it means all interfaces: ``0.0.0.0`` every IPv4 address, ``::``
    or nothing those of both kinds. Blocks for some milliseconds.
    """
    try:
        meant = ipaddress.ip_address(listen or "::")
    except ValueError:
        return (listen,)
    if not meant.is_unspecified:
        return (listen,)
    up = {name for name, stats in psutil.net_if_stats().items() if stats.isup}
    found = [
        (name, address.address)
        for name, addresses in psutil.net_if_addrs().items()
        for address in addresses
        if name in up
    ]
    return rank_addresses(found, only_v4=meant.version == 4)


def rank_addresses(
    interfaces: Iterable[tuple[str, str]], *, only_v4: bool = False
) -> tuple[str, ...]:
    """Order (interface, address) pairs: private LAN, Tailscale, public, bridges to containers.

    IPv4 comes before IPv6 within each. What no other machine can use (loopback, link-local) and
    what is no IP address (hardware addresses) is left out; at most 8 are returned.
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
    """Whether one machine may be meant by it."""
    return not (address.is_multicast or address.is_unspecified)


def _rank(address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> int:
    if any(address in network for network in _TAILSCALE):
        return 1
    return 0 if address.is_private else 2


_ENTRY = re.compile(r"(?:\[(?P<v6>[^\]]*)\]|(?P<host>[^\[\]:]*))(?::(?P<port>[^:]*))?")
_NAME = re.compile(r"(?=.{1,253}$)[A-Za-z0-9_]([A-Za-z0-9_.-]*[A-Za-z0-9_.])?")


class InvalidSeedError(ValueError):
    """An entry that is no place; one sentence that names it and the fix."""


def parse_seeds(entries: Iterable[str], default_port: int) -> tuple[Hint, ...]:
    """Read entries; without a port they mean `default_port`. Raises `InvalidSeedError`."""
    return tuple(Hint(*_place(entry.strip(), default_port), None, "static") for entry in entries)


def _place(entry: str, default_port: int) -> tuple[str, int]:
    found = _ENTRY.fullmatch(entry)
    if found is None:
        raise InvalidSeedError(
            f"{entry!r} is no place of a node: write HOST, HOST:PORT or [IPV6]:PORT, "
            "with an IPv6 address in brackets"
        )
    return _host(entry, found["v6"], found["host"]), _port(entry, found["port"], default_port)


def _host(entry: str, v6: str | None, host: str | None) -> str:
    try:
        if v6 is not None:
            return str(ipaddress.IPv6Address(v6))
        # What is written in digits is meant as an address, and the resolver guesses at wrong ones.
        if host and re.fullmatch(r"[0-9.]+", host):
            return str(ipaddress.IPv4Address(host))
    except ValueError as error:
        raise InvalidSeedError(f"{entry!r} has no valid IP address: {error}; correct it") from error
    if host is None or not _NAME.fullmatch(host):
        raise InvalidSeedError(
            f"{entry!r} has no valid host name: write one of letters, digits, dots and hyphens"
        )
    return host.lower()


def _port(entry: str, port: str | None, default: int) -> int:
    if port is None:
        return default
    if not re.fullmatch(r"[0-9]{1,5}", port) or not 1 <= int(port) <= 65_535:
        raise InvalidSeedError(f"{entry!r} has no valid port: write a number from 1 to 65535")
    return int(port)


TAILSCALE_PROGRAMS = ("tailscale", "/Applications/Tailscale.app/Contents/MacOS/Tailscale")
MAX_STATUS_BYTES = 4 << 20
MAX_MACHINES = 2_000
EXIT_NODE_SUFFIX = ".mullvad.ts.net."
MAX_TAILNET_ADDRESSES = 2
"""Of one machine; it has one of each kind."""
TAILSCALE_TIMEOUT_S = 10.0

_STATES = {
    "NeedsLogin": "logged out",
    "NeedsMachineAuth": "waiting for an administrator to admit this machine",
    "Stopped": "switched off",
    "Starting": "starting",
    "NoState": "starting",
}


class TailscaleError(Exception):
    """Why the program's answer is of no use; one sentence."""


class _Machine(msgspec.Struct):
    online: bool = msgspec.field(default=False, name="Online")
    ips: list[str] | None = msgspec.field(default=None, name="TailscaleIPs")
    name: str = msgspec.field(default="", name="DNSName")


class _Status(msgspec.Struct):
    state: str = msgspec.field(default="", name="BackendState")
    tun: bool = msgspec.field(default=True, name="TUN")
    me: _Machine | None = msgspec.field(default=None, name="Self")
    peers: dict[str, _Machine] | None = msgspec.field(default=None, name="Peer")


@dataclass(frozen=True, slots=True)
class Tailnet:
    """What is known of the tailnet: in a few words how it is, and where nodes may be.

    `machines` are the others that belong to it, `online` those of them that are on.
    In userspace mode no interface has this machine's tailnet addresses; `userspace_ips` lists them.
    """

    reason: str
    hints: tuple[Hint, ...] = ()
    machines: int = 0
    online: int = 0
    userspace: bool = False
    userspace_ips: tuple[str, ...] = ()


def parse_tailscale_status(data: bytes, port: int) -> Tailnet:
    """Read what ``tailscale status --json`` printed; `port` is where nodes accept streams.

    Raises `TailscaleError`.
    """
    if len(data) > MAX_STATUS_BYTES:
        raise TailscaleError(
            f"tailscale printed more than {MAX_STATUS_BYTES >> 20} MiB as its status"
        )
    try:
        status = json_decoder(_Status).decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise TailscaleError(f"tailscale printed no status that is understood: {error}") from error
    if status.state != "Running":
        return Tailnet(_STATES.get(status.state, f"in the unknown state {status.state[:40]!r}"))
    mine = set(_addresses(status.me))
    machines = (status.peers or {}).values()
    online = [machine for machine in machines if machine.online]
    # Exit nodes for rent may be many hundreds, and none of them is anybody's node.
    own = [machine for machine in online if not machine.name.endswith(EXIT_NODE_SUFFIX)]
    hints = tuple(
        Hint(address, port, None, "tailscale")
        for machine in own[:MAX_MACHINES]
        for address in _addresses(machine)
        if address not in mine
    )
    reason = f"{len(online)} of {len(machines)} other machines in the tailnet are on"
    if status.tun:
        return Tailnet(reason, hints, len(machines), len(online))
    reason += "; in userspace mode they are reachable only through peers.proxy"
    own_ips = tuple(_addresses(status.me))
    return Tailnet(reason, hints, len(machines), len(online), userspace=True, userspace_ips=own_ips)


async def query_tailscale(
    port: int, clock: Clock, programs: Sequence[str] = TAILSCALE_PROGRAMS
) -> Tailnet:
    """Ask the first of these programs that there is. Raises `TailscaleError`."""
    program = next(filter(None, map(shutil.which, programs)), None)
    if program is None:
        return Tailnet("not installed")
    with clock.move_on_after(TAILSCALE_TIMEOUT_S):
        try:
            code, data = await _output((program, "status", "--json"))
        except* OSError as errors:
            reason = errors.exceptions[0]
            raise TailscaleError(f"{program} cannot be run: {reason}") from reason
        # Without its service the program fails, and says so on the other stream.
        if code != 0 and not data:
            return Tailnet("its service is not running")
        return parse_tailscale_status(data, port)
    raise TailscaleError(f"{program} did not answer within {TAILSCALE_TIMEOUT_S:.0f} s")


async def _output(command: Sequence[str]) -> tuple[int | None, bytes]:
    """Run a program; return its exit code and output, of which no more is read than is of use."""
    data = bytearray()
    async with trio.open_nursery() as nursery:
        run = partial(
            trio.run_process,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            check=False,
            # On a Mac the program is the app, and would open its window.
            env=os.environ | {"TAILSCALE_BE_CLI": "1"},
        )
        process: trio.Process = await nursery.start(run, command)
        assert process.stdout is not None
        async for chunk in process.stdout:
            data += chunk
            if len(data) > MAX_STATUS_BYTES:
                nursery.cancel_scope.cancel()
    return process.returncode, bytes(data)


def _addresses(machine: _Machine | None) -> list[str]:
    found: list[str] = []
    for text in ((machine and machine.ips) or [])[:MAX_TAILNET_ADDRESSES]:
        try:
            found.append(str(ipaddress.ip_address(text)))
        except ValueError:
            continue
    return found
