"""Decides who should vote, and when the format of the replicated state is raised.

A node that an operator made voter-eligible becomes a voter once it is linked; a voter that lost its
role leaves. One change at a time; Raft itself sees to that. An even number of voters bears no more
failures than the odd one below it, but a node that runs as a voter and is not named is sent
nothing, so none is kept waiting for another.

The format is raised once all who hold the state understand the next one. A dead node that has no
vote does not hold it up; when it returns, it says that it must be upgraded.
"""

from collections.abc import Set as AbstractSet
from dataclasses import dataclass

from msgspec import UNSET

from ringrift.node.state import formats
from ringrift.node.state.commands import RaiseFormat
from ringrift.node.state.state import ClusterState
from ringrift.wire.raft import MAX_VOTERS, Voters


@dataclass(frozen=True, slots=True)
class VoterChange:
    """Let these decide from now on: one more, or one less."""

    voters: Voters


@dataclass(frozen=True, slots=True)
class LeadershipTransfer:
    """Let another voter lead: this one is to leave."""

    to: str


def plan_voter_change(
    state: ClusterState,
    me: str,
    term: int,
    linked: AbstractSet[str],
    low_memory: AbstractSet[str] = frozenset(),
) -> VoterChange | LeadershipTransfer | None:
    """What `me`, who leads in `term` and has streams to `linked`, should change; None when all is
    well.

    Nothing that a majority of the next voters could not decide now. An operator's wish for another
    leader comes first. A leader among the `strained`, which may be killed for want of memory at any
    moment, hands over before that.
    """
    voters = state.voters
    transfer = state.charter.current.transfer
    if transfer is not None and transfer.term == term:
        heirs = [v for v in voters if v != me and v in linked and transfer.to in (None, v)]
        if heirs:
            return LeadershipTransfer(heirs[0])
    spared = [v for v in voters if v in linked and v not in low_memory]
    if me in low_memory and spared:
        return LeadershipTransfer(spared[0])
    eligible = {row.id for row in state.members.nodes() if row.role == "voter"}
    here = linked | {me}
    for voter in voters:
        if voter not in eligible:
            kept = tuple(other for other in voters if other != voter)
            if not kept or not _is_majority(kept, here):
                continue
            if voter != me:
                return VoterChange(kept)
            successors = [other for other in kept if other in linked and other in eligible]
            return LeadershipTransfer(successors[0]) if successors else None
    waiting = sorted((eligible & here) - set(voters))
    if not waiting or len(voters) == MAX_VOTERS or not _is_majority((*voters, waiting[0]), here):
        return None
    return VoterChange(tuple(sorted((*voters, waiting[0]))))


def _is_majority(voters: Voters, here: AbstractSet[str]) -> bool:
    return 2 * sum(voter in here for voter in voters) > len(voters)


NAME = "format"


def plan_format_upgrade(state: ClusterState, dead: AbstractSet[str]) -> list[RaiseFormat]:
    """The command that raises the format by one, unless a voter or a live node is not ready."""
    wanted = state.charter.current.format + 1
    if wanted > formats.NEWEST:
        return []
    behind = state.members.outdated_nodes(wanted, state.voters)
    if any(node in state.voters or node not in dead for node in behind):
        return []
    return [RaiseFormat(format=wanted, without=tuple(behind) or UNSET, by=NAME)]
