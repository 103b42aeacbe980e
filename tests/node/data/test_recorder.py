"""The recorder's game rates, promotion times and recovery from corruption."""

import sqlite3
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from ringrift.cluster.state.results import Applied, Done
from ringrift.node.data.history import History, Recorder, open_history
from ringrift.node.raft.replica import EntryCursor, EntryWindow
from ringrift.node.runtime.event_bus import EventBus
from ringrift.node.runtime.loops import LoopRecord, LoopReporter
from ringrift.wire.events import ModelPromoted
from ringrift.wire.raft import Entry
from tests.support.blocking import run_after_checkpoint
from tests.support.node.data.history import CONFIG, FakeLog, ShardFeed
from tests.support.node.virtual_clock import VirtualClock


@pytest.mark.extended
async def test_corrupt_history_is_rebuilt_from_log(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    clock, start, path = VirtualClock(), trio.current_time(), tmp_path / "history.sqlite"
    log: Any = ShardFeed(clock, *(start + second for second in range(1, 201)))
    history = History(path)
    recorder = Recorder(history, log, EventBus(1), EventBus(9), run_after_checkpoint, clock)
    with trio.move_on_after(150.5):
        await recorder.run_feed(LoopReporter(LoopRecord(), clock, lambda: None))
    history.close()
    path.write_bytes(path.read_bytes()[: 4096 * 12].ljust(path.stat().st_size, b"x"))
    recorder.history = open_history(path)
    with trio.move_on_after(100):
        await recorder.run_feed(LoopReporter(LoopRecord(), clock, lambda: None))
    events = await recorder.recent(1_000, None)
    assert [event.index for event in events] == list(range(1, 201))
    assert events[0].seq > 150  # Existing cursors stay valid.
    recorder.history.close()


async def test_corruption_found_by_reader_is_repaired_while_log_is_idle(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    clock, start, path = VirtualClock(), trio.current_time(), tmp_path / "history.sqlite"
    log: Any = ShardFeed(clock, start + 1, start + 2, start + 3)
    recorder = Recorder(History(path), log, EventBus(1), EventBus(9), run_after_checkpoint, clock)
    published: list[int | None] = []

    async def follow() -> None:
        with recorder.recorded.subscribe() as events:
            async for event in events:
                published.append(event.index)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(follow)
        nursery.start_soon(recorder.run_feed, LoopReporter(LoopRecord(), clock, lambda: None))
        await trio.sleep(5)
        with sqlite3.connect(path) as other:
            other.execute("UPDATE events SET text = CAST(x'ff' AS TEXT) WHERE seq = 2")
        other.close()
        assert await recorder.recent(9, None) == ()
        await trio.sleep(5)
        assert [event.index for event in await recorder.recent(9, None)] == [1, 2, 3]
        nursery.cancel_scope.cancel()
    assert published == [1, 2, 3]
    recorder.history.close()


async def test_promotion_times_are_recorded(autojump_clock: MockClock, tmp_path: Path) -> None:
    """The times stay the same after a restart that replays the last entries."""
    clock, path = VirtualClock(), tmp_path / "history.sqlite"

    class Log(FakeLog):
        async def entries(self, after_index: int) -> AsyncIterator[Applied]:
            for index, model in enumerate("aba", start=1):
                event = ModelPromoted(config=CONFIG, model=model, reason="it won")
                yield Applied(
                    Entry(index, 1, 100 * index, 1, index, b""), index, Done(""), (event,)
                )
            await trio.sleep_forever()

    log: Any = Log()
    for _ in range(2):
        recorder = Recorder(
            History(path), log, EventBus(1), EventBus(9), run_after_checkpoint, clock
        )
        with trio.move_on_after(1):
            await recorder.run_feed(LoopReporter(LoopRecord(), clock, lambda: None))
        assert recorder.promoted == {"a": (100, 300), "b": (200,)}
        recorder.history.close()


async def test_pending_entries_are_recorded_together_and_published_once(autojump_clock, tmp_path):
    clock = VirtualClock()
    window = EntryWindow(0)
    for index in range(1, 11):
        events = [ModelPromoted(config=CONFIG, model=f"{index}{it}", reason="won") for it in "ab"]
        entry = Entry(index, 1, 100 * index, 1, index, b"")
        window.add(Applied(entry, index, Done(""), tuple(events[: index % 3])))
    log = SimpleNamespace(feed=lambda after_index: EntryCursor(window, after_index))
    history = History(tmp_path / "history.sqlite")
    transactions = []
    record = history.record
    history.record = lambda entries: transactions.append(entries) or record(entries)
    recorder = Recorder(history, log, EventBus(1), EventBus(99), run_after_checkpoint, clock)
    with trio.move_on_after(1):
        await recorder.run_feed(LoopReporter(LoopRecord(), clock, lambda: None))
    history.close()
    assert len(transactions) == 1
    assert recorder.recorded.published == len(recorder.promoted) == 10
    assert recorder.promoted["5b"] == (500,)
