"""Compare the inventory with the cluster's members. Performs no I/O."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from ringrift.base.quorum import count_quorum
from ringrift.deploy.host import HostState
from ringrift.deploy.host_observation import build_observation
from ringrift.wire.rolling import is_available
from ringrift.wire.views import MemberView


@dataclass(frozen=True, slots=True)
class Membership:
    """The differences between the inventory and the cluster.

    Attributes:
        replaced: The former identities of hosts that now have another identity, or none.
        unlisted: The other nodes that no host accounts for.
        revoked: The revoked nodes.
        revoked_hosts: The hosts that still have a revoked identity.
        fault_tolerance: The number of additional voters that can fail without losing the quorum.
    """

    replaced: tuple[MemberView, ...]
    unlisted: tuple[MemberView, ...]
    revoked: tuple[MemberView, ...]
    revoked_hosts: tuple[str, ...]
    fault_tolerance: int


def compare_members(hosts: Collection[str], states: Mapping[str, HostState]) -> Membership | None:
    """Compare the inventory's `hosts` with the members, or return None without a leader.

    A host that is missing from `states` accounts for the members with its name.
    """
    status = build_observation(states, ()).status
    if status is None:
        return None
    identities = {state.node_id for state in states.values()}
    machines = [member for member in status.members if member.machine]
    revoked = tuple(member for member in machines if member.revoked)
    unclaimed = [
        member
        for member in machines
        if not (member.revoked or member.left or member.id in identities)
    ]
    ready = sum(node.id in status.voters and is_available(node) for node in status.nodes)
    return Membership(
        replaced=tuple(member for member in unclaimed if member.name in states),
        unlisted=tuple(member for member in unclaimed if member.name not in hosts),
        revoked=revoked,
        revoked_hosts=tuple(
            host
            for host, state in states.items()
            if any(member.id == state.node_id for member in revoked)
        ),
        fault_tolerance=max(0, ready - count_quorum(len(status.voters))),
    )


def count_tolerated_failures(voters: int) -> int:
    """Return the number of voters that a healthy cluster of this size can lose."""
    return voters - count_quorum(voters)
