"""Work queue dependencies, placement constraints, retries and limits."""

import pytest

from ringrift.cluster.state import commands as c
from ringrift.cluster.state import queue
from ringrift.cluster.state.results import Claimed, Done, Queued, Refused
from ringrift.cluster.state.work import (
    MAX_EXCLUDED,
    MAX_LIVE_ITEMS,
    MAX_PENDING,
    EvaluationWork,
    Kind,
    Needs,
)
from ringrift.wire.events import WorkFailed, WorkReleased
from tests.support.cluster.state.cluster import (
    CONFIG,
    SELFPLAY,
    SELFPLAY_DONE,
    Ledger,
    join_command,
    make_abilities,
    make_boot,
    sha,
    training,
)

KINDS: tuple[Kind, ...] = ("selfplay", "training", "evaluation")


def claim_rejections(ledger: Ledger, node: str = "n") -> dict[str, int]:
    """Claim one item as `node` and return why the other items were skipped."""
    claimed = ledger.do(c.ClaimWork(node=node, boot=1, kinds=KINDS, slots=1))
    assert isinstance(claimed, Claimed)
    return claimed.rejections


def fail(ledger: Ledger, node: str = "n") -> int:
    """Claim and fail one item as `node`, and return its ID."""
    claimed = ledger.claim(node=node)
    (item,) = claimed.items
    ledger.do(c.FailWork(item=item, claim=claimed.claim, reason="crashed"))
    return item


# Dependencies


def test_item_is_claimable_after_its_dependencies_complete() -> None:
    ledger = Ledger.bootstrap()
    first, second = ledger.add(priority=1), ledger.add(priority=1)
    last = ledger.add(priority=9, after=(second, first, second))
    assert ledger.state.work.rows[last].waits_for == (first, second)
    for item in (first, second):
        claimed = ledger.claim(slots=1)
        assert claimed.items == (item,)
        assert claimed.rejections["waiting"] == 1
        ledger.do(c.CompleteWork(item=item, claim=claimed.claim, outcome=SELFPLAY_DONE))
    assert ledger.claim().items == (last,)
    ended = ledger.add(after=(first,))
    assert ledger.state.work.rows[ended].waits_for == ()


@pytest.mark.parametrize("how", ["failed", "was cancelled"])
def test_failed_or_cancelled_dependency_fails_its_dependents(how: str) -> None:
    ledger = Ledger.bootstrap()
    first = ledger.add(attempts=1)
    second = ledger.add(after=(first,), priority=1)
    third = ledger.add(after=(second, first), priority=1)
    if how == "failed":
        fail(ledger)
    else:
        ledger.do(c.CancelWork(item=first, by="n"))
    rows = ledger.state.work.rows
    assert [rows[item].state for item in (second, third)] == ["failed", "failed"]
    assert str(rows[second].error) == f"dependency #{first} {how}"
    assert str(rows[third].error) == f"dependency #{first} {how}"
    assert rows[third].attempts == 0
    late = c.AddWork(
        config=CONFIG,
        payload=SELFPLAY,
        priority=1,
        max_attempts=1,
        timeout_s=1,
        depends_on=(second,),
    )
    refused = ledger.do(late)
    assert isinstance(refused, Refused) and f"depend on work item {second}" in refused.reason


