"""A new leader authorizes requests only after applying all earlier committed entries."""

from dataclasses import dataclass, field
from typing import cast

import pytest

from ringrift.cluster.pipeline.cluster.expiry import LeaseTable, LeaseTimeouts
from ringrift.cluster.state.commands import OpenSession
from ringrift.cluster.state.members import Member
from ringrift.cluster.state.state import ClusterState
from ringrift.node.net.leader_api import LeaderApi
from ringrift.node.raft.replica import NotLeaderError, OutcomeUnknownError
from ringrift.node.raft.voter import Voter
from ringrift.node.raft.voter_core import NOOP_COMMAND
from ringrift.wire.raft import NO_SESSION, Entry
from tests.support.node.virtual_clock import VirtualClock

pytestmark = pytest.mark.usefixtures("newest_format")

OPEN = OpenSession(owner="n", boot=1)


@dataclass
class NewLeader:
    """A newly elected leader that is still replaying its log."""

    leader_id: str | None = "v"
    node_id: str = "v"
    term: int = 5
    state: ClusterState = field(default_factory=ClusterState)

    def apply(self, term: int) -> None:
        self.state.members.rows["n"] = Member(id="n", name="n", role="node", key=None)
        self.state.apply(Entry(self.state.index + 1, term, 0, NO_SESSION, 0, NOOP_COMMAND, None))


def authorize(leader: NewLeader, peer: str) -> str | None:
    leases = LeaseTable(LeaseTimeouts(30, 600, 60, 300))
    return LeaderApi(cast(Voter, leader), leases, VirtualClock()).authorize(peer, 0, OPEN)


def test_new_leader_defers_authorization_until_caught_up() -> None:
    leader = NewLeader()
    with pytest.raises(OutcomeUnknownError):
        authorize(leader, "n")
    leader.apply(4)
    with pytest.raises(OutcomeUnknownError):
        authorize(leader, "n")
    leader.apply(5)
    assert authorize(leader, "n") is None
    assert authorize(leader, "m") is not None


def test_follower_redirects_to_leader() -> None:
    with pytest.raises(NotLeaderError) as caught:
        authorize(NewLeader(leader_id="w"), "n")
    assert caught.value.leader_id == "w"
