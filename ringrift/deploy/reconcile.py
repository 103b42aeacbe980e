"""Bring the cluster's members in line with the inventory."""

from collections.abc import Mapping
from typing import Final

from ringrift.base.format import join_names
from ringrift.deploy.fleet import Fleet
from ringrift.deploy.host import HostError, HostState, find_cluster_status
from ringrift.deploy.membership import compare_members
from ringrift.wire.actions import ActionRequest, ChangeRole, RevokeMember
from ringrift.wire.views import MemberView, StatusView

REVOKED: Final = "its identity was revoked; run `ringrift fleet remove {host}`, then deploy again"
NO_LEADER: Final = "the cluster has no leader"


def check_members(fleet: Fleet, states: Mapping[str, HostState]) -> None:
    """Fail the hosts with a revoked identity, and warn about the nodes that the command skips."""
    membership = compare_members(fleet.reports, states)
    if membership is None:
        return
    for host in membership.revoked_hosts:
        fleet.fail(host, HostError(REVOKED.format(host=host)))
    if names := [member.name for member in membership.unlisted if not member.ephemeral]:
        fleet.runtime.log(f"Warning: not in the inventory, and left unchanged: {join_names(names)}")


def list_replaced(fleet: Fleet, states: Mapping[str, HostState]) -> tuple[MemberView, ...]:
    """Return the former identities of hosts that lost their data directory."""
    membership = compare_members(fleet.reports, states)
    return () if membership is None else membership.replaced


def retire_replaced(fleet: Fleet, states: Mapping[str, HostState], timeout_s: float) -> None:
    """Retire the former identities of hosts. A host fails if its former identity is still alive."""

    def retire(member: MemberView) -> None:
        # Gossip takes a while to notice that the former node is gone.
        for _ in fleet.poll(timeout_s):
            view = find_cluster_status(fleet.observe())
            if view and any(m.id == member.id and m.alive is False for m in view[1].members):
                retire_member(fleet, member.id, timeout_s)
                fleet.record(member.name, f"retired its former identity {member.id}")
                return
        raise HostError(
            f"the running member {member.id} has the same name; rename the host, or stop that node"
        )

    for member in list_replaced(fleet, states):  # Raft changes one voter at a time.
        fleet.run_on([member.name], lambda _, member=member: retire(member))


def retire_member(fleet: Fleet, node_id: str, timeout_s: float) -> None:
    """Remove a node from the Raft voters, if it is one, and revoke it. Raises `HostError`."""
    problem = NO_LEADER
    for _ in fleet.poll(timeout_s):
        states = fleet.observe()
        view = find_cluster_status({h: s for h, s in states.items() if s.node_id != node_id})
        if view is None:
            continue
        member = next((each for each in view[1].members if each.id == node_id), None)
        if member is None or member.revoked:
            return
        problem = "it is still a Raft voter"
        if (action := _plan_retirement(view[1], member)) is not None:
            try:
                fleet.act(view[0], action)
            except HostError as error:  # Leadership may be moving away from this node.
                problem = str(error)
    raise HostError(f"cannot retire {node_id}: {problem}")


def _plan_retirement(status: StatusView, member: MemberView) -> ActionRequest | None:
    """Return the next action, or None while the leader is removing the member from the voters."""
    if member.role == "voter":
        return ChangeRole(member=member.id, role="node")
    return None if member.id in status.voters else RevokeMember(member=member.id)
