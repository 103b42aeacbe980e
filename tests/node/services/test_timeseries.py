"""The 24-hour and one-hour series of game counts, load, work and health."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace
from trio.testing import MockClock

from ringrift.node.data.history import History, Recorder
from ringrift.node.runtime.event_bus import EventBus
from ringrift.node.runtime.loops import LoopRecord, LoopReporter
from ringrift.node.services.timeseries import (
    DAY,
    GPU_LOAD,
    HOUR,
    LOAD,
    StepAverager,
    TimeSeries,
    extract_readings,
)
from ringrift.wire.views import EventView
from tests.support import dashboard
from tests.support.blocking import run_after_checkpoint
from tests.support.node.context import fake_context
from tests.support.node.data.history import CONFIG, ShardFeed
from tests.support.node.virtual_clock import VirtualClock


@pytest.mark.extended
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
    loads = {name: value for name, value in extract_readings(status).items() if LOAD in name}
    assert loads == {f"{LOAD}n-6f3a": 0.96}


def test_gpu_load_is_the_mean_over_gpus_and_unknown_values_are_omitted() -> None:
    gpus = replace(dashboard.NODE, id="gpus", gpus_busy_percent=(100.0, 50.0))
    cpu_only = replace(dashboard.NODE, gpus_busy_percent=())
    status = replace(dashboard.STATUS, nodes=(gpus, cpu_only), games_per_s=None)
    readings = extract_readings(status)
    assert [name for name in readings if name.startswith(GPU_LOAD)] == [f"{GPU_LOAD}gpus"]
    assert readings[f"{GPU_LOAD}gpus"] == 0.75
    assert "games_per_s" not in readings


@pytest.mark.extended
async def test_view_covers_24_hours_and_older_data_expires(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    clock, start = VirtualClock(), trio.current_time()
    step_s = DAY.step_ms / 1000
    log: Any = ShardFeed(clock, start + 1, start + 2, start + 1.5 * step_s)
    history = History(tmp_path / "history.sqlite")
    recorder = Recorder(history, log, EventBus(1), EventBus(9), run_after_checkpoint, clock)
    series = TimeSeries(
        fake_context(recorder=recorder, clock=clock), SimpleNamespace(status=dashboard.STATUS)
    )
    async with trio.open_nursery() as nursery:
        for loop in (recorder.run_feed, series.run):
            nursery.start_soon(loop, LoopReporter(LoopRecord(), clock, lambda: None))
        await trio.sleep(2.5 * step_s)
        view = await series.read_day()
        assert len(view.games[CONFIG]) == len(view.health) == DAY.steps
        assert sum(view.games[CONFIG]) == 96
        assert view.health[:-3] == (None,) * (DAY.steps - 3)
        assert view.health[-1] == dashboard.HEALTH.score
        assert view.load["n-6f3a"][-1] == 0.96
        assert view.at * 1000 <= clock.wall_ms() < view.at * 1000 + DAY.step_ms
        await trio.sleep((DAY.steps + 1) * step_s)
        assert None not in (await series.read_hour()).health
        assert (await series.read_day()).games == {}
        assert history.list_games_since(0) == []
        nursery.cancel_scope.cancel()
    history.close()


async def test_hour_fills_within_a_minute_and_rates_count_every_finished_item(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    clock = VirtualClock()
    log: Any = ShardFeed(clock, trio.current_time() + 1)
    history = History(tmp_path / "history.sqlite")
    recorder = Recorder(history, log, EventBus(1), EventBus(99), run_after_checkpoint, clock)
    # The state's counts of finished items never change, as when old items are pruned.
    counts = {"pending": 7, "claimed": 2, "completed": 500, "failed": 3}
    status = replace(dashboard.STATUS, work_counts=counts, games_per_s=0.0004)
    series = TimeSeries(
        fake_context(recorder=recorder, clock=clock), SimpleNamespace(status=status)
    )

    def publish(name: str, age_s: float = 0) -> None:
        at = clock.wall_ms() / 1000 - age_s
        recorder.recorded.publish(EventView(1, at, name, CONFIG, None, 1, ""))

    async with trio.open_nursery() as nursery:
        for loop in (recorder.run_feed, series.run):
            nursery.start_soon(loop, LoopReporter(LoopRecord(), clock, lambda: None))
        assert set((await series.read_hour()).work["completed"]) == {None}
        await trio.sleep(15)
        for name in ("WORK_COMPLETED",) * 5 + ("WORK_FAILED", "WORK_RETURNED"):
            publish(name)
        publish("WORK_COMPLETED", age_s=60)  # replayed from before the node started
        await trio.sleep(30)

        hour = await series.read_hour()
        assert hour.step_s * len(hour.health) == 3600
        assert hour.games_per_s[-4:] == (0.0004,) * 4
        assert set(hour.games_per_s[:-5]) == {None}
        assert (hour.work["running"][-1], hour.work["pending"][-1]) == (2, 7)
        assert sum(hour.games[CONFIG]) == 32
        for name, expected in (("completed", 5), ("failed", 1)):
            assert sum(filter(None, hour.work[name])) / HOUR.steps == pytest.approx(expected)

        for _ in range(60):  # one item every 10 s
            publish("WORK_COMPLETED")
            await trio.sleep(10)
        day = await series.read_day()
        assert (day.work["completed"][-1], day.work["failed"][-1]) == (360, 0)
        assert day.games_per_s[-1] == 0.0004
        nursery.cancel_scope.cancel()
    history.close()
