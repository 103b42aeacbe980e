"""Check the proxy and Tailscale configuration."""

import os
import socket

from ringrift.doctor.check import Finding, failed, not_applicable, ok, warning
from ringrift.node.runtime.profile import load_settings
from ringrift.node.runtime.settings import SettingsError
from ringrift.wire.proxy import parse_proxy

CONNECT_TIMEOUT_S = 3.0


def check_proxy(profile: str) -> Finding:
    """Check that the configured proxy accepts TCP connections."""
    try:
        proxy = parse_proxy(load_settings(profile, os.environ).peers.proxy)
    except SettingsError:
        return not_applicable("the profile is invalid")
    if proxy is None:
        return not_applicable("peers.proxy is not set")
    try:
        socket.create_connection(
            (proxy.address.host, proxy.address.port), CONNECT_TIMEOUT_S
        ).close()
    except OSError as error:
        return failed(
            f"cannot connect to {proxy}",
            cause=str(error),
            fix="start the proxy, or correct peers.proxy",
        )
    return ok(f"{proxy} accepts connections (credentials not tested)")


def check_tailscale(profile: str) -> Finding:
    """Warn if Tailscale runs in userspace mode and no proxy is configured."""
    import trio

    from ringrift.node.membership.addresses import TailscaleError, query_tailscale
    from ringrift.node.runtime.clock import SystemClock

    try:
        settings = load_settings(profile, os.environ)
    except SettingsError:
        return not_applicable("the profile is invalid")
    if not settings.discovery.tailscale:
        return not_applicable("discovery.tailscale is false")
    try:
        tailnet = trio.run(query_tailscale, settings.peers.port, SystemClock())
    except TailscaleError as error:
        return warning("status unknown", cause=str(error), fix="run `tailscale status`")
    if not tailnet.userspace:
        return ok(tailnet.reason) if tailnet.machines else not_applicable(tailnet.reason)
    if proxy := parse_proxy(settings.peers.proxy):
        return ok(f"userspace mode, with proxy {proxy}")
    return warning(
        "userspace mode, and peers.proxy is not set",
        cause="without a TUN device, connections to the tailnet must use Tailscale's proxy",
        fix="start tailscaled with --socks5-server=localhost:1055, then run "
        "`export RINGRIFT_PEERS_PROXY=socks5://localhost:1055`",
    )
