"""The effects and refusals of each command."""

import pytest
from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.models import Check, Verdict
from ringrift.cluster.state.results import (
    Claimed,
    Done,
    Queued,
    Refused,
    SessionLost,
    SessionOpened,
    ShardKept,
)
from ringrift.cluster.state.sessions import WINDOW
from ringrift.cluster.state.snapshot import Loader
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import EvaluationWork, SelfplayWork
from ringrift.wire.events import VotersChanged
from ringrift.wire.raft import MAX_COMMAND_BYTES, Entry
from tests.support.cluster.state.cluster import (
    CLUSTER_ID,
    CONFIG,
    SELFPLAY,
    SELFPLAY_DONE,
    Ledger,
    join_command,
    make_boot,
    match,
    sha,
    shard,
    training,
    training_outcome,
)


def verdict(decision: str = "promoted", against: str | None = None) -> Verdict:
    return Verdict(decision, against, (Check("better than random", "> 50 %", "90 %", True),), "so")  # pyright: ignore[reportArgumentType]


# Sessions


def test_duplicate_request_returns_the_cached_result() -> None:
    ledger = Ledger.bootstrap()
    add = c.AddWork(config=CONFIG, payload=SELFPLAY, priority=1, max_attempts=3, timeout_s=60)
    first = ledger.submit(1, 50, add)
    again = ledger.state.apply(Entry(ledger.state.index + 1, 1, 0, 1, 50, c.encode_command(add)))
    assert isinstance(first, Queued)
    assert again.result == first
    assert (again.first_index, again.index, again.events) == (first.item, first.item + 1, ())
    assert list(ledger.state.work.rows) == [first.item]


def test_request_older_than_the_session_window_is_rejected() -> None:
    ledger = Ledger.bootstrap()
    for seq in range(100, 100 + WINDOW + 1):
        ledger.submit(1, seq, c.RestartNode(node="n", by="n"))
    generation = ledger.state.members.rows["n"].restart_generation
    assert isinstance(ledger.submit(1, 100, c.RestartNode(node="n", by="n")), SessionLost)
    assert isinstance(ledger.submit(1, 90, c.RestartNode(node="n", by="n")), SessionLost)
    assert isinstance(ledger.submit(1, 101, c.RestartNode(node="n", by="n")), Done)
    assert ledger.state.members.rows["n"].restart_generation == generation


def test_expired_or_unknown_session_cannot_run_commands() -> None:
    ledger = Ledger.bootstrap()
    other = ledger.submit(0, 0, c.OpenSession(owner="m", boot=1))
    assert isinstance(other, SessionOpened)
    row = ledger.state.sessions.rows[other.session]
    used = c.ExpireSession(session=other.session, last_index=row.last_index - 1)
    assert isinstance(ledger.do(used), Refused)
    ledger.do(c.ExpireSession(session=other.session, last_index=row.last_index))
    assert isinstance(ledger.submit(other.session, 1, c.RestartNode(node="n", by="n")), SessionLost)
    assert isinstance(ledger.submit(777, 1, c.RestartNode(node="n", by="n")), SessionLost)
    assert isinstance(ledger.submit(0, 0, c.RestartNode(node="n", by="n")), SessionLost)
    assert ledger.state.members.rows["n"].restart_generation == 0


def change(index: int, voters: tuple[str, ...] | None, session: int = 0, seq: int = 0) -> Entry:
    return Entry(index, 1, 0, session, seq, c.encode_command(c.ChangeVoters()), voters)


@pytest.mark.usefixtures("newest_format")
def test_voters_follow_the_latest_membership_entry() -> None:
    state = Ledger().state
    assert state.voters == ()
    applied = state.apply(change(1, ("a", "b", "c")))
    assert applied.result == Done.of("voters_changed", voters="a, b, c")
    assert applied.events == (VotersChanged(voters="a, b, c"),)
    state.apply(change(2, ("a",)))
    assert state.voters == ("a",)
    assert isinstance(state.apply(change(3, None)).result, Refused)
    assert state.voters == ("a",)
    restart = c.encode_command(c.RestartNode(node="n", by="n"))
    with pytest.raises(AssertionError):
        state.apply(Entry(4, 1, 0, 0, 0, restart, ("b",)))


def test_voters_change_even_if_the_command_is_deduplicated() -> None:
    ledger = Ledger.bootstrap()
    index = ledger.state.index
    first = ledger.state.apply(change(index + 1, ("a", "n"), 1, 70))
    again = ledger.state.apply(change(index + 2, ("n",), 1, 70))
    assert (again.first_index, again.result, again.events) == (index + 1, first.result, ())
    lost = ledger.state.apply(change(index + 3, ("b",), 777, 1))
    assert isinstance(lost.result, SessionLost)
    assert ledger.state.voters == ("b",)


