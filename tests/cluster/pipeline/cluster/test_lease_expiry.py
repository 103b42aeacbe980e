"""Timeouts that the leader enforces on claims, sessions, tokens, constraints and old work."""

from ringrift.cluster.pipeline.cluster import expiry
from ringrift.cluster.pipeline.cluster.expiry import LeaseTable, LeaseTimeouts
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.models import Verdict
from tests.support.cluster.state.cluster import (
    CONFIG,
    SELFPLAY_DONE,
    Ledger,
    join_command,
    sha,
    training,
)
from tests.support.replacing import ConstantPatcher

TIMEOUTS = LeaseTimeouts(claim_s=30.0, session_s=60.0, overrun_s=20.0, unclaimed_s=60.0)


def apply_all(ledger: Ledger, commands: list[c.Command]) -> None:
    for command in commands:
        ledger.do(command)


def test_claim_expires_one_lease_after_its_last_renewal() -> None:
    ledger = Ledger.bootstrap()
    item, other = ledger.add(), ledger.add()
    claim = ledger.claim(slots=2).claim
    leases = LeaseTable(TIMEOUTS)
    assert leases.expire_claims(1, ledger.state, 100.0) == []
    assert leases.renew(1, ledger.state, "n", [(item, claim)], 120.0) == ()
    assert leases.expire_claims(1, ledger.state, 129.9) == []
    assert leases.expire_claims(1, ledger.state, 130.0) == [c.ExpireClaim(item=other, claim=claim)]
    apply_all(ledger, leases.expire_claims(1, ledger.state, 150.0))
    assert [ledger.state.work.rows[i].state for i in (item, other)] == ["pending", "pending"]
    assert leases.renew(1, ledger.state, "n", [(item, claim), (999, 1)], 151.0) == (
        (item, claim),
        (999, 1),
    )
    assert leases.expire_claims(1, ledger.state, 1_000.0) == []


def test_new_leader_grants_every_claim_a_full_lease() -> None:
    ledger = Ledger.bootstrap()
    item = ledger.add()
    claim = ledger.claim().claim
    old, new = LeaseTable(TIMEOUTS), LeaseTable(TIMEOUTS)
    old.expire_claims(1, ledger.state, 0.0)
    assert old.expire_claims(1, ledger.state, 31.0) != []
    assert new.expire_claims(1, ledger.state, 31.0) == []
    assert new.expire_claims(1, ledger.state, 60.9) == []
    assert new.expire_claims(1, ledger.state, 61.0) == [c.ExpireClaim(item=item, claim=claim)]


def test_new_claim_gets_a_fresh_lease_that_only_its_holder_can_renew() -> None:
    ledger = Ledger.bootstrap()
    item = ledger.add()
    first = ledger.claim().claim
    leases = LeaseTable(TIMEOUTS)
    leases.expire_claims(1, ledger.state, 0.0)
    ledger.do(c.ReturnWork(item=item, claim=first, reason="drain"))
    second = ledger.claim().claim
    assert leases.expire_claims(1, ledger.state, 40.0) == []
    assert leases.renew(1, ledger.state, "m", [(item, second)], 60.0) == ((item, second),)
    assert leases.renew(1, ledger.state, "n", [(item, first)], 60.0) == ((item, first),)
    assert leases.expire_claims(1, ledger.state, 70.0) == [c.ExpireClaim(item=item, claim=second)]


def test_unavailable_champion_is_replaced_after_ten_minutes() -> None:
    ledger, unreachable = Ledger.bootstrap(), frozenset({"n"})
    ledger.do(join_command("m"))
    former, champion = ledger.publish(5), ledger.publish(6)
    for model, against in ((former, None), (champion, former)):
        verdict = Verdict("promoted", against, (), "better")
        ledger.do(c.Promote(config=CONFIG, model=model, verdict=verdict))
    ledger.do(c.ReportFiles(node="m", has=(former,)))
    leases = LeaseTable(TIMEOUTS)
    assert leases.replace_lost_champions(1, ledger.state, unreachable, 0.0) == []
    assert leases.replace_lost_champions(1, ledger.state, frozenset(), 300.0) == []
    assert leases.replace_lost_champions(1, ledger.state, unreachable, 301.0) == []
    assert leases.replace_lost_champions(1, ledger.state, unreachable, 900.0) == []
    (command,) = leases.replace_lost_champions(1, ledger.state, unreachable, 901.0)
    assert isinstance(command, c.SetChampion) and command.model == former
    ledger.do(command)
    assert leases.replace_lost_champions(1, ledger.state, unreachable, 902.0) == []
    all_nodes = unreachable | {"m"}
    assert leases.replace_lost_champions(1, ledger.state, all_nodes, 903.0) == []
    (command,) = leases.replace_lost_champions(1, ledger.state, all_nodes, 1_503.0)
    assert isinstance(command, c.SetChampion) and command.model is None


def test_only_idle_sessions_expire() -> None:
    ledger = Ledger.bootstrap()
    ledger.submit(0, 0, c.OpenSession(owner="gone", boot=1))
    idle = ledger.state.index
    table = LeaseTable(TIMEOUTS)
    assert table.expire_sessions(1, ledger.state, 0.0) == []
    ledger.do(c.RestartNode(node="n", by="n"))
    expired = table.expire_sessions(1, ledger.state, 60.0)
    assert expired == [c.ExpireSession(session=idle, last_index=idle)]
    apply_all(ledger, expired)
    assert list(ledger.state.sessions.rows) == [1]


