"""Build the summary at the top of `ringrift status`, with one line for each topic."""

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from ringrift.base.format import inflect, plural
from ringrift.base.quorum import count_quorum
from ringrift.present import progress, text
from ringrift.present.fleet import describe_cost, describe_upgrade, get_upgrade_label
from ringrift.present.learning import summarize_learning
from ringrift.present.nodes import (
    count_slots,
    count_up,
    describe_join_request,
    format_conditions,
    is_up,
    list_conditions,
)
from ringrift.present.problems import list_trained_configs, summarize_health
from ringrift.present.work import sort_wait_reasons
from ringrift.wire.views import NodeView, StatusView

MAX_NODES_WITHOUT_TOTALS = 2
"""More unusual nodes than this rarely fit on the line, so their totals come first."""


class Topic(NamedTuple):
    """A labeled list of facts, most important first."""

    label: str
    facts: list[str]


def format_summary(status: StatusView) -> str:
    """Format the contents of the dashboard's header, with which `status` and `health` begin."""
    parts = ["  ".join(verdict.text for verdict in summarize_health(status))]
    if status.health is not None and status.health.score is not None:
        parts.append(f"health {text.health(status.health)}")
    parts.append(f"{count_up(status)}/{len(status.nodes)} nodes")
    parts.append(f"{text.hourly(status.games_per_s)} games/h")
    return " · ".join(parts)


def list_topics(status: StatusView, names: Mapping[str, str]) -> list[Topic]:
    """Return the summary's topics, omitting those that have nothing to report."""
    configs = list_trained_configs(status)
    report = [Topic("Models", summarize_learning(status))]
    if progress.has_report(configs):
        served = f"serving {progress.describe_served(configs)}"
        report = [
            Topic("Progress", [progress.describe_gain(configs)]),
            Topic("Models", [*summarize_learning(status), served]),
            Topic("Next", [progress.describe_next_step(status)]),
        ]
    topics = (
        *report,
        Topic("To do", [] if status.problems else [progress.advise(status)]),
        Topic("Cluster", list(_describe_leadership(status, names))),
        Topic("Nodes", list(_describe_nodes(status, names))),
        Topic("Joining", [describe_join_request(each) for each in status.join_requests or ()]),
        Topic(get_upgrade_label(status), describe_upgrade(status)),
        Topic("Work", list(_describe_queue(status))),
        Topic("Pending", list(_describe_pending(status))),
        Topic("Promotion", list(_describe_candidates(status))),
        Topic("Internals", list(_describe_internals(status))),
    )
    return [topic for topic in topics if topic.facts]


def sort_nodes(status: StatusView) -> list[NodeView]:
    """Order the nodes by urgency: unreachable, unhealthy, then healthy, with voters first."""
    return sorted(
        status.nodes,
        key=lambda node: (
            is_up(node),
            not list_conditions(status, node),
            not node.votes,
            node.name,
        ),
    )


def _describe_leadership(status: StatusView, names: Mapping[str, str]) -> Iterator[str]:
    leader = status.leader_id if status.voter_quorum_ok else None
    yield "no leader" if leader is None else f"leader {names.get(leader, leader)}"
    up = count_up(status, voters=True)
    yield f"{up}/{len(status.voters)} voters up, quorum is {count_quorum(len(status.voters))}"
    yield f"from {status.name} ({status.profile})"
    yield f"up {text.age(status.uptime_s)}"
    yield f"term {status.term}"


def _describe_nodes(status: StatusView, names: Mapping[str, str]) -> Iterator[str]:
    yield f"{count_up(status)}/{len(status.nodes)} up"
    unusual = [node for node in sort_nodes(status) if list_conditions(status, node)]
    if len(unusual) > MAX_NODES_WITHOUT_TOTALS:
        totals = Counter(_classify_node(status, node) for node in unusual)
        yield ", ".join(f"{count} {category}" for category, count in totals.items())
    for node in unusual:
        yield f"{names[node.id]}: {format_conditions(status, node)}"
    if cost := describe_cost(status):
        yield cost


def _classify_node(status: StatusView, node: NodeView) -> str:
    """Describe a node that has conditions in one word."""
    kinds = [condition.kind for condition in list_conditions(status, node)]
    return kinds[0] if not is_up(node) or kinds == [node.mode] else "unhealthy"


def _describe_queue(status: StatusView) -> Iterator[str]:
    counts = status.work_counts
    yield f"{counts.get('claimed', 0):,} running"
    yield f"{counts.get('pending', 0):,} pending"
    if failed := counts.get("failed"):
        yield f"{failed:,} failed"
    busy, slots = count_slots(status)
    if slots and busy is not None:
        yield f"{busy:,}/{slots:,} slots in use"
    yield f"{plural(sum(config.games for config in status.configs), 'game')} in total"


def _describe_pending(status: StatusView) -> Iterator[str]:
    for group in sort_wait_reasons(status):
        state = "blocked" if group.reason.blocked else "waiting"
        yield f"{group.count:,} {state}: {group.reason.text}"


def _describe_candidates(status: StatusView) -> Iterator[str]:
    for config in status.configs:
        for candidate in config.candidates:
            if candidate.state != "behind":
                yield f"{config.name} generation {candidate.generation} {candidate.text}"


def _describe_internals(status: StatusView) -> Iterator[str]:
    if failing := [loop.label for loop in status.loops if loop.healthy is False]:
        yield f"failing {inflect(len(failing), 'loop')}: {', '.join(failing)}"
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
    yield f"{healthy}/{len(status.loops)} local loops healthy"
    if status.backups:
        ages = [backup.age_s for backup in status.backups if backup.age_s is not None]
        yield f"backup {text.age(min(ages))} ago" if ages else "no backup yet"
