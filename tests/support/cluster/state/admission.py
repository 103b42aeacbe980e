"""Build clusters whose members are admitted with tokens and keys."""

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.members import Role
from ringrift.cluster.state.results import Done, Result
from tests.support.cluster.state.cluster import CONFIG, Ledger, make_boot, sha


def create_token(ledger: Ledger, number: int, role: Role, member: str | None = None) -> str:
    command = c.CreateToken(by="n", token=sha(number), role=role, lifetime_s=900, member=member)
    assert isinstance(ledger.do(command), Done)
    return sha(number)


def admit(ledger: Ledger, secret: str, member: str, key: int) -> Result:
    return ledger.do(c.AdmitMember(by="n", token=secret, member=member, name=member, key=sha(key)))


def make_closed_cluster(state_format: int = NEWEST) -> Ledger:
    """Create a cluster with a voter "n" and an operator "alice", both with keys."""
    ledger = Ledger()
    ledger.submit(0, 0, c.OpenSession(owner="n", boot=1))
    ledger.do(
        c.JoinMember(node="n", name="n", boot_record=make_boot(supports=state_format), key=sha(500))
    )
    if state_format > 1:
        ledger.do(c.RaiseFormat(format=state_format, by="n"))
    ledger.do(c.SetConfigMode(config=CONFIG, mode="active", by="n"))
    admit(ledger, create_token(ledger, 1, "operator"), "alice", 501)
    return ledger