def test_claim_is_reaped_after_its_timeout_and_grace_period() -> None:
    ledger = Ledger.bootstrap()
    item = ledger.add()
    claim = ledger.claim().claim
    timeout = ledger.state.work.rows[item].timeout_s
    old, new = LeaseTable(TIMEOUTS), LeaseTable(TIMEOUTS)
    assert old.reap_claims(1, ledger.state, 0.0) == []
    assert new.reap_claims(1, ledger.state, 70.0) == []
    assert old.reap_claims(1, ledger.state, timeout + 19.9) == []
    assert old.reap_claims(1, ledger.state, timeout + 20.0) == [c.ReapClaim(item=item, claim=claim)]
    assert new.reap_claims(1, ledger.state, timeout + 20.0) == []
    ledger.do(c.ReturnWork(item=item, claim=claim, reason="drain"))
    ledger.claim()
    assert old.reap_claims(1, ledger.state, timeout + 21.0) == []


def test_constraints_are_relaxed_only_after_dependencies_complete() -> None:
    ledger = Ledger.bootstrap()
    first = ledger.add()
    dependent = ledger.add(target="n", after=(first,))
    targeted = ledger.add(target="n")
    subject = LeaseTable(TIMEOUTS)
    assert subject.relax_constraints(1, ledger.state, 0.0) == []
    assert subject.relax_constraints(1, ledger.state, 59.9) == []
    released = subject.relax_constraints(1, ledger.state, 60.0)
    assert released == [c.ReleaseWork(item=targeted)]
    apply_all(ledger, released)
    claimed = ledger.claim()
    assert claimed.items == (first,)
    ledger.do(c.CompleteWork(item=first, claim=claimed.claim, outcome=SELFPLAY_DONE))
    assert subject.relax_constraints(1, ledger.state, 100.0) == []
    assert subject.relax_constraints(1, ledger.state, 160.0) == [c.ReleaseWork(item=dependent)]


def test_token_expires_after_its_lifetime() -> None:
    ledger = Ledger.bootstrap()
    ledger.do(c.CreateToken(token=sha(1), role="node", lifetime_s=60, by="n"))
    created_ms = ledger.state.tokens.rows[sha(1)].created_at_ms
    assert expiry.expire_tokens(ledger.state, created_ms + 59_999) == []
    assert expiry.expire_tokens(ledger.state, created_ms + 60_000) == [
        c.ExpireToken(token=sha(1), by="token-expiry")
    ]


def test_finished_work_is_evicted_early_when_over_the_size_budget(
    bounds: ConstantPatcher,
) -> None:
    ledger = Ledger.bootstrap()
    items = [ledger.add() for _ in range(4)]
    for item in items[:3]:
        ledger.do(c.CancelWork(item=item, by="n"))
    rows = ledger.state.work.rows
    finished_bytes = rows.bytes - rows.row_size(items[3])
    bounds(
        "ringrift.cluster.pipeline.cluster.expiry",
        MAX_FINISHED_BYTES=finished_bytes - rows.row_size(items[0]) - 1,
    )
    assert expiry.evict_finished_work(ledger.state, 1e9, 0) == [
        c.EvictWork(items=(items[0], items[1]))
    ]
    bounds("ringrift.cluster.pipeline.cluster.expiry", MAX_FINISHED_BYTES=finished_bytes)
    assert expiry.evict_finished_work(ledger.state, 1e9, 0) == []


def test_finished_work_is_evicted_by_age_and_count(bounds: ConstantPatcher) -> None:
    ledger = Ledger.bootstrap()
    items = [ledger.add() for _ in range(5)]
    for item in items[:4]:
        ledger.do(c.CancelWork(item=item, by="n"))
    ended = [ledger.state.work.rows[item].ended_at_ms or 0 for item in items[:4]]
    assert expiry.evict_finished_work(ledger.state, 10.0, ended[0] + 9_999) == []
    assert expiry.evict_finished_work(ledger.state, 10.0, ended[1] + 10_000) == [
        c.EvictWork(items=tuple(items[:2]))
    ]
    bounds("ringrift.cluster.pipeline.cluster.expiry", MAX_FINISHED_ITEMS=1)
    bounds("ringrift.cluster.pipeline.cluster.expiry", EVICTION_BATCH_SIZE=2)
    commands = expiry.evict_finished_work(ledger.state, 10.0, ended[0])
    assert commands == [c.EvictWork(items=tuple(items[:2])), c.EvictWork(items=(items[2],))]
    apply_all(ledger, commands)
    assert sorted(ledger.state.work.rows) == items[3:]


def test_work_timeout_depends_on_the_board_and_is_bounded() -> None:
    timeouts_s = [
        expiry.compute_work_timeout_s("evaluation", "square19_2p", it) for it in (0, 2, 999)
    ]
    assert timeouts_s == [1, 6 * 3600, 7 * 24 * 3600]


def test_bounded_scans_take_turns_until_every_claim_expires(bounds: ConstantPatcher) -> None:
    bounds(expiry.__name__, MAX_CLAIMS_PER_SCAN=2)
    ledger = Ledger.bootstrap()
    for node in "abc":
        ledger.do(join_command(node))
        ledger.add()
        ledger.claim(node=node)
    leases = LeaseTable(TIMEOUTS)
    assert [len(leases.expire_claims(1, ledger.state, now)) for now in (0, 0, 30, 30)] == [
        0,
        0,
        2,
        1,
    ]


def test_only_training_leaves_an_unreachable_target_immediately() -> None:
    ledger = Ledger.bootstrap()
    ledger.register(1)
    ledger.add(target="n")
    item = ledger.add(training((sha(1),)), target="n")
    leases = LeaseTable(TIMEOUTS)
    assert leases.relax_constraints(1, ledger.state, 0.0) == []
    assert leases.relax_constraints(1, ledger.state, 0.0, {"n"}) == [c.ReleaseWork(item=item)]
