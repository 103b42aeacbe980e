"""Apply a change to a fleet's hosts: restart each one, verify it, and undo the change on failure.

Releases, settings and plain restarts all take this path. Progress is stored only on the hosts, so
any operator's machine can resume an interrupted rollout.
"""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from typing import Final

from ringrift.deploy.canary import collect_kinds, find_new_job_failure, run_test_jobs
from ringrift.deploy.change import Change
from ringrift.deploy.fleet import Fleet, FleetError
from ringrift.deploy.host import HostError, HostState, UnreachableError, find_cluster_status
from ringrift.deploy.host_observation import build_observation
from ringrift.deploy.rollout import roll
from ringrift.deploy.rollout_plan import Observation, Restart
from ringrift.deploy.startup import await_ready
from ringrift.wire.actions import TransferLeadership

GUARD_TIMEOUT_S: Final = 120.0
"""How long a rollout waits for a leader, or for enough ready voters. A minute's stall passes."""


class BadChangeError(FleetError):
    """A working node failed on a change, so repeating the change will not help."""


@dataclass(frozen=True, slots=True)
class RolloutOptions:
    """How a rollout proceeds.

    Attributes:
        timeout_s: The time that each node has to become ready.
        min_uptime_s: The time that a node must have been running before its change is confirmed.
        max_workers: The number of non-voters that restart concurrently after the canary.
        force: Whether to restart all hosts concurrently, even if the cluster loses its quorum.
        hung: The hosts whose node has been silent for so long that it counts as stopped.
    """

    timeout_s: float = 300.0
    min_uptime_s: float = 0.0
    max_workers: int = 1
    force: bool = False
    hung: Collection[str] = ()


def resume_interrupted(
    fleet: Fleet, states: Mapping[str, HostState], options: RolloutOptions
) -> Mapping[str, HostState]:
    """Confirm or undo the switches that an earlier command left, and return the new states."""

    def resume(host: str) -> None:
        release = states[host].trial
        fleet.runtime.log(f"{host}: checking the interrupted switch to {release}")
        try:
            state = await_ready(fleet, host, options.timeout_s, release, options.min_uptime_s)
            _verify_jobs(fleet, host, state.kinds, None)
        except UnreachableError:
            raise
        except HostError as error:
            fleet.runtime.log(f"{host}: {error}")
            if _switch_back(fleet, host, reject=False):
                _await_previous(fleet, host, options.timeout_s)
        else:
            fleet.call(host, "confirm_switch")
            fleet.record(host, f"confirmed the interrupted switch to {release}")

    interrupted = [host for host, state in states.items() if state.trial is not None]
    fleet.run_on(interrupted, resume)
    return fleet.observe() if interrupted else states


