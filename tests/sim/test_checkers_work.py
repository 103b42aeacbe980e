"""The work checker detects duplicate effects and effects without a valid claim."""

import msgspec
import pytest

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.results import Applied, Claimed, Done, ShardKept
from ringrift.cluster.state.work import EvaluationWork, Payload
from ringrift.sim.checkers.rules import Rule
from ringrift.wire.events import (
    AnyEvent,
    EvaluationCompleted,
    ModelPublished,
    ShardRegistered,
    WorkCancelled,
    WorkClaimed,
    WorkCompleted,
    WorkFailed,
    WorkReturned,
)
from tests.support.cluster.state.cluster import (
    CONFIG,
    SELFPLAY,
    SELFPLAY_DONE,
    join_command,
    shard,
    training,
    training_outcome,
)
from tests.support.cluster.state.cluster import match as match_of
from tests.support.sim.checkers import Cluster, expect_violation, make_applied

pytestmark = pytest.mark.usefixtures("newest_format")

SHARD = shard(1, games=8)


class WorkHarness:
    """A bootstrapped cluster with helpers to queue work, claim it and forge invalid entries."""

    def __init__(self) -> None:
        self.cluster = Cluster.bootstrap()
        self.seq = 2

    def submit(self, command: c.Command) -> Applied:
        self.seq += 1
        return self.cluster.apply(command, 1, self.seq)

    def add(self, payload: Payload = SELFPLAY, after: tuple[int, ...] = ()) -> int:
        return self.submit(
            c.AddWork(
                config=CONFIG,
                payload=payload,
                priority=50,
                max_attempts=3,
                timeout_s=9,
                depends_on=after,
            )
        ).index

    def claim(self) -> int:
        kinds = ("selfplay", "training", "evaluation")
        applied = self.submit(c.ClaimWork(node="n", boot=1, kinds=kinds, slots=1))
        assert isinstance(applied.result, Claimed) and applied.result.items
        return applied.index

    def add_and_claim(self, payload: Payload = SELFPLAY) -> tuple[int, int]:
        return self.add(payload), self.claim()

    def forge_entry(self, command: c.Command, result: object, *events: AnyEvent) -> Applied:
        applied = make_applied(self.cluster.state.index + 1, command=command, session=1, seq=900)
        return msgspec.structs.replace(applied, result=result, events=events)

    def expect_violation_from(
        self, rule: Rule, command: c.Command, result: object, *events: AnyEvent
    ) -> None:
        with expect_violation(rule, "a"):
            self.cluster.monitor.on_apply("a", self.forge_entry(command, result, *events))


def _claim(item: int, claim: int) -> WorkClaimed:
    return WorkClaimed(item=item, kind="selfplay", config=CONFIG, node="n", claim=claim)


def _completed(item: int, node: str = "n") -> WorkCompleted:
    return WorkCompleted(item=item, kind="selfplay", config=CONFIG, node=node)


def _complete(item: int, claim: int) -> c.CompleteWork:
    return c.CompleteWork(item=item, claim=claim, outcome=SELFPLAY_DONE)


CLAIM = c.ClaimWork(node="n", boot=1, kinds=("selfplay",), slots=1)


def test_double_claim_is_detected() -> None:
    harness = WorkHarness()
    item, claim = harness.add_and_claim()
    index = claim + 1
    harness.expect_violation_from(
        "at most one active claim per item", CLAIM, Claimed(index, (item,), {}), _claim(item, index)
    )


def test_claim_of_finished_or_unknown_item_is_detected() -> None:
    harness = WorkHarness()
    item, claim = harness.add_and_claim()
    harness.submit(_complete(item, claim))
    index = claim + 2
    harness.expect_violation_from(
        "at most one active claim per item", CLAIM, Claimed(index, (item,), {}), _claim(item, index)
    )
    other = WorkHarness()
    other.expect_violation_from(
        "at most one active claim per item", CLAIM, Claimed(4, (3,), {}), _claim(3, 4)
    )


def test_claim_must_match_its_index_and_events() -> None:
    harness = WorkHarness()
    item = harness.add()
    index = item + 1
    harness.expect_violation_from(
        "at most one active claim per item", CLAIM, Claimed(3, (item,), {}), _claim(item, 3)
    )
    other = WorkHarness()
    other.add()
    other.expect_violation_from(
        "at most one active claim per item", CLAIM, Claimed(index, (item,), {})
    )


