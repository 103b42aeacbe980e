"""The last 24 hours: what came in, how the cluster was, and nothing that nobody saw."""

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
from tests.node.data.test_recorder import CONFIG, ShardsAt, in_line
from tests.node.virtual_clock import VirtualClock


@given(st.lists(st.tuples(st.integers(0, 2), st.floats(0, 1)), min_size=1))
def test_each_step_ends_with_the_mean_of_its_readings(looks: list[tuple[int, float]]) -> None:
    means, step = StepAverager(), 1
    expected: dict[int, list[float]] = {}
    found: dict[int, float] = {}
    for later, value in looks:
        step += later
        expected.setdefault(step, []).append(value)
        ended, over = means.add(step, {"health": value})
        if over:
            found[ended] = over["health"]
    expected.pop(step)  # it is not over
    assert found == {at: pytest.approx(sum(seen) / len(seen)) for at, seen in expected.items()}


def test_who_is_away_or_does_not_say_has_no_load() -> None:
    away = replace(dashboard.NODE, id="away", alive=False)
    silent = replace(dashboard.NODE, id="silent", cpu_percent=None)
    status = replace(dashboard.STATUS, nodes=(dashboard.NODE, away, silent), health=None)
    assert extract_readings(status) == {f"{LOAD}n-6f3a": 0.96}


async def test_a_day_shows_games_health_and_loads_and_forgets_older_ones(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    clock, start = VirtualClock(), trio.current_time()
    step_s = STEP_MS / 1000
    log: Any = ShardsAt(clock, start + 1, start + 2, start + 1.5 * step_s)
    history = History(tmp_path / "history.sqlite")
    recorder = Recorder(history, log, EventBus(1), EventBus(9), in_line, clock)
    day = TimeSeries(lambda: dashboard.STATUS, recorder, clock)
    async with trio.open_nursery() as nursery:
        for loop in (recorder.run_feed, day.run):
            nursery.start_soon(loop, LoopReporter(LoopRecord(), clock, lambda: None))
        await trio.sleep(2.5 * step_s)
        view = await day.view()
        assert len(view.games[CONFIG]) == len(view.health) == STEPS
        assert sum(view.games[CONFIG]) == 96
        assert view.health[:-3] == (None,) * (STEPS - 3)
        assert view.health[-1] == dashboard.HEALTH.score
        assert view.load["n-6f3a"][-1] == 0.96
        assert view.at * 1000 <= clock.wall_ms() < view.at * 1000 + STEP_MS
        await trio.sleep((STEPS + 1) * step_s)
        assert (await day.view()).games == {}
        assert history.games_since(0) == []
        nursery.cancel_scope.cancel()
    history.close()
