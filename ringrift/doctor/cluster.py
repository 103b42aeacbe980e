"""Check the cluster in a node's status: certificates, clocks, versions and workers.

The node detects missing signers, wrong clocks and blocked work, which `doctor.problems` adds.
"""

from collections import defaultdict
from collections.abc import Sequence

from ringrift.base.format import format_duration, plural
from ringrift.build import build_id
from ringrift.doctor.check import (
    Finding,
    failed,
    format_list,
    not_applicable,
    ok,
    unknown,
    warning,
)
from ringrift.doctor.context import Context, list_live_nodes
from ringrift.doctor.credentials import AUTHORITY_COMMAND, RENEWAL_OVERDUE_S
from ringrift.wire.problems.kinds import CLOCK_SKEW, NO_SIGNER
from ringrift.wire.views import NodeView
from ringrift.wire.work_kinds import WORK_KINDS

AUTHORITY = f"ringrift {' '.join(AUTHORITY_COMMAND)}"

MAX_SKEW_S = 60.0
"""The difference at which a node reports a wrong clock."""


def _report_partial(value: str, unreported: Sequence[NodeView]) -> Finding:
    """Pass a check only if every node reported the value that it needs."""
    if not unreported:
        return ok(value)
    names = format_list([node.name for node in unreported])
    return unknown(f"no report from {names} (older or just started){value and f'; {value}'}")


def check_certificates(context: Context) -> Finding:
    """Check that the other nodes renew their certificates in time."""
    context.require_cluster()
    status = context.require_status()
    live = {node.id for node in list_live_nodes(status)}
    # The credentials check reads the local node's certificate from its file.
    nodes = [node for node in status.nodes if context.url or node.id != status.node_id]
    if not nodes:
        return not_applicable("the cluster has one node")
    expiries = sorted(
        (node.certificate_expires_s, node.name)
        for node in nodes
        if node.certificate_expires_s is not None
    )
    if expired := [name for left_s, name in expiries if left_s <= 0]:
        return failed(
            f"expired on {format_list(expired)}",
            cause="peers reject new connections from a node with an expired certificate",
            fix="on that machine, run `ringrift join TOKEN` with a new token or, if no voter can "
            f"sign, `{AUTHORITY}` with the cluster's root key",
        )
    due = [
        f"{name} expires in {format_duration(left_s)}"
        for left_s, name in expiries
        if left_s < RENEWAL_OVERDUE_S
    ]
    if due:
        return warning(
            format_list(due),
            cause="certificates are normally renewed daily",
            fix="start that node and a signer, and run `ringrift doctor` on the node's machine",
        )
    value = f"the first expires in {format_duration(expiries[0][0])}" if expiries else ""
    unreported = [n for n in nodes if n.certificate_expires_s is None and n.id in live]
    return _report_partial(value, unreported) if value or unreported else unknown("no live peers")


def check_signers(context: Context) -> Finding:
    """List the live voters that can sign certificates."""
    context.require_cluster()
    live = list_live_nodes(context.require_status())
    signers = [node.name for node in live if node.signer]
    value = f"{format_list(signers)} can sign certificates" if signers else ""
    unreported = [node for node in live if node.votes and node.signer is None]
    if not signers and not unreported:
        fix = f"start a signer, or run `{AUTHORITY}` with the cluster's root key on a voter"
        return failed("no live voter can sign certificates", cause=NO_SIGNER.effect, fix=fix)
    return _report_partial(value, unreported if len(signers) < 2 else ())


def check_clocks(context: Context) -> Finding:
    """Measure the spread of the nodes' clocks, and with `--url` compare this machine's clock."""
    context.require_cluster()
    status = context.require_status()
    peers = [node for node in list_live_nodes(status) if node.id != status.node_id]
    offsets = [0.0, *(node.clock_offset_s for node in peers if node.clock_offset_s is not None)]
    if (spread_s := max(offsets) - min(offsets)) >= MAX_SKEW_S:
        return unknown(f"the clocks differ by {format_duration(spread_s)}; no node is blamed yet")
    if context.url and status.readiness != "stalled":  # A stalled node sends an old timestamp.
        offsets.append(skew_s := context.fetch_report().received_at - status.at)
        if abs(skew_s) >= MAX_SKEW_S:
            direction = "ahead of" if skew_s > 0 else "behind"
            value = f"this machine is {format_duration(abs(skew_s))} {direction} {status.name}"
            fix = CLOCK_SKEW.build("", name="this machine").fix[0].text
            return warning(value, cause=CLOCK_SKEW.effect, fix=fix)
    if len(offsets) == 1 and not peers:
        return not_applicable("no other node is alive")
    value = f"{len(offsets)} clocks agree within {max(offsets) - min(offsets):.1f} s"
    unreported = [node for node in peers if node.clock_offset_s is None]
    return _report_partial(value if len(offsets) > 1 else "", unreported)


def check_versions(context: Context) -> Finding:
    """Check that all nodes run the same build and support the cluster's state format."""
    status = context.require_status()
    members = [each for each in status.members if each.machine and not (each.revoked or each.left)]
    formats = {m.name: m.supported_format for m in members if m.supported_format is not None}
    active = status.active_format
    fix = "install the same build everywhere: docs/guides/upgrade.md"
    if outdated := [name for name, newest in formats.items() if active and newest < active]:
        value = f"state format {active} is not supported by {format_list(outdated)}"
        return failed(value, cause="such a node exits until it is upgraded", fix=fix)

    live = list_live_nodes(status)
    builds = defaultdict[str, list[str]](list)
    for node in live:
        if node.version is not None:
            builds[node.version].append(node.name)
    newest = max(formats.values(), default=0)
    behind = [name for name, supported in formats.items() if supported < newest]
    value = format_list(
        [f"{build} on {format_list(names)}" for build, names in builds.items()], "; "
    )
    if behind:
        cause = f"state format {newest} is not supported by {format_list(behind)}"
        return warning(value, cause=cause, fix=fix)
    if len(builds) > 1:
        return warning(value, cause="the nodes run different builds", fix=fix)

    build = status.build or status.version
    if build_id().partition("+")[0] != build.partition("+")[0]:
        return warning(
            f"this command is {build_id()}, but {status.name} runs {build}",
            cause="commands and responses differ between releases",
            fix="install the cluster's version on this machine, or upgrade and restart the node",
        )
    if active is None:
        return unknown("the node has not received the cluster state yet")
    value = f"{build} on {plural(len(live), 'node')}, state format {active}"
    return _report_partial(value, [node for node in live if node.version is None])


def check_workers(context: Context) -> Finding:
    """Check that each kind of work is accepted by a live node that is not drained."""
    status = context.require_status()
    active = [node for node in list_live_nodes(status) if node.mode == "active"]
    counts = {kind: sum(kind in (node.kinds or ()) for node in active) for kind in WORK_KINDS}
    missing = [kind for kind, count in counts.items() if not count]
    if not missing:
        return ok(", ".join(f"{kind} on {plural(n, 'node')}" for kind, n in counts.items()))
    if not status.nodes:
        return unknown("the node has not registered yet")
    if unreported := [node for node in active if node.kinds is None]:
        return _report_partial("", unreported)
    # The node reports blocked work only while some is pending.
    token = context.format_command("token", "create")
    return warning(
        f"no node accepts {', '.join(missing)}",
        cause="no live, undrained node has it in worker.kinds",
        fix=f"start or undrain such a node, or add a worker with `{token}`",
    )
