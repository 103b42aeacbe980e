"""Check the proxy, and that this machine and its peers can connect to each other."""

import os
import socket
import ssl
from collections.abc import Mapping, Sequence
from typing import cast

from ringrift.base.format import plural
from ringrift.client import NODE_SCHEME, CredentialsError, Remote
from ringrift.doctor.check import (
    Finding,
    failed,
    format_list,
    not_applicable,
    ok,
    skipped,
    unknown,
    warning,
)
from ringrift.doctor.context import Context, find_loop, list_live_nodes
from ringrift.wire.address import parse_address
from ringrift.wire.proxy import Proxy, ProxyError, parse_proxy
from ringrift.wire.views import StatusView

CONNECT_TIMEOUT_S = 3.0
DEFAULT_PEER_PORT = 8775
MIN_DIAL_BACK_FAILURES = 2
WRONG_MEMBER = "a different member responded"
ADVERTISE_FIX = "if a port is forwarded to it, set peers.advertise to that HOST:PORT"


def _find_proxy(context: Context) -> Proxy | None:
    if context.url is None:
        return parse_proxy(context.require_settings().peers.proxy)
    return context.url.proxy if isinstance(context.url, Remote) else None


def check_proxy(context: Context) -> Finding:
    """Check that this machine's proxy accepts TCP connections."""
    proxy = _find_proxy(context)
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


def check_voters(context: Context) -> Finding:
    """Check that this machine can complete a TLS handshake with every voter."""
    import trio

    context.require_cluster()
    if isinstance(context.url, str):
        return skipped("connecting to voters requires credentials")
    if context.cannot_connect():
        return skipped("the proxy or the credentials are unusable")
    voters = context.list_voter_addresses()
    status = context.status
    if not voters:
        return not_applicable("the address of no other voter is known")
    try:
        tls = Remote("", context.data).context()
    except CredentialsError as error:
        return skipped(str(error))
    errors = trio.run(
        _dial_voters, voters, context.list_join_addresses(), tls, _find_proxy(context)
    )
    noun = "voter" if context.url or status is None else "other voter"
    value = f"connected to {len(voters) - len(errors)} of {plural(len(voters), noun)}"
    if status is None or not status.members:
        value += ", at the saved addresses"
    if not errors:
        return ok(value)

    members = {member.id: member for member in status.members} if status else {}
    names = {voter: members[voter].name if voter in members else voter for voter in errors}
    cause = format_list([f"{names[voter]}: {error}" for voter, error in errors.items()], "; ")
    fix = (
        "allow TCP connections from this machine to the peer port; if an address is wrong, set "
        "peers.advertise on that voter, or run `ringrift join TOKEN --at HOST` here"
    )
    live = {node.id for node in list_live_nodes(status)} if status else set[str]()
    if down := [name for voter, name in names.items() if voter not in live]:
        fix = f"start {format_list(down)} if stopped, and {fix}"
    # A restored voter has a new identity, often at the address of the voter that it replaces.
    if any(WRONG_MEMBER in error for error in errors.values()):
        fix = f"if the cluster was restored, run `ringrift operator rejoin` here; otherwise {fix}"
    if any("certificate has expired" in error for error in errors.values()):
        fix = f"start a voter that can sign, which renews an expired voter; otherwise {fix}"
    # Links that the voters opened can keep a node connected.
    is_cut_off = len(errors) == len(voters) if status is None else not status.voter_quorum_ok
    report = failed if is_cut_off else warning
    return report(value, cause=cause, fix=fix)


