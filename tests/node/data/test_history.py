"""The history database: idempotent recording, queries, retention and corruption recovery."""

import sqlite3
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from ringrift.cluster.state.results import Applied, Done
from ringrift.node.data.history import History, event_name, open_history
from ringrift.wire.events import AnyEvent, LoopFailed, ShardRegistered, WorkQueued
from ringrift.wire.raft import Entry
from ringrift.wire.views import EventView
from tests.support.replacing import ConstantPatcher


def make_entry(index: int) -> Applied:
    """Return a log entry with `index % 3` events."""
    events: list[AnyEvent] = [
        WorkQueued(item=index, kind="selfplay", config="hex8_2p"),
        ShardRegistered(config="hex8_2p", shard=f"{index:064x}", games=32, total=32 * index),
    ]
    entry = Entry(index, 1, 1_000 * index, 1, index, b"")
    return Applied(entry, index, Done("done"), tuple(events[: index % 3]))


@pytest.fixture
def history(tmp_path: Path) -> Iterator[History]:
    database = History(tmp_path / "history.sqlite")
    yield database
    database.close()


def test_events_round_trip(history: History) -> None:
    (first, second) = history.record([make_entry(2)])
    assert history.recent(10, None) == (first, second)
    assert first == EventView(
        seq=1,
        at=2.0,
        name="WORK_QUEUED",
        config="hex8_2p",
        node=None,
        index=2,
        text=make_entry(2).events[0].summary(),
        fields={"item": 2, "kind": "selfplay"},
    )


@pytest.mark.extended
@settings(suppress_health_check=[HealthCheck.function_scoped_fixture], max_examples=30)
@given(restarts=st.lists(st.tuples(st.integers(0, 20), st.integers(0, 20)), max_size=5))
def test_replay_is_idempotent(tmp_path: Path, restarts: list[tuple[int, int]]) -> None:
    path = tmp_path / "history.sqlite"
    path.unlink(missing_ok=True)
    new: list[EventView] = []
    for start, length in [*restarts, (0, 21)]:
        history = History(path)
        new += history.record(make_entry(i) for i in range(start + 1, start + 1 + length))
        history.close()
    history = History(path)
    events, games = history.recent(1_000, None), history.list_games_since(0)
    history.close()
    assert len(events) == len(new) == len({(e.index, e.name) for e in events})
    assert sorted(new, key=lambda e: e.seq) == list(events)
    assert {e.index for e in events} >= {i for i in range(1, 22) if i % 3}
    assert len(games) == len({e.index for e in events if e.name == "NEW_GAMES_AVAILABLE"})