def test_new_boot_closes_earlier_sessions() -> None:
    ledger = Ledger.bootstrap()
    other = ledger.submit(0, 0, c.OpenSession(owner="m", boot=1))
    opened = ledger.submit(0, 0, c.OpenSession(owner="n", boot=2))
    assert isinstance(opened, SessionOpened) and isinstance(other, SessionOpened)
    assert list(ledger.state.sessions.rows) == [other.session, opened.session]
    assert isinstance(ledger.do(c.RestartNode(node="n", by="n")), SessionLost)
    assert isinstance(ledger.submit(0, 0, c.OpenSession(owner="n", boot=1)), Refused)


# Members and desired state


def test_outdated_boot_cannot_join() -> None:
    ledger = Ledger.bootstrap()
    ledger.do(join_command("n", 3))
    assert isinstance(ledger.do(join_command("n", 2)), Refused)
    assert ledger.state.members.rows["n"].boot == 3


def test_new_boot_requeues_claims_without_counting_an_attempt() -> None:
    ledger = Ledger.bootstrap()
    item = ledger.add()
    claimed = ledger.claim()
    ledger.do(join_command("n", 2))
    row = ledger.state.work.rows[item]
    assert (row.state, row.attempts, row.error) == ("pending", 0, None)
    late = c.CompleteWork(item=item, claim=claimed.claim, outcome=SELFPLAY_DONE)
    assert isinstance(ledger.do(late), Refused)
    stale = c.ClaimWork(node="n", boot=1, kinds=("selfplay",), slots=1)
    assert isinstance(ledger.do(stale), Refused)


def test_draining_node_is_drained_after_releasing_its_last_claim() -> None:
    ledger = Ledger.bootstrap()
    item = ledger.add()
    claimed = ledger.claim()
    ledger.do(c.SetNodeMode(node="n", mode="draining", by="n"))
    assert ledger.state.node_mode("n") == "draining"
    claim = c.ClaimWork(node="n", boot=1, kinds=("selfplay",), slots=1)
    assert isinstance(ledger.do(claim), Refused)
    ledger.do(c.ReturnWork(item=item, claim=claimed.claim, reason="draining"))
    assert ledger.state.node_mode("n") == "drained"
    assert ledger.state.work.rows[item].attempts == 0


def test_restart_increments_the_generation_of_known_nodes_only() -> None:
    ledger = Ledger.bootstrap()
    ledger.do(c.RestartNode(node="n", by="n"))
    assert ledger.state.members.rows["n"].restart_generation == 1
    assert isinstance(ledger.do(c.RestartNode(node="x", by="n")), Refused)
    assert isinstance(ledger.do(c.SetNodeMode(node="x", mode="draining", by="n")), Refused)


# The queue


def test_claims_follow_priority_then_age_and_count_skipped_items() -> None:
    ledger = Ledger.bootstrap()
    low, high, later = ledger.add(priority=1), ledger.add(priority=9), ledger.add(priority=9)
    ledger.register(1)
    job = ledger.add(training((sha(1),)), priority=99)
    kinds = c.ClaimWork(node="n", boot=1, kinds=("selfplay",), slots=2)
    claimed = ledger.do(kinds)
    assert claimed == Claimed(ledger.state.index, (high, later), {"kind": 1, "slots": 1})
    ledger.do(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))
    assert ledger.claim(slots=5).rejections == {"paused": 2}
    ledger.do(c.SetConfigMode(config=CONFIG, mode="active", by="n"))
    assert ledger.claim(slots=5).items == (job, low)


def test_claim_assigns_the_current_selfplay_model() -> None:
    ledger = Ledger.bootstrap()
    item = ledger.add()
    model = ledger.publish(5)
    ledger.do(c.SetGenerator(config=CONFIG, model=model, reason="newest"))
    ledger.claim()
    payload = ledger.state.work.rows[item].payload
    assert isinstance(payload, SelfplayWork) and payload.weights == model


def test_completion_is_idempotent_for_the_same_claim() -> None:
    ledger = Ledger.bootstrap()
    item = ledger.add()
    claimed = ledger.claim()
    done = c.CompleteWork(item=item, claim=claimed.claim, outcome=SELFPLAY_DONE)
    first = ledger.do(done)
    completed = ledger.state.work.rows[item]
    assert ledger.do(done) == first
    assert ledger.state.work.rows[item] is completed
    other = c.CompleteWork(item=item, claim=claimed.claim + 1, outcome=SELFPLAY_DONE)
    assert isinstance(ledger.do(other), Refused)


