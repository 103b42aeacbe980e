"""Startup order, restart backoff and health reporting of background loops."""

import random
from collections.abc import Awaitable, Callable

import pytest
import trio
from trio.testing import MockClock

from ringrift.node.runtime.loops import (
    STABLE_AFTER_S,
    EssentialLoopError,
    Loop,
    LoopRecord,
    LoopReporter,
    RestartPolicy,
    Supervisor,
    build_loop_view,
    summarize_exception,
)
from ringrift.wire.views import LoopView
from tests.support.node.virtual_clock import VirtualClock

POLICY = RestartPolicy(jitter=0.0)


async def idle(reporter: LoopReporter) -> None:
    reporter.ready()
    await trio.sleep_forever()


def make_supervisor(*loops: Loop, failures: list[tuple[str, str]] | None = None) -> Supervisor:
    noted = failures if failures is not None else []
    supervisor = Supervisor(
        clock=VirtualClock(),
        rng=random.Random(1),
        policy=POLICY,
        on_failure=lambda loop, reason: noted.append((loop, reason)),
    )
    supervisor.add(loops)
    return supervisor


async def run_for(subject: Supervisor, seconds: float) -> LoopView:
    """Run a single-loop supervisor for `seconds` and return the loop's final status."""
    async with trio.open_nursery() as nursery:
        nursery.start_soon(subject.run)
        await trio.sleep(seconds)
        (view,) = subject.views()
        nursery.cancel_scope.cancel()
    return view


def test_duplicate_loop_names_are_rejected() -> None:
    with pytest.raises(AssertionError, match="same name"):
        make_supervisor(Loop("a", "a loop", idle), Loop("a", "a loop", idle))


def test_backoff_grows_to_cap_with_jitter() -> None:
    policy = RestartPolicy()
    rng = random.Random(7)
    assert 0.9 <= policy.delay_s(1, rng) <= 1.1
    assert 1.35 <= policy.delay_s(2, rng) <= 1.65
    assert all(270 <= policy.delay_s(failures, rng) <= 330 for failures in (50, 100_000))


async def test_loop_starts_after_previous_loop_is_ready(autojump_clock: MockClock) -> None:
    seen: list[str] = []

    async def slow(reporter: LoopReporter) -> None:
        await trio.sleep(5)
        seen.append("slow is ready")
        await idle(reporter)

    async def second(reporter: LoopReporter) -> None:
        seen.append("second starts")
        await idle(reporter)

    async with trio.open_nursery() as nursery:
        await nursery.start(
            make_supervisor(Loop("a", "a loop", slow), Loop("b", "a loop", second)).run
        )
        nursery.cancel_scope.cancel()
    assert seen == ["slow is ready", "second starts"]


async def test_repeated_failures_become_crash_loop(
    autojump_clock: MockClock,
) -> None:
    failures: list[tuple[str, str]] = []

    async def broken(reporter: LoopReporter) -> None:
        raise RuntimeError("no such luck")

    view = await run_for(make_supervisor(Loop("x", "a loop", broken), failures=failures), 0.5)
    assert (view.state, view.healthy) == ("backing-off", False)
    assert "RuntimeError: no such luck; retrying in" in view.reason
    view = await run_for(make_supervisor(Loop("x", "a loop", broken), failures=failures), 20)
    assert (view.state, view.restarts) == ("crash-looping", view.failures - 1)
    assert set(failures) == {("x", "RuntimeError: no such luck")}


async def test_retry_skips_backoff(
    autojump_clock: MockClock,
) -> None:
    starts: list[float] = []

    async def fails(reporter: LoopReporter) -> None:
        starts.append(trio.current_time())
        raise OSError("no route")

    subject = make_supervisor(Loop("a", "a loop", fails))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(subject.run)
        await trio.sleep(60)
        tries, now = len(starts), trio.current_time()
        subject.retry()
        await trio.sleep(0.01)
        assert len(starts) == tries + 1 and starts[-1] == now
        nursery.cancel_scope.cancel()