def test_completion_requires_current_claim() -> None:
    harness = WorkHarness()
    item, stale = harness.add_and_claim()
    harness.submit(c.ExpireClaim(item=item, claim=stale))
    pending = WorkHarness()
    pending.add_and_claim()
    pending.submit(c.ExpireClaim(item=item, claim=stale))
    harness.claim()
    for late in (harness, pending):
        late.expect_violation_from(
            "stale claims are rejected", _complete(item, stale), Done("ok"), _completed(item)
        )


def test_noop_completion_requires_earlier_completion() -> None:
    harness = WorkHarness()
    item, claim = harness.add_and_claim()
    harness.submit(c.FailWork(item=item, claim=claim, reason="crashed"))
    harness.expect_violation_from("stale claims are rejected", _complete(item, claim), Done("ok"))
    valid = WorkHarness()
    item, claim = valid.add_and_claim()
    valid.submit(_complete(item, claim))
    assert not valid.submit(_complete(item, claim)).events


def test_completion_must_credit_claiming_node() -> None:
    harness = WorkHarness()
    item, claim = harness.add_and_claim()
    command = _complete(item, claim)
    harness.expect_violation_from(
        "stale claims are rejected", command, Done("ok"), _completed(item, "m")
    )


@pytest.mark.parametrize("verb", ["return", "fail", "expire"])
def test_release_requires_current_claim(verb: str) -> None:
    harness = WorkHarness()
    item, claim = harness.add_and_claim()
    commands: dict[str, c.Command] = {
        "return": c.ReturnWork(item=item, claim=claim - 1, reason="drain"),
        "fail": c.FailWork(item=item, claim=claim - 1, reason="crash"),
        "expire": c.ExpireClaim(item=item, claim=claim - 1),
    }
    event = WorkReturned(item=item, kind="selfplay", config=CONFIG, reason="x")
    harness.expect_violation_from("stale claims are rejected", commands[verb], Done("ok"), event)
    silent = WorkHarness()
    silent.add_and_claim()
    silent.expect_violation_from("stale claims are rejected", commands[verb], Done("ok"))


def test_restart_releases_only_the_nodes_own_claims() -> None:
    harness = WorkHarness()
    item, _ = harness.add_and_claim()
    join = join_command("m")
    event = WorkReturned(item=item, kind="selfplay", config=CONFIG, reason="x")
    harness.expect_violation_from("stale claims are rejected", join, Done("ok"), event)
    valid = WorkHarness()
    valid.add_and_claim()
    assert valid.submit(join_command("n", 2)).events[1:]


def test_claim_before_dependency_completes_is_detected() -> None:
    harness = WorkHarness()
    first = harness.add()
    second = harness.add(after=(first,))
    index = second + 1
    granted = Claimed(index, (second,), {})
    harness.expect_violation_from(
        "dependencies complete first", CLAIM, granted, _claim(second, index)
    )
    cancelled = WorkHarness()
    first = cancelled.add()
    second = cancelled.add(after=(first,))
    assert cancelled.submit(c.CancelWork(item=first, by="n")).events[1:]
    index = second + 2
    granted = Claimed(index, (second,), {})
    cancelled.expect_violation_from(
        "at most one active claim per item", CLAIM, granted, _claim(second, index)
    )


def test_pending_item_fails_only_with_failed_dependency() -> None:
    harness = WorkHarness()
    first = harness.add()
    second = harness.add(after=(first,))
    event = WorkFailed(item=second, kind="selfplay", config=CONFIG, reason="x")
    command = c.ReleaseWork(item=second)
    harness.expect_violation_from("stale claims are rejected", command, Done("ok"), event)


def test_cancelling_finished_item_is_detected() -> None:
    harness = WorkHarness()
    item, claim = harness.add_and_claim()
    harness.submit(_complete(item, claim))
    event = WorkCancelled(item=item, kind="selfplay", config=CONFIG)
    harness.expect_violation_from(
        "stale claims are rejected", c.CancelWork(item=item, by="n"), Done("ok"), event
    )


