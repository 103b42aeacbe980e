"""Build the summary at the top of `ringrift status`, with one line for each topic."""

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from ringrift.base.format import plural
from ringrift.present import text
from ringrift.present.fleet import describe_cost, describe_upgrade, get_upgrade_label
from ringrift.present.problems import summarize_health
from ringrift.wire.views import NodeView, StatusView, WaitCountView

CALM_MEMORY_TIERS = (None, "NORMAL", "CAUTION")
MAX_NODES_WITHOUT_TOTALS = 2


class Topic(NamedTuple):
    """A labelled list of facts, most important first."""

    label: str
    facts: list[str]


def format_verdict(status: StatusView) -> str:
    """Format the cluster's overall state and name the node that reported it."""
    parts = ["  ".join(verdict.text for verdict in summarize_health(status))]
    if status.health is not None and status.health.score is not None:
        parts.append(f"health {100 * status.health.score:.0f}/100")
    parts.append(f"from {status.name} ({status.profile}), up {text.age(status.uptime_s)}")
    return " · ".join(parts)


def list_topics(status: StatusView, names: Mapping[str, str]) -> list[Topic]:
    """Return the summary's topics, omitting those that have nothing to report."""
    topics = (
        Topic("Cluster", list(_describe_leadership(status, names))),
        Topic("Nodes", list(_describe_nodes(status, names))),
        Topic(get_upgrade_label(status), describe_upgrade(status)),
        Topic("Self-play", list(_describe_throughput(status))),
        Topic("Work", list(_describe_queue(status))),
        Topic("Pending", list(_describe_pending(status))),
        Topic("Internals", list(_describe_internals(status))),
    )
    return [topic for topic in topics if topic.facts]


def list_node_conditions(node: NodeView) -> list[str]:
    """Return what is unusual about a node. The list is empty if it is healthy and active."""
    if node.restarting:
        return ["restarting"]
    if node.alive is False or node.silent:
        since = "" if node.unreachable_s is None else f" for {text.age(node.unreachable_s)}"
        return [f"unreachable{since}"]
    conditions = ["unknown"] if node.alive is None else []
    if node.quarantined:
        conditions.append("quarantined")
    if node.sick_loops:
        conditions.append(plural(len(node.sick_loops), "failing loop"))
    if node.circuits:
        conditions.append(plural(len(node.circuits), "open circuit breaker"))
    if node.memory_pressure_tier not in CALM_MEMORY_TIERS:
        conditions.append("low on memory")
    if node.mode != "active":
        conditions.append(node.mode)
    return conditions


def sort_nodes(status: StatusView) -> list[NodeView]:
    """Order the nodes by urgency: unreachable, unhealthy, then healthy, with voters first."""
    return sorted(
        status.nodes,
        key=lambda node: (_is_up(node), not list_node_conditions(node), not node.votes, node.name),
    )


def _is_up(node: NodeView) -> bool:
    return bool(node.alive) and not node.silent


def _describe_leadership(status: StatusView, names: Mapping[str, str]) -> Iterator[str]:
    leader = status.leader_id if status.voter_quorum_ok else None
    yield "no leader" if leader is None else f"leader {names.get(leader, leader)}"
    up = sum(_is_up(node) for node in status.nodes if node.id in status.voters)
    yield f"{up}/{len(status.voters)} voters up, quorum is {len(status.voters) // 2 + 1}"
    yield f"term {status.term}"


def _describe_nodes(status: StatusView, names: Mapping[str, str]) -> Iterator[str]:
    yield f"{sum(map(_is_up, status.nodes))}/{len(status.nodes)} up"
    unusual = [node for node in sort_nodes(status) if list_node_conditions(node)]
    if len(unusual) > MAX_NODES_WITHOUT_TOTALS:
        totals = Counter(map(_classify_node, unusual))
        yield ", ".join(f"{count} {category}" for category, count in totals.items())
    for node in unusual:
        yield f"{names[node.id]}: {', '.join(list_node_conditions(node))}"
    if cost := describe_cost(status):
        yield cost


def _classify_node(node: NodeView) -> str:
    """Describe a node that has conditions in one word."""
    if node.restarting:
        return "restarting"
    if not _is_up(node):
        return "unknown" if node.alive is None and not node.silent else "unreachable"
    return node.mode if list_node_conditions(node) == [node.mode] else "unhealthy"


def _describe_throughput(status: StatusView) -> Iterator[str]:
    speed = status.games_per_s
    if speed is None:
        speeds = [config.games_per_s for config in status.configs if config.games_per_s is not None]
        speed = sum(speeds) if speeds else None
    yield "speed not measured yet" if speed is None else text.rate(speed, " games")
    yield f"{plural(sum(config.games for config in status.configs), 'game')} in total"


def _describe_queue(status: StatusView) -> Iterator[str]:
    counts = status.work_counts
    yield f"{counts.get('claimed', 0):,} running"
    yield f"{counts.get('pending', 0):,} pending"
    if failed := counts.get("failed"):
        yield f"{failed:,} failed"
    usable = (node for node in status.nodes if _is_up(node) and node.mode != "drained")
    workers = [node for node in usable if node.slots and node.kinds != ()]
    if workers and all(node.slots_busy is not None for node in workers):
        busy = sum(node.slots_busy or 0 for node in workers)
        yield f"{busy:,}/{sum(node.slots or 0 for node in workers):,} slots in use"


def _describe_pending(status: StatusView) -> Iterator[str]:
    if status.wait_reasons is None:
        if status.work_counts.get("pending"):
            yield "reasons unknown; this node's version does not report them"
        return
    yield from map(_format_wait_count, sorted(status.wait_reasons, key=_is_not_blocked))


def _is_not_blocked(group: WaitCountView) -> bool:
    return not group.reason.blocked


def _format_wait_count(group: WaitCountView) -> str:
    state = "blocked" if group.reason.blocked else "waiting"
    return f"{group.count:,} {state}: {group.reason.text}"


def _describe_internals(status: StatusView) -> Iterator[str]:
    if failing := [loop.label for loop in status.loops if loop.healthy is False]:
        yield f"failing {'loop' if len(failing) == 1 else 'loops'}: {', '.join(failing)}"
    elif status.healthy is False:
        yield status.reason
    if tripped := sum(circuit.state != "closed" for circuit in status.circuits or ()):
        yield plural(tripped, "open circuit breaker")
    if replicas := status.replicas:
        if replicas.unavailable:
            yield f"{plural(replicas.unavailable, 'file')} unavailable"
        elif replicas.under_replicated:
            yield f"{plural(replicas.under_replicated, 'file')} under-replicated"
        elif replicas.fewest is not None:
            yield f"at least {plural(replicas.fewest, 'replica')} per file"
    healthy = sum(loop.healthy is True for loop in status.loops)
    yield f"{healthy}/{len(status.loops)} loops healthy"
    if status.backups:
        ages = [backup.age_s for backup in status.backups if backup.age_s is not None]
        yield f"backup {text.age(min(ages))} ago" if ages else "no backup yet"
