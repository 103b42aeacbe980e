"""Fetch and format work items for `ringrift work list` and `ringrift work show`."""

from collections.abc import Iterator, Mapping, Sequence

from ringrift.base.format import join_names
from ringrift.present import text
from ringrift.present.table import format_fields, format_table
from ringrift.present.work import describe_status, estimate_remaining_s, is_blocked
from ringrift.wire.details import PlacementView, WorkDetailView
from ringrift.wire.views import WorkView

MAX_NAMES_PER_PLACEMENT = 3


def format_work_list(items: Sequence[WorkView], names: Mapping[str, str]) -> list[str]:
    """Format work items as a table, with the progress, waiting reason or error of each."""
    return format_table(
        ("ID", "STATE", "KIND", "CONFIG", "NODE", "AGE", "STATUS", "DESCRIPTION"),
        (
            (
                f"#{item.id}",
                item.state,
                item.kind,
                item.config,
                _format_location(item, names),
                text.age(item.age_s),
                ("blocked: " if is_blocked(item) else "") + describe_status(item),
                item.summary,
            )
            for item in items
        ),
        right=("AGE",),
    )


def format_work_detail(detail: WorkDetailView, names: Mapping[str, str], options: str) -> list[str]:
    """Format one work item in full.

    Args:
        detail: The item with its placement and attempts.
        names: Display names by member ID.
        options: The options that select the node, for the suggested commands.
    """
    blocks = [format_fields(list(_list_fields(detail, names, options)))]
    if detail.parameters:
        blocks.append(format_table(("PARAMETER", "VALUE"), detail.parameters.items()))
    if detail.placement:
        blocks.append(_format_placement(detail.placement, names))
    if detail.attempts:
        rows = (
            (
                text.moment(attempt.started_at),
                names.get(attempt.node, attempt.node),
                text.age(attempt.duration_s),
                attempt.outcome,
                attempt.reason,
            )
            for attempt in detail.attempts
        )
        header = ("ATTEMPT STARTED", "NODE", "DURATION", "OUTCOME", "REASON")
        blocks.append(format_table(header, rows, right=("DURATION",)))
    return [line for block in blocks for line in ("", *block)][1:]


def _list_fields(
    detail: WorkDetailView, names: Mapping[str, str], options: str
) -> Iterator[tuple[str, str]]:
    item = detail.item
    yield "ID", f"#{item.id}"
    yield "Work", f"{item.kind} for {item.config}: {item.summary}"
    age = "" if item.age_s is None else f" for {text.age(item.age_s)}"
    if age and item.state not in ("pending", "claimed"):
        age = f" {text.age(item.age_s)} ago"
    yield "State", item.state + age
    if location := _format_location(item, names):
        yield "Node", location
    if item.state == "claimed":
        remaining_s = estimate_remaining_s(item.progress)
        remaining = "" if remaining_s is None else f" · {text.age(remaining_s)} left"
        yield "Progress", describe_status(item) + remaining
    if item.waiting is not None:
        yield "Blocked" if is_blocked(item) else "Waiting", describe_status(item)
    if item.error:
        yield "Last error", item.error
    yield "Priority", str(item.priority)
    yield "Attempts", f"{item.attempts} of {item.max_attempts} used"
    if detail.attempts or item.node or item.last_node:
        yield "Log", f"ringrift logs --job {item.id}{options}"
    if item.state in ("failed", "cancelled"):
        yield "Retry", f"ringrift work retry {item.id}{options}"


def _format_placement(placement: Sequence[PlacementView], names: Mapping[str, str]) -> list[str]:
    """Format each node's ability to run an item, with one row for nodes that are alike."""
    groups: dict[tuple[str, str], list[str]] = {}
    for each in placement:
        groups.setdefault((each.prospect, each.reason), []).append(names.get(each.node, each.node))
    rows = [(join_names(nodes, MAX_NAMES_PER_PLACEMENT), *key) for key, nodes in groups.items()]
    return format_table(("NODE", "CAN RUN IT", "REASON"), rows)


def _format_location(item: WorkView, names: Mapping[str, str]) -> str:
    if item.state == "pending":
        return "" if item.target is None else f"for {names.get(item.target, item.target)}"
    node = item.node or item.last_node or ""
    return names.get(node, node)
