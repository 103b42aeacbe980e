"""Report work that failed permanently, and the nodes whose jobs keep failing."""

from collections.abc import Iterator, Mapping
from itertools import islice

from ringrift.base.format import plural
from ringrift.cluster.state.failures import FailureStreak
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import Item
from ringrift.node.health.names import format_work_kind, join_names
from ringrift.node.health.repairs import suggest_repair
from ringrift.node.health.scan import Scan
from ringrift.node.health.stalled import build_stall, describe_unschedulable
from ringrift.wire.actions import RetryWork
from ringrift.wire.problems import kinds
from ringrift.wire.reports import sanitize_text
from ringrift.wire.views import FixStep, ProblemView
from ringrift.wire.work_kinds import WORK_KINDS, Kind

REPEAT_FAILURE_WINDOW = 3
"""A failure is persistent if the same error occurs twice among this many recent items."""


def detect(scan: Scan) -> Iterator[ProblemView]:
    """Yield the failed items and the failing nodes.

    If no other node does better than a node that ran a failed item, the work is more likely at
    fault than the node, and only the item is reported.
    """
    failed = _list_failed_items(scan)
    for item in failed:
        yield _describe_failed_item(scan, item)
    failures = scan.state.failures
    if not failures.rows:
        return
    nodes = [row for row in scan.live_nodes if row.is_schedulable]
    succeeding = {
        kind
        for row in nodes
        for kind in (row.boot_record.abilities.kinds if row.boot_record else ())
        if failures.find(row.id, kind) is None
    }
    for row in nodes:
        streaks = failures.list_failing(row.id)
        ran_failed_item = any(row.id in item.excluded for item in failed)
        if streaks and (not ran_failed_item or succeeding & streaks.keys()):
            yield _describe_failing_node(scan, row.id, streaks)


def has_reported_failures(scan: Scan, node: str) -> bool:
    """Return whether a problem of this module already covers a node's failing jobs."""
    is_failing = bool(scan.state.failures.list_failing(node))
    return is_failing or any(node in item.excluded for item in _list_failed_items(scan))


def find_failed_item(state: ClusterState, config: str, kind: Kind) -> Item | None:
    """Return the most recent item if it failed permanently, until a node claims its retry."""
    last = next(_iter_finished(state, config, kind), None)
    # A panel continues without a failed task. The node's circuit breaker reports the failures.
    if last is None or last.state != "failed" or last.panel_task is not None:
        return None
    retry = _find_retry(state, last)
    if retry is not None and retry.state == "claimed":
        return None
    newest = next(state.shards.newest_first(config), None) if kind == "selfplay" else None
    return None if newest is not None and newest.at_ms > (last.ended_at_ms or 0) else last


def _list_failed_items(scan: Scan) -> list[Item]:
    return [
        item
        for config in scan.active_configs
        for kind in WORK_KINDS
        if (item := find_failed_item(scan.state, config, kind)) is not None
    ]


def _iter_finished(state: ClusterState, config: str, kind: Kind) -> Iterator[Item]:
    return (item for item in state.work.finished(kind, config) if item.state != "cancelled")


def _find_retry(state: ClusterState, item: Item) -> Item | None:
    live = state.work.live(item.config, item.kind)
    return next((other for other in live if other.retry_of == item.id), None)


def _describe_failed_item(scan: Scan, item: Item) -> ProblemView:
    """Describe a failed item. If its error keeps occurring, a retry alone is not the fix."""
    recent = islice(_iter_finished(scan.state, item.config, item.kind), REPEAT_FAILURE_WINDOW)
    repeats = sum(other.error == item.error for other in recent if other.state == "failed")
    retry = _find_retry(scan.state, item)
    error = sanitize_text(str(item.error or "unknown error"))
    failed_on = [row.id for row in scan.state.members.nodes() if row.id in item.excluded]
    fix: list[FixStep] = []
    node = failed_on[-1] if failed_on else scan.observed.me
    name = scan.names.get(node, node)
    if repeats > 1 or scan.state.failures.list_failing(node):
        fix.append(suggest_repair(error, name, ("logs", "--job", str(item.id))))
        fix.append(FixStep("Then retry", ("circuits", "reset", name)))
    if retry is None:
        fix.append(FixStep("", ("work", "retry", str(item.id))))
    else:
        fix.append(FixStep(f"Wait for its retry, which is queued as #{retry.id}"))
    effect = f"it was abandoned after {plural(item.attempts, 'attempt')}"
    if failed_on:
        effect += f" on {join_names(scan.names[other] for other in failed_on)}"
    stuck = describe_unschedulable(scan, item.config, item.kind)
    return build_stall(
        kinds.WORK_FAILED,
        item,
        f"{item.kind} #{item.id} failed permanently: {error}",
        so=stuck.because if stuck else effect,
        fix=fix,
        severity="warning" if item.kind == "evaluation" else None,
        since_s=scan.observed.age_s(item.ended_at_ms),
        remedy=RetryWork(item=item.id) if retry is None and repeats == 1 else None,
    )


def _describe_failing_node(
    scan: Scan, node: str, streaks: Mapping[Kind, FailureStreak]
) -> ProblemView:
    name = scan.names[node]
    error = sanitize_text(str(max(streaks.values(), key=lambda streak: streak.index).error))
    counts = join_names(
        f"{streaks[kind].count} {format_work_kind(kind)}" for kind in WORK_KINDS if kind in streaks
    )
    effect = "its work is requeued"
    if "evaluation" in streaks:
        effect += ", and promotions are evaluated without it"
    return kinds.JOBS_FAILING.build(
        f"its last {counts} jobs failed: {error}",
        node,
        name,
        so=effect,
        fix=(
            suggest_repair(error, name, ("logs", name)),
            FixStep("Then retry", ("circuits", "reset", name)),
            FixStep("Or stop giving it work", ("drain", name)),
        ),
        since_s=scan.observed.age_s(min(streak.since_ms for streak in streaks.values())),
    )
