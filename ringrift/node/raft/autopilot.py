"""Plan voter changes, leadership transfers and upgrades of the replicated state format.

A node with the voter role is added once it is connected, and a voter that loses the role is
removed. Raft enforces one change at a time. An even number of voters adds no fault tolerance, but
nodes are never held back to keep the count odd: a node running as a voter receives no entries until
it is in the configuration.

The state format is upgraded once every replica supports the next version. A dead non-voter does not
block the upgrade; if it returns with outdated software, it reports that it must be upgraded.
"""

from collections import Counter
from collections.abc import Set as AbstractSet
from dataclasses import dataclass

from msgspec import UNSET

from ringrift.base.quorum import count_quorum
from ringrift.cluster.state import formats
from ringrift.cluster.state.commands import RaiseFormat
from ringrift.cluster.state.sessions import MAX_SESSIONS, MAX_SESSIONS_PER_OWNER, Session
from ringrift.cluster.state.state import ClusterState
from ringrift.wire.raft import MAX_VOTERS, Voters


@dataclass(frozen=True, slots=True)
class VoterChange:
    """A plan to switch to `voters`, which adds or removes one voter."""

    voters: Voters


@dataclass(frozen=True, slots=True)
class LeadershipTransfer:
    """A plan to transfer leadership to another voter."""

    to: str


def plan_voter_change(
    state: ClusterState,
    me: str,
    term: int,
    linked: AbstractSet[str],
    low_memory: AbstractSet[str] = frozenset(),
) -> VoterChange | LeadershipTransfer | None:
    """Return the next change that the leader should make, or None if none is needed.

    A transfer requested by an operator takes priority. A voter change is planned only if a majority
    of the new configuration is connected.

    Args:
        me: The leader's node ID.
        term: The leader's term.
        linked: Nodes connected to the leader.
        low_memory: Nodes at risk of an out-of-memory kill. Leadership is moved away from them.
    """
    voters = state.voters
    transfer = state.parameters.current.transfer
    if transfer is not None and transfer.term == term:
        targets = [v for v in voters if v != me and v in linked and transfer.to in (None, v)]
        if targets:
            return LeadershipTransfer(targets[0])
    healthy = [v for v in voters if v in linked and v not in low_memory]
    if me in low_memory and healthy:
        return LeadershipTransfer(healthy[0])
    eligible = {row.id for row in state.members.nodes() if row.role == "voter"}
    reachable = linked | {me}
    for voter in voters:
        if voter not in eligible:
            remaining = tuple(other for other in voters if other != voter)
            if not remaining or not _is_majority(remaining, reachable):
                continue
            if voter != me:
                return VoterChange(remaining)
            successors = [other for other in remaining if other in linked and other in eligible]
            return LeadershipTransfer(successors[0]) if successors else None
    waiting = sorted((eligible & reachable) - set(voters))
    if (
        not waiting
        or len(voters) == MAX_VOTERS
        or not _is_majority((*voters, waiting[0]), reachable)
    ):
        return None
    return VoterChange(tuple(sorted((*voters, waiting[0]))))


def _is_majority(voters: Voters, reachable: AbstractSet[str]) -> bool:
    return sum(voter in reachable for voter in voters) >= count_quorum(len(voters))


def find_surplus_session(state: ClusterState) -> Session | None:
    """Return a session to close if one node has filled the table, as formats 1 to 14 allow.

    A leader without a session could otherwise neither expire sessions nor upgrade the format.
    """
    sessions = state.sessions.rows.values()
    if len(sessions) < MAX_SESSIONS:
        return None
    ((owner, count),) = Counter(session.owner for session in sessions).most_common(1)
    if count <= MAX_SESSIONS_PER_OWNER:
        return None
    return min((it for it in sessions if it.owner == owner), key=lambda it: it.last_index)


NAME = "format"


def plan_format_upgrade(state: ClusterState, dead: AbstractSet[str]) -> list[RaiseFormat]:
    """Plan the upgrade to the newest state format that all voters and live nodes support.

    It skips the formats in between, so no work is scheduled under them. Every release applies
    their migrations when it skips them.
    """
    for target in range(formats.NEWEST, state.parameters.current.format, -1):
        behind = state.members.find_outdated_nodes(target, state.voters)
        if all(node in dead and node not in state.voters for node in behind):
            return [RaiseFormat(format=target, without=tuple(behind) or UNSET, by=NAME)]
    return []
