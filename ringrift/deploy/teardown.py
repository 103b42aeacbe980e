"""Stop hosts, remove a host from its cluster, or delete the whole cluster."""

from collections.abc import Callable, Collection, Mapping
from contextlib import nullcontext
from dataclasses import dataclass
from pathlib import Path

from ringrift.base.format import join_names, plural
from ringrift.deploy.drain import drain_hosts
from ringrift.deploy.fleet import Fleet, FleetError
from ringrift.deploy.host import HostError, HostState, find_cluster_status
from ringrift.deploy.host_observation import build_observation
from ringrift.deploy.membership import compare_members
from ringrift.deploy.reconcile import check_members, retire_member
from ringrift.deploy.root_key import matches_root
from ringrift.deploy.teardown_plan import check_removal, check_stop
from ringrift.wire.text import printable
from ringrift.wire.views import StatusView

MAX_LISTED_PATHS = 50

Confirm = Callable[[str], None]
"""Receives what would be deleted, and raises `UserError` unless the operator agrees."""


@dataclass(frozen=True, slots=True)
class TeardownOptions:
    """How hosts are taken out of service.

    Attributes:
        timeout_s: The time allowed for a drain, and for a change of the voters.
        force: Whether to skip the drain, and to accept unreachable hosts and lost files.
        keep_data: Whether games, models and snapshots stay on the hosts.
    """

    timeout_s: float = 300.0
    force: bool = False
    keep_data: bool = False


def stop_hosts(fleet: Fleet, hosts: Collection[str], options: TeardownOptions) -> None:
    """Drain and stop some hosts, or all hosts if none is named. Raises `FleetError`."""
    fleet.require_known(hosts)
    states = fleet.begin(lock=True)
    selected = fleet.usable(hosts or states)
    for host in selected:
        if states[host].service == "manual":
            fleet.fail(host, HostError("the node does not run as a service; use `ringrift stop`"))
    selected = [h for h in fleet.usable(selected) if states[h].service in ("running", "failed")]
    if not hosts:
        check_members(fleet, states)
    _stop(fleet, states, selected, options, keeps_quorum=bool(hosts))


def remove_host(fleet: Fleet, host: str, options: TeardownOptions, confirm: Confirm) -> None:
    """Drain and revoke a host's node, and erase the host. Raises `FleetError`."""
    fleet.require_known([host])
    states = fleet.begin(lock=True)
    state = states[host] if fleet.usable([host]) else None
    if state is None and not options.force:
        raise FleetError(
            f"Cannot manage {host}. If it is gone permanently, pass --force to revoke it anyway; "
            "files that only it holds are lost"
        )
    status = _require_status(states)
    node_ids = _find_identities(status, host, states.get(host))
    for node_id in node_ids:
        _require_dispensable(status, host, node_id)
    confirm(_describe_deletion({} if state is None else {host: state}, options, f"revoke {host}"))
    is_drained = state is not None and state.node_id in node_ids and not options.force
    with drain_hosts(fleet, states, [host], options.timeout_s) if is_drained else nullcontext():
        try:
            for node_id in node_ids:
                _require_dispensable(_require_status(fleet.observe()), host, node_id)
                retire_member(fleet, node_id, options.timeout_s)
                fleet.record(host, f"revoked {node_id}")
        except HostError as error:
            raise FleetError(f"Cannot remove {host}: {error}") from None
    fleet.run_on([host], lambda _: _erase(fleet, host, options))
    fleet.runtime.log(f"Delete [hosts.{host}] from the inventory, or it will be deployed again.")


def destroy_cluster(
    fleet: Fleet, root_key: Path, options: TeardownOptions, confirm: Confirm
) -> None:
    """Erase all hosts and, once none is left, the root key. Raises `FleetError`."""
    states = fleet.begin(lock=True)
    hosts = fleet.usable(states)
    if (missing := [host for host in fleet.reports if host not in hosts]) and not options.force:
        raise FleetError(
            f"Cannot manage {join_names(missing)}. Nothing was changed. To destroy the other hosts "
            "anyway, pass --force"
        )
    if not (options.keep_data or options.force):
        _require_backup([states[host] for host in hosts])
    roots = [root for host in hosts if (root := states[host].root_certificate)]
    owns_key = matches_root(root_key, roots)
    deletes_key = owns_key and not options.keep_data
    summary = _describe_deletion({h: states[h] for h in hosts}, options, "destroy the cluster")
    if deletes_key:
        summary += f"\nIt also deletes the root key {root_key}. Backups can be restored without it."
    elif root_key.exists() and not owns_key:
        summary += f"\nIt keeps {root_key}, which does not match any host's root certificate."
    membership = compare_members(fleet.reports, states)
    if membership and (unlisted := [member.name for member in membership.unlisted]):
        summary += f"\nNot in the inventory, and left running: {join_names(unlisted)}."
    confirm(summary)
    if options.keep_data:  # The data that remains should include the running jobs' results.
        running = [host for host in hosts if states[host].service == "running"]
        _stop(fleet, states, running, options, keeps_quorum=False)
    for votes in (False, True):  # A worker stops faster while it can still reach a leader.
        batch = [host for host in hosts if states[host].votes == votes]
        fleet.run_on(batch, lambda host: _erase(fleet, host, options))
    if deletes_key and len(fleet.usable(hosts)) == len(fleet.reports):
        try:
            root_key.unlink()
        except OSError as error:
            raise FleetError(f"Cannot delete the root key {root_key}: {error.strerror}") from None
        fleet.runtime.log(f"Deleted the root key {root_key}.")


