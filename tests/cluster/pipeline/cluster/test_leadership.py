"""A new leader grants every claim and session a full lease."""

from ringrift.cluster.pipeline.cluster.expiry import LeaseTable, LeaseTimeouts
from ringrift.cluster.state.commands import ExpireClaim, ExpireSession
from tests.support.cluster.state.cluster import Ledger


def test_lease_timers_reset_in_a_new_term() -> None:
    ledger = Ledger.bootstrap()
    item = ledger.add()
    claim = ledger.claim().claim
    leases = LeaseTable(
        LeaseTimeouts(claim_s=10.0, session_s=10.0, overrun_s=10.0, unclaimed_s=10.0)
    )
    assert leases.expire_claims(1, ledger.state, 0.0) == []
    assert leases.expire_sessions(1, ledger.state, 0.0) == []
    # Another node led term 2, so this node has not seen that term's renewals.
    assert leases.expire_claims(3, ledger.state, 50.0) == []
    assert leases.expire_sessions(3, ledger.state, 50.0) == []
    assert leases.expire_claims(3, ledger.state, 59.9) == []
    assert leases.renew(3, ledger.state, "n", [(item, claim), (99, 1)], 59.9) == ((99, 1),)
    assert leases.expire_claims(3, ledger.state, 69.8) == []
    assert leases.expire_claims(3, ledger.state, 69.9) == [ExpireClaim(item=item, claim=claim)]
    (ended,) = leases.expire_sessions(3, ledger.state, 60.0)
    assert isinstance(ended, ExpireSession)