def test_expired_claim_is_fenced_after_a_new_claim() -> None:
    ledger = Ledger.bootstrap()
    item = ledger.add()
    old = ledger.claim().claim
    ledger.do(c.ExpireClaim(item=item, claim=old))
    new = ledger.claim().claim
    late = c.CompleteWork(item=item, claim=old, outcome=SELFPLAY_DONE)
    assert isinstance(ledger.do(late), Refused)
    assert isinstance(ledger.do(c.ExpireClaim(item=item, claim=old)), Refused)
    assert isinstance(ledger.do(c.FailWork(item=item, claim=old, reason="x")), Refused)
    row = ledger.state.work.rows[item]
    assert row.claim is not None and (row.state, row.claim.index) == ("claimed", new)


def test_item_fails_permanently_after_max_attempts() -> None:
    ledger = Ledger.bootstrap()
    item = ledger.add(attempts=2)
    for reason in ("first", "second"):
        ledger.do(c.FailWork(item=item, claim=ledger.claim().claim, reason=reason))
    row = ledger.state.work.rows[item]
    assert (row.state, row.attempts, row.error, row.claim) == ("failed", 2, "second", None)
    assert ledger.claim().items == ()


def test_cancelled_item_cannot_be_completed() -> None:
    ledger = Ledger.bootstrap()
    item = ledger.add()
    claimed = ledger.claim()
    ledger.do(c.CancelWork(item=item, by="n"))
    done = c.CompleteWork(item=item, claim=claimed.claim, outcome=SELFPLAY_DONE)
    assert isinstance(ledger.do(done), Refused)
    assert isinstance(ledger.do(c.CancelWork(item=item, by="n")), Done)
    ledger.do(c.EvictWork(items=(item, 4711)))
    assert item not in ledger.state.work.rows


def test_unfinished_items_are_not_evicted() -> None:
    ledger = Ledger.bootstrap()
    item = ledger.add()
    ledger.do(c.EvictWork(items=(item,)))
    assert item in ledger.state.work.rows


def test_invalid_or_duplicate_work_is_refused() -> None:
    ledger = Ledger.bootstrap()
    model = ledger.publish(5)
    ledger.record(model, "random-1", 0, 5, 15)
    wrong = {
        "no such shard": training((sha(55),)),
        "no such parent": training((sha(1),), sha(56)),
        "no such candidate": EvaluationWork(sha(57), "random-1", 20, 32),
        "no such opponent": EvaluationWork(model, sha(58), 20, 32),
        "met already": EvaluationWork(model, "random-1", 20, 32),
    }
    for payload in wrong.values():
        command = c.AddWork(config=CONFIG, payload=payload, priority=1, max_attempts=1, timeout_s=1)
        assert isinstance(ledger.do(command), Refused), payload
    ledger.add(training((sha(1),)))
    ledger.add(EvaluationWork(model, "heuristic-1", 20, 32))
    for payload in (training((sha(1),)), EvaluationWork(model, "heuristic-1", 20, 32)):
        command = c.AddWork(config=CONFIG, payload=payload, priority=1, max_attempts=1, timeout_s=1)
        assert isinstance(ledger.do(command), Refused), payload


# Shards


def test_overlapping_shards_are_refused() -> None:
    ledger = Ledger.bootstrap()
    item = ledger.add()
    claim = ledger.claim().claim

    def register(number: int, first: int, games: int) -> object:
        facts = shard(number, run=1, first=first, games=games)
        return ledger.do(c.RegisterShard(item=item, claim=claim, shard=facts))

    assert register(1, 10, 10) == ShardKept(sha(1), False)
    assert register(1, 10, 10) == ShardKept(sha(1), False)
    for number, (first, games) in enumerate([(10, 10), (0, 11), (19, 1), (12, 2), (0, 32)], 2):
        assert isinstance(register(number, first, games), Refused), (first, games)
    assert register(9, 0, 10) == ShardKept(sha(9), False)
    assert register(10, 20, 5) == ShardKept(sha(10), False)
    assert ledger.state.shards.totals_for(CONFIG).games == 25
    ledger.state.check()


