"""Drain the nodes of hosts through the cluster's leader."""

from collections.abc import Collection, Generator, Mapping
from contextlib import contextmanager

from ringrift.base.format import format_duration, join_names
from ringrift.deploy.fleet import Fleet, FleetError
from ringrift.deploy.host import HostError, HostState, find_cluster_status
from ringrift.wire.actions import SetNodeMode
from ringrift.wire.impact import describe_files_at_risk
from ringrift.wire.views import NodeView


@contextmanager
def drain_hosts(
    fleet: Fleet,
    states: Mapping[str, HostState],
    hosts: Collection[str],
    timeout_s: float,
    *,
    moves_files: bool = True,
) -> Generator[None]:
    """Drain nodes for the duration of a block, so that a later start resumes their work.

    Nodes that were already draining stay so.

    Args:
        fleet: The fleet.
        states: The hosts' latest states.
        hosts: The hosts to drain.
        timeout_s: The time allowed.
        moves_files: Whether to wait until the nodes may go. If all nodes stop, no node is left to
            take their files, so only their results are awaited.

    Raises:
        FleetError: There is no leader, or a node was not drained in time.
    """
    view = find_cluster_status(states)
    if view is None:
        raise FleetError("Cannot drain, because the cluster has no leader. Pass --force to skip it")
    host_of = {states[host].node_id: host for host in hosts}
    nodes = [node for node in view[1].nodes if node.id in host_of]
    active = [node.id for node in nodes if node.mode == "active"]
    try:
        for node in nodes:
            fleet.runtime.log(f"{host_of[node.id]}: draining")
        for node_id in active:
            try:
                fleet.act(view[0], SetNodeMode(node=node_id, mode="draining"))
            except HostError as error:
                raise FleetError(f"Cannot drain {host_of[node_id]}: {error}") from None
        draining = {node.id: host_of[node.id] for node in nodes}
        _await_drained(fleet, draining, timeout_s, moves_files)
        yield
    finally:
        _undrain(fleet, active)


def _await_drained(
    fleet: Fleet, hosts: Mapping[str, str], timeout_s: float, moves_files: bool
) -> None:
    def is_done(node: NodeView) -> bool:
        if node.mode == "draining" and not moves_files:
            return not node.items
        return node.mode == "drained"

    waiting = list(hosts.values())
    details: list[str] = []
    for _ in fleet.poll(timeout_s):
        if view := find_cluster_status(fleet.observe()):
            busy = [node for node in view[1].nodes if node.id in hosts and not is_done(node)]
            if not busy:
                return
            waiting = [hosts[node.id] for node in busy]
            details = [
                f"{describe_files_at_risk(hosts[node.id], node.files_at_risk)}. "
                for node in busy
                if node.files_at_risk is not None and moves_files
            ]
    raise FleetError(
        f"After {format_duration(timeout_s)}, jobs or files remain on {join_names(waiting)}. "
        f"{''.join(details)}Check that the nodes run, or pass --force to skip the drain"
    )


def _undrain(fleet: Fleet, node_ids: list[str]) -> None:
    view = find_cluster_status(fleet.observe())
    if view is not None:  # A node that was revoked or has left needs nothing.
        node_ids = [node.id for node in view[1].nodes if node.id in node_ids]
    for node_id in node_ids:
        try:
            if view is None:
                raise HostError("the cluster has no leader")
            fleet.act(view[0], SetNodeMode(node=node_id, mode="active"))
        except HostError as error:
            fleet.runtime.log(f"Warning: run `ringrift undrain {node_id}` later. {error}")
