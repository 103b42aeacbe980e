"""Check that a running node responds and is healthy. `doctor.problems` adds its problems."""

import json

from ringrift.base.format import plural
from ringrift.client import ClientError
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
from ringrift.doctor.context import NOT_RUNNING, Context
from ringrift.settings import hardware
from ringrift.wire.fixes import summarize_fix
from ringrift.wire.presets import CPU_PRESETS
from ringrift.wire.problems.kinds import get_kind
from ringrift.wire.views import StatusView


def check_health(context: Context) -> Finding:
    """Check that the node, if running, responds and reports that it is healthy."""
    try:
        status = context.fetch_report().status
    except ClientError as error:
        return _report_request_error(context, error)
    value = f"{status.name}, process {status.pid}, entry {status.applied_index:,}"
    fix = context.format_command("health")
    if not status.voter_quorum_ok:
        return _report_no_quorum(status, value, fix)
    failing = [loop for loop in status.loops if loop.healthy is False]
    reported = {name for problem in status.problems or () for name in problem.loops}
    # A loop's failure becomes a problem only after a delay, and some failures never do.
    if others := [loop for loop in failing if loop.name not in reported and loop.advice is None]:
        causes = [f"loop {loop.label}: {loop.reason}" for loop in others]
        return failed(value, cause=format_list(causes, "; "), fix=fix)
    if status.healthy is False and not failing:
        return failed(value, cause=status.reason, fix=fix)
    if status.healthy is None:
        return warning(value, cause=f"after {status.uptime_s:.0f} s: {status.reason}", fix=fix)
    if failing:
        names = format_list([loop.label for loop in failing])
        return skipped(f"other checks report the failing background loops ({names})")
    return ok(value)


def _report_request_error(context: Context, error: ClientError) -> Finding:
    if context.is_stopped(error):
        if context.holds_user_credentials:
            return not_applicable(f"{NOT_RUNNING}; add --url to check a remote node")
        start = context.format_command("node" if context.in_cluster else "up")
        return not_applicable(f"{NOT_RUNNING}; `{start}` starts one")
    if context.url is None:
        fix = f"check the end of {context.paths.logs}; the sentinel restarts a hung node"
    elif context.cannot_connect():
        return skipped("the proxy or the credentials are unusable")
    else:
        fix = "check --url and the firewall, or run `ringrift doctor` on the node's machine"
    return failed("the status request failed", cause=str(error), fix=fix)


def _report_no_quorum(status: StatusView, value: str, fix: str) -> Finding:
    outages = (each for each in status.problems or () if get_kind(each.kind).hides_others)
    because, steps = next(
        ((each.because, summarize_fix(each)) for each in outages), (status.reason, "")
    )
    return failed(value, cause=f"there is no leader or no quorum ({because})", fix=steps or fix)


def check_problems(context: Context) -> Finding:
    """Return the finding for the case that every reported problem belongs to another check."""
    status = context.require_status()
    if status.healthy is None or not status.voter_quorum_ok:
        return unknown("the node is not ready")
    return ok("none besides those reported here" if status.problems else "none")


def check_architecture(context: Context) -> Finding:
    """Warn if the node has GPUs but the cluster trains only CPU-sized models."""
    if context.url:
        status = context.require_status()
        gpu_count = sum(len(node.cards) for node in status.nodes if node.id == status.node_id)
    else:
        gpu_count = len(hardware.detect_gpus())
    if not gpu_count:
        return not_applicable("the machine has no NVIDIA GPU")
    context.require_status()
    if (settings := context.fetch_report().settings) is None:
        return unknown("the node did not return the cluster settings")
    values = {entry.name: json.loads(entry.value) for entry in settings}
    pinned = values.get("pipeline.network")
    if pinned not in CPU_PRESETS:
        return ok(pinned or values.get("pipeline.gpu_network") or "chosen automatically")
    return warning(
        f"{plural(gpu_count, 'NVIDIA GPU')} found, but models are CPU-sized",
        cause=f"pipeline.network pins {pinned}, so no larger model is trained",
        fix=context.format_command("config", "set", "pipeline.network="),
    )
