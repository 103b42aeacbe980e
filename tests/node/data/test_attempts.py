"""The attempts of work items, and event filters, in the history database."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.state import ClusterState
from ringrift.node.data.history import History
from tests.support.cluster.state.cluster import SELFPLAY_DONE, Ledger


@pytest.fixture
def history() -> Iterator[History]:
    database = History(Path(":memory:"))
    yield database
    database.close()


def replay(ledger: Ledger, history: History) -> None:
    state = ClusterState()
    history.record(state.apply(entry) for entry in ledger.entries)


def test_attempts_distinguish_failures_from_releases(history: History) -> None:
    ledger = Ledger.bootstrap()
    item = ledger.add()
    ledger.do(c.ReturnWork(item=item, claim=ledger.claim().claim, reason="draining"))
    ledger.do(c.FailWork(item=item, claim=ledger.claim().claim, reason="crashed"))
    ledger.do(c.ExpireClaim(item=item, claim=ledger.claim().claim))
    claim = ledger.claim().claim
    replay(ledger, history)
    running = history.list_attempts(item, ledger.entries[-1].at_ms + 5_000)[-1]
    assert (running.outcome, running.duration_s) == ("running", 5.0)

    ledger.do(c.CompleteWork(item=item, claim=claim, outcome=SELFPLAY_DONE))
    replay(ledger, history)  # Entries that are already recorded must not be counted again.
    attempts = history.list_attempts(item, 10**9)
    assert [each.outcome for each in attempts] == ["released", "failed", "failed", "completed"]
    assert [each.reason for each in attempts[:2]] == ["draining", "crashed"]
    assert {each.duration_s for each in attempts} == {0.001}
    assert history.list_last_nodes() == {item: "n"}


def test_events_are_filtered_by_name_before_limit(history: History) -> None:
    ledger = Ledger.bootstrap()
    for _ in range(5):
        ledger.add()
    replay(ledger, history)
    assert [it.name for it in history.recent(1, None, "", ["NODE_STARTED", "' OR 1 --"])] == [
        "NODE_STARTED"
    ]
    assert history.recent(9, None, "queued", ["NODE_STARTED"]) == ()
