"""Restart hosts one step at a time without losing the quorum."""

from collections.abc import Callable, Collection, Mapping
from typing import Final

from ringrift.deploy.fleet import POLL_INTERVAL_S, Fleet, FleetError, RefusedRequestError
from ringrift.deploy.host import HostError, HostState, UnreachableError
from ringrift.deploy.rollout_plan import Restart, Transfer, classify_startup, plan_step
from ringrift.wire.actions import TransferLeadership

GUARD_TIMEOUT_S: Final = 60.0
"""How long a rollout waits for a leader, or for enough ready voters."""

RestartHosts = Callable[[tuple[str, ...], Mapping[str, HostState]], None]
"""Restarts hosts and waits until they are ready. Also receives the latest observations."""


def roll(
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
    pending = list(hosts)
    try:
        while fleet.usable(pending):
            step, states = _await_safe_step(fleet, pending, max_workers())
            if step.warning is not None:
                fleet.runtime.log(f"Warning: {step.warning}")
            pending = [host for host in pending if host not in step.hosts]
            if step.hosts:
                restart(step.hosts, states)
    finally:
        fleet.defer(pending, description)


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
        roll(fleet, hosts, restart, "restart")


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


def _await_safe_step(
    fleet: Fleet, pending: Collection[str], max_workers: int
) -> tuple[Restart, dict[str, HostState]]:
    """Return the next restart, which is empty if all pending hosts have failed meanwhile."""
    deadline, reported = fleet.runtime.now() + GUARD_TIMEOUT_S, None
    while True:
        states = fleet.observe()
        hosts = fleet.usable(pending)
        step = plan_step(states, hosts, max_workers) if hosts else Restart(())
        if isinstance(step, Restart):
            return step, states
        reason = _transfer(fleet, step) if isinstance(step, Transfer) else step.reason
        if fleet.runtime.now() >= deadline:
            raise FleetError(f"Stopped to protect the quorum. {reason}")
        if reason != reported:
            fleet.runtime.log(f"Waiting: {reason}")
        reported = reason
        fleet.runtime.sleep(POLL_INTERVAL_S)


def _transfer(fleet: Fleet, step: Transfer) -> str:
    """Request a leadership transfer, and return what the rollout now waits for."""
    try:
        fleet.act(step.host, TransferLeadership(to=step.successor))
    except HostError as error:
        return f"{step.host} could not transfer leadership: {error}"
    return f"{step.host} is transferring leadership to {step.successor}."
