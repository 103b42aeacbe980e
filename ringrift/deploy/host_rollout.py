"""Apply a change to a fleet's hosts: restart each one, verify it, and undo the change on failure.

Releases, settings and plain restarts all take this path. Progress is stored only on the hosts, so
any operator's machine can resume an interrupted rollout.
"""

import math
from collections.abc import Callable, Collection, Hashable, Mapping
from dataclasses import dataclass
from typing import Final

from ringrift.base.format import join_names
from ringrift.deploy.canary import (
    Baseline,
    NodeTrial,
    check_answers,
    record_baseline,
    verify_cluster,
)
from ringrift.deploy.change import RECONFIGURE, RESTART, Change
from ringrift.deploy.fleet import Fleet, FleetError
from ringrift.deploy.host import HostError, HostState, UnreachableError, find_cluster_status
from ringrift.deploy.host_observation import build_observation
from ringrift.deploy.rollout import roll
from ringrift.deploy.rollout_plan import Observation, Pace, Restart
from ringrift.deploy.startup import await_ready
from ringrift.wire.actions import TransferLeadership
from ringrift.wire.views import StatusView

GUARD_TIMEOUT_S: Final = 120.0
"""How long a rollout waits for a leader, or for enough ready voters. A minute's stall passes."""
DEFAULT_SHARE: Final = 0.25
MIN_DEFAULT_HOSTS: Final = 2
"""By default, that share of the non-voters, but at least this many, restart at once or may fail."""


class BadChangeError(FleetError):
    """A working node failed on a change, so repeating the change will not help."""


@dataclass(frozen=True, slots=True)
class RolloutOptions:
    """How a rollout proceeds.

    Attributes:
        timeout_s: The time that each node has to become ready, and then for each of its checks.
        min_uptime_s: The time that a node must have been running before its change is confirmed.
        max_workers: The number of non-voters that restart concurrently after the canaries, or None
            for the default.
        force: Whether to restart all hosts concurrently, even if the cluster loses its quorum.
        hung: The hosts whose node has been silent for so long that it counts as stopped.
        max_failures: The number of non-voters that may turn out to be unhealthy or vanish, or None
            for the default.
    """

    timeout_s: float = 300.0
    min_uptime_s: float = 0.0
    max_workers: int | None = 1
    force: bool = False
    hung: Collection[str] = ()
    max_failures: int | None = None