def test_shard_from_a_stale_claim_is_marked_late() -> None:
    ledger = Ledger.bootstrap()
    item = ledger.add()
    claim = ledger.claim().claim
    ledger.do(c.ExpireClaim(item=item, claim=claim))
    assert ledger.register(3, item, claim) == ShardKept(sha(3), True)
    assert ledger.register(4, 4711, claim) == ShardKept(sha(4), True)
    assert ledger.state.shards.totals_for(CONFIG).games == 64


def test_shard_is_attributed_to_the_session_owner() -> None:
    ledger = Ledger.bootstrap()
    ledger.register(3, 4711, 12)
    ledger.submit(0, 0, c.OpenSession(owner="gpu-2", boot=1))
    command = c.RegisterShard(item=4711, claim=12, shard=shard(4))
    ledger.submit(ledger.state.index, 1, command)
    assert ledger.state.shards.rows[sha(3)].maker == "n"
    assert ledger.state.shards.rows[sha(4)].maker == "gpu-2"


def test_model_is_attributed_to_the_claiming_node() -> None:
    ledger = Ledger.bootstrap()
    ledger.do(join_command("gpu-2"))
    ledger.register(1)
    item = ledger.add(training((sha(1),)))
    claim = ledger.claim(node="gpu-2").claim
    ledger.do(c.CompleteWork(item=item, claim=claim, outcome=training_outcome(sha(50))))
    assert ledger.state.models.rows[sha(50)].maker == "gpu-2"


def test_shard_with_conflicting_metadata_is_refused() -> None:
    ledger = Ledger.bootstrap()
    ledger.register(3)
    assert isinstance(ledger.register(3, games=31), Refused)


# Models


def test_training_publishes_a_candidate_with_its_lineage() -> None:
    ledger = Ledger.bootstrap()
    first = ledger.publish(5, games=20)
    second = ledger.publish(6, games=30, parent=first)
    rows = ledger.state.models.for_config(CONFIG)
    assert [(m.sha256, m.generation, m.parent) for m in rows] == [
        (first, 1, None),
        (second, 2, first),
    ]
    row = ledger.state.configs.rows[CONFIG]
    assert (row.generation, row.games_fitted, row.generator) == (2, 30, None)
    assert ledger.state.model_status(rows[0]) == "candidate"


def test_duplicate_model_does_not_add_a_generation() -> None:
    ledger = Ledger.bootstrap()
    ledger.publish(5, games=20)
    ledger.publish(5, games=32)
    assert len(ledger.state.models.rows) == 1
    row = ledger.state.configs.rows[CONFIG]
    assert (row.generation, row.games_fitted) == (1, 32)


def test_only_valid_match_results_are_recorded() -> None:
    ledger = Ledger.bootstrap()
    model = ledger.publish(5)
    item = ledger.add(EvaluationWork(model, "random-1", 20, 32))
    claim = ledger.claim().claim
    for outcome in (SELFPLAY_DONE, training_outcome(sha(8))):
        command = c.CompleteWork(item=item, claim=claim, outcome=outcome)
        assert isinstance(ledger.do(command), Refused), outcome
    for impossible in (match(1, 2, 3, 4), match(0, 0, 0)):
        ledger.do(c.CompleteWork(item=item, claim=claim, outcome=impossible))
        assert ledger.state.work.rows[item].error.code == "report_invalid"
        claim = ledger.claim().claim
    ledger.do(c.CompleteWork(item=item, claim=claim, outcome=match(1, 4, 15)))
    assert ledger.state.models.rows[model].matches == {"random-1": match(1, 4, 15)}


def test_match_chunks_accumulate_without_repeating_openings() -> None:
    ledger = Ledger.bootstrap()
    work = EvaluationWork(ledger.publish(5), "random-1", 20, 32)
    for node in ("m", "o"):
        ledger.do(replace(join_command(node), boot_record=make_boot()))
    items = [ledger.add(replace(work, first_opening=first), attempts=1) for first in (0, 20, 40)]
    claims = [ledger.claim(node=node).claim for node in ("n", "m", "o")]
    for first in (0, 40, 61):
        assert "start at opening 60" in refusal(ledger, replace(work, first_opening=first))
    assert "already queued or running" in refusal(ledger, work)
    for chunk_index, outcome in ((2, match(1, 4, 15)), (0, match(2, 8, 10))):
        ledger.do(
            c.CompleteWork(item=items[chunk_index], claim=claims[chunk_index], outcome=outcome)
        )
        ledger.do(
            c.CompleteWork(item=items[chunk_index], claim=claims[chunk_index], outcome=outcome)
        )
    (recorded,) = ledger.state.models.rows[work.candidate].matches.values()
    assert (recorded.histogram, recorded.distinct_openings, recorded.distinct_games) == (
        (3, 12, 25),
        40,
        80,
    )
    assert recorded.early and recorded.seconds == 18.0
    ledger.do(c.FailWork(item=items[1], claim=claims[1], reason="no memory"))
    again = ledger.do(c.RetryWork(item=items[1], by="n"))
    assert again == Refused.of("match_offset_invalid", opening=40)
    assert "already been evaluated against random-1" in refusal(ledger, work)
    digest = ledger.state.digest()
    loader = Loader(CLUSTER_ID)
    for chunk in ledger.state.snapshot(CLUSTER_ID):
        loader.feed(chunk)
    assert ClusterState.from_snapshot(loader).digest() == digest


