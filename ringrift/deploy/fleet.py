"""Run operations on the inventory's hosts in parallel, and record the result for each host."""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import partial
from typing import Any, Final, Literal

import msgspec

from ringrift.base.backoff import compute_backoff_s
from ringrift.base.errors import UserError
from ringrift.base.threads import run_in_threads
from ringrift.deploy.agent.lease import LEASE_S
from ringrift.deploy.host import HostError, HostState, Transport, UnreachableError
from ringrift.deploy.host_observation import has_unseen_voter
from ringrift.wire.actions import ActionReply, ActionRequest
from ringrift.wire.decoding import convert

POLL_INTERVAL_S: Final = 1.0
SETTLE_TIMEOUT_S: Final = 15.0
"""The time to wait for the leader's view to catch up. It spans several rounds of node reports."""
LOCK_TIMEOUT_S: Final = 150.0
"""Long enough for the lease of a vanished command to expire, and for its last restart to end."""
CALL_TIMEOUT_S: Final = 900.0
TIMEOUTS_S: Final = {
    "inspect": 60.0,
    "install": 7_500.0,
    "check_answers": 1_900.0,
    "simulate": 1_900.0,
}
MAX_RECONNECTS: Final = 4
"""Attempts to reach a host again after it has responded, which span 15 s."""
MAX_FIRST_RECONNECTS: Final = 1
"""The same before its first response. Each attempt on a host that is down delays the command."""
MAX_RECONNECT_DELAY_S: Final = 8.0
REPEATABLE: Final = (
    "check_host",
    "check_gpus",
    "read_wheel",
    "self_test",
    "check_answers",
    "simulate",
    "read_routes",
    "probe_transfers",
    "lock",
    "unlock",
    "explain",
)
"""The operations that may be sent again after the connection is lost."""

Outcome = Literal["unchanged", "changed", "pending", "failed", "unreachable"]


class FleetError(UserError):
    """A command cannot continue."""

    exit_code = 1


class RefusedRequestError(FleetError):
    """A request is invalid for this fleet, and repeating it will not help."""

    exit_code = 2


class HostReport(msgspec.Struct):
    """What a command did on one host.

    Attributes:
        host: The host's name.
        outcome: `pending` means that changes remain, as after a dry run or a stopped rollout.
        changes: The changes that were made.
        pending: The changes that were not made.
        error: Why the host failed or is unreachable.
    """

    host: str
    outcome: Outcome = "unchanged"
    changes: list[str] = msgspec.field(default_factory=list[str])
    pending: list[str] = msgspec.field(default_factory=list[str])
    error: str | None = None


@dataclass(frozen=True, slots=True)
class Runtime:
    """The clock, output and concurrency that fleet commands use."""

    now: Callable[[], float]
    sleep: Callable[[float], None]
    log: Callable[[str], None]
    run_all: Callable[[Sequence[Callable[[], None]]], None] = run_in_threads


