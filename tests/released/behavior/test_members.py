"""Upgrades of clusters in older state formats."""

import pytest

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.results import Done
from ringrift.wire.raft import Entry
from tests.cluster.state.test_members import refusal
from tests.support.cluster.state.admission import admit, create_token, make_closed_cluster
from tests.support.cluster.state.cluster import make_boot, sha
from tests.support.replacing import ConstantPatcher


def test_format_upgrade_requires_support_from_every_node(
    bounds: ConstantPatcher,
) -> None:
    bounds("ringrift.cluster.state.formats", NEWEST=1)
    ledger = make_closed_cluster(1)
    admit(ledger, create_token(ledger, 2, "node"), "m", 502)
    ledger.do(c.JoinMember(node="m", name="m", boot_record=make_boot(supports=1), key=sha(502)))
    raised = c.RaiseFormat(format=2, by="alice")
    assert refusal(ledger.do(raised)) == "m, n must be updated or revoked first."
    ledger.do(c.JoinMember(node="n", name="n", boot_record=make_boot(2, supports=2), key=sha(500)))
    assert "m must be" in refusal(ledger.do(raised))
    ledger.do(c.RevokeMember(member="m", by="alice"))
    before = ledger.state.digest()
    with pytest.raises(c.CommandError, match="supports up to 1"):
        ledger.do(raised)
    assert ledger.state.digest() == before
    bounds("ringrift.cluster.state.formats", NEWEST=2)
    assert isinstance(ledger.do(raised), Done)
    assert ledger.state.parameters.current.format == 2
    assert "has format 2 already" in refusal(ledger.do(raised))
    admit(ledger, create_token(ledger, 3, "node"), "old", 503)
    late = c.JoinMember(node="old", name="old", boot_record=make_boot(supports=1), key=sha(503))
    assert "must be updated first" in refusal(ledger.do(late))


def test_voter_that_never_started_blocks_the_format_upgrade() -> None:
    ledger = make_closed_cluster(1)
    voters = c.encode_command(c.ChangeVoters())
    ledger.state.apply(Entry(ledger.state.index + 1, 1, 0, 0, 0, voters, ("n", "z")))
    ledger.do(c.JoinMember(node="n", name="n", boot_record=make_boot(2, supports=9), key=sha(500)))
    assert "z must be" in refusal(ledger.do(c.RaiseFormat(format=2, by="alice")))
