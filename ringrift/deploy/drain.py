"""Drain the nodes of hosts through the cluster's leader."""

from collections.abc import Collection, Generator, Mapping
from contextlib import contextmanager

from ringrift.base.format import format_duration, join_names
from ringrift.deploy.fleet import Fleet, FleetError
from ringrift.deploy.host import HostError, HostState, find_cluster_status
from ringrift.wire.actions import SetNodeMode


@contextmanager
def drain_hosts(
    fleet: Fleet, states: Mapping[str, HostState], hosts: Collection[str], timeout_s: float
) -> Generator[None]:
    """Drain nodes for the duration of a block, so that a later start resumes their work.

    A node is drained once it has submitted its results, and other nodes have its files or none can
    take them. Nodes that were already draining stay so.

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
        _await_drained(fleet, {node.id: host_of[node.id] for node in nodes}, timeout_s)
        yield
    finally:
        _undrain(fleet, active)


def _await_drained(fleet: Fleet, hosts: Mapping[str, str], timeout_s: float) -> None:
    waiting = list(hosts.values())
    for _ in fleet.poll(timeout_s):
        if view := find_cluster_status(fleet.observe()):
            busy = (node.id for node in view[1].nodes if node.mode != "drained")
            waiting = [hosts[node_id] for node_id in busy if node_id in hosts]
            if not waiting:
                return
    raise FleetError(
        f"After {format_duration(timeout_s)}, jobs or the only copy of a file remain on "
        f"{join_names(waiting)}. Check that the nodes run, or pass --force to skip the drain"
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
