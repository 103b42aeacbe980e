"""Reusable join tokens and the ephemeral members that they admit."""

import pytest
from msgspec.structs import replace

from ringrift.cluster.pipeline.cluster.departures import MemberExpiry
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.results import Done, Refused
from ringrift.node.api.tokens import build_tokens_view
from ringrift.node.net.access import authorize_proposal
from ringrift.wire.actions import CreateToken, RevokeToken
from ringrift.wire.http.requests import RequestError
from tests.support.cluster.state.cluster import Ledger, join_command, sha
from tests.support.node.api.operator_actions import TOKEN, perform


@pytest.fixture
def ledger():
    return Ledger.bootstrap()


WORKER_TOKEN = CreateToken(role="node", lifetime_s=60, reusable=True, ephemeral=True)


def admit(ledger, number):
    return ledger.do(
        c.AdmitMember(token=TOKEN, member=f"w{number}", name="w", key=sha(number), by="n")
    )


def start(ledger, number, boot=1):
    return ledger.do(replace(join_command(f"w{number}", boot), key=sha(number)))


def test_reusable_token_admits_workers_until_it_is_revoked(ledger):
    perform(ledger, WORKER_TOKEN)
    assert all(isinstance(admit(ledger, number), Done) for number in (1, 2, 2))
    (token,) = build_tokens_view(ledger.state, 0).tokens
    assert (token.uses, token.reusable) == (2, True)
    assert not build_tokens_view(ledger.state, 70_000).tokens
    ledger.do(c.RevokeMember(member="w2", by="n"))
    assert isinstance(admit(ledger, 2), Refused)
    perform(ledger, RevokeToken(token.id))
    assert isinstance(admit(ledger, 3), Refused)
    assert isinstance(start(ledger, 1), Done)


@pytest.mark.parametrize("role", ["voter", "operator", "viewer"])
def test_only_worker_tokens_are_reusable(ledger, role):
    with pytest.raises(RequestError):
        perform(ledger, replace(WORKER_TOKEN, role=role))
    assert not ledger.state.tokens.rows


def test_departed_worker_releases_its_work_and_can_return(ledger):
    perform(ledger, WORKER_TOKEN)
    admit(ledger, 1)
    start(ledger, 1)
    item = ledger.add(target="w1")
    ledger.claim(node="w1")
    leave = c.LeaveCluster(node="w1", boot=1, by="w1")
    assert authorize_proposal(ledger.state, "w1", 0, leave) is None
    assert authorize_proposal(ledger.state, "w1", 0, replace(leave, node="n"))
    ledger.do(leave)
    ledger.state.check()
    assert [row.id for row in ledger.state.members.nodes()] == ["n"]
    assert ledger.claim().items == (item,)
    start(ledger, 1, boot=2)
    assert isinstance(ledger.do(leave), Refused)
    assert ledger.state.members.rows["w1"].is_schedulable


def test_only_absent_ephemeral_members_expire(ledger):
    perform(ledger, WORKER_TOKEN)
    for number in (1, 2, 3):
        admit(ledger, number)
    start(ledger, 1)
    start(ledger, 2)
    expiry = MemberExpiry()

    def expired(term, now):
        return [it.node for it in expiry.decide(term, ledger.state, {"n", "w1"}, 100, now)]

    assert expired(1, 0) == expired(1, 99) == []
    assert expired(1, 100) == ["w1", "w3"]
    assert expired(2, 101) == []


def test_departed_members_make_room_for_new_members(ledger, bounds):
    bounds("ringrift.cluster.state.members", MAX_MEMBERS=3)
    perform(ledger, WORKER_TOKEN)
    for number in range(1, 10):
        assert isinstance(admit(ledger, number), Done)
        ledger.do(c.LeaveCluster(node=f"w{number}", boot=0, by="n"))
    assert set(ledger.state.members.rows) == {"n", "w8", "w9"}
