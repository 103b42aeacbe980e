"""Restart the services of a fleet's hosts over SSH, with the driver in `rollout`."""

from collections.abc import Callable, Collection, Mapping
from typing import Final, Literal

from msgspec.structs import replace

from ringrift.deploy.fleet import POLL_INTERVAL_S, Fleet, FleetError, RefusedRequestError
from ringrift.deploy.host import HostError, HostState, UnreachableError, find_cluster_status
from ringrift.deploy.rollout import roll
from ringrift.deploy.rollout_plan import Observation, Restart, order_targets
from ringrift.wire.actions import TransferLeadership
from ringrift.wire.views import NodeView

GUARD_TIMEOUT_S: Final = 60.0
"""How long a rollout waits for a leader, or for enough ready voters."""
RestartHosts = Callable[[tuple[str, ...], Mapping[str, HostState]], None]
"""Restarts hosts and waits until they are ready. Also receives the latest observations."""


def roll_hosts(
    fleet: Fleet,
    hosts: Collection[str],
    restart: RestartHosts,
    description: str,
    max_workers: Callable[[], int] = lambda: 1,
) -> None:
    """Pass each host to `restart` when it is safe to restart it.

    Args:
        fleet: The fleet. Hosts that fail are skipped.
        hosts: The hosts to restart.
        restart: Performs a step, and raises `FleetError` to stop the rollout.
        description: The change that is reported as pending for the hosts that remain.
        max_workers: Returns the number of non-voters that may restart concurrently.

    Raises:
        FleetError: The rollout stopped.
    """
    pending = fleet.usable(hosts)
    states: dict[str, HostState] = {}

    def observe() -> Observation:
        nonlocal states
        states = fleet.observe()
        return build_observation(states, fleet.usable(states))

    def restart_step(step: Restart, _: Observation) -> None:
        if step.warning is not None:
            fleet.runtime.log(f"Warning: {step.warning}")
        restart(step.targets, states)

    def transfer(host: str, successor: str) -> None:
        try:
            fleet.act(host, TransferLeadership(to=successor))
        except HostError as error:
            raise FleetError(str(error)) from error

    try:
        roll(pending, observe, restart_step, transfer, fleet.runtime, GUARD_TIMEOUT_S, max_workers)
    finally:
        fleet.defer(pending, description)


def build_observation(states: Mapping[str, HostState], hosts: Collection[str]) -> Observation:
    """Describe the cluster for a rollout that may restart `hosts`."""
    by_node = {state.node_id: state for state in states.values()}

    def correct(node: NodeView) -> NodeView:
        # SSH shows that a node is down seconds before gossip does. An unready voter may still vote.
        state = by_node.get(node.id)
        if state is None or state.is_ready:
            return node
        return replace(node, silent=True) if state.has_process else replace(node, alive=False)

    view = find_cluster_status(states)
    return Observation(
        status=None if view is None else replace(view[1], nodes=tuple(map(correct, view[1].nodes))),
        node_ids={host: states[host].node_id for host in hosts},
        silent={host for host in hosts if states[host].status is None},
    )


def order_hosts(states: Mapping[str, HostState], hosts: Collection[str]) -> list[str]:
    """Return hosts in the order in which a rollout would restart them."""
    observation = build_observation(states, hosts)
    if observation.status is None:
        return sorted(hosts, key=lambda host: (states[host].votes, host))
    return order_targets(observation, hosts)


def await_ready(
    fleet: Fleet, host: str, timeout_s: float, release: str | None = None, min_uptime_s: float = 0
) -> None:
    """Wait until a node that was started is ready, reconnecting if necessary.

    Raises:
        HostError: The node exited or timed out. The message ends with its journal.
    """
    deadline = fleet.runtime.now() + timeout_s
    while True:
        is_late = fleet.runtime.now() >= deadline
        try:
            state = fleet.inspect(host)
        except UnreachableError:
            if is_late:
                raise
        else:
            verdict = classify_startup(state, release, min_uptime_s)
            if verdict == "ready":
                return
            if verdict == "failed" or is_late:
                problem = f"the node was not ready after {timeout_s:g} s ({state.readiness})"
                if verdict == "failed":
                    problem = "the node did not start" if state.has_process else "the node exited"
                raise HostError(fleet.call(host, "explain", problem=problem))
        fleet.runtime.sleep(POLL_INTERVAL_S)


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


def restart_hosts(
    fleet: Fleet, hosts: Collection[str], timeout_s: float, *, force: bool = False
) -> None:
    """Restart services. The rollout stops if a node that was ready does not return.

    With `force`, all hosts restart concurrently, even if the cluster loses its quorum.
    """

    def restart_service(host: str) -> None:
        fleet.runtime.log(f"{host}: restarting")
        fleet.call(host, "restart")
        fleet.record(host, "restarted")

    def restart(batch: tuple[str, ...], states: Mapping[str, HostState]) -> None:
        fleet.run_on(batch, restart_service)
        fleet.run_on(batch, lambda host: await_ready(fleet, host, timeout_s))
        for host in batch:
            if not fleet.usable([host]) and host in states and states[host].is_ready:
                raise FleetError(f"Stopped, because {host} did not return after its restart")

    if force:
        restart(tuple(hosts), {})
    else:
        roll_hosts(fleet, hosts, restart, "restart")


def restart_fleet(fleet: Fleet, hosts: Collection[str], timeout_s: float, *, force: bool) -> None:
    """Restart the services of deployed hosts. Raises `FleetError`."""
    if unknown := [host for host in hosts if host not in fleet.reports]:
        known = ", ".join(fleet.reports)
        raise RefusedRequestError(f"Unknown host {unknown[0]!r}; the inventory has {known}")
    states = fleet.begin(lock=True)
    for host in fleet.usable(hosts):
        if states[host].service == "manual":
            fleet.fail(
                host, HostError("the node does not run as a service; use `ringrift restart`")
            )
        elif states[host].service == "missing":
            fleet.fail(host, HostError("it is not deployed; run `ringrift fleet deploy`"))
    restart_hosts(fleet, hosts, timeout_s, force=force)
