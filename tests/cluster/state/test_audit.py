"""The audit log records the actor and result of every operator command."""

from ringrift.cluster.state import audit
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.results import Refused
from ringrift.cluster.state.snapshot import Loader
from ringrift.cluster.state.state import ClusterState
from ringrift.wire.raft import Entry
from tests.support.cluster.state.admission import admit, create_token, make_closed_cluster
from tests.support.cluster.state.cluster import (
    CLUSTER_ID,
    CONFIG,
    SELFPLAY,
    Ledger,
    join_command,
    sha,
)
from tests.support.replacing import ConstantPatcher


def audit_records(ledger: Ledger, after: int = 0) -> list[tuple[str, str, str, bool]]:
    return [
        (line.actor, line.action, str(line.result), line.refused)
        for _, line in ledger.state.audit.after(after)
    ]


def test_operations_are_recorded_with_actor_and_result() -> None:
    ledger = Ledger.bootstrap()
    start = ledger.state.index
    item = ledger.add()
    ledger.do(c.CancelWork(item=item, by="alice"))
    ledger.do(c.RetryWork(item=item, by="alice"))
    ledger.do(c.SetNodeMode(node="n", mode="draining", deadline_s=60, by="bob"))
    ledger.do(c.SetNodeMode(node="x", mode="draining", by="bob"))
    ledger.do(c.CreateToken(token=sha(7), role="node", lifetime_s=900, by="bob"))
    assert audit_records(ledger, start) == [
        ("alice", f"cancel_work item={item}", f"cancelled selfplay #{item}", False),
        ("alice", f"retry_work item={item}", f"queued work item #{item + 2}", False),
        (
            "bob",
            "set_node_mode node=n mode=draining deadline_s=60",
            "node n is now draining",
            False,
        ),
        ("bob", "set_node_mode node=x mode=draining", "Node x is not a member.", True),
        (
            "bob",
            f"create_token token={sha(7)[:12]} role=node lifetime_s=900",
            f"created single-use node token {sha(7)[:12]}",
            False,
        ),
    ]


def test_automatic_and_duplicate_commands_are_not_audited() -> None:
    ledger = Ledger.bootstrap()
    start = ledger.state.index
    ledger.do(join_command("m"))
    ledger.add()
    ledger.claim()
    ledger.state.apply(
        Entry(ledger.state.index + 1, 1, 0, 0, 0, c.encode_command(c.ChangeVoters()), ("n",))
    )
    assert audit_records(ledger, start) == []
    for _ in range(2):
        ledger.submit(1, 90, c.RestartNode(node="n", by="alice"))
    ledger.submit(777, 1, c.RestartNode(node="n", by="alice"))
    assert len(audit_records(ledger, start)) == 1
    add = c.AddWork(
        config=CONFIG, payload=SELFPLAY, priority=1, max_attempts=1, timeout_s=1, by="alice"
    )
    ledger.do(add)
    change = c.encode_command(c.ChangeVoters(by="alice"))
    ledger.state.apply(Entry(ledger.state.index + 1, 1, 0, 0, 0, change, ("n", "m")))
    records = audit_records(ledger, start)[1:]
    assert [line[1] for line in records] == [
        f"add_work config={CONFIG} payload=selfplay priority=1 max_attempts=1 timeout_s=1",
        "change_voters",
    ]
    assert records[1][2] == "the voters are now n, m"


def test_revoked_and_viewer_commands_are_refused_and_audited() -> None:
    ledger = make_closed_cluster()
    admit(ledger, create_token(ledger, 2, "viewer"), "eve", 502)
    admit(ledger, create_token(ledger, 3, "operator"), "bob", 503)
    ledger.do(c.RevokeMember(member="bob", by="alice"))
    start = ledger.state.index
    for actor, words in (("eve", "read-only access"), ("bob", "has been revoked")):
        refused = ledger.do(c.SetConfigMode(config=CONFIG, mode="paused", by=actor))
        assert isinstance(refused, Refused) and words in refused.reason
    assert ledger.state.configs.is_active(CONFIG)
    assert [(line[0], line[3]) for line in audit_records(ledger, start)] == [
        ("eve", True),
        ("bob", True),
    ]


def test_old_records_can_be_archived_before_eviction(
    bounds: ConstantPatcher,
) -> None:
    bounds("ringrift.cluster.state.audit", MAX_LINES=5)
    ledger = Ledger.bootstrap()
    archived: list[int] = []
    for _ in range(20):
        ledger.do(c.RestartNode(node="n", by="alice"))
        archived += [index for index, _ in ledger.state.audit.after(max(archived, default=0))]
    kept = [index for index, _ in ledger.state.audit.after(0)]
    assert kept == archived[-5:] == list(ledger.state.audit.rows)
    assert len(archived) == len(set(archived)) == 2 + 20  # The bootstrap is audited too.
    ledger.state.check()
    loader = Loader(CLUSTER_ID)
    for chunk in ledger.state.snapshot(CLUSTER_ID):
        loader.feed(chunk)
    copy = ClusterState.from_snapshot(loader)
    ledger.do(c.RestartNode(node="n", by="alice"))
    copy.apply(ledger.entries[-1])
    assert copy.digest() == ledger.state.digest()
    assert copy.audit.after(0) == ledger.state.audit.after(0)


def test_long_audit_action_is_truncated() -> None:
    ledger = Ledger.bootstrap()
    many = c.AddWork(
        config=CONFIG,
        payload=SELFPLAY,
        priority=1,
        max_attempts=1,
        timeout_s=1,
        depends_on=tuple(range(2**52, 2**52 + 16)),
        target="x" * 64,
        by="alice",
    )
    ledger.do(many)
    (_, line) = ledger.state.audit.after(0)[-1]
    assert len(line.action) == audit.MAX_TEXT and line.refused


def test_result_of_a_recorded_action_is_its_text() -> None:
    """`ringrift audit` prints results, not commands."""
    ledger = Ledger.bootstrap()
    ledger.do(c.RecordAction(text="fleet watch: {gpu-1}: restarted", by="n"))
    (_, line) = ledger.state.audit.after(0)[-1]
    assert str(line.result) == "fleet watch: {gpu-1}: restarted"