async def test_stable_uptime_resets_backoff(autojump_clock: MockClock) -> None:
    async def fail_occasionally(reporter: LoopReporter) -> None:
        reporter.report()
        await trio.sleep(STABLE_AFTER_S)
        raise RuntimeError("intermittent")

    ten_cycles_s = 10 * (STABLE_AFTER_S + POLICY.first_s)
    view = await run_for(make_supervisor(Loop("x", "a loop", fail_occasionally)), ten_cycles_s + 1)
    assert (view.state, view.restarts) == ("running", 10)


async def test_essential_loop_failure_stops_supervisor(autojump_clock: MockClock) -> None:
    async def broken(reporter: LoopReporter) -> None:
        raise OSError("fsync failed")

    with pytest.raises(ExceptionGroup) as caught:
        await make_supervisor(Loop("replica", "a loop", broken, essential=True)).run()
    assert caught.group_contains(EssentialLoopError, match="replica: OSError: fsync failed")


def make_periodic_loop(action: Callable[[], Awaitable[None]]) -> Loop:
    async def body(reporter: LoopReporter) -> None:
        while True:
            await action()
            reporter.report({"rounds": 1})
            await trio.sleep(2)

    return Loop("x", "a loop", body, interval_s=2.0)


async def test_periodic_loop_counts_iterations(autojump_clock: MockClock) -> None:
    view = await run_for(make_supervisor(make_periodic_loop(trio.lowlevel.checkpoint)), 9)
    assert (view.runs, view.healthy, view.figures) == (5, True, {"rounds": 1})
    assert view.last_run_age_s == pytest.approx(1)


async def test_stalled_loop_is_unhealthy(autojump_clock: MockClock) -> None:
    rounds = 0

    async def hang_later() -> None:
        nonlocal rounds
        rounds += 1
        if rounds > 2:
            await trio.sleep_forever()

    view = await run_for(make_supervisor(make_periodic_loop(hang_later)), 30)
    assert view.state == "running"
    assert view.healthy is False
    assert "stalled for 28 s; expected to run every 2 s" in view.reason


async def test_running_loop_can_report_unhealthy(
    autojump_clock: MockClock,
) -> None:
    async def report_failure(reporter: LoopReporter) -> None:
        reporter.report(reason="every job failed", healthy=False)
        await trio.sleep_forever()

    view = await run_for(make_supervisor(Loop("x", "a loop", report_failure)), 1)
    assert (view.state, view.healthy, view.reason) == ("running", False, "every job failed")


async def test_finished_loop_has_unknown_health(
    autojump_clock: MockClock,
) -> None:
    async def done(reporter: LoopReporter) -> None:
        reporter.report()

    view = await run_for(make_supervisor(Loop("x", "a loop", done)), 1)
    assert (view.state, view.healthy) == ("stopped", None)


def test_exception_summary_is_one_line() -> None:
    group = ExceptionGroup("many", [ValueError("first\nof two"), KeyError("k")])
    assert summarize_exception(group) == "ValueError: first of two (and 1 more)"
    assert summarize_exception(RuntimeError()) == "RuntimeError"


def test_exception_is_redacted_before_truncation() -> None:
    error = OSError(f"{'x' * 465} https://user:hunter2hunter2hunter2@example.com")
    assert "hunter2" not in summarize_exception(error)


def test_status_text_is_redacted() -> None:
    url, record = "https://user:hunter2@example.com", LoopRecord()
    reporter = LoopReporter(record, VirtualClock(), lambda: None)
    record.metrics.update(target=url, files=3)
    reporter.ready(f"cannot reach {url}")
    view = build_loop_view(Loop("backup", "a loop", trio.sleep_forever), record, 0.0)
    assert "hunter2" not in repr(view)
    assert "example.com" in view.reason and view.figures["files"] == 3