def refusal(ledger: Ledger, work: EvaluationWork) -> str:
    add = c.AddWork(config=CONFIG, payload=work, priority=1, max_attempts=1, timeout_s=9)
    refused = ledger.do(add)
    assert isinstance(refused, Refused), refused
    return refused.reason


def test_promotion_requires_a_verdict_against_the_current_champion() -> None:
    ledger = Ledger.bootstrap()
    first, second = ledger.publish(5), ledger.publish(6)
    stale = c.Promote(config=CONFIG, model=first, verdict=verdict(against=second))
    assert isinstance(ledger.do(stale), Refused)
    ledger.do(c.Promote(config=CONFIG, model=first, verdict=verdict()))
    assert ledger.state.configs.rows[CONFIG].champion == first
    assert isinstance(ledger.do(c.Promote(config=CONFIG, model=second, verdict=verdict())), Refused)
    ledger.do(c.Reject(config=CONFIG, model=second, verdict=verdict("rejected", first)))
    again = c.Promote(config=CONFIG, model=second, verdict=verdict(against=first))
    assert isinstance(ledger.do(again), Refused)
    rows = ledger.state.models.rows
    assert ledger.state.model_status(rows[first]) == "champion"
    assert ledger.state.model_status(rows[second]) == "rejected"
    assert rows[first].verdict == verdict()


def test_replaced_champion_is_retired_not_rejected() -> None:
    ledger = Ledger.bootstrap()
    first, second = ledger.publish(5), ledger.publish(6)
    ledger.do(c.Promote(config=CONFIG, model=first, verdict=verdict()))
    ledger.do(c.Promote(config=CONFIG, model=second, verdict=verdict(against=first)))
    assert ledger.state.model_status(ledger.state.models.rows[first]) == "retired"
    assert ledger.state.model_status(ledger.state.models.rows[second]) == "champion"


def test_invalid_rejection_and_unknown_model_are_refused() -> None:
    ledger = Ledger.bootstrap()
    model = ledger.publish(5)
    assert isinstance(ledger.do(c.Reject(config=CONFIG, model=model, verdict=verdict())), Refused)
    unknown = c.Reject(config=CONFIG, model=sha(9), verdict=verdict("rejected"))
    assert isinstance(ledger.do(unknown), Refused)
    generator = c.SetGenerator(config=CONFIG, model=sha(9), reason="x")
    assert isinstance(ledger.do(generator), Refused)
    other = c.SetGenerator(config="hex8_3p", model=model, reason="x")
    assert isinstance(ledger.do(other), Refused)


# Encoding


def test_out_of_range_command_is_refused_before_logging() -> None:
    with pytest.raises(c.CommandError, match=r"\$\.slots"):
        c.encode_command(c.ClaimWork(node="n", boot=1, kinds=("selfplay",), slots=0))
    huge = join_command("n", 1, name="n" * MAX_COMMAND_BYTES)
    with pytest.raises(c.CommandError, match="the limit is"):
        c.encode_command(huge)


@pytest.mark.parametrize("data", [b"", b"\xc1", b"\x81\xa2do\xa7unknown", b"\x91" * 5000, b"\xff"])
def test_undecodable_command_raises_and_leaves_the_state_unchanged(data: bytes) -> None:
    ledger = Ledger.bootstrap()
    before = ledger.state.digest()
    with pytest.raises(c.CommandError):
        ledger.state.apply(Entry(ledger.state.index + 1, 1, 0, 1, 99, data))
    assert ledger.state.digest() == before


def test_long_reason_is_truncated() -> None:
    text = c.truncate_reason("line one\n" + "x" * 900)
    assert len(text) == 500 and "\n" not in text
    c.encode_command(c.FailWork(item=1, claim=1, reason=text))
