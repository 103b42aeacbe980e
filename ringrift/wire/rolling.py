"""Decide the order of a rolling restart, and whether a node can be restarted safely.

These functions accept the status of any release. Pass a fresh status for each step.
"""

from collections.abc import Collection
from dataclasses import dataclass
from typing import Literal

from ringrift.base.quorum import count_quorum
from ringrift.wire.views import NodeView, StatusView

MIN_FAULT_TOLERANT_VOTERS = 3


@dataclass(frozen=True, slots=True)
class RestartBlocker:
    """The reason that a node should not be restarted now.

    Attributes:
        code: `no_leader` and `quorum` may clear when other nodes recover. `no_fault_tolerance`
            means that the cluster has too few voters to restart any of them without an outage.
        message: The reason, for display.
    """

    code: Literal["no_leader", "quorum", "no_fault_tolerance"]
    message: str


def order_restarts(status: StatusView, node_ids: Collection[str] | None = None) -> list[NodeView]:
    """Return all nodes, or those in `node_ids`: non-voters, then followers, then the leader."""

    def rank(node: NodeView) -> tuple[bool, bool, str, str]:
        return node.id == status.leader_id, node.id in status.voters, node.name, node.id

    selected = (node for node in status.nodes if node_ids is None or node.id in node_ids)
    return sorted(selected, key=rank)


def is_available(node: NodeView) -> bool:
    """Return whether a node is alive and caught up. Older releases do not report readiness."""
    is_up = node.alive is True and not (node.restarting or node.silent)
    return is_up and node.readiness in (None, "ready")


def check_restart(status: StatusView, node_id: str) -> RestartBlocker | None:
    """Return why a node should not be restarted now, or None if the quorum does not need it."""
    node = next((node for node in status.nodes if node.id == node_id), None)
    is_voter = node_id in status.voters
    if is_voter and node is not None and node.alive is False and node_id != status.leader_id:
        return None  # It does not count toward the quorum now, and a restart may bring it back.
    if status.leader_id is None or not status.voter_quorum_ok:
        return RestartBlocker("no_leader", "The cluster has no leader.")
    if not is_voter:
        return None
    names = {voter: voter for voter in status.voters} | {n.id: n.name for n in status.nodes}
    others = set(status.voters) - {node_id}
    available = {node.id for node in status.nodes if node.id in others and is_available(node)}
    total = len(status.voters)
    required = count_quorum(total)
    if len(available) >= required:
        return None
    if total < MIN_FAULT_TOLERANT_VOTERS and available == others:
        return RestartBlocker(
            "no_fault_tolerance",
            f"With fewer than {MIN_FAULT_TOLERANT_VOTERS} voters, the cluster has no quorum while "
            f"{names[node_id]} restarts.",
        )
    missing = ", ".join(sorted(names[voter] for voter in others - available))
    return RestartBlocker(
        "quorum",
        f"Restarting {names[node_id]} would lose the quorum: {len(available)} of {total} voters "
        f"would be ready, and quorum is {required}. Not ready: {missing}.",
    )


def choose_successor(status: StatusView) -> NodeView | None:
    """Return the follower that should lead while the leader restarts, or None if none is ready.

    The most recently started follower is preferred, because it has already had its turn.
    """
    followers = [
        node
        for node in status.nodes
        if node.id in status.voters and node.id != status.leader_id and is_available(node)
    ]
    return min(followers, key=lambda node: (node.age_s or 0.0, node.id), default=None)


def has_restarted(status: StatusView, node_id: str, boot: int) -> bool:
    """Return whether a node has reported that it is ready in a later boot than `boot`."""
    return any(
        node.id == node_id
        and (node.boot or 0) > boot
        and is_available(node)
        and node.readiness == "ready"
        for node in status.nodes
    )
