"""Every table has a size limit and refuses commands that would exceed it."""

from functools import partial

from ringrift.cluster.pipeline.selfplay import selfplay_jobs
from ringrift.cluster.pipeline.selfplay.allocation import NO_SHARES
from ringrift.cluster.pipeline.training.training_jobs import schedule_training
from ringrift.cluster.state import (
    audit,
    members,
    models,
    queue,
    sessions,
    shards,
    shared_settings,
    state,
    tokens,
)
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.results import Done, Refused, SessionOpened, ShardKept
from ringrift.cluster.state.table import encode_row
from ringrift.settings.schema import PipelineSettings
from tests.support.cluster.state.cluster import (
    CONFIG,
    SELFPLAY,
    SELFPLAY_DONE,
    Ledger,
    join_command,
    match,
    sha,
    shard,
    training,
    training_outcome,
)
from tests.support.replacing import ConstantPatcher


def assert_refused(result: object, expected: str) -> None:
    assert isinstance(result, Refused), result
    assert expected in result.reason and result.reason.endswith(".")


def test_member_count_is_limited(bounds: ConstantPatcher) -> None:
    ledger = Ledger.bootstrap()
    bounds("ringrift.cluster.state.members", MAX_MEMBERS=1)
    assert_refused(ledger.do(join_command("m")), "1 members")
    again = join_command("n", 2)
    assert isinstance(ledger.do(again), Done)


def test_session_count_is_limited(bounds: ConstantPatcher) -> None:
    ledger = Ledger.bootstrap()
    bounds("ringrift.cluster.state.sessions", MAX_SESSIONS=1)
    assert_refused(ledger.submit(0, 0, c.OpenSession(owner="m", boot=1)), "Too many open sessions")
    # A new boot replaces the owner's earlier session, so it needs no extra capacity.
    assert not isinstance(ledger.submit(0, 0, c.OpenSession(owner="n", boot=2)), Refused)


def test_live_and_total_work_items_are_limited(bounds: ConstantPatcher) -> None:
    ledger = Ledger.bootstrap()
    items = [ledger.add(), ledger.add()]
    add = c.AddWork(config=CONFIG, payload=SELFPLAY, priority=1, max_attempts=1, timeout_s=1)
    bounds("ringrift.cluster.state.work", MAX_LIVE_ITEMS_V15=2)
    assert_refused(ledger.do(add), "queue is full")
    ledger.do(c.CancelWork(item=items[0], by="n"))
    bounds("ringrift.cluster.state.work", MAX_ITEMS_V15=2)
    assert_refused(ledger.do(add), "Too many work items")
    ledger.do(c.EvictWork(items=(items[0],)))
    ledger.add()


def test_full_shard_index_accepts_only_known_shards(bounds: ConstantPatcher) -> None:
    ledger = Ledger.bootstrap()
    ledger.register(1)
    bounds("ringrift.cluster.state.shards", MAX_SHARDS=1)
    assert_refused(ledger.register(2), "1 shards")
    assert ledger.register(1) == ShardKept(sha(1), True)


def test_full_registry_refuses_models_and_stops_training(
    bounds: ConstantPatcher,
) -> None:
    ledger = Ledger.bootstrap()
    ledger.publish(5)
    item = ledger.add(training((sha(1),)))
    claim = ledger.claim().claim
    bounds("ringrift.cluster.state.models", MAX_MODELS=1)
    done = c.CompleteWork(item=item, claim=claim, outcome=training_outcome(sha(6)))
    assert_refused(ledger.do(done), "1 models")
    assert ledger.state.work.rows[item].state == "claimed"
    ledger.do(c.CancelWork(item=item, by="n"))
    ledger.register(2)
    eager = PipelineSettings(min_new_samples=1)
    bounds("ringrift.cluster.state.models", MAX_MODELS=2)
    assert schedule_training(ledger.state, eager) != []
    bounds("ringrift.cluster.state.models", MAX_MODELS=1)
    assert schedule_training(ledger.state, eager) == []


def test_matches_per_model_are_limited(
    bounds: ConstantPatcher,
) -> None:
    ledger = Ledger.bootstrap()
    model = ledger.publish(5)
    ledger.record(model, "random-1", 1, 9, 10)
    bounds("ringrift.cluster.state.models", MAX_MATCHES=1)
    ledger.record(model, "heuristic-1", 5, 5, 10)
    assert ledger.state.models.rows[model].matches == {"random-1": match(1, 9, 10)}


