"""List circuit breakers and background loops. Healthy ones fold into one line."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from ringrift.base.format import plural
from ringrift.present import text
from ringrift.present.nodes import find_lost_peer
from ringrift.present.problems import format_retry, format_tier
from ringrift.tui.dashboard.state import ClusterData
from ringrift.tui.draw.lines import Content, Line, Span, bad, dim, join, separate, strong, warn
from ringrift.tui.draw.table import Column, Folding, Table
from ringrift.wire.views import CircuitView, LoopView

_CIRCUIT_STATES: Final = {
    "open": bad("■ open"),
    "half open": warn("◐ half open"),
    "closed": dim("□ closed"),
}


class NodeCircuit(NamedTuple):
    node: str
    view: CircuitView


class NodeLoop(NamedTuple):
    node: str
    view: LoopView


def _count(number: int, label: str, *, is_fault: bool) -> Line:
    return join((bad if is_fault and number else Span)(f"{number:,}"), dim(f" {label}"))


def _describe_fold(data: ClusterData, node: str, listed: int, total: int, state: str) -> Span:
    """Describe a fold that counts healthy rows on all nodes but can list only one node's."""
    elsewhere = f", {listed} on {data.get_name(node)}" if total > listed else ""
    return dim(f"+ {max(total, listed):,} {state}{elsewhere}")


def build_circuit_table(
    data: ClusterData,
    rows: Sequence[NodeCircuit],
    total: int | None,
    *,
    show_node: bool,
    unlisted: int = 0,
) -> Table[NodeCircuit]:
    """List circuit breakers.

    `total` includes breakers that are not in `rows`, of which `unlisted` are open.
    """
    tripped = sum(row.view.state != "closed" for row in rows) + unlisted
    is_known, count = total is not None or bool(rows), max(total or 0, len(rows))

    def group(row: NodeCircuit) -> str | None:
        if row.view.state == "closed":
            return "closed"
        return find_lost_peer(data.status, row.view) if show_node else None

    def summarize(hidden: Sequence[NodeCircuit]) -> Content:
        first = hidden[0]
        if first.view.state == "closed":
            return _describe_fold(data, first.node, len(hidden), count - tripped, "closed")
        peer = data.get_name(group(first) or "")
        nodes = plural(len({row.node for row in hidden}), "node")
        return join(bad(f"+ {len(hidden):,} open"), f" on {nodes}: {peer} is unreachable")

    columns: list[Column[NodeCircuit]] = [
        Column("NODE", lambda row: data.get_name(row.node)),
        Column("BREAKER", lambda row: strong(row.view.name)),
        Column("STATE", lambda row: _CIRCUIT_STATES[row.view.state]),
        Column(
            "SINCE", lambda r: text.about(r.view.since_s), lambda r: r.view.since_s, True, drop=3
        ),
        Column("FAILURES", lambda r: str(r.view.failures), lambda r: r.view.failures, True, drop=2),
        Column("TIER", lambda r: format_tier(r.view), lambda r: r.view.tier, True, drop=1),
        Column(
            "RETRY", lambda r: format_retry(r.view), lambda r: r.view.retry_in_s, right=True, drop=1
        ),
        Column("LAST ERROR", lambda row: row.view.reason, flex=24),
    ]
    return Table(
        name="circuits",
        title="CIRCUIT BREAKERS",
        columns=columns if show_node else columns[1:],
        rows=sorted(rows, key=lambda row: list(_CIRCUIT_STATES).index(row.view.state)),
        key=lambda row: f"{row.node}/{row.view.name}",
        note=separate(
            [
                _count(tripped, "open", is_fault=True),
                dim(f"{unlisted} more on node pages" if unlisted else ""),
                _count(count - tripped, "closed", is_fault=False),
            ]
            if is_known
            else []
        ),
        empty="No circuit breakers are open" if is_known else "Not reported",
        subjects=lambda row: {"circuit": f"{row.node}/{row.view.name}", "node": row.node},
        is_fault=lambda row: row.view.state != "closed",
        folding=Folding(group, 0, summarize),
        headings=tripped > 0,
    )


def _format_loop_state(loop: LoopView) -> Span:
    if loop.healthy is False:
        return bad(f"▲ {'failing' if loop.state == 'running' else loop.state.replace('-', ' ')}")
    return dim("● healthy" if loop.healthy else f"○ {loop.state}")


def _describe_loop(loop: LoopView) -> str:
    has_reason = loop.reason and loop.reason != loop.state
    return loop.reason if has_reason else text.metrics(loop.figures)


def build_loop_table(
    data: ClusterData, rows: Sequence[NodeLoop], total: int | None, *, show_node: bool
) -> Table[NodeLoop]:
    """List background loops. `total` includes healthy loops that are not in `rows`."""
    failing = sum(row.view.healthy is False for row in rows)
    is_known, count = total is not None or bool(rows), max(total or 0, len(rows))
    columns: list[Column[NodeLoop]] = [
        Column("NODE", lambda row: data.get_name(row.node)),
        Column("LOOP", lambda row: (bad if row.view.healthy is False else Span)(row.view.label)),
        Column("STATE", lambda row: _format_loop_state(row.view)),
        Column(
            "SINCE", lambda r: text.about(r.view.since_s), lambda r: r.view.since_s, True, drop=2
        ),
        Column("FAILURES", lambda r: str(r.view.failures), lambda r: r.view.failures, True, drop=1),
        Column("STATUS", lambda row: _describe_loop(row.view), flex=24),
    ]
    return Table(
        name="loops",
        title="BACKGROUND LOOPS",
        columns=columns if show_node else columns[1:],
        rows=sorted(rows, key=lambda row: row.view.healthy is not False),
        key=lambda row: f"{row.node}/{row.view.name}",
        note=separate(
            [
                _count(failing, "failing", is_fault=True),
                _count(count - failing, "running", is_fault=False),
            ]
            if is_known
            else []
        ),
        empty="No background loops are failing" if is_known else "Not reported",
        subjects=lambda row: {"node": row.node},
        is_fault=lambda row: row.view.healthy is False,
        folding=Folding(
            lambda row: None if row.view.healthy is False else "healthy",
            0,
            lambda hidden: _describe_fold(
                data, hidden[0].node, len(hidden), count - failing, "running normally"
            ),
        ),
        headings=failing > 0,
    )