class HostRollout:
    """One attempt to apply a change."""

    def __init__(self, fleet: Fleet, change: Change, options: RolloutOptions) -> None:
        self._fleet = fleet
        self._change = change
        self._options = options
        self._states: Mapping[str, HostState] = {}
        self._pending: list[str] = []
        self._confirmed: list[str] = []
        self._tested_kinds = set[str]()
        self._needs_snapshot = change.release is not None

    def run(self, hosts: Collection[str]) -> None:
        """Change each host when it is safe to restart it. Hosts that have failed are skipped.

        Raises:
            BadChangeError: A working node failed, and was switched back.
            FleetError: The rollout stopped for another reason.
        """
        fleet = self._fleet
        self._pending = fleet.usable(hosts)
        if not self._pending:
            return
        try:
            self._states = fleet.observe()
            if self._options.force:
                self._switch(fleet.usable(self._pending))
                return
            # If the change fails again, it must do so on the host that it has already disturbed.
            self._roll([host for host in fleet.usable(self._pending) if self._has_rejected(host)])
            self._roll(list(self._pending))
        finally:
            fleet.defer(self._pending, self._change.pending)

    def _has_rejected(self, host: str) -> bool:
        return self._states[host].rejected == self._change.id

    def _roll(self, hosts: list[str]) -> None:
        roll(
            hosts,
            self._observe,
            self._take_step,
            self._transfer_leadership,
            self._fleet.runtime,
            GUARD_TIMEOUT_S,
            lambda: self._options.max_workers if self._has_passed_canary() else 1,
        )

    def _observe(self) -> Observation:
        self._states = self._fleet.observe()
        if self._needs_snapshot and (view := find_cluster_status(self._states)):
            self._save_snapshot(view[0])
            self._states = self._fleet.observe()
        usable = self._fleet.usable(self._states)
        return build_observation(self._states, usable, self._options.hung)

    def _save_snapshot(self, host: str) -> None:
        try:
            self._fleet.runtime.log(f"{host}: saved {self._fleet.call(host, 'save_snapshot')}")
        except HostError as error:
            raise FleetError(f"Cannot save a snapshot on {host}: {error}") from None
        self._needs_snapshot = False

    def _transfer_leadership(self, host: str, successor: str) -> None:
        try:
            self._fleet.act(host, TransferLeadership(to=successor))
        except HostError as error:
            raise FleetError(str(error)) from error

    def _has_passed_canary(self) -> bool:
        if not self._confirmed or self._change.test_jobs == "never":
            return bool(self._confirmed)
        remaining = (self._states[host] for host in self._pending if host in self._states)
        return collect_kinds(remaining) <= self._tested_kinds

    def _take_step(self, step: Restart, _: Observation) -> None:
        if step.warning is not None:
            self._fleet.runtime.log(f"Warning: {step.warning}")
        if self._needs_snapshot:
            self._fleet.runtime.log("Warning: no snapshot was saved, because there is no leader.")
        self._switch(list(step.targets))

    def _switch(self, hosts: list[str]) -> None:
        """Run each phase on all hosts before the next, because a quorum may need all of them."""
        fleet = self._fleet
        is_canary = self._change.test_jobs != "never" and not self._has_passed_canary()
        for host in hosts:
            fleet.runtime.log(f"{host}: {self._change.running}{' as the canary' * is_canary}")
            self._pending.remove(host)
        fleet.run_on(hosts, self._begin)
        fleet.run_on(hosts, self._confirm)
        failed = [host for host in hosts if fleet.reports[host].outcome == "failed"]
        # A node that was already down says nothing about the change, unless it recovers without it.
        blamed = [host for host in failed if self._was_working(host) or self._has_rejected(host)]
        undone = self._select(failed, lambda host: _switch_back(fleet, host, reject=host in blamed))
        timeout_s = self._options.timeout_s
        blamed += self._select(undone, lambda host: _await_previous(fleet, host, timeout_s))
        if blamed:
            raise BadChangeError(self._describe_failure(blamed[0]))
        for host in hosts:
            if fleet.reports[host].outcome == "unreachable" and self._was_working(host):
                raise FleetError(f"Stopped, because {host} became unreachable during its restart")

    def _was_working(self, host: str) -> bool:
        return self._states[host].status is not None

    def _select(self, hosts: list[str], task: Callable[[str], bool]) -> list[str]:
        """Run a task on failed hosts in parallel, and return those on which it succeeded."""
        results = dict[str, bool]()
        self._fleet.run_on_any(hosts, lambda host: results.update({host: task(host)}))
        return [host for host in hosts if results.get(host)]

    def _get_release(self, host: str) -> str | None:
        release = self._change.release
        return self._states[host].release if release is None else release.name

    def _begin(self, host: str) -> None:
        change = self._change
        self._fleet.call(
            host,
            "begin_switch",
            change=change.id,
            release=self._get_release(host),
            build=change.release and change.release.build,
            configure=change.configure,
        )

    def _confirm(self, host: str) -> None:
        fleet, options, change = self._fleet, self._options, self._change
        release = self._get_release(host)
        state = await_ready(fleet, host, options.timeout_s, release, options.min_uptime_s)
        if change.test_jobs != "never":
            kinds = set(state.kinds)
            if change.test_jobs == "each_kind":
                kinds -= self._tested_kinds
            _verify_jobs(fleet, host, kinds, self._states[host])
            self._tested_kinds |= kinds
        fleet.call(host, "confirm_switch")
        fleet.record(host, change.done)
        self._confirmed.append(host)

    def _describe_failure(self, host: str) -> str:
        change, previous = self._change, self._states[host].release
        message = f"Stopped, because {host} failed on {change.subject}."
        if change.release is not None and previous is not None:
            name = change.release.name
            if self._confirmed or any(state.running == name for state in self._states.values()):
                message += (
                    " Other hosts already run that release. To switch them back, run "
                    f"`ringrift fleet upgrade {previous}`"
                )
        elif change.configure:
            message += " Correct the inventory, and deploy again"
        return message


def _verify_jobs(fleet: Fleet, host: str, kinds: Collection[str], before: HostState | None) -> None:
    """Raise `HostError` unless test jobs of `kinds` complete and the node's own jobs still work."""
    if kinds:
        run_test_jobs(fleet, host, kinds)
    after = fleet.inspect(host)
    if not after.has_process:
        raise HostError(fleet.call(host, "explain", problem="the node exited"))
    if failure := find_new_job_failure(before, after):
        raise HostError(failure)


def _switch_back(fleet: Fleet, host: str, *, reject: bool) -> bool:
    """Undo a host's switch, and return whether that succeeded."""
    try:
        fleet.call(host, "undo_switch", reject=reject)
    except UnreachableError:
        raise
    except HostError as error:
        fleet.record(host, f"does not start after switching back: {error}")
        return False
    fleet.record(host, "switched back")
    return True


def _await_previous(fleet: Fleet, host: str, timeout_s: float) -> bool:
    """Return whether a host that was switched back becomes ready."""
    try:
        await_ready(fleet, host, timeout_s)
    except UnreachableError:
        raise
    except HostError as error:
        fleet.record(host, f"is not ready after switching back: {error}")
        return False
    return True
