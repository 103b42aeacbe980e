"""Impossible values fail the attempt or are refused, and sums cannot overflow."""

import pytest
from msgspec.structs import replace

from ringrift.cluster.state import apply_files, reports
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.results import SessionOpened, ShardKept
from ringrift.cluster.state.sessions import MAX_SESSIONS_PER_OWNER
from ringrift.cluster.state.work import EvaluationWork
from ringrift.wire.panels import TaskResult
from tests.support.cluster.pipeline.panels import PanelCluster
from tests.support.cluster.state.cluster import (
    CONFIG,
    SELFPLAY,
    SELFPLAY_DONE,
    Ledger,
    match,
    sha,
    shard,
)
from tests.support.cluster.state.invalid_reports import (
    HUGE,
    INVALID_REPORTS,
    INVALID_REQUESTS,
    MODEL,
    start_attempt,
)


def start(state_format: int = NEWEST) -> Ledger:
    ledger = Ledger.bootstrap(state_format)
    ledger.publish(int(MODEL, 16))
    return ledger


@pytest.mark.extended
@pytest.mark.parametrize(("field", "build"), INVALID_REPORTS)
def test_invalid_report_fails_the_attempt_and_stores_nothing(field: str, build) -> None:
    ledger = start()
    command = build(ledger)
    state = ledger.state
    before = dict(state.models.rows), dict(state.shards.totals)
    ledger.do(command)
    item = state.work.rows[command.item]
    assert (item.state, item.error.code) == ("failed", "report_invalid")
    assert dict(item.error.arguments)["field"] == field
    assert (dict(state.models.rows), dict(state.shards.totals)) == before
    assert item.kind in state.failures.rows["n"]


@pytest.mark.parametrize(("field", "command"), INVALID_REQUESTS)
def test_invalid_request_is_refused(field: str, command: c.Command) -> None:
    result = start().do(command)
    assert result.code == "value_invalid"
    assert dict(result.message.arguments)["field"] == field


@pytest.mark.parametrize(
    ("field", "fields"),
    [
        ("len(wins)", {"wins": "1"}),
        ("distinct_openings", {"distinct_openings": 1_000}),
        ("distinct_games", {"distinct_games": 1_000}),
    ],
)
def test_invalid_panel_result_fails_the_attempt(field: str, fields: dict) -> None:
    cluster = PanelCluster(4)
    cluster.crown()
    cluster.publish(0.6)
    cluster.lead()
    claimed = cluster.ledger.claim(node="n3")
    (item,) = claimed.items
    result = TaskResult("1" * len(cluster.state.work.rows[item].panel_task.games), 1, 1)
    cluster.do(c.CompleteWork(item=item, claim=claimed.claim, outcome=replace(result, **fields)))
    assert dict(cluster.state.work.rows[item].error.arguments)["field"] == field


def test_invalid_report_names_the_range_and_keeps_the_valid_shards() -> None:
    ledger = start()
    item, claim = start_attempt(ledger, SELFPLAY)
    ledger.register(2, item, claim)
    ledger.do(c.CompleteWork(item=item, claim=claim, outcome=replace(SELFPLAY_DONE, games=HUGE)))
    assert f"games is {HUGE}, expected 0 to 1096" in str(ledger.state.work.rows[item].error)
    assert ledger.register(3, item, claim) == ShardKept(sha(3), late=True)
    assert ledger.state.shards.by_age(CONFIG) == [sha(1), sha(2), sha(3)]


def test_valid_chunks_cannot_add_up_to_an_oversized_match() -> None:
    ledger = start()
    for first in range(0, reports.MAX_MATCH_OPENINGS, 10_000):
        chunk = EvaluationWork(MODEL, "random-1", 10_000, 32, None, first)
        item, claim = start_attempt(ledger, chunk)
        ledger.do(c.CompleteWork(item=item, claim=claim, outcome=match(0, 0, 10_000)))
    assert ledger.state.models.rows[MODEL].matches["random-1"].histogram == (0, 0, 1_000_000)
    chunk = replace(chunk, openings=1, first_opening=1_000_000)
    add = c.AddWork(config=CONFIG, payload=chunk, priority=1, max_attempts=1, timeout_s=9)
    assert ledger.do(add).code == "value_invalid"


def test_totals_are_limited_even_by_undropping(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(apply_files, "MAX_TOTAL", 2 * shard(1).bytes)
    ledger = start()
    ledger.register(2)
    assert ledger.register(3).code == "too_many_shards"
    selection = {"config": CONFIG, "selection": "", "shards": (sha(2),), "by": "n"}
    ledger.do(c.DropGames(**selection))
    assert isinstance(ledger.register(3), ShardKept)
    assert ledger.do(c.UndropGames(**selection)).code == "too_many_shards"


def test_new_session_replaces_the_owners_least_recently_used_one() -> None:
    ledger = start()
    active = ledger.submit(0, 0, c.OpenSession(owner="m", boot=1)).session
    for _ in range(3 * MAX_SESSIONS_PER_OWNER):
        assert isinstance(ledger.submit(0, 0, c.OpenSession(owner="m", boot=1)), SessionOpened)
        ledger.do(c.ReportFiles(node="n"), session=active)
    sessions = ledger.state.sessions.rows
    assert len(sessions) == MAX_SESSIONS_PER_OWNER + 1 and {1, active} <= sessions.keys()