@pytest.mark.parametrize("first", [0, 1, 7])
def test_overlapping_games_are_detected(first: int) -> None:
    harness = WorkHarness()
    item, claim = harness.add_and_claim()
    harness.submit(c.RegisterShard(item=item, claim=claim, shard=SHARD))
    again = shard(2, games=8, run=1, first=first)
    event = ShardRegistered(config=CONFIG, shard=again.sha256, games=8, total=16)
    command = c.RegisterShard(item=item, claim=claim, shard=again)
    harness.expect_violation_from(
        "games count once", command, ShardKept(again.sha256, False), event
    )


def test_adjacent_shards_pass_and_duplicate_is_detected() -> None:
    harness = WorkHarness()
    item, claim = harness.add_and_claim()
    for number, first in ((1, 8), (2, 16), (3, 0)):
        part = shard(number, games=8, run=1, first=first)
        harness.submit(c.RegisterShard(item=item, claim=claim, shard=part))
        assert not harness.submit(c.RegisterShard(item=item, claim=claim, shard=part)).events
    part = shard(3, games=8, run=1, first=0)
    event = ShardRegistered(config=CONFIG, shard=part.sha256, games=8, total=32)
    command = c.RegisterShard(item=item, claim=claim, shard=part)
    harness.expect_violation_from("games count once", command, ShardKept(part.sha256, False), event)


def test_shard_must_be_marked_late_only_if_its_claim_is_stale() -> None:
    event = ShardRegistered(config=CONFIG, shard=SHARD.sha256, games=8, total=8)
    for stale in (0, 1):
        harness = WorkHarness()
        item, claim = harness.add_and_claim()
        command = c.RegisterShard(item=item, claim=claim - stale, shard=SHARD)
        kept = ShardKept(SHARD.sha256, not stale)
        harness.expect_violation_from("stale claims are rejected", command, kept, event)


def test_kept_shard_must_be_registered() -> None:
    harness = WorkHarness()
    item, claim = harness.add_and_claim()
    command = c.RegisterShard(item=item, claim=claim, shard=SHARD)
    harness.expect_violation_from("games count once", command, ShardKept(SHARD.sha256, False))


def _prepare_training_completion(harness: WorkHarness) -> tuple[int, c.CompleteWork]:
    item, claim = harness.add_and_claim()
    if not harness.cluster.state.shards.rows:
        harness.submit(c.RegisterShard(item=item, claim=claim, shard=SHARD))
    harness.submit(_complete(item, claim))
    item, claim = harness.add_and_claim(training((SHARD.sha256,)))
    command = c.CompleteWork(item=item, claim=claim, outcome=training_outcome("7" * 64))
    return item, command


def test_model_must_be_published_once_when_its_work_completes() -> None:
    harness = WorkHarness()
    item, command = _prepare_training_completion(harness)
    event = ModelPublished(config=CONFIG, model="7" * 64, generation=1, rows=5)
    harness.expect_violation_from("effects happen once", command, Done("ok"), event)
    harness = WorkHarness()
    harness.submit(_prepare_training_completion(harness)[1])
    item, command = _prepare_training_completion(harness)
    harness.expect_violation_from(
        "effects happen once", command, Done("ok"), _completed(item), event
    )


def test_duplicate_match_is_detected() -> None:
    harness = WorkHarness()
    harness.submit(_prepare_training_completion(harness)[1])
    item, claim = harness.add_and_claim(EvaluationWork("7" * 64, "random-1", 20, 32))
    harness.submit(c.CompleteWork(item=item, claim=claim, outcome=match_of(5, 5, 10)))
    item, claim = harness.add_and_claim()
    event = EvaluationCompleted(config=CONFIG, model="7" * 64, opponent="random-1", wins=1, games=2)
    harness.expect_violation_from(
        "effects happen once", _complete(item, claim), Done("ok"), _completed(item), event
    )


def test_final_state_must_match_tracked_claims_and_games() -> None:
    harness = WorkHarness()
    item, claim = harness.add_and_claim()
    harness.submit(c.RegisterShard(item=item, claim=claim, shard=SHARD))
    monitor, reference = harness.cluster.monitor, harness.cluster.state
    monitor.work.check_final_state("a", reference)
    reference.shards.totals.clear()
    with expect_violation("games count once", "a"):
        monitor.work.check_final_state("a", reference)
    silent = WorkHarness()
    silent.add_and_claim()
    state = silent.cluster.state
    silent.cluster.commit(c.ExpireClaim(item=item, claim=claim), 1, 99)
    with expect_violation("at most one active claim per item", "a"):
        silent.cluster.monitor.work.check_final_state("a", state)
