"""Combine what SSH shows about the hosts with the cluster's own view, for rollout planning."""

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from ringrift.deploy.host import HostState, find_cluster_status
from ringrift.deploy.rollout_plan import NO_LEADER, Observation, order_targets
from ringrift.wire.rolling import is_available
from ringrift.wire.views import NodeView


def build_observation(
    states: Mapping[str, HostState], hosts: Collection[str], hung: Collection[str] = ()
) -> Observation:
    """Describe the cluster for a rollout.

    Args:
        states: The observed hosts.
        hosts: The hosts that may be restarted.
        hung: The hosts whose node has been silent for so long that it counts as stopped.
    """
    silent = {host for host, state in states.items() if state.status is None}
    stopped = {host for host in silent if host in hung or not states[host].has_process}
    host_of = {state.node_id: host for host, state in states.items()}

    def correct(node: NodeView) -> NodeView:
        # SSH shows that a node is down seconds before gossip does. An unready voter may still vote.
        host = host_of.get(node.id)
        if host is None or states[host].is_ready:
            return node
        return replace(node, alive=host not in stopped, silent=host not in stopped)

    view = find_cluster_status(states)
    problem = NO_LEADER
    if stalled := sorted(silent - stopped):
        problem += f" Running, but not responding: {', '.join(stalled)}."
    return Observation(
        status=None if view is None else replace(view[1], nodes=tuple(map(correct, view[1].nodes))),
        node_ids={host: states[host].node_id for host in hosts},
        silent=silent,
        stopped=stopped,
        problem=problem,
        failed={host for host in stopped if states[host].service == "failed"},
    )


def has_unseen_voter(states: Mapping[str, HostState]) -> bool:
    """Return whether a voter reports that it is ready, but is unavailable in the cluster's view."""
    view = find_cluster_status(states)
    if view is None:
        return False
    status = view[1]
    unavailable = set(status.voters) - {node.id for node in status.nodes if is_available(node)}
    return any(state.is_ready and state.node_id in unavailable for state in states.values())


def order_hosts(states: Mapping[str, HostState], hosts: Collection[str]) -> list[str]:
    """Return hosts in the order in which a rollout would restart them."""
    observation = build_observation(states, hosts)
    if observation.status is None:
        return sorted(hosts, key=lambda host: (states[host].votes, host))
    return order_targets(observation, hosts)
