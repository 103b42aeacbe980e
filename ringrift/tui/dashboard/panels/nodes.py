"""Format the state, load and voting role of nodes."""

from typing import Final

from ringrift.base.format import plural
from ringrift.base.quorum import count_quorum
from ringrift.present import text
from ringrift.present.fleet import describe_upgrade, format_price, get_upgrade_label
from ringrift.present.nodes import count_slots, count_up, is_up, list_conditions
from ringrift.tui.dashboard.panels.problems import get_problem_style
from ringrift.tui.dashboard.state import ClusterData
from ringrift.tui.draw import theme
from ringrift.tui.draw.lines import (
    Line,
    Span,
    accent,
    bad,
    dim,
    fit,
    good,
    join,
    separate,
    strong,
    warn,
)
from ringrift.wire.impact import is_unreachable
from ringrift.wire.views import NodeView

# Failing loops and open circuit breakers are omitted, because they are shown as problems.
_CONDITION_SYMBOLS: Final = {
    "restarting": accent("◌"),
    "unreachable": bad("✗"),
    "unknown": warn("?"),
    "never started": warn("○"),
    "quarantined": bad("▲"),
    "draining": warn("◐"),
    "drained": warn("‖"),
    "memory": warn("△"),
}


def has_fault(data: ClusterData, node: NodeView) -> bool:
    """Return whether a node needs attention."""
    return is_unreachable(node) or node.id in data.worst_problems or bool(node.sick_loops)


def sort_nodes(data: ClusterData) -> list[NodeView]:
    """Return the nodes by name, with unreachable and unhealthy nodes first."""
    return sorted(
        data.status.nodes,
        key=lambda node: (not is_unreachable(node), not has_fault(data, node), node.name, node.id),
    )


def list_node_subjects(node: NodeView) -> dict[str, str]:
    return dict.fromkeys(("node", "member", "voter", "circuit"), node.id)


def format_node_name(data: ClusterData, node: NodeView) -> Span:
    style = theme.BAD if is_unreachable(node) else theme.STRONG
    return Span(data.get_name(node.id), style)


def format_voter_symbol(data: ClusterData, node_id: str) -> Span:
    """Return ★ for the leader, ● for a live voter and ✗ for an unreachable voter."""
    node = data.nodes.get(node_id)
    if node_id not in data.status.voters:
        return Span(" ")
    if node is not None and is_unreachable(node):
        return bad("✗")
    if node_id == data.status.leader_id:
        return strong("★")
    return Span("●") if node is not None and is_up(node) else warn("◌")


def describe_quorum(data: ClusterData) -> Span:
    """Name the leader or, if voters are missing, state how many more failures are tolerated."""
    status = data.status
    spare = count_up(status, voters=True) - count_quorum(len(status.voters))
    if status.leader_id is None or not status.voter_quorum_ok:
        return bad("no quorum" if spare < 0 else "no leader")
    if count_up(status, voters=True) < len(status.voters):
        return warn(f"tolerates {plural(spare, 'failure') if spare > 0 else 'no failures'}")
    return Span(f"leader {data.get_name(status.leader_id)}")


def format_node_state(data: ClusterData, node: NodeView) -> Span:
    """Return the most important fact about a node's state."""
    for condition in list_conditions(data.status, node):
        if (symbol := _CONDITION_SYMBOLS.get(condition.kind)) is not None:
            return Span(f"{symbol.text} {condition.text}", symbol.style)
    if (problem := data.worst_problems.get(node.id)) is not None:
        symbol = "▲" if problem.severity == "problem" else "△"
        return Span(f"{symbol} {problem.kind.replace('_', ' ')}", get_problem_style(problem))
    if node.items:
        return dim("▶ active")
    return dim("● no jobs enabled" if node.kinds == () else "● idle")


def get_gpu_percent(node: NodeView) -> float | None:
    """Return the mean utilization of a node's GPUs."""
    busy = node.gpus_busy_percent
    return sum(busy) / len(busy) if busy else None


def get_load_percent(node: NodeView) -> float | None:
    """Return a node's GPU utilization or, without GPUs, its CPU utilization."""
    return get_gpu_percent(node) if node.gpus_busy_percent else node.cpu_percent


def format_optional(value: str) -> Span:
    """Dim a value if it is unknown."""
    return dim(value) if value == text.UNKNOWN else Span(value)


def describe_hardware(node: NodeView) -> str:
    """List a node's GPUs, cores and memory, as far as they are known."""
    parts = [
        f"{len(node.cards)} × {node.cards[0].name}" if node.cards else "",
        "" if node.cores is None else plural(node.cores, "core"),
        "" if node.memory_bytes is None else text.size(node.memory_bytes),
    ]
    return " · ".join(filter(None, parts))


def describe_role(data: ClusterData, node: NodeView) -> str:
    """Describe a node's Raft role, connectivity and version."""
    role = "voter" if node.votes else "non-voter"
    parts = [
        f"leader, term {data.status.term}" if node.id == data.status.leader_id else role,
        "via relays" if node.inbound is False else "",
        node.version or "",
    ]
    return " · ".join(filter(None, parts))


def describe_hosting(data: ClusterData, node: NodeView) -> str:
    """List a node's provider, instance and price, or return an empty string if all are unknown."""
    instance = next((m.instance_id for m in data.status.members if m.id == node.id), None)
    if not (node.provider or instance) and node.cost_per_hour is None:
        return ""
    parts = [
        node.provider or "provider unknown",
        f"instance {instance}" if instance else "",
        "cost unknown" if node.cost_per_hour is None else f"{format_price(node.cost_per_hour)}/h",
    ]
    return " · ".join(filter(None, parts))


def format_build(data: ClusterData, node: NodeView) -> Span:
    """Format a node's build. During an upgrade, mark whether it is the new one."""
    upgrade, build = data.status.upgrade, node.version or text.UNKNOWN
    if upgrade is None or upgrade.target is None:
        return dim(build)
    return good(f"✓ {build}") if build == upgrade.target else dim(f"○ {build}")


def draw_upgrade(data: ClusterData, width: int) -> list[Line]:
    """Draw the progress of an upgrade, or nothing if there is none."""
    facts = describe_upgrade(data.status)
    label = accent(get_upgrade_label(data.status).upper())
    return [fit(join(" ", label, "  ", separate(facts)), width)] if facts else []


def summarize_capacity(data: ClusterData) -> Line:
    """Total the GPUs and slots of the live nodes."""
    nodes = [node for node in data.status.nodes if node.alive]
    gpus = [busy for node in nodes for busy in node.gpus_busy_percent]
    busy, slots = count_slots(data.status)
    cores = sum(node.cores or 0 for node in nodes)
    return separate(
        [
            join(f"{len(gpus)}", dim(f" GPUs at {sum(gpus) / len(gpus):.0f} %")) if gpus else "",
            join(f"{cores:,}", dim(" cores")) if cores else "",
            join(text.count(busy), dim(f" of {slots:,} slots")) if slots else "",
        ]
    )