def test_locked_database_is_not_treated_as_corrupt(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "history.sqlite"
    history = History(path)
    kept = history.record([make_entry(2)])
    history.close()
    monkeypatch.setattr(sqlite3, "connect", partial(sqlite3.connect, timeout=0))
    other = sqlite3.connect(path)
    other.execute("BEGIN IMMEDIATE")
    history = open_history(path)
    assert len(history.record([make_entry(2), make_entry(5)])) == 4
    history.close()
    other.close()
    history = open_history(path)
    assert history.recent(9, None) == tuple(kept)
    assert history.applied_index == 2  # Later entries are replayed from the Raft log.
    history.close()
    assert [file.name for file in tmp_path.iterdir()] == [path.name]


def test_corrupt_databases_are_kept_for_inspection(tmp_path: Path) -> None:
    path = tmp_path / "history.sqlite"
    for number in (1, 2):
        path.write_bytes(b"no database " * 100)
        (tmp_path / "history.sqlite-wal").write_bytes(b"stale WAL")
        history = open_history(path)
        assert history.recent(9, None) == ()
        history.close()
        assert (tmp_path / f"history.damaged-{number}").read_bytes() == b"no database " * 100


def test_only_newest_corrupt_databases_are_kept(tmp_path: Path) -> None:
    path = tmp_path / "history.sqlite"
    for number in range(12):
        path.write_bytes(b"no database %d" % number * 100)
        open_history(path).close()
    kept = sorted(file.name for file in tmp_path.glob("*.damaged-*"))
    assert kept == ["history.damaged-10", "history.damaged-11", "history.damaged-12"]


def test_events_can_be_paginated(history: History) -> None:
    history.record(make_entry(i) for i in range(1, 30))
    everything = history.recent(1_000, None)
    assert history.recent(3, None) == everything[-3:]
    paged, after = [], 0
    while page := history.recent(7, after):
        paged += page
        after = page[-1].seq
    assert tuple(paged) == everything


def test_search_is_applied_before_limit(history: History) -> None:
    found = [
        history.record_local(LoopFailed(loop=name, reason="Ärger"), 1_000)
        for name in ("fetch", "push", "fetch", "push", "push")
    ]
    assert history.recent(2, None, "FETCH ärger") == (found[0], found[2])
    assert history.recent(1, None, "fetch") == (found[2],)
    assert history.recent(1, found[0].seq, "fetch") == (found[2],)
    assert history.recent(9, None, "fetch push") == ()


def test_routine_events_are_trimmed_first(history: History, bounds: ConstantPatcher) -> None:
    bounds("ringrift.node.data.history", MAX_EVENTS=2, TRIM_EVERY=1)
    day_ms = 86_400_000
    kept = history.record_local(LoopFailed(loop="fetch", reason="x"), 40 * day_ms)
    for day in (41, 42, 43, 44):
        event = WorkQueued(item=day, kind="selfplay", config="hex8_2p")
        history.record_local(event, day * day_ms)
    assert [view.at for view in history.recent(9, None)] == [kept.at, 43 * 86_400, 44 * 86_400]
    history.record_local(LoopFailed(loop="fetch", reason="x"), 71 * day_ms)
    assert kept not in history.recent(9, None)


def test_local_events_have_no_log_index(history: History) -> None:
    view = history.record_local(LoopFailed(loop="worker", reason="out of memory"), 5_000)
    assert (view.seq, view.index, view.name) == (1, None, "LOOP_FAILED")
    assert history.applied_index == 0
    assert history.recent(1, None) == (view,)


def test_failed_transaction_is_rolled_back(history: History) -> None:
    def entries() -> Iterator[Applied]:
        yield make_entry(1)
        raise RuntimeError("the feed broke")

    with pytest.raises(RuntimeError):
        history.record(entries())
    assert history.recent(10, None) == ()
    assert history.applied_index == 0


def test_failed_commit_leaves_no_open_transaction(history: History) -> None:
    history._db.executescript(
        "PRAGMA foreign_keys = ON; CREATE TABLE a (id INTEGER PRIMARY KEY);"
        "CREATE TABLE b (a INTEGER REFERENCES a DEFERRABLE INITIALLY DEFERRED);"
        "CREATE TRIGGER fails AFTER INSERT ON events BEGIN INSERT INTO b VALUES (7); END;"
    )
    for _ in range(2):
        with pytest.raises(sqlite3.IntegrityError):
            history.record([make_entry(1)])
    history._db.execute("DROP TRIGGER fails")
    assert len(history.record([make_entry(1)])) == 1


def test_invalid_database_file_raises(tmp_path: Path) -> None:
    (tmp_path / "history.sqlite").write_bytes(b"not a database, not even a short one" * 40)
    with pytest.raises(sqlite3.DatabaseError):
        History(tmp_path / "history.sqlite")


def test_event_name_is_its_tag() -> None:
    assert event_name(LoopFailed(loop="x", reason="y")) == "LOOP_FAILED"


def test_corrupt_page_triggers_rebuild(tmp_path: Path) -> None:
    path = tmp_path / "history.sqlite"
    history = History(path)
    history.record([make_entry(i) for i in range(1, 400)])
    history.close()
    content = bytearray(path.read_bytes())
    content[4096 * 12 :] = b"x" * (len(content) - 4096 * 12)
    path.write_bytes(content)
    history = open_history(path)
    assert history.begin_replay() == 399  # Opening does not detect the corruption.
    assert history.run_with_recovery(lambda: history.record([make_entry(400)])) == []
    assert history.is_behind
    assert history.begin_replay() == 0
    history.record([make_entry(i) for i in range(1, 402)])
    assert (history.applied_index, len(history.recent(1_000, None))) == (401, 402)
    history.close()
    assert (tmp_path / "history.damaged-1").read_bytes() == content


def test_recovery_falls_back_to_memory_when_disk_is_full(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "history.sqlite"
    history = History(path)
    history.record([make_entry(2)])
    with sqlite3.connect(path) as other:
        other.execute("UPDATE events SET text = CAST(x'ff' AS TEXT)")
    other.close()

    def raise_disk_full(_self: Path, _target: str) -> None:
        raise OSError(28, "No space left on device")

    with monkeypatch.context() as patched:
        patched.setattr(Path, "replace", raise_disk_full)
        assert history.run_with_recovery(lambda: history.recent(9, None)) == ()
    assert history.begin_replay() == 0
    assert [event.index for event in history.record([make_entry(2)])] == [2, 2]
    history.close()
