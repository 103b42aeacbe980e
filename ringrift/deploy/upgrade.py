"""Upgrade the hosts to a release, and finalize the state format.

Progress is stored only on the hosts, so any operator's machine can resume an interrupted upgrade.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from typing import Final

from ringrift.deploy.fleet import POLL_INTERVAL_S, Fleet, FleetError, RefusedRequestError
from ringrift.deploy.host import HostError, HostState, UnreachableError, find_cluster_status
from ringrift.deploy.host_rollout import await_ready, order_hosts, roll_hosts
from ringrift.deploy.preflight import check_hosts
from ringrift.deploy.release import Release
from ringrift.deploy.staging import install_release

FINALIZE_TIMEOUT_S: Final = 60.0


class BadReleaseError(FleetError):
    """A working node failed on the new release."""


@dataclass(frozen=True, slots=True)
class UpgradeOptions:
    """How an upgrade proceeds.

    Attributes:
        timeout_s: The time that each node has to become ready.
        min_uptime_s: The time that a node must have been running before it counts as upgraded.
        max_workers: The number of non-voters that restart concurrently after the canary.
        dry_run: Whether to report the order without changing anything.
    """

    timeout_s: float = 300.0
    min_uptime_s: float = 10.0
    max_workers: int = 1
    dry_run: bool = False


class Upgrade:
    """One attempt to bring all hosts to a release."""

    def __init__(self, fleet: Fleet, release: Release, options: UpgradeOptions) -> None:
        self._fleet, self._release, self._options = fleet, release, options
        self._canary_passed = self._has_snapshot = False
        self._state_format = 1

    def run(self, states: Mapping[str, HostState]) -> None:
        """Upgrade the hosts, given their states from `Fleet.begin`. Raises `FleetError`."""
        fleet, name = self._fleet, self._release.name
        self._check_format(states)
        interrupted = [host for host, state in states.items() if state.trial is not None]
        if interrupted and not self._options.dry_run:
            fleet.run_on(interrupted, lambda host: self._resume(host, states[host]))
            states = fleet.observe()
        self._canary_passed = any(s.running == name and not s.trial for s in states.values())
        pending = [host for host in fleet.usable(states) if self._is_pending(host, states[host])]
        missing = check_hosts(fleet, dict.fromkeys(pending, self._release))
        if self._options.dry_run:
            for position, host in enumerate(order_hosts(states, pending), start=1):
                fleet.defer([host], f"upgrade to {name} ({position} of {len(pending)})")
            return
        fleet.run_on(missing, partial(install_release, fleet, release=self._release))
        self._run_self_tests(order_hosts(states, fleet.usable(pending)), states)
        roll_hosts(
            fleet, pending, self._switch_batch, f"upgrade to {name}", self._count_max_workers
        )

    def _check_format(self, states: Mapping[str, HostState]) -> None:
        formats = [state.status.active_format for state in states.values() if state.status]
        self._state_format = max(filter(None, formats), default=1)
        newest = self._release.newest_format
        if newest is not None and newest < self._state_format:
            raise RefusedRequestError(
                f"The cluster uses state format {self._state_format}, but {self._release.build} "
                f"supports only formats up to {newest}. Choose a newer release, or restore a "
                "snapshot from before the format was finalized"
            )

    def _is_pending(self, host: str, state: HostState) -> bool:
        """Return whether a host needs the switch. A host that cannot be upgraded fails."""
        name = self._release.name
        if state.release == name and state.running in (None, name) and state.service != "manual":
            return state.trial is not None
        if state.service == "missing":
            self._fleet.fail(host, HostError("it is not deployed; run `ringrift fleet deploy`"))
        elif state.service == "stopped":
            advice = f"start it with `ringrift fleet restart {host}`, then upgrade again"
            self._fleet.fail(host, HostError(f"the service was stopped; {advice}"))
        return state.service not in ("missing", "stopped")

    def _run_self_tests(self, order: list[str], states: Mapping[str, HostState]) -> None:
        """Test the release on the canary, then on all other hosts, while the nodes keep running."""
        fleet, name = self._fleet, self._release.name

        def test(host: str) -> None:
            fleet.call(host, "self_test", release=name, state_format=self._state_format)

        for hosts in (order[:1], order[1:]):
            fleet.run_on(hosts, test)
            for host in hosts:
                if fleet.reports[host].outcome == "failed" and states[host].status is not None:
                    fleet.defer(order, f"upgrade to {name}")
                    raise BadReleaseError(
                        f"Stopped, because {name} failed its self-test on {host}. No node was "
                        "switched to it"
                    )

    def _count_max_workers(self) -> int:
        return self._options.max_workers if self._canary_passed else 1

    def _resume(self, host: str, state: HostState) -> None:
        """Confirm or undo the switch that an earlier command left unfinished."""
        assert state.trial is not None
        self._fleet.runtime.log(f"{host}: checking the interrupted switch to {state.trial}")
        try:
            self._confirm(host, state.trial)
        except UnreachableError:
            raise
        except HostError:
            self._undo(host)

    def _switch_batch(self, hosts: tuple[str, ...], states: Mapping[str, HostState]) -> None:
        self._save_snapshot(states)
        self._fleet.run_on(hosts, self._switch)
        failed = [host for host in hosts if not self._fleet.usable([host])]
        self._canary_passed |= len(failed) < len(hosts)
        # A node that was already down says nothing about the release.
        for host in (host for host in failed if states[host].status is not None):
            if self._fleet.reports[host].outcome == "unreachable":
                raise FleetError(f"Stopped, because {host} became unreachable during its upgrade")
            raise BadReleaseError(self._describe_failure(host, states))

    def _switch(self, host: str) -> None:
        fleet, release = self._fleet, self._release
        fleet.runtime.log(f"{host}: upgrading{'' if self._canary_passed else ' as the canary'}")
        try:
            fleet.call(host, "begin_switch", release=release.name, build=release.build)
            self._confirm(host, release.name)
        except UnreachableError:
            raise
        except HostError as error:
            fleet.fail(host, error)
            self._undo(host)

    def _confirm(self, host: str, release: str) -> None:
        options = self._options
        await_ready(self._fleet, host, options.timeout_s, release, options.min_uptime_s)
        self._fleet.call(host, "confirm_switch")
        self._fleet.record(host, f"upgraded to {release}")

    def _undo(self, host: str) -> None:
        fleet = self._fleet
        try:
            fleet.call(host, "undo_switch")
            fleet.record(host, "switched back")
            await_ready(fleet, host, self._options.timeout_s)
        except UnreachableError:
            raise
        except HostError as error:
            fleet.record(host, f"is not ready on its previous release: {error}")

    def _save_snapshot(self, states: Mapping[str, HostState]) -> None:
        view = find_cluster_status(states)
        if self._has_snapshot or view is None:
            return
        try:
            self._fleet.record(view[0], f"saved {self._fleet.call(view[0], 'save_snapshot')}")
        except HostError as error:
            raise FleetError(f"Cannot save a snapshot on {view[0]}: {error}") from None
        self._has_snapshot = True

    def _describe_failure(self, host: str, states: Mapping[str, HostState]) -> str:
        name, previous = self._release.name, states[host].release
        message = f"Stopped, because {host} failed on {name}."
        if self._canary_passed:
            message += " Other hosts already run that release."
            if previous is not None:
                message += f" To switch them back, run `ringrift fleet upgrade {previous}`"
        return message


def finalize_format(fleet: Fleet) -> int:
    """Release the state format hold, wait for the leader to raise the format, and return it.

    Raises:
        FleetError: The upgrade is incomplete, or the format was not raised in time.
    """
    states = fleet.begin(lock=True)
    _require_complete_upgrade(fleet, states)

    def release_hold(host: str) -> None:
        fleet.call(host, "release_hold")
        fleet.record(host, "released the state format")

    fleet.run_on([host for host, state in states.items() if state.held], release_hold)
    deadline = fleet.runtime.now() + FINALIZE_TIMEOUT_S
    while True:
        view = find_cluster_status(fleet.observe())
        status = None if view is None else view[1]
        if status and status.active_format and status.active_format == status.supported_format:
            return status.active_format
        if fleet.runtime.now() >= deadline:
            raise FleetError(
                "The state format was not raised, because a voter or a live node holds it or runs "
                "older code. `ringrift members` lists the builds"
            )
        fleet.runtime.sleep(POLL_INTERVAL_S)


def _require_complete_upgrade(fleet: Fleet, states: Mapping[str, HostState]) -> None:
    view = find_cluster_status(states)
    if view is None:
        raise FleetError("The cluster has no leader. Nothing was changed")
    releases = {
        host: None if state.trial or state.service == "manual" else state.release
        for host, state in states.items()
        if state.node_id is not None
    }
    if None in releases.values() or len(set(releases.values())) > 1:
        raise FleetError(
            "The upgrade is incomplete: `ringrift fleet status` must show the same release on all "
            "hosts. Run `ringrift fleet upgrade` again. Nothing was changed"
        )
    status = view[1]
    down = [node.name for node in status.nodes if node.id in status.voters and not node.alive]
    if down:
        raise FleetError(f"All voters must be running, but {down[0]} is not. Nothing was changed")
