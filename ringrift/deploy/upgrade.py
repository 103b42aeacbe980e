"""Install and test a release on all hosts, then roll it out."""

from collections.abc import Collection, Mapping
from functools import partial

from ringrift.deploy.change import Change, plan_upgrade
from ringrift.deploy.fleet import Fleet, FleetError, RefusedRequestError
from ringrift.deploy.fleet_release import find_fleet_release
from ringrift.deploy.host import HostError, HostState
from ringrift.deploy.host_observation import order_hosts
from ringrift.deploy.host_rollout import (
    HostRollout,
    RolloutOptions,
    resume_interrupted,
)
from ringrift.deploy.preflight import check_hosts
from ringrift.deploy.reconcile import check_members
from ringrift.deploy.release import Release
from ringrift.deploy.release_tests import ReleaseTests
from ringrift.deploy.staging import fetch_release, install_release


def upgrade_fleet(
    fleet: Fleet, release: Release | str, options: RolloutOptions, *, dry_run: bool = False
) -> None:
    """Upgrade to a release, or to the installed release with a given name. Raises `FleetError`."""
    states = fleet.begin(lock=not dry_run)
    if isinstance(release, str):
        release = fetch_release(fleet, states, release)
    _check_format(states, release)
    check_members(fleet, states)
    if not dry_run:
        states = resume_interrupted(fleet, states, options)
    pending = [host for host in fleet.usable(states) if _is_pending(fleet, host, states, release)]
    change = plan_upgrade(release)
    if not dry_run:
        _roll_out(fleet, states, pending, change, options)
        if note := describe_hold(fleet.observe()):
            fleet.runtime.log(note)
        return
    check_hosts(fleet, dict.fromkeys(pending, release))
    order = _order_hosts(fleet, states, pending, change)
    for position, host in enumerate(order, start=1):
        fleet.defer([host], f"{change.pending} ({position} of {len(order)})")


def catch_up(
    fleet: Fleet, states: Mapping[str, HostState], hosts: Collection[str], options: RolloutOptions
) -> None:
    """Bring hosts that missed a rollout to the fleet's release. Raises `FleetError`.

    The caller holds the locks.
    """
    name = find_fleet_release(states)
    if not hosts or name is None:
        return
    release = fetch_release(fleet, states, name)
    # The voters hold the format for as long as a downgrade is wanted.
    _roll_out(fleet, states, list(hosts), plan_upgrade(release, holds_format=False), options)


def _roll_out(
    fleet: Fleet,
    states: Mapping[str, HostState],
    hosts: list[str],
    change: Change,
    options: RolloutOptions,
) -> None:
    release = change.release
    assert release is not None
    missing = check_hosts(fleet, dict.fromkeys(hosts, release))
    order = _order_hosts(fleet, states, hosts, change)
    fleet.run_on(missing, partial(install_release, fleet, release=release))
    rollout = HostRollout(fleet, change, options)
    tests = ReleaseTests(fleet, states, release.name, _find_active_format(states))
    try:
        rollout.skip(tests.run(fleet.usable(order)), states)
    except FleetError:
        fleet.defer(order, change.pending)
        raise
    rollout.run(order)


def _order_hosts(
    fleet: Fleet, states: Mapping[str, HostState], hosts: list[str], change: Change
) -> list[str]:
    order = order_hosts(states, fleet.usable(hosts))
    return sorted(order, key=lambda host: states[host].rejected != change.id)


def choose_followed_release(fleet: Fleet, release: Release) -> Release | str:
    """Return what to roll out for a commit that an earlier process may have built too.

    Each build has its own name, so the hosts' copy of the same commit takes precedence.
    """
    names = (state.release or "" for state in fleet.observe().values())
    return next((name for name in names if name.rpartition("-")[0] == release.build), release)


def describe_hold(states: Mapping[str, HostState]) -> str | None:
    """Return what the state format hold means for a downgrade, or None if there is no hold."""
    if not any(state.held for state in states.values()):
        return None
    active = _find_active_format(states)
    formats = [state.previous_format for state in states.values() if state.previous_format]
    if formats and min(formats) < active:
        return (
            "The state format is held until `ringrift fleet finalize`, but a previous release "
            f"supports only format {min(formats)}, and the cluster uses {active}."
        )
    return "The state format is held, so a downgrade is possible until `ringrift fleet finalize`."


def _find_active_format(states: Mapping[str, HostState]) -> int:
    formats = [state.status.active_format for state in states.values() if state.status]
    return max(filter(None, formats), default=1)


def _check_format(states: Mapping[str, HostState], release: Release) -> None:
    """Refuse a release that does not support the cluster's state format."""
    active = _find_active_format(states)
    if release.newest_format is not None and release.newest_format < active:
        raise RefusedRequestError(
            f"The cluster uses state format {active}, but {release.build} supports only formats "
            f"up to {release.newest_format}. Choose a newer release, or restore a snapshot from "
            "before the format was finalized"
        )
    if active < release.min_working_format and any(state.status for state in states.values()):
        raise RefusedRequestError(
            f"The cluster uses state format {active}, but {release.build} works only in format "
            f"{release.min_working_format} or newer. Upgrade to 0.6.0 and run `ringrift fleet "
            "finalize` first"
        )


def _is_pending(fleet: Fleet, host: str, states: Mapping[str, HostState], release: Release) -> bool:
    """Return whether a host needs the switch. A host that cannot be upgraded fails."""
    state, name = states[host], release.name
    if state.release == name and state.running in (None, name) and state.service != "manual":
        return state.trial is not None
    if state.service == "missing":
        fleet.fail(host, HostError("it is not deployed; run `ringrift fleet deploy`"))
    elif state.service == "stopped":
        advice = f"start it with `ringrift fleet restart {host}`, then upgrade again"
        fleet.fail(host, HostError(f"the service was stopped; {advice}"))
    return state.service not in ("missing", "stopped")