def resume_interrupted(
    fleet: Fleet,
    states: Mapping[str, HostState],
    options: RolloutOptions,
    hosts: Collection[str] | None = None,
) -> Mapping[str, HostState]:
    """Confirm or undo the switches that an earlier command left on `hosts`, or on any host.

    Returns:
        The new states.
    """

    def resume(host: str) -> None:
        state = states[host]
        release = state.trial
        assert release is not None
        fleet.runtime.log(f"{host}: checking the interrupted switch to {release}")
        try:
            ready = await_ready(fleet, host, options.timeout_s, release, options.min_uptime_s)
            if state.trial_change != RESTART.id:
                trial = NodeTrial(fleet, host, ready, Baseline(), (), options.timeout_s)
                if state.trial_change == RECONFIGURE.id and ready.kinds:
                    check_answers(fleet, host, release)
                trial.verify_health()
                trial.verify_work()
                if _is_voter(ready) and not _has_led(states, release):
                    trial.verify_leadership()
        except UnreachableError:
            raise
        except HostError as error:
            fleet.runtime.log(f"{host}: {error}")
            if _switch_back(fleet, host, reject=False):
                _await_previous(fleet, host, options.timeout_s)
        else:
            fleet.call(host, "confirm_switch")
            fleet.record(host, f"confirmed the interrupted switch to {release}")

    interrupted = [host for host in (states if hosts is None else hosts) if states[host].trial]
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
        self._skipped: list[str] = []
        self._workers: int | None = None
        self._host_kinds: dict[str, Hashable] = {}
        self._proven_kinds = set[Hashable]()
        self._needs_leader_trial = change.is_verified
        self._needs_snapshot = change.holds_format
        self._cluster_before: StatusView | None = None
        self._baselines: dict[str, Baseline] = {}
        self._trials: dict[str, NodeTrial] = {}

    def skip(self, hosts: Collection[str], states: Mapping[str, HostState]) -> None:
        """Count unhealthy or vanished non-voters. Raises `FleetError` above the limit."""
        self._skipped += hosts
        limit = self._options.max_failures
        if limit is None:
            limit = self._count_default_hosts(states)
        if len(self._skipped) > limit:
            raise FleetError(
                f"Stopped, because {join_names(self._skipped)} failed, and --max-failures is "
                f"{limit}. Fix or --exclude those hosts, or raise the limit"
            )

    def run(self, hosts: Collection[str]) -> None:
        """Change each host when it is safe to restart it. Hosts that have failed are skipped.

        Raises:
            BadChangeError: A working node failed, and was switched back. For a release, so were the
                hosts before it.
            FleetError: The rollout stopped for another reason.
        """
        fleet = self._fleet
        self._pending = fleet.usable(hosts)
        if not self._pending:
            return
        try:
            self._start()
            if self._options.force:
                self._switch(fleet.usable(self._pending))
                return
            # If the change fails again, it must do so on the host that it has already disturbed.
            self._roll([host for host in fleet.usable(self._pending) if self._has_rejected(host)])
            self._roll(list(self._pending))
            self._verify_cluster()
        except BadChangeError as error:
            raise BadChangeError(f"{error}{self._recover()}") from None
        finally:
            fleet.defer(self._pending, self._change.pending)

    def _start(self) -> None:
        states = self._states = self._fleet.observe()
        view = find_cluster_status(states)
        self._cluster_before = view and view[1]
        self._count_default_hosts(states)
        self._host_kinds = {host: self._classify(state) for host, state in states.items()}
        if (release := self._change.release) is not None:
            upgraded = (state for state in states.values() if state.has_confirmed(release.name))
            self._proven_kinds |= set(map(self._classify, upgraded))
            self._needs_leader_trial = not _has_led(states, release.name)

    def _classify(self, state: HostState) -> Hashable:
        """Return what hosts must have in common for one to be the canary of the others."""
        if not self._change.is_verified:
            return None
        return state.host_kind, state.differences if self._change.configure else ()

    def _count_default_hosts(self, states: Mapping[str, HostState]) -> int:
        if self._workers is None:
            self._workers = sum(not state.votes for state in states.values())
        return max(MIN_DEFAULT_HOSTS, math.ceil(DEFAULT_SHARE * self._workers))

    def _has_rejected(self, host: str) -> bool:
        return self._states[host].rejected == self._change.id

    def _roll(self, hosts: list[str], restart: Callable[[list[str]], None] | None = None) -> None:
        def take_step(step: Restart, _: Observation) -> None:
            if step.warning is not None:
                self._fleet.runtime.log(f"Warning: {step.warning}")
            (restart or self._switch)(list(step.targets))

        runtime = self._fleet.runtime
        transfer = self._transfer_leadership
        roll(hosts, self._observe, take_step, transfer, runtime, GUARD_TIMEOUT_S, self._plan_pace)

    def _plan_pace(self) -> Pace:
        workers = self._options.max_workers or self._count_default_hosts(self._states)
        return Pace(workers, [host for host in self._pending if self._is_canary(host)])

    def _is_canary(self, host: str) -> bool:
        return self._host_kinds.get(host) not in self._proven_kinds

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

    def _switch(self, hosts: list[str]) -> None:
        """Run each phase on all hosts before the next, because a quorum may need all of them."""
        fleet = self._fleet
        if self._needs_snapshot:
            fleet.runtime.log("Warning: no snapshot was saved, because there is no leader.")
        canaries = [host for host in hosts if self._change.is_verified and self._is_canary(host)]
        for host in hosts:
            role = " as a canary" if host in canaries else ""
            fleet.runtime.log(f"{host}: {self._change.running}{role}")
            self._pending.remove(host)
        # Without a leader, several voters restart together, and none can lead on trial.
        may_lead = len(hosts) == 1
        fleet.run_on(hosts, self._begin)
        fleet.run_on(hosts, lambda host: self._confirm(host, host in canaries, may_lead))
        self._handle_failures(hosts, canaries)

    def _handle_failures(self, hosts: list[str], canaries: list[str]) -> None:
        fleet = self._fleet
        failed = [host for host in hosts if fleet.reports[host].outcome == "failed"]
        suspects = [host for host in failed if self._was_working(host) or self._has_rejected(host)]
        undone = self._select(failed, lambda it: _switch_back(fleet, it, reject=it in suspects))
        ready = self._select(undone, lambda it: _await_previous(fleet, it, self._options.timeout_s))
        workers = [host for host in hosts if not self._states[host].votes]
        unhealthy = self._select(
            [host for host in ready if host in workers],
            lambda host: self._fails_without_change(host, host in canaries),
        )
        vanished = [host for host in hosts if fleet.reports[host].outcome == "unreachable"]
        for host in failed:
            # A node that was already down says nothing about the change, unless it recovers.
            if host in (*suspects, *ready) and host not in (*unhealthy, *vanished):
                raise BadChangeError(f"Stopped, because {host} failed on {self._change.subject}.")
        for host in vanished:
            if host not in workers and self._was_working(host):
                raise FleetError(f"Stopped, because {host} became unreachable during its restart")
        self.skip([host for host in (*unhealthy, *vanished) if host in workers], self._states)

    def _fails_without_change(self, host: str, is_canary: bool) -> bool:
        """Return whether a node that was switched back fails the same checks."""
        if not self._change.is_verified:
            return False
        try:
            self._verify(host, await_ready(self._fleet, host, self._options.timeout_s), is_canary)
        except UnreachableError:
            raise
        except HostError:
            self._fleet.record(host, "skipped, because it is also unhealthy without the change")
            return True
        return False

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
        if change.is_verified:
            self._baselines[host] = record_baseline(self._fleet, host, self._states[host])
        self._fleet.call(
            host,
            "begin_switch",
            change=change.id,
            release=self._get_release(host),
            build=change.release.build if change.release and change.holds_format else None,
            configure=change.configure,
        )

    def _confirm(self, host: str, is_canary: bool, may_lead: bool) -> None:
        fleet, options, change = self._fleet, self._options, self._change
        release = self._get_release(host)
        ready = await_ready(fleet, host, options.timeout_s, release, options.min_uptime_s)
        if change.is_verified:
            trial = self._verify(host, ready, is_canary)
            if may_lead and self._needs_leader_trial and _is_voter(ready):
                trial.verify_leadership()
                self._needs_leader_trial = False
            self._trials[host] = trial
        fleet.call(host, "confirm_switch")
        fleet.record(host, change.done)
        self._confirmed.append(host)
        self._proven_kinds.add(self._host_kinds[host])

    def _verify(self, host: str, ready: HostState, is_canary: bool) -> NodeTrial:
        """Raise `HostError` unless a node is healthy. A release's answers are already checked."""
        changed = {self._states[it].node_id or "" for it in self._baselines if it in self._states}
        baseline = self._baselines.get(host, Baseline())
        trial = NodeTrial(self._fleet, host, ready, baseline, changed, self._options.timeout_s)
        if self._change.configure and ready.kinds and ready.release is not None:
            check_answers(self._fleet, host, ready.release)
        trial.verify_health()
        if is_canary:
            trial.verify_work()
        return trial

    def _verify_cluster(self) -> None:
        if not self._trials:
            return
        self._fleet.runtime.log("Verifying the cluster")
        # A host that vanished can cause problems of its own, such as unavailable files.
        is_comparable = all(self._fleet.reports[host].error is None for host in self._host_kinds)
        before = self._cluster_before if is_comparable else None
        try:
            verify_cluster(self._fleet, self._trials, before, self._options.timeout_s)
        except HostError as error:
            subject = self._change.subject
            raise BadChangeError(f"The cluster is unhealthy with {subject}: {error}.") from None

    def _recover(self) -> str:
        """Take a bad release off the hosts that this rollout gave it. Return what remains to do."""
        release = self._change.release
        if release is None:
            return " Correct the inventory, and deploy again" if self._change.configure else ""
        self._pending, pending = [], self._pending
        advice = ""
        try:
            self._roll(self._fleet.usable(self._confirmed), self._revert)
        except FleetError as error:
            advice = f" The rollback did not finish. {error}"
        finally:
            self._pending = pending
        states = self._fleet.observe().values()
        if previous := [it.previous for it in states if it.release == release.name and it.previous]:
            advice += (
                " Other hosts still run that release. To switch them back, run "
                f"`ringrift fleet upgrade {previous[0]}`"
            )
        return advice

    def _revert(self, hosts: list[str]) -> None:
        fleet = self._fleet

        def revert(host: str) -> None:
            fleet.call(host, "reopen_switch")
            fleet.call(host, "undo_switch", reject=False)
            fleet.record(host, "switched back")

        def await_previous(host: str) -> None:
            await_ready(fleet, host, self._options.timeout_s)

        fleet.run_on(hosts, revert)
        fleet.run_on(hosts, await_previous)


def _is_voter(state: HostState) -> bool:
    return state.status is not None and state.node_id in state.status.voters


def _has_led(states: Mapping[str, HostState], release: str) -> bool:
    """Return whether a voter has been confirmed on a release, which includes leading on trial."""
    return any(state.votes and state.has_confirmed(release) for state in states.values())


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
