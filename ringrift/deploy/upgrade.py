"""Install and test a release on all hosts, then roll it out."""

from collections.abc import Mapping
from functools import partial

from ringrift.deploy.change import plan_upgrade
from ringrift.deploy.fleet import Fleet, RefusedRequestError
from ringrift.deploy.host import HostError, HostState
from ringrift.deploy.host_observation import order_hosts
from ringrift.deploy.host_rollout import (
    BadChangeError,
    HostRollout,
    RolloutOptions,
    resume_interrupted,
)
from ringrift.deploy.preflight import check_hosts
from ringrift.deploy.reconcile import check_members
from ringrift.deploy.release import Release
from ringrift.deploy.staging import fetch_release, install_release


def upgrade_fleet(
    fleet: Fleet, release: Release | str, options: RolloutOptions, *, dry_run: bool = False
) -> None:
    """Upgrade to a release, or to the installed release with a given name. Raises `FleetError`."""
    states = fleet.begin(lock=not dry_run)
    if isinstance(release, str):
        release = fetch_release(fleet, states, release)
    state_format = _check_format(states, release)
    check_members(fleet, states)
    if not dry_run:
        states = resume_interrupted(fleet, states, options)
    change = plan_upgrade(release)
    pending = [host for host in fleet.usable(states) if _is_pending(fleet, host, states, release)]
    missing = check_hosts(fleet, dict.fromkeys(pending, release))
    order = order_hosts(states, fleet.usable(pending))
    order.sort(key=lambda host: states[host].rejected != change.id)
    if dry_run:
        for position, host in enumerate(order, start=1):
            fleet.defer([host], f"{change.pending} ({position} of {len(order)})")
        return
    fleet.run_on(missing, partial(install_release, fleet, release=release))
    try:
        _run_self_tests(fleet, fleet.usable(order), states, release, state_format)
    except BadChangeError:
        fleet.defer(order, change.pending)
        raise
    HostRollout(fleet, change, options).run(order)
    if note := describe_hold(fleet.observe()):
        fleet.runtime.log(note)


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


def _check_format(states: Mapping[str, HostState], release: Release) -> int:
    """Return the cluster's state format, which the release must support."""
    active = _find_active_format(states)
    if release.newest_format is not None and release.newest_format < active:
        raise RefusedRequestError(
            f"The cluster uses state format {active}, but {release.build} supports only formats "
            f"up to {release.newest_format}. Choose a newer release, or restore a snapshot from "
            "before the format was finalized"
        )
    return active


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


def _run_self_tests(
    fleet: Fleet,
    order: list[str],
    states: Mapping[str, HostState],
    release: Release,
    state_format: int,
) -> None:
    """Test the release on the canary, then on all other hosts, while the nodes keep running."""

    def test(host: str) -> None:
        fleet.runtime.log(f"{host}: running the self-test")
        fleet.call(host, "self_test", release=release.name, state_format=state_format)

    for hosts in (order[:1], order[1:]):
        fleet.run_on(hosts, test)
        for host in hosts:
            if fleet.reports[host].outcome == "failed" and states[host].status is not None:
                raise BadChangeError(
                    f"Stopped, because {release.name} failed its self-test on {host}. No node was "
                    "switched to it"
                )
