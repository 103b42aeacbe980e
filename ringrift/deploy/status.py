"""Inspect each host over SSH, and compare the inventory with the cluster."""

from collections.abc import Iterable
from typing import Literal

import msgspec

from ringrift.deploy.fleet import Fleet, HostReport
from ringrift.deploy.fleet_release import find_fleet_release, list_stragglers
from ringrift.deploy.host import HostError, HostState, find_cluster_status
from ringrift.deploy.inventory import Inventory
from ringrift.deploy.membership import compare_members, count_tolerated_failures
from ringrift.deploy.reconcile import REVOKED
from ringrift.wire.views import MemberView


class HostSummary(msgspec.Struct, kw_only=True):
    """One host. Fields are None if they are unknown; see `HostState`."""

    host: str
    reachable: bool
    error: str | None
    service: str | None = None
    supervisor: str | None = None
    readiness: str | None = None
    role: Literal["leader", "voter", "node"] | None = None
    signer: bool | None = None
    revoked: bool | None = None
    node_id: str | None = None
    cluster: str | None = None
    build: str | None = None
    release: str | None = None
    previous_release: str | None = None
    unconfirmed_release: str | None = None
    format_held: bool | None = None
    restart_needed: bool | None = None
    data: str | None = None
    lock_holder: str | None = None


class MemberSummary(msgspec.Struct, kw_only=True):
    """A node that no host runs. See `MemberView`."""

    id: str
    name: str
    votes: bool
    alive: bool | None
    ephemeral: bool | None
    build: str | None


class FleetStatus(msgspec.Struct, kw_only=True):
    """The hosts and their cluster. Without a leader, the cluster's fields are None or empty.

    Attributes:
        ok: Whether every node is ready on one release, and the voters are those that the inventory
            implies.
        release: The release of most voters.
        other_releases: The hosts that have each other release.
        stragglers: Those of them that missed the rollout of `release`. The rest got their release
            later, in a rollout that did not finish.
        expected_fault_tolerance: The voter failures that the inventory's voters would tolerate.

    See `Membership` for the other fields.
    """

    ok: bool
    leader: str | None
    format: int | None
    hosts: list[HostSummary]
    expected_fault_tolerance: int
    fault_tolerance: int | None = None
    replaced: list[MemberSummary] = msgspec.field(default_factory=list[MemberSummary])
    unlisted: list[MemberSummary] = msgspec.field(default_factory=list[MemberSummary])
    revoked: list[MemberSummary] = msgspec.field(default_factory=list[MemberSummary])
    release: str | None = None
    other_releases: dict[str, list[str]] = msgspec.field(default_factory=dict[str, list[str]])
    stragglers: list[str] = msgspec.field(default_factory=list[str])


def read_fleet_status(fleet: Fleet, inventory: Inventory) -> FleetStatus:
    """Inspect the hosts without changing them."""
    states = fleet.observe_settled()
    membership = compare_members(fleet.reports, states)
    revoked = () if membership is None else membership.revoked_hosts
    fleet.run_on(states, lambda host: _check_host(fleet, host, states[host], host in revoked))
    view = find_cluster_status(states)
    leader = view and view[1].leader_id
    hosts = [_summarize(each, states.get(each.host), leader) for each in fleet.reports.values()]
    voters = sum(host.role == "voter" for host in inventory.hosts)
    status = FleetStatus(
        ok=False,
        leader=leader,
        format=view and view[1].active_format,
        hosts=hosts,
        expected_fault_tolerance=count_tolerated_failures(voters),
        release=find_fleet_release(states),
        stragglers=list_stragglers(states),
    )
    for host, state in states.items():
        if state.release not in (None, status.release):
            status.other_releases.setdefault(str(state.release), []).append(host)
    if membership is None:
        return status
    for host in hosts:
        host.revoked = host.host in revoked if host.node_id else None
    status.fault_tolerance = membership.fault_tolerance
    status.replaced = _summarize_members(membership.replaced)
    status.unlisted = _summarize_members(membership.unlisted)
    status.revoked = _summarize_members(membership.revoked)
    status.ok = (
        all(host.readiness == "ready" and host.error is None for host in hosts)
        and not status.other_releases
        and membership.fault_tolerance >= status.expected_fault_tolerance
        and not any(member.votes for member in (*membership.replaced, *membership.unlisted))
    )
    return status


def _check_host(fleet: Fleet, host: str, state: HostState, is_revoked: bool) -> None:
    if is_revoked:
        raise HostError(REVOKED.format(host=host))
    if state.needs_linger and state.service != "missing":
        raise HostError("the user service stops at logout; `ringrift fleet deploy` shows the fix")
    if state.status is None and state.service in ("running", "failed"):
        problem = "the node does not respond" if state.has_process else "the node has failed"
        raise HostError(fleet.call(host, "explain", problem=problem))


def _summarize_members(members: Iterable[MemberView]) -> list[MemberSummary]:
    return [
        MemberSummary(
            id=member.id,
            name=member.name,
            votes=member.votes,
            alive=member.alive,
            ephemeral=member.ephemeral,
            build=member.version,
        )
        for member in members
    ]


def _summarize(report: HostReport, state: HostState | None, leader: str | None) -> HostSummary:
    if state is None:
        reachable = report.outcome != "unreachable"
        return HostSummary(host=report.host, reachable=reachable, error=report.error)
    role = "leader" if state.node_id == leader else "voter" if state.votes else "node"
    return HostSummary(
        host=report.host,
        reachable=True,
        error=report.error,
        service=state.service,
        supervisor=state.supervisor,
        readiness=state.readiness,
        role=None if state.node_id is None else role,
        signer=state.signs,
        node_id=state.node_id,
        cluster=state.cluster,
        build=None if state.status is None else state.status.build or state.status.version,
        release=state.running or state.release,
        previous_release=state.previous,
        unconfirmed_release=state.trial,
        format_held=state.held,
        restart_needed=state.stale,
        data=state.data,
        lock_holder=state.lock_holder,
    )
