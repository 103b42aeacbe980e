"""The autopilot moves the voter set toward the assigned roles without losing quorum."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.cluster.state import commands as c
from ringrift.node.raft.autopilot import LeadershipTransfer, VoterChange, plan_voter_change
from ringrift.wire.raft import MAX_VOTERS, Entry
from tests.support.cluster.state.cluster import Ledger, join_command

NAMES = tuple(f"v{number}" for number in range(9))


def make_cluster(voters: tuple[str, ...], eligible: tuple[str, ...]) -> Ledger:
    """Create a cluster with the given current voters and voter-eligible nodes."""
    ledger = Ledger.bootstrap()
    for name in NAMES:
        ledger.do(join_command(name))
        if name in eligible:
            ledger.do(c.ChangeRole(member=name, role="voter", by="n"))
    ledger.do(c.ChangeRole(member="n", role="voter" if "n" in eligible else "node", by="n"))
    command = c.encode_command(c.ChangeVoters())
    ledger.state.apply(Entry(ledger.state.index + 1, 1, 0, 0, 0, command, voters))
    return ledger


def test_eligible_node_becomes_a_voter_once_connected() -> None:
    state = make_cluster(("n",), ("n", "v1", "v2")).state
    assert plan_voter_change(state, "n", 1, frozenset()) is None
    assert plan_voter_change(state, "n", 1, frozenset({"v2"})) == VoterChange(("n", "v2"))


def test_voters_do_not_change_if_the_new_set_would_lack_quorum() -> None:
    state = make_cluster(("n", "v1", "v2"), ("n", "v1", "v2", "v3")).state
    assert plan_voter_change(state, "n", 1, frozenset({"v3"})) is None
    assert plan_voter_change(state, "n", 1, frozenset({"v1", "v3"})) == VoterChange(
        ("n", "v1", "v2", "v3")
    )
    state = make_cluster(("n", "v1", "v2"), ("n", "v1")).state
    assert plan_voter_change(state, "n", 1, frozenset()) is None
    assert plan_voter_change(state, "n", 1, frozenset({"v1"})) == VoterChange(("n", "v1"))


def test_demoted_leader_transfers_leadership_first() -> None:
    state = make_cluster(("n", "v1", "v2"), ("v1", "v2")).state
    assert plan_voter_change(state, "n", 1, frozenset({"v2"})) is None
    assert plan_voter_change(state, "n", 1, frozenset({"v1", "v2"})) == LeadershipTransfer("v1")
    assert plan_voter_change(state, "v2", 1, frozenset({"v1"})) == VoterChange(("v1", "v2"))


def test_leader_under_memory_pressure_transfers_to_a_healthy_voter() -> None:
    state, connected = (
        make_cluster(("n", "v1", "v2"), ("n", "v1", "v2")).state,
        frozenset({"v1", "v2"}),
    )
    assert plan_voter_change(state, "n", 1, connected, frozenset({"n"})) == LeadershipTransfer("v1")
    assert plan_voter_change(
        state, "n", 1, connected, frozenset({"n", "v1"})
    ) == LeadershipTransfer("v2")
    assert plan_voter_change(state, "n", 1, connected, frozenset({"n", "v1", "v2"})) is None
    assert plan_voter_change(state, "n", 1, connected, frozenset({"v1"})) is None


def test_transfer_request_applies_only_in_its_term() -> None:
    ledger = make_cluster(("n", "v1", "v2"), ("n", "v1", "v2"))
    ledger.do(c.TransferLeadership(term=4, to="v2", by="n"))
    connected = frozenset({"v1", "v2"})
    assert plan_voter_change(ledger.state, "n", 4, connected) == LeadershipTransfer("v2")
    assert plan_voter_change(ledger.state, "n", 5, connected) is None
    assert plan_voter_change(ledger.state, "n", 4, frozenset({"v1"})) is None
    ledger.do(c.TransferLeadership(term=6, by="n"))
    assert plan_voter_change(ledger.state, "n", 6, connected) == LeadershipTransfer("v1")


@pytest.mark.extended
@given(
    eligible=st.sets(st.sampled_from((*NAMES, "n")), min_size=1),
    linked=st.sets(st.sampled_from(NAMES)),
)
def test_voters_converge_to_the_reachable_eligible_nodes(
    eligible: set[str], linked: set[str]
) -> None:
    ledger = make_cluster(("n",), tuple(sorted(eligible)))
    leader = "n"
    for _ in range(30):
        connected = frozenset((linked | {"n"}) - {leader})
        match plan_voter_change(ledger.state, leader, 1, connected):
            case LeadershipTransfer(to):
                assert to in ledger.state.voters and to in connected
                leader = to
            case VoterChange(voters):
                assert len(set(voters) ^ set(ledger.state.voters)) == 1
                assert 1 <= len(voters) <= MAX_VOTERS
                assert 2 * len(set(voters) & (connected | {leader})) > len(voters)
                command = c.encode_command(c.ChangeVoters())
                ledger.state.apply(Entry(ledger.state.index + 1, 1, 0, 0, 0, command, voters))
            case None:
                break
    else:
        raise AssertionError("the voter set did not converge")
    reachable = eligible & (linked | {"n"})
    if reachable:
        assert set(ledger.state.voters) <= reachable
        assert len(ledger.state.voters) == min(len(reachable), MAX_VOTERS)
