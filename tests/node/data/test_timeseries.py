"""The 24-hour series of game counts, cluster health and CPU load."""

from pathlib import Path
from typing import Any

import dashboard
import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace
from trio.testing import MockClock

from ringrift.node.data.history import History, Recorder
from ringrift.node.data.timeseries import (
    LOAD,
    STEP_MS,
    STEPS,
    StepAverager,
    TimeSeries,
    extract_readings,
)
from ringrift.node.runtime.loops import LoopRecord, LoopReporter
from ringrift.node.runtime.reporting import EventBus
from tests.node.data.history_support import CONFIG, ShardFeed, run_inline
from tests.node.virtual_clock import VirtualClock


@given(st.lists(st.tuples(st.integers(0, 2), st.floats(0, 1)), min_size=1))
def test_each_step_yields_mean_of_its_readings(samples: list[tuple[int, float]]) -> None:
    means, step = StepAverager(), 1
    expected: dict[int, list[float]] = {}
    found: dict[int, float] = {}
    for advance, value in samples:
        step += advance
        expected.setdefault(step, []).append(value)
        ended, completed = means.add(step, {"health": value})
        if completed:
            found[ended] = completed["health"]
    expected.pop(step)  # The last step is incomplete.
    assert found == {at: pytest.approx(sum(seen) / len(seen)) for at, seen in expected.items()}


def test_unreachable_and_nonreporting_nodes_have_no_load() -> None:
    unreachable = replace(dashboard.NODE, id="unreachable", alive=False)
    silent = replace(dashboard.NODE, id="silent", cpu_percent=None)
    status = replace(dashboard.STATUS, nodes=(dashboard.NODE, unreachable, silent), health=None)
    assert extract_readings(status) == {f"{LOAD}n-6f3a": 0.96}


async def test_view_covers_24_hours_and_older_data_expires(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    clock, start = VirtualClock(), trio.current_time()
    step_s = STEP_MS / 1000
    log: Any = ShardFeed(clock, start + 1, start + 2, start + 1.5 * step_s)
    history = History(tmp_path / "history.sqlite")
    recorder = Recorder(history, log, EventBus(1), EventBus(9), run_inline, clock)
    series = TimeSeries(lambda: dashboard.STATUS, recorder, clock)
    async with trio.open_nursery() as nursery:
        for loop in (recorder.run_feed, series.run):
            nursery.start_soon(loop, LoopReporter(LoopRecord(), clock, lambda: None))
        await trio.sleep(2.5 * step_s)
        view = await series.view()
        assert len(view.games[CONFIG]) == len(view.health) == STEPS
        assert sum(view.games[CONFIG]) == 96
        assert view.health[:-3] == (None,) * (STEPS - 3)
        assert view.health[-1] == dashboard.HEALTH.score
        assert view.load["n-6f3a"][-1] == 0.96
        assert view.at * 1000 <= clock.wall_ms() < view.at * 1000 + STEP_MS
        await trio.sleep((STEPS + 1) * step_s)
        assert (await series.view()).games == {}
        assert history.list_games_since(0) == []
        nursery.cancel_scope.cancel()
    history.close()