@pytest.mark.extended
def test_failure_propagates_through_the_longest_dependency_chain(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setitem(queue.MAX_PENDING, "selfplay", MAX_LIVE_ITEMS)
    ledger = Ledger.bootstrap()
    chain = [ledger.add(attempts=1)]
    for _ in range(MAX_LIVE_ITEMS - 1):
        chain.append(ledger.add(after=(chain[-1],)))
    claim = ledger.claim().claim
    command = c.FailWork(item=chain[0], claim=claim, reason="crashed")
    applied = ledger.apply(command)
    assert [e.item for e in applied.events if isinstance(e, WorkFailed)] == chain
    assert str(ledger.state.work.rows[chain[-1]].error) == f"dependency #{chain[-2]} failed"
    assert ledger.state.work.live_count == 0
    ledger.state.check()


# Placement


def test_unmet_requirements_are_reported_by_reason() -> None:
    ledger = Ledger.bootstrap()
    gpu = make_boot(abilities=make_abilities(gpu="H100", memory_bytes=64 << 30))
    narrow = make_boot(abilities=make_abilities(kinds=("training",)))
    ledger.do(c.JoinMember(node="g", name="g", boot_record=gpu))
    ledger.do(c.JoinMember(node="t", name="t", boot_record=narrow))
    ledger.add(needs=Needs(gpu=True))
    ledger.add(needs=Needs(memory_bytes=32 << 30))
    assert claim_rejections(ledger) == {"gpu": 1, "memory": 1}
    assert claim_rejections(ledger, "t") == {"unable": 2}
    assert len(ledger.claim(slots=5, node="g").items) == 2


def test_excluded_node_retries_only_if_no_other_node_can() -> None:
    ledger = Ledger.bootstrap()
    ledger.do(join_command("m"))
    item = ledger.add()
    assert fail(ledger) == item
    assert ledger.state.work.rows[item].excluded == ("n",)
    assert claim_rejections(ledger) == {"excluded": 1}
    ledger.do(c.SetNodeMode(node="m", mode="draining", by="n"))
    assert fail(ledger) == item
    ledger.do(c.SetNodeMode(node="m", mode="active", by="n"))
    assert ledger.claim(node="m").items == (item,)


def test_revoked_and_incapable_nodes_do_not_count_as_alternatives() -> None:
    ledger = Ledger.bootstrap()
    ledger.do(join_command("m"))
    ledger.do(join_command("o"))
    able_to_train = make_boot(2, abilities=make_abilities(kinds=("training",)))
    ledger.do(c.JoinMember(node="o", name="o", boot_record=able_to_train))
    item = ledger.add()
    fail(ledger)
    assert claim_rejections(ledger) == {"excluded": 1}
    ledger.do(c.RevokeMember(member="m", by="n"))
    assert ledger.claim().items == (item,)


def test_exclusion_list_keeps_the_most_recent_nodes() -> None:
    ledger = Ledger.bootstrap()
    nodes = [f"n{number}" for number in range(MAX_EXCLUDED + 1)]
    for node in nodes:
        ledger.do(join_command(node))
    item = ledger.add(attempts=100)
    for node in (*nodes, "n"):
        fail(ledger, node)
    assert ledger.state.work.rows[item].excluded == (*nodes[2:], "n")


def test_any_node_can_claim_a_targeted_item_after_release() -> None:
    ledger = Ledger.bootstrap()
    ledger.do(join_command("m"))
    item = ledger.add(target="m")
    assert claim_rejections(ledger) == {"target": 1}
    applied = ledger.apply(c.ReleaseWork(item=item))
    assert applied.events == (WorkReleased(item=item, kind="selfplay", config=CONFIG),)
    assert ledger.apply(c.ReleaseWork(item=item)).events == ()
    assert ledger.claim().items == (item,)
    assert isinstance(ledger.do(c.ReleaseWork(item=item)), Refused)
    unknown_target = c.AddWork(
        config=CONFIG, payload=SELFPLAY, priority=1, max_attempts=1, timeout_s=1, target="x"
    )
    assert isinstance(ledger.do(unknown_target), Refused)


def test_gpu_requirement_is_dropped_only_on_request() -> None:
    ledger = Ledger.bootstrap()
    item = ledger.add(needs=Needs(gpu=True, memory_bytes=5))
    ledger.do(c.ReleaseWork(item=item))
    assert claim_rejections(ledger) == {"gpu": 1}
    ledger.do(c.ReleaseWork(item=item, card=True))
    assert claim_rejections(ledger) == {}
    assert ledger.state.work.rows[item].needs.memory_bytes == 5


def test_node_plays_several_matches_of_a_configuration() -> None:
    ledger = Ledger.bootstrap()
    model = ledger.publish(5)
    matches = tuple(ledger.add(EvaluationWork(model, name, 20, 32)) for name in ("a", "b"))
    assert ledger.claim(slots=5).items == matches


@pytest.mark.compatibility
def test_node_plays_one_match_per_configuration_in_format_16() -> None:
    ledger = Ledger.bootstrap(state_format=16)
    ledger.do(join_command("m"))
    model = ledger.publish(5)
    games = ledger.add(priority=1)
    first, second = (ledger.add(EvaluationWork(model, o, 20, 32)) for o in ("a", "b"))
    job = ledger.add(training((sha(1),)))
    claimed = ledger.claim(slots=5)
    assert (claimed.items, claimed.rejections) == ((first, job, games), {"same": 1})
    assert claim_rejections(ledger) == {"same": 1}
    assert ledger.claim(node="m").items == (second,)


# Timeouts and retries


def test_timed_out_claim_counts_as_a_failure() -> None:
    ledger = Ledger.bootstrap()
    item = ledger.add()
    claim = ledger.claim().claim
    ledger.do(c.ReapClaim(item=item, claim=claim))
    row = ledger.state.work.rows[item]
    assert (row.state, row.attempts, row.excluded) == ("pending", 1, ("n",))
    assert str(row.error) == "timed out after 60 s"
    assert isinstance(ledger.do(c.ReapClaim(item=item, claim=claim)), Refused)


def test_retry_resets_the_item_and_cannot_be_duplicated() -> None:
    ledger = Ledger.bootstrap()
    ledger.do(join_command("m"))
    before = ledger.add()
    item = ledger.add(attempts=1, after=(before,), target="m")
    assert isinstance(ledger.do(c.RetryWork(item=item, by="n")), Refused)
    ledger.do(c.CancelWork(item=before, by="n"))
    again = ledger.do(c.RetryWork(item=item, by="n"))
    assert isinstance(again, Queued)
    row = ledger.state.work.rows[again.item]
    assert (row.retry_of, row.waits_for, row.target, row.attempts) == (item, (), None, 0)
    twice = ledger.do(c.RetryWork(item=item, by="n"))
    assert isinstance(twice, Refused) and f"retried as #{again.item}" in twice.reason
    assert fail(ledger) == again.item
    assert isinstance(ledger.do(c.RetryWork(item=item, by="n")), Queued)
    assert isinstance(ledger.do(c.RetryWork(item=4711, by="n")), Refused)


def test_retry_is_validated_like_new_work() -> None:
    ledger = Ledger.bootstrap()
    ledger.register(1)
    item = ledger.add(training((sha(1),)))
    ledger.do(c.CancelWork(item=item, by="n"))
    ledger.add(training((sha(1),)))
    refused = ledger.do(c.RetryWork(item=item, by="n"))
    assert isinstance(refused, Refused) and "open training job" in refused.reason


# Limits


def test_pending_limit_is_per_kind_and_exempts_requeued_items() -> None:
    ledger = Ledger.bootstrap()
    for _ in range(MAX_PENDING["selfplay"]):
        ledger.add()
    add = c.AddWork(config=CONFIG, payload=SELFPLAY, priority=1, max_attempts=1, timeout_s=1)
    full = ledger.do(add)
    assert full == Refused.of("too_many_pending", limit=100, kind="selfplay")
    model = ledger.publish(5)
    ledger.add(EvaluationWork(model, "random-1", 20, 32))
    claimed = ledger.claim(slots=10)
    assert len(claimed.items) == 10
    for _ in range(9):
        ledger.add()
    for item in claimed.items:
        ledger.do(c.ReturnWork(item=item, claim=claimed.claim, reason="draining"))
    assert ledger.state.work.pending_counts["selfplay"] == 109
    assert ledger.do(add) == full
    ledger.state.check()


def test_every_pending_item_is_granted_or_counted_under_one_reason() -> None:
    ledger = Ledger.bootstrap()
    ledger.do(join_command("m"))
    ledger.do(c.SetConfigMode(config="hex8_3p", mode="active", by="n"))
    first = ledger.add(attempts=9)
    fail(ledger)
    ledger.add(config="hex8_3p")
    ledger.add(after=(first,))
    ledger.add(target="m")
    ledger.add(needs=Needs(gpu=True))
    ledger.add(needs=Needs(memory_bytes=2**50))
    for _ in range(3):
        ledger.add()
    ledger.do(c.SetConfigMode(config="hex8_3p", mode="paused", by="n"))
    claimed = ledger.claim(slots=2)
    assert claimed.rejections == {
        "excluded": 1,
        "paused": 1,
        "waiting": 1,
        "target": 1,
        "gpu": 1,
        "memory": 1,
        "slots": 1,
    }
    assert len(claimed.items) + sum(claimed.rejections.values()) == 9


def test_claimable_kinds_can_be_queried_without_claiming() -> None:
    ledger = Ledger.bootstrap()
    assert ledger.state.filter_claimable_kinds("n", KINDS) == ()
    ledger.add(target="n")
    ledger.do(join_command("m"))
    assert ledger.state.filter_claimable_kinds("n", KINDS) == ("selfplay",)
    assert ledger.state.filter_claimable_kinds("n", ("training",)) == ()
    assert ledger.state.filter_claimable_kinds("m", KINDS) == ()
    assert ledger.state.filter_claimable_kinds("nobody", KINDS) == ()
    assert isinstance(ledger.do(c.SetNodeMode(node="n", mode="draining", by="n")), Done)
    assert ledger.state.filter_claimable_kinds("n", KINDS) == ()


def test_node_plays_its_assigned_matches_concurrently():
    ledger = Ledger.bootstrap()
    model = ledger.publish(5)
    items = [ledger.add(EvaluationWork(model, name, 20, 32), target="n") for name in ("a", "b")]
    assert list(ledger.claim(slots=2).items) == items
