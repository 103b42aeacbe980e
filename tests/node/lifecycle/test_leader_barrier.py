"""What a leader judges by its state, it judges only once that holds all that was decided before."""

from dataclasses import dataclass, field
from typing import cast

import pytest

from ringrift.node.net.leader_api import LeaderApi
from ringrift.node.pipeline.expiry import LeaseTable, LeaseTimeouts
from ringrift.node.raft.replica import NotLeaderError, OutcomeUnknownError
from ringrift.node.raft.voter import Voter
from ringrift.node.raft.voter_core import NOOP_COMMAND
from ringrift.node.state.commands import OpenSession
from ringrift.node.state.members import Member
from ringrift.node.state.state import ClusterState
from ringrift.wire.raft import NO_SESSION, Entry
from tests.node.virtual_clock import VirtualClock

OPEN = OpenSession(owner="n", boot=1)


@dataclass
class Fresh:
    """A voter "v" that leads in `term` since a moment ago, and recovers its state from its log."""

    leader_id: str | None = "v"
    node_id: str = "v"
    term: int = 5
    state: ClusterState = field(default_factory=ClusterState)

    def apply(self, term: int) -> None:
        self.state.members.rows["n"] = Member(id="n", name="n", role="node", key=None)
        self.state.apply(Entry(self.state.index + 1, term, 0, NO_SESSION, 0, NOOP_COMMAND, None))


def refusal(fresh: Fresh, peer: str) -> str | None:
    leases = LeaseTable(LeaseTimeouts(30, 600, 60, 300))
    return LeaderApi(cast(Voter, fresh), leases, VirtualClock()).authorize(peer, 0, OPEN)


def test_a_new_leader_turns_nobody_away_before_it_knows_who_belongs_here() -> None:
    fresh = Fresh()
    with pytest.raises(OutcomeUnknownError):
        refusal(fresh, "n")
    fresh.apply(4)
    with pytest.raises(OutcomeUnknownError):
        refusal(fresh, "n")
    fresh.apply(5)
    assert refusal(fresh, "n") is None
    assert refusal(fresh, "m") == "m is no node of this cluster."


def test_who_does_not_lead_names_the_leader_and_judges_nothing() -> None:
    with pytest.raises(NotLeaderError) as told:
        refusal(Fresh(leader_id="w"), "n")
    assert told.value.leader_id == "w"