async def _dial_voters(
    voters: Mapping[str, Sequence[str]],
    joined: Sequence[str],
    tls: ssl.SSLContext,
    proxy: Proxy | None,
) -> dict[str, str]:
    """Dial all addresses concurrently. Return the errors of each voter that was not reached.

    The addresses in `joined` are tried for every voter.
    """
    import trio

    errors = {
        voter: dict.fromkeys([*joined, *addresses], f"no response within {CONNECT_TIMEOUT_S:g} s")
        for voter, addresses in voters.items()
    }

    async def dial(voter: str, address: str, scope: trio.CancelScope) -> None:
        error = await _dial(voter, address, tls, proxy)
        if error is None:
            errors.pop(voter, None)
            scope.cancel()
        elif voter in errors and error == WRONG_MEMBER and address not in voters[voter]:
            del errors[voter][address]
        elif voter in errors:
            errors[voter][address] = error

    async def dial_voter(voter: str) -> None:
        async with trio.open_nursery() as nursery:
            for address in list(errors[voter]):
                nursery.start_soon(dial, voter, address, nursery.cancel_scope)

    with trio.move_on_after(CONNECT_TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            for voter in voters:
                nursery.start_soon(dial_voter, voter)
    return {
        voter: ", ".join(f"{address} ({error})" for address, error in by_address.items())
        for voter, by_address in errors.items()
    }


async def _dial(voter: str, address: str, tls: ssl.SSLContext, proxy: Proxy | None) -> str | None:
    """Return why `voter` cannot be reached at `address`, or None if it can."""
    import trio

    from ringrift.wire.tunnel import open_stream

    try:
        place = parse_address(address, DEFAULT_PEER_PORT)
        async with await open_stream(place.host, place.port, proxy) as tcp:
            stream = trio.SSLStream(tcp, tls)
            await stream.do_handshake()
            names = stream.getpeercert().get("subjectAltName", ())
    except (OSError, ValueError, trio.BrokenResourceError) as error:
        return _describe_dial_error(error)
    if ("URI", f"{NODE_SCHEME}{voter}") not in names:
        return WRONG_MEMBER
    return None


def _describe_dial_error(error: Exception) -> str:
    cause = error.__cause__
    if isinstance(error, ProxyError) or cause is None:
        return str(error)
    if isinstance(cause, ssl.SSLCertVerificationError):
        return f"invalid certificate: {cause.verify_message}"
    if isinstance(cause, ssl.SSLError):
        return f"TLS handshake failed: {cause.reason}"
    if isinstance(cause, ExceptionGroup):  # trio groups the errors of all resolved addresses.
        cause = cast("ExceptionGroup[Exception]", cause).exceptions[0]
    if isinstance(cause, OSError) and cause.errno:
        return os.strerror(cause.errno).lower()
    return str(error)


def check_inbound(context: Context) -> Finding:
    """Check that peers can connect to this node and to every voter. A non-voter may use relays."""
    context.require_cluster()
    status = context.require_status()
    if len(status.nodes) < 2:
        return not_applicable("the cluster has one node")
    accepts = _accepts_connections(status)
    closed = [
        node.name
        for node in list_live_nodes(status)
        if node.votes and (accepts if node.id == status.node_id else node.inbound) is False
    ]
    if closed:
        return failed(
            f"peers cannot connect to {format_list(closed)}",
            cause="a voter must accept connections from joining machines and nodes behind NAT",
            fix=f"open its peer port and leave peers.inbound enabled; {ADVERTISE_FIX}; or make it "
            f"a non-voter with `ringrift operator role {closed[0]} node`",
        )
    if accepts is None:
        return unknown(_explain_missing_test(status))
    if accepts:
        return ok(f"peers can connect to {status.name}")
    if status.alive_peers and status.leader_id is not None:
        return ok(f"{status.name} accepts no connections and uses relays, as non-voters may")
    return failed(
        f"peers cannot connect to {status.name}",
        cause="it has no working relay either",
        fix=f"allow its outbound connections to the voters, or open its peer port; {ADVERTISE_FIX}",
    )


def _accepts_connections(status: StatusView) -> bool | None:
    """Return the result of the node's dial-back tests, or None if it has none."""
    if any(node.id == status.node_id and node.inbound is False for node in status.nodes):
        return False
    loop = find_loop(status, "reachability")
    metrics = loop.figures if loop else {}
    # A voter keeps its status `unknown` after failed tests, because it must not switch to relays.
    failures = metrics.get("dial_back_failures")
    if metrics.get("status") == "unreachable" or (
        isinstance(failures, int) and failures >= MIN_DIAL_BACK_FAILURES
    ):
        return False
    return True if metrics.get("dial_back") == "reachable" else None


def _explain_missing_test(status: StatusView) -> str:
    loop = find_loop(status, "reachability")
    if loop is None or (loop.figures and "dial_back" not in loop.figures):
        return "this node's version does not report dial-back tests"
    if loop.figures.get("status") == "reachable":
        return "not tested, because peers.inbound is true"
    return "no peer has completed a dial-back test yet"
