"""Check the cluster in a node's status: certificates, clocks, versions and workers."""

import statistics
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
from ringrift.doctor.context import OLDER_NODE, Context, list_live_nodes
from ringrift.doctor.credentials import AUTHORITY_COMMAND, RENEWAL_OVERDUE_S
from ringrift.doctor.credentials import LOOP as CREDENTIALS_LOOP
from ringrift.wire.views import NodeView
from ringrift.wire.work_kinds import WORK_KINDS

AUTHORITY = f"ringrift {' '.join(AUTHORITY_COMMAND)}"

SKEW_WARNING_S = 60.0
SKEW_FAILURE_S = 3600.0
"""The skew at which a node stops signing certificates."""
CLOCK_FIX = "enable time synchronization on that machine: sudo timedatectl set-ntp true"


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
            fix=f"on that machine, run `{AUTHORITY}` with the cluster's root key, and restart it",
            explains=[CREDENTIALS_LOOP],
        )
    due = [
        f"{name} expires in {format_duration(left_s)}"
        for left_s, name in expiries
        if left_s < RENEWAL_OVERDUE_S
    ]
    if due:
        return warning(
            format_list(due),
            cause="certificates are normally renewed ten days before they expire",
            fix="start that node and a signer, and run `ringrift doctor` on the node's machine",
            explains=[CREDENTIALS_LOOP],
        )
    value = f"the first expires in {format_duration(expiries[0][0])}" if expiries else ""
    unreported = [n for n in nodes if n.certificate_expires_s is None and n.id in live]
    return _report_partial(value, unreported) if value or unreported else unknown("no live peers")


def check_signers(context: Context) -> Finding:
    """Check that at least two live voters can sign certificates, if there are several nodes."""
    context.require_cluster()
    status = context.require_status()
    live = list_live_nodes(status)
    signers = [node.name for node in live if node.signer]
    value = f"{format_list(signers)} can sign certificates" if signers else ""
    if len(signers) >= min(2, len(status.nodes)) and signers:
        return ok(value)
    if unreported := [node for node in live if node.votes and node.signer is None]:
        return _report_partial(value, unreported)

    down = [node.name for node in status.nodes if node.signer and node not in live]
    candidates = [node.name for node in (*live, *status.nodes) if node.votes and not node.signer]
    if down:
        fix = f"start {format_list(down)}"
    elif candidates:
        fix = f"on {candidates[0]}, run `{AUTHORITY}` with the cluster's root key, and restart it"
    else:
        token = context.format_command("token", "create", "--role", "voter")
        fix = f"add two voters with `{token}`, then run `{AUTHORITY}` on one of them"
    effect = "no machine can join and no certificate is renewed"
    if signers:
        cause = f"while it is down, {effect}"
        return warning(f"only {value}", cause=cause, fix=fix, explains=["single_signer"])
    explains = ["no_signer", "single_signer", CREDENTIALS_LOOP]
    return failed("no live voter can sign certificates", cause=effect, fix=fix, explains=explains)


def check_clocks(context: Context) -> Finding:
    """Compare each node's clock, and with `--url` this machine's clock, with the median."""
    context.require_cluster()
    status = context.require_status()
    peers = [node for node in list_live_nodes(status) if node.id != status.node_id]
    clocks = [(status.name, 0.0)]
    clocks += [(n.name, n.clock_offset_s) for n in peers if n.clock_offset_s is not None]
    median = statistics.median_low(offset for _, offset in clocks)
    if len(clocks) == 2:  # Either clock could be wrong, so compare the peer with this node.
        median = 0.0
    reference = "the other nodes" if len(clocks) > 2 else status.name
    if context.url and status.readiness != "stalled":  # A stalled node sends an old timestamp.
        clocks.append(("this machine", context.fetch_report().received_at - status.at))
    if len(clocks) == 1 and not peers:
        return not_applicable("no other node is alive")

    skewed = [(name, at - median) for name, at in clocks if abs(at - median) >= SKEW_WARNING_S]
    if not skewed:
        spread = max(offset for _, offset in clocks) - min(offset for _, offset in clocks)
        value = f"{len(clocks)} clocks agree within {spread:.1f} s" if len(clocks) > 1 else ""
        return _report_partial(value, [node for node in peers if node.clock_offset_s is None])
    value = format_list(
        [
            f"{name} is {format_duration(abs(skew))} {'ahead of' if skew > 0 else 'behind'} "
            f"{reference}"
            for name, skew in skewed
        ]
    )
    report = failed if any(abs(skew) >= SKEW_FAILURE_S for _, skew in skewed) else warning
    cause = "timestamps disagree; a node stops signing at one hour, and TLS can fail at one day"
    return report(value, cause=cause, fix=CLOCK_FIX, explains=[CREDENTIALS_LOOP])


def check_versions(context: Context) -> Finding:
    """Check that all nodes run the same build and support the cluster's state format."""
    status = context.require_status()
    members = [each for each in status.members if each.machine and not (each.revoked or each.left)]
    formats = {m.name: m.supported_format for m in members if m.supported_format is not None}
    active, fix = status.active_format, "install the same build everywhere: docs/guides/upgrade.md"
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
        return unknown(f"the state format is {OLDER_NODE}")
    value = f"{build} on {plural(len(live), 'node')}, state format {active}"
    return _report_partial(value, [node for node in live if node.version is None])


def check_workers(context: Context) -> Finding:
    """Check that each kind of work is accepted by a live node that is not drained."""
    status = context.require_status()
    live = list_live_nodes(status)
    active = [node for node in live if node.mode == "active"]
    counts = {kind: sum(kind in (node.kinds or ()) for node in active) for kind in WORK_KINDS}
    missing = [kind for kind, count in counts.items() if not count]
    if not missing:
        return ok(", ".join(f"{kind} on {plural(n, 'node')}" for kind, n in counts.items()))
    if not status.nodes:
        return unknown("the node has not registered yet")
    if unreported := [node for node in active if node.kinds is None]:
        return _report_partial("", unreported)

    capable = [node for node in status.nodes if set(node.kinds or ()) & set(missing)]
    if drained := [node.name for node in capable if node in live]:
        cause = f"drained: {format_list(drained)}"
        fix = context.format_command("undrain", drained[0])
    elif capable:
        names = format_list([node.name for node in capable])
        cause, fix = f"unreachable: {names}", f"start {names}, or add a worker"
    else:
        cause = "worker.kinds excludes this work on every node"
        token = context.format_command("token", "create")
        fix = f"add it to worker.kinds and restart that node, or add a worker with `{token}`"
    value = f"no node accepts {', '.join(missing)}"
    return warning(value, cause=cause, fix=fix, explains=["nobody_can"])
