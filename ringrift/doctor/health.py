"""Check what a running node reports about itself, omitting what a more specific check explains."""

import json
from collections.abc import Mapping

from ringrift.base.format import plural
from ringrift.client import ClientError
from ringrift.doctor.check import (
    CONNECTION,
    Finding,
    State,
    failed,
    format_list,
    not_applicable,
    ok,
    skipped,
    unknown,
    warning,
)
from ringrift.doctor.context import NOT_RUNNING, Context
from ringrift.node.runtime import hardware
from ringrift.wire.presets import CPU_PRESETS
from ringrift.wire.views import LoopView, ProblemView, StatusView

MAX_LAG_MS = 200.0
SPECIFIC_CHECKS = (
    "profile",
    "settings",
    "credentials",
    "proxy",
    "voters",
    "mdns",
    "tailscale",
    "certificates",
    "signers",
    "clocks",
    "workers",
    "replicas",
    "backups",
)
"""The checks whose findings can explain a failing background loop or a reported problem."""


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

    explained = context.collect_explained(*SPECIFIC_CHECKS)
    failing = [loop for loop in status.loops if loop.healthy is False]
    if unexplained := [loop for loop in failing if loop.name not in explained]:
        return _report_failing_loops(status, unexplained, value, fix)
    if status.healthy is False and not failing:
        return failed(value, cause=status.reason, fix=fix)
    if status.healthy is None:
        return warning(value, cause=f"after {status.uptime_s:.0f} s: {status.reason}", fix=fix)
    if failing:
        names = format_list([loop.name for loop in failing])
        return skipped(f"other checks report the failing background loops ({names})")
    lags = [n.loop_lag_ms for n in status.nodes if n.id == status.node_id and n.loop_lag_ms]
    if lags and lags[0] > MAX_LAG_MS:
        cause = f"the node's event loop was blocked for {lags[0]:.0f} ms"
        explains = [f"loop_lags:{status.node_id}"]
        return warning(value, cause=cause, fix="reduce the CPU load; see `top`", explains=explains)
    return ok(value)


def _report_request_error(context: Context, error: ClientError) -> Finding:
    if context.is_stopped(error):
        if context.holds_user_credentials:
            return not_applicable(f"{NOT_RUNNING}; add --url to check a remote node")
        start = context.format_command("node" if context.in_cluster else "up")
        return not_applicable(f"{NOT_RUNNING}; `{start}` starts one")
    if context.url is None:
        fix = f"check the end of {context.paths.logs}; the sentinel restarts a hung node"
    elif CONNECTION in context.collect_explained("proxy", "credentials"):
        return skipped("the proxy or the credentials are unusable")
    else:
        fix = "check --url and the firewall, or run `ringrift doctor` on the node's machine"
    return failed("the status request failed", cause=str(error), fix=fix)


def _report_no_quorum(status: StatusView, value: str, fix: str) -> Finding:
    kinds = ("quorum_lost", "no_leader")
    found = [each for each in status.problems or () if each.kind in kinds]
    cause = f"there is no leader or no quorum ({found[0].because if found else status.reason})"
    cure = found[0].cure if found else ""
    return failed(value, cause=cause, fix=cure or fix, explains=kinds)


def _report_failing_loops(
    status: StatusView, loops: list[LoopView], value: str, fix: str
) -> Finding:
    kinds = {loop.advice.kind for loop in loops if loop.advice}
    own = [each for each in status.problems or () if each.about == status.node_id]
    fixes = [each.cure for each in own if each.kind in kinds and each.cure]
    return failed(
        value,
        cause=format_list([f"loop {loop.name}: {loop.reason}" for loop in loops], "; "),
        fix=" ".join(fixes) or fix,
        explains=[f"{kind}:{status.node_id}" for kind in ("loop_fails", *kinds)],
    )


def check_problems(context: Context) -> Finding:
    """Check for reported problems that no other check has diagnosed."""
    status = context.require_status()
    if status.problems is None:
        return not_applicable("this node's version does not report problems")
    explained = context.collect_explained("health", *SPECIFIC_CHECKS)
    found = [problem for problem in status.problems if not _is_explained(problem, explained)]
    if not found:
        if status.healthy is None or not status.voter_quorum_ok:
            return unknown("the node is not ready")
        return ok("none besides those reported here" if status.problems else "none")
    worst, details = found[0], context.format_command("health")
    fix = worst.cure or details
    if context.url is None and _suggests_doctor(worst, status.node_id):
        fix = f"fix the other findings here, if any, then follow `{details}`"
    finding = failed if worst.severity == "problem" else warning
    return finding(format_list([each.what for each in found], "; "), cause=worst.because, fix=fix)


def _suggests_doctor(problem: ProblemView, node: str) -> bool:
    """Return whether the problem's fix is to run `ringrift doctor` on `node`."""
    return any(
        step.command[:1] == ("doctor",) and step.node in (None, node) for step in problem.fix
    )


def _is_explained(problem: ProblemView, explained: Mapping[str, State]) -> bool:
    """Return whether another check reports the problem, with at least the same severity."""

    def is_reported(symptom: str) -> bool:
        state = explained.get(symptom)
        return state == "failed" or (state == "warning" and problem.severity == "warning")

    if is_reported(problem.kind) or is_reported(f"{problem.kind}:{problem.about}"):
        return True
    return bool(problem.loops) and all(map(is_reported, problem.loops))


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