def test_total_row_count_is_limited() -> None:
    configs = 12
    max_rows = (
        members.MAX_MEMBERS
        + tokens.MAX_TOKENS
        + sessions.MAX_SESSIONS
        + models.MAX_MODELS
        + shards.MAX_SHARDS
        + queue.MAX_ITEMS_V15
        + audit.MAX_LINES
        + 2 * configs
        + shared_settings.MAX_SETTINGS
        + shards.MAX_REMEMBERED_BYTES // 450  # the shortest row of retired shards
        + 1
    )
    assert max_rows <= 120_000


def test_token_count_is_limited(bounds: ConstantPatcher) -> None:
    ledger = Ledger.bootstrap()
    bounds("ringrift.cluster.state.tokens", MAX_TOKENS=1)
    make = partial(c.CreateToken, by="n", role="node", lifetime_s=9)
    assert isinstance(ledger.do(make(token=sha(1))), Done)
    assert_refused(ledger.do(make(token=sha(2))), "Too many tokens")
    ledger.do(c.ExpireToken(token=sha(1), by="n"))
    assert isinstance(ledger.do(make(token=sha(2))), Done)


def test_full_state_refuses_new_data_but_finishes_and_evicts_work(
    bounds: ConstantPatcher,
) -> None:
    ledger = Ledger.bootstrap()
    model = ledger.publish(5)
    item, other = ledger.add(priority=90), ledger.add()
    claim = ledger.claim().claim
    used = ledger.state.size_bytes
    assert used == sum(table.bytes for table in ledger.state.tables().values())
    bounds("ringrift.cluster.state.state", MAX_STATE_BYTES=used + state.RESERVE_BYTES - 1)
    assert ledger.state.full
    for command in (
        c.AddWork(config=CONFIG, payload=SELFPLAY, priority=1, max_attempts=1, timeout_s=1),
        c.RegisterShard(item=item, claim=claim, shard=shard(9)),
        c.CreateToken(by="n", token=sha(1), role="node", lifetime_s=9),
        c.AdmitMember(by="n", token=sha(1), member="m", name="m", key=sha(2)),
        c.RetryWork(item=item, by="n"),
    ):
        assert_refused(ledger.do(command), "state is full")
    assert (
        selfplay_jobs.SelfplayScheduler().decide(ledger.state, PipelineSettings(), 2, NO_SHARES)
        == []
    )
    done = c.CompleteWork(item=item, claim=claim, outcome=SELFPLAY_DONE)
    assert isinstance(ledger.do(done), Done)
    assert ledger.claim().items == (other,)
    assert isinstance(ledger.submit(0, 0, c.OpenSession(owner="m", boot=1)), SessionOpened)
    evicted = tuple(row.id for row in ledger.state.work.rows.values() if not row.live)
    assert isinstance(ledger.do(c.EvictWork(items=evicted)), Done)
    assert ledger.state.models.rows[model].verdict is None


def test_table_size_equals_the_sum_of_encoded_rows() -> None:
    ledger = Ledger.bootstrap()
    for _ in range(30):
        ledger.add()
        ledger.claim()
    for table in ledger.state.tables().values():
        assert table.bytes == sum(len(encode_row(key, row)) for key, row in table.items())
        assert all(table.row_size(k) == len(encode_row(k, row)) for k, row in table.items())


def test_unknown_configuration_accepts_no_work_or_shards() -> None:
    ledger = Ledger()
    ledger.submit(0, 0, c.OpenSession(owner="n", boot=1))
    ledger.do(join_command("n"))
    ledger.do(c.RaiseFormat(format=NEWEST, by="n"))
    add = c.AddWork(config=CONFIG, payload=SELFPLAY, priority=1, max_attempts=1, timeout_s=1)
    assert_refused(ledger.do(add), f"{CONFIG} is not enabled")
    assert_refused(ledger.register(1), f"{CONFIG} is not enabled")
    other = c.SetConfigMode(config="square8_2p", mode="active", by="n")
    ledger.do(other)
    item = c.AddWork(config="square8_2p", payload=SELFPLAY, priority=1, max_attempts=1, timeout_s=1)
    ledger.do(item)
    ledger.do(c.SetConfigMode(config=CONFIG, mode="active", by="n"))
    assert_refused(
        ledger.register(1, item=ledger.state.index - 1), "cannot have produced this shard"
    )
