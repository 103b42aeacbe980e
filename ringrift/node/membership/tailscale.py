"""Query the local Tailscale client for the machines in the tailnet."""

import ipaddress
import os
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import partial

import msgspec
import trio

from ringrift.base.clock import Clock
from ringrift.base.format import format_limit
from ringrift.node.membership.addresses import Hint
from ringrift.node.membership.tailnet_machine import TailnetMachine
from ringrift.node.runtime.error_groups import unwrap_errors
from ringrift.wire.decoding import json_decoder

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
    peer_relay: str | None = msgspec.field(default=None, name="PeerRelay")
    is_sharee: bool = msgspec.field(default=False, name="ShareeNode")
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
    # A sharee's device belongs to another tailnet, with which this machine is shared.
    machines = [machine for machine in (status.peers or {}).values() if not machine.is_sharee]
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
    except ValueError, OverflowError:
        expires_at = None
    # Unlike Tailscale's public relays, a peer relay is the tailnet's own and is not throttled.
    has_fast_path = bool(machine.direct_address or machine.peer_relay)
    return TailnetMachine(
        online=machine.online,
        expired=machine.expired,
        # Go encodes a missing time as the year 1.
        key_expires_at=expires_at if expires_at is not None and expires_at > 0 else None,
        is_direct=has_fast_path if machine.active and machine.online else None,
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