def _stop(
    fleet: Fleet,
    states: Mapping[str, HostState],
    hosts: list[str],
    options: TeardownOptions,
    *,
    keeps_quorum: bool,
) -> None:
    def stop(host: str) -> None:
        fleet.call(host, "stop")
        fleet.record(host, "stopped")

    def require_quorum(states: Mapping[str, HostState]) -> None:
        node_ids = [states[host].node_id for host in voters if host in states]
        if not keeps_quorum or options.force or not node_ids:
            return
        if problem := check_stop(_require_status(states), node_ids):
            raise FleetError(f"Stopping would lose the quorum: {problem}. Pass --force")

    voters = [host for host in hosts if states[host].votes and states[host].has_process]
    responding = [host for host in hosts if states[host].status is not None]
    require_quorum(states)
    # Without a leader no result can be submitted, and stopping everything cannot make that worse.
    can_drain = keeps_quorum or find_cluster_status(states) is not None
    drains = responding and can_drain and not options.force
    drain = drain_hosts(fleet, states, responding, options.timeout_s, moves_files=keeps_quorum)
    with drain if drains else nullcontext():
        fleet.run_on([host for host in hosts if host not in voters], stop)
        if keeps_quorum:
            require_quorum(fleet.observe())
            fleet.run_on(voters, stop)
    if not keeps_quorum:  # Ending the drain needed the voters.
        fleet.run_on(voters, stop)


def _require_status(states: Mapping[str, HostState]) -> StatusView:
    observation = build_observation(states, ())
    if observation.status is None:
        raise FleetError(f"{observation.problem} Run `ringrift fleet status`")
    return observation.status


def _find_identities(status: StatusView, host: str, state: HostState | None) -> list[str]:
    """Return the host's node or, if its ID is unknown, the unreachable nodes with its name."""
    members = [member for member in status.members if member.machine and not member.revoked]
    if state is not None and state.node_id is not None:
        return [member.id for member in members if member.id == state.node_id]
    named = [member for member in members if member.name == host and not member.left]
    if running := [member.id for member in named if member.alive is not False]:
        raise FleetError(
            f"{running[0]} is still running, but not under this command's control. Stop it, or "
            f"run `ringrift operator revoke {running[0]}`"
        )
    return [member.id for member in named]


def _require_dispensable(status: StatusView, host: str, node_id: str) -> None:
    if problem := check_removal(status, node_id):
        raise FleetError(f"Cannot remove {host}. {problem}")


def _require_backup(states: Collection[HostState]) -> None:
    """Raise `FleetError` unless a backup has every needed file, because no node is staying."""
    if not any(state.node_id for state in states):
        return
    views = [state.status.replicas for state in states if state.status is not None]
    # Only the node that writes a backup knows what it holds.
    counts = [it.not_backed_up for it in views if it is not None and it.not_backed_up is not None]
    if counts and not min(counts):
        return
    finding = f"{plural(min(counts), 'file')} would be lost" if counts else "Files may be lost"
    raise FleetError(
        f"{finding}: no running node has backed up all games and models to S3 or a network file "
        "system. Nothing was changed. Run `ringrift pause` and `ringrift backup now`, or pass "
        "--keep-data. To delete them anyway, pass --force"
    )


def _describe_deletion(states: Mapping[str, HostState], options: TeardownOptions, goal: str) -> str:
    lines = [f"This will permanently {goal}."]
    for host, state in states.items():
        data = (
            f"the credentials in {state.data}"
            if options.keep_data
            else f"the node's files in {state.data}"
        )
        lines.append(f"  {host}: delete the service, its variables, its releases and {data}")
    return "\n".join(lines)


def _erase(fleet: Fleet, host: str, options: TeardownOptions) -> None:
    remaining: list[str] = fleet.call(host, "erase", keep_data=options.keep_data)
    data = "credentials" if options.keep_data else "credentials and data"
    fleet.record(host, f"deleted the service, releases, {data}")
    if remaining:
        fleet.record(host, f"left {join_names(map(printable, remaining), MAX_LISTED_PATHS)}")
