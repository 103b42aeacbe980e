"""Verify that a changed node, and finally the whole cluster, passes the `node_health` checks."""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from typing import Final

from ringrift.deploy.api_probe import ProbeReport, find_regression, probe_node
from ringrift.deploy.fleet import POLL_INTERVAL_S, Fleet
from ringrift.deploy.host import HostError, HostState, UnreachableError, find_cluster_status
from ringrift.deploy.node_health import (
    Shortfall,
    check_attempts,
    check_controllers,
    check_games,
    check_loop_rates,
    check_node,
    check_problems,
    check_work,
    find_failed_attempts,
)
from ringrift.wire.actions import TransferLeadership
from ringrift.wire.rolling import choose_successor, is_available
from ringrift.wire.views import StatusView

FAULT_GRACE_S: Final = 60.0
"""The time for which something may fail after a restart, such as a link that is backing off."""
LEADER_TRIAL_S: Final = 15.0
"""The time for which a voter leads on trial. Every controller runs several times."""
TRANSFER_RETRY_S: Final = 10.0
MAX_LOST_TERMS: Final = 2
"""A busy leader can lose an election once without being at fault."""


@dataclass(frozen=True, slots=True)
class Baseline:
    """A node before its change. It is empty if the node was down, or the change was interrupted."""

    status: StatusView | None = None
    probes: ProbeReport = field(default_factory=ProbeReport)


def record_baseline(fleet: Fleet, host: str, state: HostState) -> Baseline:
    """Record how well a node works now. Raises `HostError`."""
    return Baseline(state.status, probe_node(fleet, host, state))


def check_answers(fleet: Fleet, host: str, release: str) -> None:
    """Run a release's known-answer check. Raises `HostError`."""
    fleet.runtime.log(f"{host}: checking the known answers")
    if warning := fleet.call(host, "check_answers", release=release):
        fleet.runtime.log(f"{host}: warning: {warning}")


class NodeTrial:
    """The checks of one node that has just become ready. Each raises `HostError`.

    Args:
        fleet: The hosts.
        host: The node's host.
        ready: The host's state when the node became ready.
        baseline: The node before the change.
        changed: The IDs of the other nodes that have the change.
        timeout_s: The time that the node has for each check.
    """

    def __init__(
        self,
        fleet: Fleet,
        host: str,
        ready: HostState,
        baseline: Baseline,
        changed: Collection[str],
        timeout_s: float,
    ) -> None:
        assert ready.status is not None
        self._fleet = fleet
        self._host = host
        self._node_id = ready.status.node_id
        self._pid = ready.status.pid
        self._baseline = baseline
        self._changed = changed
        self._timeout_s = timeout_s

    def verify_health(self) -> None:
        """Wait until the node's loops are healthy, and its API and file transfers work."""

        def probe(state: HostState, status: StatusView) -> Shortfall | None:
            if (spinning := check_loop_rates(self._baseline.status, status)) is not None:
                return spinning
            probes = probe_node(self._fleet, self._host, state)
            regression = find_regression(self._baseline.probes, probes)
            return None if regression is None else Shortfall(regression, is_fault=True)

        self._await(probe)

    def verify_work(self) -> None:
        """Wait until the cluster has accepted a result of the node's own jobs, if it has any."""
        self._await(lambda _, status: check_work(self._baseline.status, status))

    def verify_leadership(self) -> None:
        """Make the voter lead for a while, and then return leadership to an unchanged voter."""
        fleet = self._fleet
        start = self._await(lambda _state, _status: None)
        before = self._baseline.status or start
        fleet.runtime.log(f"{self._host}: leading on trial")
        leading_since = None
        latest = start
        errors: dict[str, str] = {}
        lost_terms = 0
        request = _TransferRequest(fleet, self._node_id)

        def lead(_: HostState, status: StatusView) -> Shortfall | None:
            nonlocal leading_since, lost_terms, start, latest
            now = fleet.runtime.now()
            if status.leader_id != self._node_id:
                lost_terms += leading_since is not None
                leading_since = None
                if lost_terms >= MAX_LOST_TERMS:
                    return Shortfall("it keeps losing leadership", is_final=True)
                return Shortfall(f"it has not become the leader{request.repeat()}", is_fault=True)
            if leading_since is None:
                leading_since = now
                start = latest = status
            errors.update(find_failed_attempts(latest, status))
            latest = status
            if (lost := check_attempts(before, start, errors)) is not None:
                return lost
            if now - leading_since < LEADER_TRIAL_S:
                return Shortfall("its trial as the leader has not ended")
            return (
                check_controllers(status)
                or check_problems(before, status)
                or check_games(before, start, status)
            )

        former_leader = start.leader_id
        try:
            status = self._await(lead, extra_s=LEADER_TRIAL_S)
        except UnreachableError:
            raise
        except HostError:
            self._step_down(former_leader)
            raise
        if former_leader != self._node_id:
            self._return_leadership(status, former_leader)

    def _step_down(self, former_leader: str | None) -> None:
        """Try to spare the cluster an election, because the node is about to be switched back."""
        fleet = self._fleet
        if former_leader is None or former_leader == self._node_id:
            return
        _TransferRequest(fleet, former_leader).repeat()
        deadline = fleet.runtime.now() + TRANSFER_RETRY_S
        while fleet.runtime.now() < deadline:
            status = fleet.inspect_again(self._host).status
            if status is None or status.leader_id != self._node_id:
                return
            fleet.runtime.sleep(POLL_INTERVAL_S)

    def _return_leadership(self, status: StatusView, former_leader: str | None) -> None:
        former = (node for node in status.nodes if node.id == former_leader and is_available(node))
        successor = next(former, None) or choose_successor(status)
        if successor is None:
            return
        request = _TransferRequest(self._fleet, successor.id)

        def follow(_: HostState, status: StatusView) -> Shortfall | None:
            if status.leader_id != self._node_id:
                return None
            return Shortfall(f"it does not transfer leadership{request.repeat()}", is_fault=True)

        self._await(follow)

    def check(self, state: HostState) -> Shortfall | None:
        """Return what the node lacks in one observation, apart from its work and probes."""
        return check_node(self._baseline.status, state, self._pid, self._changed)

    def _await(
        self, require: Callable[[HostState, StatusView], Shortfall | None], extra_s: float = 0.0
    ) -> StatusView:
        """Wait until the node is healthy and meets a requirement, and return its status."""
        fleet = self._fleet
        deadline = _Deadline(fleet, self._host, self._timeout_s + extra_s)
        while True:
            state = fleet.inspect_again(self._host)
            shortfall = self.check(state)
            if shortfall is None:
                assert state.status is not None
                shortfall = require(state, state.status)
            try:
                is_done = deadline.wait(shortfall)
            except HostError as error:
                raise HostError(fleet.call(self._host, "explain", problem=str(error))) from None
            if is_done:
                assert state.status is not None
                return state.status


