"""Show each problem that the node reports in the check that the catalog names for it."""

from collections.abc import Collection

from msgspec.structs import replace

from ringrift.doctor.check import Finding, failed, format_list, warning
from ringrift.doctor.context import Context
from ringrift.wire.fixes import summarize_fix
from ringrift.wire.problems import kinds
from ringrift.wire.views import ProblemView, StatusView

LOOP_CHECKS = {
    "backup": "backups",
    "copies": "replicas",
    "credentials": "credentials",
    "mdns": "mdns",
    "tailscale": "tailscale",
}
"""The checks that examine the task of a background loop, by loop name."""
CLUSTER_CHECKS = ("backups", "clocks", "replicas", "settings")
"""The checks that also cover other nodes. The rest examine only the node that responded."""


def add_problems(context: Context, check: str, finding: Finding) -> Finding:
    """Return a check's own finding, or the node's problems for that check if they are worse."""
    status = context.status
    if status is None or finding.state in ("failed", "crashed"):
        return finding
    problems = [
        problem
        for problem in status.problems or ()
        if _choose_check(problem, status, context.checks) == check
    ]
    is_severe = any(problem.severity == "problem" for problem in problems)
    if not problems or (finding.state == "warning" and not is_severe):
        return finding
    worst = problems[0]
    details = context.format_command("health")
    fix = summarize_fix(worst) or details
    if context.url is None and _suggests_doctor(worst, status.node_id):
        fix = f"fix the other findings here, if any, then follow `{details}`"
    has_failing_loop = any(each.loops and each.about == status.node_id for each in problems)
    report = failed if is_severe or has_failing_loop else warning
    titles = format_list([problem.what for problem in problems], "; ")
    return replace(report(titles, cause=worst.because, fix=fix), notes=finding.notes)


def _choose_check(problem: ProblemView, status: StatusView, selected: Collection[str]) -> str:
    """Return the most specific of the selected checks that covers a problem."""
    check = kinds.get_kind(problem.kind).check
    if problem.kind == kinds.LOOP_FAILS.code and len(problem.loops) == 1:
        check = LOOP_CHECKS.get(problem.loops[0], check)
    if problem.subject == "node" and problem.about != status.node_id:
        if check == "credentials":
            check = "certificates"
        elif check not in CLUSTER_CHECKS and not (
            check == "voters" and problem.about in status.voters
        ):
            check = "problems"
    elif problem.loops and (check == "problems" or check not in selected):
        check = "health"
    return check if check in selected else "problems"


def _suggests_doctor(problem: ProblemView, node: str) -> bool:
    """Return whether the problem's fix is to run `ringrift doctor` on `node`."""
    return any(
        step.command[:1] == ("doctor",) and step.node in (None, node) for step in problem.fix
    )
