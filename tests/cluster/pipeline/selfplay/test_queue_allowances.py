"""Failing configurations get a limited amount of self-play."""

from ringrift.cluster.pipeline.selfplay.containment import (
    compute_queue_allowances,
    count_blocked_slots,
)
from ringrift.cluster.state import commands as c
from ringrift.wire.peer import SoftState
from tests.support.cluster.state.cluster import CONFIG, Ledger, join_command


def fail_items(ledger: Ledger, count: int) -> None:
    for _ in range(count):
        item = ledger.add(attempts=1)
        ledger.do(c.FailWork(item=item, claim=ledger.claim().claim, reason="crashed"))


def test_repeated_permanent_failures_allow_one_probe_until_games_arrive() -> None:
    ledger = Ledger.bootstrap()

    def allowances() -> dict[str, int]:
        return compute_queue_allowances(ledger.state, [CONFIG], 8, {})

    ledger.register(1)
    fail_items(ledger, 2)
    assert allowances() == {}
    fail_items(ledger, 1)
    assert allowances() == {CONFIG: 1}
    ledger.add()
    assert allowances() == {CONFIG: 0}
    ledger.claim()
    assert allowances() == {CONFIG: 0}
    ledger.register(2)
    assert allowances() == {}


def test_skipped_configuration_is_queued_only_for_the_other_slots() -> None:
    ledger = Ledger.bootstrap()
    for node in ("small", "dead"):
        ledger.do(join_command(node))
    skipping = SoftState(skipped_configs=(CONFIG,))
    reports = {"n": SoftState(), "small": skipping, "dead": skipping, "unknown": skipping}
    blocked = count_blocked_slots(ledger.state, reports, {"dead"})
    assert blocked == {CONFIG: 4}
    ledger.add()
    assert compute_queue_allowances(ledger.state, [CONFIG], 8, blocked) == {CONFIG: 3}
    assert compute_queue_allowances(ledger.state, [CONFIG], 4, blocked) == {CONFIG: 0}


def test_claim_skips_only_the_listed_kind_and_configuration() -> None:
    ledger = Ledger.bootstrap()
    ledger.do(c.SetConfigMode(config="square8_2p", mode="active", by="n"))
    ledger.add()
    other = ledger.add(config="square8_2p")
    skip = (("selfplay", CONFIG), ("training", "square8_2p"))
    claimed = ledger.do(c.ClaimWork(node="n", boot=1, kinds=("selfplay",), slots=4, skip=skip))
    assert (claimed.items, claimed.rejections) == ((other,), {"skipped": 1})
    assert ledger.state.filter_claimable_kinds("n", ("selfplay",), skip) == ()
