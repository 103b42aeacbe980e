"""Decide the next step of a rolling restart from the observed state of the hosts."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Literal

from msgspec.structs import replace

from ringrift.deploy.host import HostState, find_cluster_status
from ringrift.wire.rolling import check_restart, choose_successor, order_restarts
from ringrift.wire.views import StatusView


@dataclass(frozen=True, slots=True)
class Restart:
    """Restart these hosts concurrently."""

    hosts: tuple[str, ...]
    warning: str | None = None


@dataclass(frozen=True, slots=True)
class Transfer:
    """Transfer leadership from `host` to the node with the ID `successor`."""

    host: str
    successor: str


@dataclass(frozen=True, slots=True)
class Wait:
    """No host can be restarted safely now."""

    reason: str


def order_hosts(states: Mapping[str, HostState], pending: Collection[str]) -> list[str]:
    """Return pending hosts in restart order: workers, unresponsive nodes, followers, the leader.

    A responding worker is the most informative canary. Unresponsive nodes precede the voters
    because their recovery may restore fault tolerance.
    """
    view = find_cluster_status(states)
    if view is None:
        return sorted(pending, key=lambda host: (states[host].votes, host))
    status = view[1]
    positions = {node.id: position for position, node in enumerate(order_restarts(status))}

    def rank(host: str) -> tuple[int, int, str]:
        state = states[host]
        group = 1 if state.status is None else 2 if state.node_id in status.voters else 0
        return group, positions.get(state.node_id or "", -1), host

    return sorted(pending, key=rank)


def plan_step(
    states: Mapping[str, HostState], pending: Collection[str], max_workers: int = 1
) -> Restart | Transfer | Wait:
    """Return the next step towards restarting the pending hosts.

    Args:
        states: Fresh observations of all reachable hosts.
        pending: The hosts that remain. Must not be empty.
        max_workers: The number of non-voters that may restart concurrently.
    """
    order, view = order_hosts(states, pending), find_cluster_status(states)
    if view is None:
        # A node becomes ready only with a quorum, which may need all of these nodes.
        silent = tuple(host for host in order if states[host].status is None)
        return Restart(silent) if silent else Wait("The cluster has no leader.")
    host, status = order[0], view[1]
    node_id = states[host].node_id or ""
    if node_id not in status.voters:
        workers = [name for name in order if states[name].node_id not in status.voters]
        return Restart(tuple(workers[:max_workers]))
    status = _apply_observations(status, states, host)
    blocker = check_restart(status, node_id)
    if blocker is not None and blocker.code != "no_fault_tolerance":
        return Wait(blocker.message)
    if blocker is not None:  # Leadership cannot be kept without this voter.
        return Restart((host,), blocker.message)
    if node_id != status.leader_id:
        return Restart((host,))
    successor = choose_successor(status)
    return Wait("No follower can lead.") if successor is None else Transfer(host, successor.id)


def classify_startup(
    state: HostState, release: str | None, min_uptime_s: float
) -> Literal["ready", "starting", "failed"]:
    """Return the startup state of a node, which must run `release` if one is given."""
    if not state.has_process:
        return "failed"
    if state.status is None:
        return "starting"
    if release is not None and state.running != release:
        return "failed"
    return "ready" if state.is_ready and state.status.uptime_s >= min_uptime_s else "starting"


def _apply_observations(
    status: StatusView, states: Mapping[str, HostState], restarting: str
) -> StatusView:
    """Mark the nodes that SSH shows to be down, which gossip reports only seconds later.

    The node to restart counts as down only without a process, because an unready voter may vote.
    """
    down = {
        state.node_id
        for host, state in states.items()
        if not (state.has_process if host == restarting else state.is_ready)
    }
    nodes = (replace(node, alive=False) if node.id in down else node for node in status.nodes)
    return replace(status, nodes=tuple(nodes))