class _TransferRequest:
    """A leadership transfer that is requested again while it has no effect."""

    def __init__(self, fleet: Fleet, successor: str) -> None:
        self._fleet = fleet
        self._successor = successor
        self._due_at = fleet.runtime.now()
        self._error = ""

    def repeat(self) -> str:
        """Request the transfer if that is due. Return the latest error as a suffix, if any."""
        fleet = self._fleet
        if fleet.runtime.now() >= self._due_at:
            view = find_cluster_status(fleet.observe())
            self._due_at = fleet.runtime.now() + TRANSFER_RETRY_S
            try:
                if view is not None and view[1].leader_id != self._successor:
                    fleet.act(view[0], TransferLeadership(to=self._successor))
            except HostError as error:
                self._error = f": {error}"
        return self._error


class _Deadline:
    """Decides how long to wait for a shortfall to end."""

    def __init__(self, fleet: Fleet, subject: str, timeout_s: float) -> None:
        self._runtime = fleet.runtime
        self._subject = subject
        self._deadline = fleet.runtime.now() + timeout_s
        self._failing_since: float | None = None

    def wait(self, shortfall: Shortfall | None) -> bool:
        """Return True if the wait is over, or sleep and return False. Raises `HostError`."""
        if shortfall is None:
            return True
        now = self._runtime.now()
        if not shortfall.is_fault or self._failing_since is None:
            self._failing_since = now if shortfall.is_fault else None
        has_failed = self._failing_since is not None and now - self._failing_since >= FAULT_GRACE_S
        is_late = now >= self._deadline
        if is_late and shortfall.is_slow:
            self._runtime.log(f"{self._subject}: warning: {shortfall.reason}, but long jobs run")
            return True
        if shortfall.is_final or has_failed or is_late:
            raise HostError(shortfall.reason)
        self._runtime.sleep(POLL_INTERVAL_S)
        return False


def verify_cluster(
    fleet: Fleet, trials: Mapping[str, NodeTrial], before: StatusView | None, timeout_s: float
) -> None:
    """Wait until the changed nodes are still healthy, and the cluster works.

    A minority of the non-voters may fail, which fails only their hosts.

    Args:
        fleet: The hosts.
        trials: The trial of each changed host.
        before: The cluster before the change. With None, only the nodes are checked.
        timeout_s: The time that the cluster has.

    Raises:
        HostError: The cluster is not healthy.
    """
    deadline = _Deadline(fleet, "the cluster", timeout_s)
    start = None
    lost = fleet.count_failures()
    while True:
        states = fleet.observe()
        shortfalls = {
            host: shortfall
            for host in fleet.usable(trials)
            if (shortfall := trials[host].check(states[host])) is not None
        }
        workers = [host for host in fleet.usable(trials) if not states[host].votes]
        is_minority = shortfalls.keys() <= set(workers) and 2 * len(shortfalls) < len(workers)
        view = find_cluster_status(states)
        shortfall = None
        if shortfalls and not is_minority:
            host, first = next(iter(shortfalls.items()))
            shortfall = Shortfall(f"on {host}, {first.reason}", first.is_final, first.is_fault)
        elif view is None:
            shortfall = Shortfall("it has no leader", is_fault=True)
        elif before is not None and fleet.count_failures() == lost:
            start = start or view[1]
            shortfall = check_problems(before, view[1]) or check_games(before, start, view[1])
        if deadline.wait(shortfall):
            for host, remaining in shortfalls.items():
                if remaining.is_final:
                    fleet.fail(host, HostError(remaining.reason))
            return
