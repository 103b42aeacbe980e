"""A member leaves in safe steps, and never takes the quorum or the last signer with it."""

import pytest
from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.node.net.leaving import LeaveContext, plan_leave
from ringrift.wire.http.requests import RequestError
from ringrift.wire.views import FilesAtRiskView
from tests.support.node.health.monitor import Monitor


@pytest.fixture
def monitor() -> Monitor:
    """Voters n, a and b, which can all sign, and non-voter x."""
    monitor = Monitor()
    for node in "nabx":
        monitor.describe(node, signs=node != "x")
    rows = monitor.ledger.state.members.rows
    for voter in "ab":
        rows[voter] = replace(rows[voter], role="voter")
    return monitor


def plan(monitor, member, *, me="n", down="", drained="", files=None):
    at_risk = {} if files is None else {member: files}
    context = LeaveContext(me, monitor.ledger.state, set(down), set(drained), at_risk)
    return plan_leave(context, member)[1]


def test_voter_is_drained_then_demoted_then_revoked(monitor):
    ledger = monitor.ledger
    drain = plan(monitor, "a")
    assert isinstance(drain, c.SetNodeMode)
    ledger.do(drain)
    assert plan(monitor, "a") is None
    demotion = plan(monitor, "a", drained="a")
    assert isinstance(demotion, c.ChangeRole)
    ledger.do(demotion)
    assert plan(monitor, "a", drained="a") is None
    ledger.state.voters = ("b", "n")
    assert plan(monitor, "a", drained="a") == c.RevokeMember(member="a", by="n")


def test_stopped_node_is_revoked_only_once_it_is_drained(monitor):
    assert isinstance(plan(monitor, "x", down="x"), c.SetNodeMode)
    assert isinstance(plan(monitor, "x", down="x", drained="x"), c.RevokeMember)


@pytest.mark.parametrize(
    ("down", "obstacle", "advice"), [("x", None, "start its node"), ("", "undrain a", "undrain a")]
)
def test_member_whose_files_cannot_move_is_refused(monitor, down, obstacle, advice):
    assert plan(monitor, "x", files=FilesAtRiskView(1, ("shard 12",), None)) is not None
    with pytest.raises(RequestError, match=f"shard 12.*{advice}") as raised:
        plan(monitor, "x", down=down, files=FilesAtRiskView(1, ("shard 12",), obstacle))
    assert raised.value.status == 409


def test_drained_member_with_new_files_at_risk_is_not_revoked(monitor):
    with pytest.raises(RequestError):
        plan(monitor, "x", drained="x", files=FilesAtRiskView(1, ("shard 12",), None))


def test_signers_cannot_all_leave_together(monitor):
    for node in "nb":
        monitor.ledger.do(c.SetNodeMode(node=node, mode="draining", by="n"))
    with pytest.raises(RequestError, match="undrain"):
        plan(monitor, "a", drained="a")


def test_voter_that_the_quorum_needs_is_refused(monitor):
    with pytest.raises(RequestError) as raised:
        plan(monitor, "a", down="b")
    assert raised.value.code == "quorum_needed"
    assert plan(monitor, "x", down="b") is not None


def test_only_signer_is_refused(monitor):
    for node in "nb":
        monitor.describe(node, signs=False)
    with pytest.raises(RequestError) as raised:
        plan(monitor, "a")
    assert raised.value.code == "last_signer"


@pytest.mark.parametrize("me", ["a", "x"])
def test_only_another_voter_removes_a_member(monitor, me):
    with pytest.raises(RequestError) as raised:
        plan(monitor, "a", me=me)
    assert raised.value.status == 503