class Fleet:
    """The hosts during one command. A host that has failed gets no further work."""

    def __init__(self, transports: Mapping[str, Transport], runtime: Runtime) -> None:
        self.runtime = runtime
        self.reports = {name: HostReport(name) for name in transports}
        self._transports = transports
        self.selected = set(transports)
        """The hosts that the command may change."""
        self._ignored = set[str]()
        self._reached = set[str]()
        self._is_closed = False

    def close(self) -> None:
        """Disconnect from all hosts."""
        self._is_closed = True
        self.runtime.run_all([transport.close for transport in self._transports.values()])

    def require_known(self, hosts: Iterable[str]) -> None:
        """Raise `RefusedRequestError` for a name that is not in the inventory."""
        if unknown := [host for host in hosts if host not in self.reports]:
            known = ", ".join(self.reports)
            raise RefusedRequestError(f"Unknown host {unknown[0]!r}; the inventory has {known}")

    def select(self, only: Sequence[str], exclude: Sequence[str], voters: Collection[str]) -> None:
        """Limit the command to some hosts. The other hosts are contacted only if they are voters.

        Args:
            only: Names or shell patterns of the hosts to change. Empty means all hosts.
            exclude: Names or patterns of the hosts to leave unchanged.
            voters: The hosts that the quorum guard must see.

        Raises:
            RefusedRequestError: A pattern matches no host, or no host remains.
        """

        def match(patterns: Sequence[str]) -> set[str]:
            found = {it: {h for h in self.reports if fnmatchcase(h, it)} for it in patterns}
            self.require_known(pattern for pattern, hosts in found.items() if not hosts)
            return {host for hosts in found.values() for host in hosts}

        self.selected = match(only or ["*"]) - match(exclude)
        if not self.selected:
            raise RefusedRequestError("--exclude leaves no host to change")
        self._ignored = self.reports.keys() - self.selected - set(voters)

    def call(self, host: str, operation: str, /, **arguments: object) -> Any:
        """Run one of the agent's operations. Raises `HostError`."""
        timeout_s = TIMEOUTS_S.get(operation, CALL_TIMEOUT_S)
        failures = 0
        while True:
            try:
                result = self._transports[host].call(operation, arguments, timeout_s)
            except UnreachableError:
                failures += 1
                if operation not in REPEATABLE or not self._await_reconnect(host, failures):
                    raise
            else:
                self._reached.add(host)
                return result

    def poll(self, timeout_s: float) -> Iterator[None]:
        """Yield now, and then at intervals until the time has passed."""
        deadline = self.runtime.now() + timeout_s
        yield
        while self.runtime.now() < deadline:
            self.runtime.sleep(POLL_INTERVAL_S)
            yield

    def inspect(self, host: str) -> HostState:
        """Return a host's current state. Raises `HostError`."""
        try:
            return convert(self.call(host, "inspect"), HostState)
        except msgspec.ValidationError as error:
            raise HostError(f"the node's status is invalid: {error}") from None

    def inspect_again(self, host: str) -> HostState:
        """Like `inspect`, but reconnect a few times."""
        failures = 0
        while True:
            try:
                return self.inspect(host)
            except UnreachableError:
                failures += 1
                if not self._await_reconnect(host, failures):
                    raise

    def act(self, host: str, action: ActionRequest) -> ActionReply:
        """Submit an action through a host's node. Raises `HostError`."""
        reply = self.call(host, "submit_action", action=msgspec.to_builtins(action))
        return convert(reply, ActionReply)

    def observe(self) -> dict[str, HostState]:
        """Return the state of each host that can be inspected, in the order of the inventory."""
        states = dict[str, HostState]()
        failures = Counter[str]()
        hosts = [name for name, report in self.reports.items() if report.outcome != "unreachable"]
        hosts = [host for host in hosts if host not in self._ignored]

        def inspect(host: str) -> None:
            try:
                states[host] = self.inspect(host)
            except HostError as error:
                failures[host] += 1
                is_lost = isinstance(error, UnreachableError)
                if not (is_lost and self._await_reconnect(host, failures[host])):
                    self.fail(host, error)
                    hosts.remove(host)

        # After any failure, the other states may have become outdated while it timed out.
        while True:
            states.clear()
            expected = len(hosts)
            self.runtime.run_all([partial(inspect, host) for host in hosts])
            if len(states) == expected:
                return {host: states[host] for host in hosts}

    def observe_settled(self) -> dict[str, HostState]:
        """Like `observe`, but wait briefly for the leader to see the voters that are ready.

        The leader's view lags by a few seconds after a voter restarts. Without this wait, the
        next command would underestimate the cluster's fault tolerance.
        """
        states = dict[str, HostState]()
        for _ in self.poll(SETTLE_TIMEOUT_S):
            states = self.observe()
            if not has_unseen_voter(states):
                break
        return states

    def begin(self, *, lock: bool) -> dict[str, HostState]:
        """Observe the hosts and check that they are one cluster. Lock them if `lock` is set.

        Raises:
            RefusedRequestError: The hosts belong to different clusters.
            FleetError: Another command holds a lock.
        """
        states = self.observe()
        clusters = {state.cluster[:8]: name for name, state in states.items() if state.cluster}
        if len(clusters) > 1:
            found = ", ".join(f"{name} to {cluster}" for cluster, name in clusters.items())
            raise RefusedRequestError(
                f"The hosts belong to different clusters: {found}. List each cluster in its own "
                "inventory, or set `data` to a new directory to join again"
            )
        for name, state in states.items():
            if state.obstacle is not None:
                self.fail(name, HostError(state.obstacle))
        if not lock:
            return states
        self._await_locks(states)
        return self.observe_settled()

    def try_lock(self, states: Mapping[str, HostState]) -> str | None:
        """Lock all of these hosts, or none. Return None on success, or else who holds which lock.

        Every command takes the locks in the same order, so one of two commands gets all of them.
        """
        locked: list[str] = []
        for host in sorted(states, key=lambda host: (states[host].node_id or "", host)):
            if self.reports[host].error is not None:
                continue
            try:
                holder = self.call(host, "lock")
            except HostError as error:
                self.fail(host, error)
                continue
            if holder is not None:
                self.run_on_any(locked, lambda host: self.call(host, "unlock"))
                return f"{host} is locked by {holder}"
            locked.append(host)
        return None

    def run_on(self, hosts: Iterable[str], task: Callable[[str], None]) -> None:
        """Run a task for each usable host in parallel. A `HostError` fails only its own host."""
        self.run_on_any(self.usable(hosts), task)

    def run_on_any(self, hosts: Iterable[str], task: Callable[[str], None]) -> None:
        """Like `run_on`, but include the hosts that have failed, in order to clean up."""
        self.runtime.run_all([partial(self._attempt, task, host) for host in hosts])

    def usable(self, hosts: Iterable[str]) -> list[str]:
        """Return those of `hosts` that are selected and have not failed."""
        return [it for it in hosts if it in self.selected and self.reports[it].error is None]

    def count_failures(self) -> int:
        """Return the number of hosts that have failed or are unreachable."""
        return sum(report.error is not None for report in self.reports.values())

    def record(self, host: str, change: str) -> None:
        """Record and print a change."""
        report = self.reports[host]
        report.changes.append(change)
        if report.error is None:
            report.outcome = "changed"
        self.runtime.log(f"{host}: {change}")

    def defer(self, hosts: Collection[str], change: str) -> None:
        """Record a change that was not made."""
        for host in self.usable(hosts):
            self.reports[host].pending.append(change)
            self.reports[host].outcome = "pending"

    def fail(self, host: str, error: HostError) -> None:
        """Record that a host failed. Its first error is kept."""
        if self._is_closed:  # After Ctrl-C, the calls that were running fail on healthy hosts.
            return
        report = self.reports[host]
        if report.outcome != "unreachable":
            report.outcome = "unreachable" if isinstance(error, UnreachableError) else "failed"
        if report.error is None:
            report.error = str(error)
            self.runtime.log(f"{host}: {report.outcome}: {report.error.splitlines()[0]}")

    def _await_reconnect(self, host: str, failures: int) -> bool:
        """Wait before another attempt to reach a host, or return False if none remains."""
        limit = MAX_RECONNECTS if host in self._reached else MAX_FIRST_RECONNECTS
        if failures > limit or self._is_closed:
            return False
        if host in self._reached:
            self.runtime.sleep(compute_backoff_s(failures, POLL_INTERVAL_S, MAX_RECONNECT_DELAY_S))
        return True

    def _attempt(self, task: Callable[[str], None], host: str) -> None:
        try:
            task(host)
        except HostError as error:
            self.fail(host, error)

    def _await_locks(self, states: Mapping[str, HostState]) -> None:
        reported = None
        for _ in self.poll(LOCK_TIMEOUT_S):
            conflict = self.try_lock(states)
            if conflict is None:
                return
            if conflict != reported:
                self.runtime.log(f"Waiting: {conflict}")
            reported = conflict
        raise FleetError(
            f"Another `ringrift fleet` command is running: {reported}. Wait for it or stop it. Its "
            f"locks expire {LEASE_S:g} s after it disappears"
        )
