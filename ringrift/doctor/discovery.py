"""Check the two sources of peer addresses that depend on the machine: mDNS and Tailscale."""

import datetime as dt
import ipaddress
import os
import shutil
import socket
import sys
from collections.abc import Sequence
from contextlib import suppress

import msgspec
import psutil

from ringrift.base.format import format_duration
from ringrift.base.subprocesses import RunError, run_command
from ringrift.doctor.check import (
    Finding,
    PrerequisiteError,
    failed,
    not_applicable,
    ok,
    unknown,
    warning,
)
from ringrift.doctor.context import STANDALONE, Context, find_loop
from ringrift.node.membership.tailnet_machine import describe_key_renewal
from ringrift.settings.schema import Settings
from ringrift.wire.address import parse_address
from ringrift.wire.decoding import json_decoder
from ringrift.wire.proxy import parse_proxy

MDNS_GROUP = "224.0.0.251"
MDNS_PORT = 5353
MDNS_ALTERNATIVE = "or set discovery.mdns = false and list the voters in discovery.seeds"

KEY_WARNING_S = 14 * 86_400.0
TAILNET = (ipaddress.ip_network("100.64.0.0/10"), ipaddress.ip_network("fd7a:115c:a1e0::/48"))
TAILSCALE_FIXES = {
    "NeedsLogin": "sudo tailscale login",
    "NeedsMachineAuth": "approve this machine in the Tailscale admin console",
    "Stopped": "sudo tailscale up",
}
KEY_FIX = describe_key_renewal("this machine")


def check_mdns(context: Context) -> Finding:
    """Check a running node's mDNS loop or, for a stopped node, that it could use multicast."""
    context.require_cluster()
    status = context.require_status() if context.url else context.status
    if status is None:
        if context.holds_user_credentials:
            return not_applicable("operators and viewers do not use mDNS")
        return _check_multicast(context.require_settings())
    loop = find_loop(status, "mdns")
    if loop is None:
        return not_applicable("discovery.mdns is false")
    if loop.healthy is False:
        fix = f"correct discovery.interfaces and allow UDP port {MDNS_PORT}, {MDNS_ALTERNATIVE}"
        return failed("the node cannot use mDNS", cause=loop.reason, fix=fix)
    return ok(loop.reason) if "nodes" in loop.figures else unknown("mDNS is still starting")


def _check_multicast(settings: Settings) -> Finding:
    """Join the mDNS group on the interfaces that the node would use. No query is sent."""
    from ringrift.node.membership.mdns import MdnsError, select_multicast_interfaces

    if not settings.discovery.mdns:
        return not_applicable("discovery.mdns is false")
    families = (socket.AF_INET, socket.AF_INET6)
    available = {
        name: (0, [each.address for each in addresses if each.family in families])
        for name, addresses in psutil.net_if_addrs().items()
    }
    available = {name: entry for name, entry in available.items() if entry[1]}
    listen = settings.peers.listen
    requested = settings.discovery.interfaces
    if not requested and listen in ("127.0.0.1", "::1"):
        requested = (listen,)
    try:
        selected = select_multicast_interfaces(requested, available, sys.platform)
    except MdnsError as error:
        fix = f"correct discovery.interfaces, {MDNS_ALTERNATIVE}"
        return failed("no usable interface", cause=str(error), fix=fix)
    addresses = [each for each in selected if isinstance(each, str) and ":" not in each]
    if not addresses:
        return unknown("multicast is tested only on IPv4 interfaces")
    try:
        joined = _join_mdns_group(addresses)
    except OSError as error:
        fix = f"stop any program that holds UDP port {MDNS_PORT} exclusively, {MDNS_ALTERNATIVE}"
        return failed("cannot receive mDNS messages", cause=str(error), fix=fix)
    return ok(f"multicast is available on {', '.join(joined)}")


def _join_mdns_group(addresses: Sequence[str]) -> list[str]:
    """Return the addresses on which the group can be joined. Raises `OSError` if there is none."""
    joined: list[str] = []
    errors: list[OSError] = []
    for address in addresses:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
            # Binding to the group address leaves unicast messages to other mDNS responders.
            probe.bind((MDNS_GROUP, MDNS_PORT))
            membership = socket.inet_aton(MDNS_GROUP) + socket.inet_aton(address)
            try:
                probe.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, membership)
                joined.append(address)
            except OSError as error:
                errors.append(error)
    if not joined:
        raise errors[0]
    return joined


