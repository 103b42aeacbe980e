"""Authorization of Raft proposals from voters and non-voters."""

from functools import partial

import pytest

from ringrift.cluster.state import commands as c
from ringrift.node.net.access import authorize_proposal
from tests.support.cluster.state.cluster import SELFPLAY_DONE, Ledger, join_command


def make_cluster() -> tuple[Ledger, int, int]:
    """Create voter n and nodes m and x. Return the ledger, an item and m's claim on it."""
    ledger = Ledger.bootstrap()
    for node in ("m", "x"):
        ledger.do(join_command(node))
    item = ledger.add()
    return ledger, item, ledger.claim(node="m").claim


def voter_only_commands(by: str) -> tuple[c.Command, ...]:
    """Return commands that change membership, leadership, champions or settings."""
    return (
        c.CreateToken(token="ab" * 32, role="node", lifetime_s=60, by=by),
        c.ChangeRole(member="m", role="voter", by=by),
        c.RevokeMember(member="x", by=by),
        c.SetTiming(timing="wan", by=by),
        c.TransferLeadership(term=1, by=by),
        c.SetChampion(config="hex8_2p", model=None, reason="so", by=by),
        c.ShareSettings(values=(("pipeline.batch_size", "32"),), by=by),
    )


@pytest.mark.parametrize("peer", ["n", "m"])
def test_node_commands_must_name_the_sender(peer: str) -> None:
    state = make_cluster()[0].state
    other = "x"
    for node, allowed in ((peer, True), (other, False)):
        for command in (
            c.OpenSession(owner=node, boot=1),
            join_command(node),
            c.ClaimWork(node=node, boot=1, kinds=("selfplay",), slots=1),
            c.ReportFiles(node=node),
        ):
            assert (authorize_proposal(state, peer, 0, command) is None) == allowed


def test_only_claim_holder_can_report_on_a_live_claim() -> None:
    ledger, item, claim = make_cluster()
    reports = (
        c.CompleteWork(item=item, claim=claim, outcome=SELFPLAY_DONE),
        c.ReturnWork(item=item, claim=claim, reason="so"),
        c.FailWork(item=item, claim=claim, reason="so"),
    )
    for command in reports:
        assert authorize_proposal(ledger.state, "m", 0, command) is None
        assert "for another" in str(authorize_proposal(ledger.state, "x", 0, command))
    late = c.ReturnWork(item=item, claim=claim - 1, reason="so")
    assert authorize_proposal(ledger.state, "x", 0, late) is None


def test_non_voter_can_forward_only_routine_actions() -> None:
    state = make_cluster()[0].state
    drain = c.SetNodeMode(node="x", mode="draining", by="m")
    assert authorize_proposal(state, "m", 0, drain) is None
    assert "for another" in str(authorize_proposal(state, "x", 0, drain))
    for command in (*voter_only_commands("m"), c.ExpireClaim(item=1, claim=1)):
        assert "non-voter" in str(authorize_proposal(state, "m", 0, command))
    for command in (
        *voter_only_commands("n"),
        *voter_only_commands("token-expiry"),
        c.ExpireClaim(item=1, claim=1),
    ):
        assert authorize_proposal(state, "n", 0, command) is None
    for command in (c.ChangeVoters(), c.NoOp()):
        assert "Only the leader" in str(authorize_proposal(state, "n", 0, command))


def test_forwarded_action_requires_a_current_operator() -> None:
    ledger, _, _ = make_cluster()
    for number, (person, role) in enumerate({"op": "operator", "viewer": "viewer"}.items()):
        token = f"{number:064x}"
        create_token = c.CreateToken(token=token, role=role, lifetime_s=60, by="n")  # type: ignore[arg-type]
        ledger.do(create_token)
        ledger.do(c.AdmitMember(token=token, member=person, name=person, key=token, by="n"))
    drain = partial(c.SetNodeMode, node="x", mode="draining")
    assert authorize_proposal(ledger.state, "m", 0, drain(by="op")) is None
    assert authorize_proposal(ledger.state, "n", 0, drain(by="op")) is None
    # A compromised non-voter cannot forge privileged operator actions.
    for command in (*voter_only_commands("op"), *voter_only_commands("m")):
        assert "non-voter" in str(authorize_proposal(ledger.state, "m", 0, command))
    for command in voter_only_commands("op"):
        assert authorize_proposal(ledger.state, "n", 0, command) is None
    for by in ("viewer", "m"):
        for command in (drain(by=by), *voter_only_commands(by)):
            assert "for another" in str(authorize_proposal(ledger.state, "n", 0, command))
    for by in ("viewer", "n", "nobody"):
        assert "for another" in str(authorize_proposal(ledger.state, "m", 0, drain(by=by)))
    ledger.do(c.ChangeRole(member="op", role="viewer", by="n"))
    ledger.do(c.CreateToken(token="f" * 64, role="operator", lifetime_s=60, by="n"))
    assert ledger.state.members.rows["op"].role == "operator", "the last operator keeps its role"
    ledger.do(c.AdmitMember(token="f" * 64, member="op2", name="op2", key="f" * 64, by="n"))
    ledger.do(c.RevokeMember(member="op", by="op2"))
    for peer in ("m", "n"):
        assert "for another" in str(authorize_proposal(ledger.state, peer, 0, drain(by="op")))


def test_revoked_or_unknown_peer_cannot_propose() -> None:
    ledger = make_cluster()[0]
    ledger.do(c.RevokeMember(member="x", by="n"))
    for peer in ("x", "stranger"):
        assert "not a node" in str(
            authorize_proposal(ledger.state, peer, 0, c.OpenSession(owner=peer, boot=1))
        )


def test_peer_cannot_use_another_nodes_session() -> None:
    ledger = make_cluster()[0]
    mine = c.SetNodeMode(node="m", mode="draining", by="m")
    assert "not belong to m" in str(authorize_proposal(ledger.state, "m", 1, mine))
    # The state machine rejects unknown sessions.
    assert authorize_proposal(ledger.state, "m", 99, mine) is None