class _TailscaleNode(msgspec.Struct, rename="pascal"):
    key_expiry: dt.datetime | None = None


class _TailscaleStatus(msgspec.Struct, rename="pascal"):
    backend_state: str = ""
    own: _TailscaleNode | None = msgspec.field(default=None, name="Self")


def check_tailscale(context: Context) -> Finding:
    """Check that Tailscale is connected and usable, if it is installed or the cluster needs it."""
    from ringrift.node.membership import tailscale  # Imports trio.

    settings = context.require_settings()
    if context.is_standalone:
        return not_applicable(STANDALONE)
    is_required = _needs_tailnet(context, settings)
    if not settings.discovery.tailscale and not is_required:
        return not_applicable("discovery.tailscale is false")

    def report_offline(value: str, fix: str) -> Finding:
        if is_required:
            return failed(value, cause="the cluster uses tailnet addresses", fix=fix)
        if not context.in_cluster:
            return not_applicable(value)
        fix += "; if the cluster does not use Tailscale, set discovery.tailscale = false"
        return warning(value, cause="peers in the tailnet cannot be reached", fix=fix)

    program = next(filter(None, map(shutil.which, tailscale.TAILSCALE_PROGRAMS)), None)
    if program is None:
        # A proxy may lead to Tailscale in another container.
        if not is_required or settings.peers.proxy:
            return not_applicable("not installed")
        cause = "the cluster's addresses are in Tailscale's range"
        fix = "install it from https://tailscale.com/download, unless another VPN routes that range"
        return warning("not installed", cause=cause, fix=fix)
    try:
        output = _query_tailscale(program, tailscale.TAILSCALE_TIMEOUT_S)
        if not output:
            return report_offline("the daemon is not running", "sudo systemctl start tailscaled")
        tailnet = tailscale.parse_tailscale_status(output, settings.peers.port)
        status = json_decoder(_TailscaleStatus).decode(output)
    except (
        RunError,
        tailscale.TailscaleError,
        msgspec.DecodeError,
    ) as error:
        fix = "run `tailscale status`"
        return warning("status unknown", cause=str(error), fix=fix)

    expiry = status.own.key_expiry if status.own else None
    left_s = None if expiry is None else expiry.timestamp() - dt.datetime.now(dt.UTC).timestamp()
    if left_s is not None and left_s <= 0:
        return report_offline(f"the node key expired on {expiry:%Y-%m-%d}", KEY_FIX)
    if status.backend_state != "Running":
        fix = TAILSCALE_FIXES.get(status.backend_state, "run `tailscale status`")
        return report_offline(tailnet.reason, fix)
    proxy = parse_proxy(settings.peers.proxy)
    if tailnet.userspace and proxy is None:
        return warning(
            "userspace mode, and peers.proxy is not set",
            cause="without a TUN device, connections to the tailnet must use Tailscale's proxy",
            fix="start tailscaled with --outbound-http-proxy-listen=localhost:1055, then run "
            "`export RINGRIFT_PEERS_PROXY=http://localhost:1055`",
        )
    if left_s is not None and left_s < KEY_WARNING_S:
        value = f"the node key expires in {format_duration(left_s)}"
        return warning(value, cause="this machine will then leave the tailnet", fix=KEY_FIX)
    return ok(f"userspace mode, with proxy {proxy}" if tailnet.userspace else tailnet.reason)


def _query_tailscale(program: str, timeout_s: float) -> bytes:
    """Return the output of `tailscale status`, which is empty if the daemon is not running."""
    env = os.environ | {"TAILSCALE_BE_CLI": "1"}  # On macOS, do not open a window.
    return run_command([program, "status", "--json"], timeout_s=timeout_s, env=env).stdout.encode()


def _needs_tailnet(context: Context, settings: Settings) -> bool:
    """Return whether this node or a voter advertises only tailnet addresses."""
    if not context.in_cluster:
        return False
    advertised = [settings.peers.advertise]
    with suppress(PrerequisiteError):  # The voters check reports unreadable addresses.
        advertised += context.list_voter_addresses().values()
    return any(each and all(map(_is_tailnet_address, each)) for each in advertised)


def _is_tailnet_address(address: str) -> bool:
    with suppress(ValueError):
        host = parse_address(address, default_port=1).host
        is_tailnet_name = host.rstrip(".").endswith(".ts.net")
        return is_tailnet_name or any(ipaddress.ip_address(host) in each for each in TAILNET)
    return False
