"""A job is stopped if it makes no progress, but not if it is merely slow or starved."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace

from ringrift.node.worker.process import ProcessLimits
from ringrift.node.worker.stall import CpuUsage, StallDetector, measure_cpu_usage
from ringrift.wire.job import COMPILING, Failed, Finished, Progress
from tests.node.worker.test_process_supervision import make_process, run
from tests.support.node.worker import harness
from tests.support.processes import open_process
from tests.support.waiting import wait_until

TIMEOUT_S, INTERVAL_S, HORIZON_S = 600, 10, 7200


def find_stall_time(report, cpu_share: float | None) -> int | None:
    """Return when a job stalls. It is blocked if `cpu_share` is None, and otherwise runnable."""
    detector = StallDetector(TIMEOUT_S)
    for now in range(INTERVAL_S, HORIZON_S, INTERVAL_S):
        if (progress := report(now)) is not None:
            detector.record_progress(progress)
        if detector.charge(INTERVAL_S, CpuUsage(now * (cpu_share or 0), cpu_share is not None)):
            return now
    return None


def report_games(decisions: float, now: float) -> Progress:
    figures = {"decisions": decisions, "decisions_per_s": decisions / now}
    return Progress(0, 64, "games", None, figures)


@pytest.mark.parametrize(
    ("report", "cpu_share", "stall_s"),
    [
        pytest.param(lambda now: None, None, 600, id="blocked at startup"),
        pytest.param(lambda now: report_games(5, now), None, 600, id="only the rate changes"),
        pytest.param(lambda now: report_games(5, now), 4.0, 610, id="spinning on four cores"),
        pytest.param(lambda now: report_games(5, now), 0.25, 2410, id="spinning and starved"),
        pytest.param(lambda now: report_games(now // 500, now), 1.0, None, id="long games"),
        pytest.param(lambda now: report_games(now // 3000, now), 0.1, None, id="starved"),
        pytest.param(lambda now: Progress(1, 5, COMPILING, None), None, 3600, id="compiling"),
    ],
)
def test_stall_time_counts_only_opportunities_to_run(report, cpu_share, stall_s) -> None:
    assert find_stall_time(report, cpu_share) == stall_s


@pytest.mark.parametrize(("cpu_share", "is_stalled"), [(0.0001, True), (0.25, False)])
def test_cpu_time_shows_a_blocked_job_if_its_status_is_unknown(cpu_share, is_stalled) -> None:
    detector = StallDetector(TIMEOUT_S)
    reasons = [
        detector.charge(INTERVAL_S, CpuUsage(now * cpu_share, None))
        for now in range(0, TIMEOUT_S, INTERVAL_S)
    ]
    assert (reasons[-1] is not None) == is_stalled


def test_process_status_is_not_trusted_on_macos(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "platform", "darwin")
    assert measure_cpu_usage(os.getpgrp()).is_runnable is None


@pytest.mark.parametrize(("code", "runnable"), [("input()", False), ("while 1: pass", True)])
def test_cpu_usage_distinguishes_blocked_from_runnable(code: str, runnable: bool) -> None:
    command = [sys.executable, "-S", "-c", f"print(flush=True)\n{code}"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with open_process(command, process_group=0, **pipes) as process:
        try:
            process.stdout.readline()
            wait_until(lambda: measure_cpu_usage(process.pid).is_runnable == runnable)
        finally:
            process.kill()
    assert measure_cpu_usage(process.pid) == (0.0, False)


@pytest.mark.extended
async def test_job_with_heartbeats_but_no_progress_fails(tmp_path: Path) -> None:
    limits = ProcessLimits(silence_s=20, run_s=60, grace_s=10, stall_s=0.5)
    result, _ = await run(make_process(tmp_path, "stall", limits))
    assert isinstance(result, Failed)
    assert "stalled at 0 of 4 games" in result.reason


@pytest.mark.extended
async def test_job_with_advancing_decisions_finishes(tmp_path: Path) -> None:
    limits = ProcessLimits(silence_s=20, run_s=60, grace_s=10, stall_s=1.0)
    result, _ = await run(make_process(tmp_path, "long-games", limits))
    assert isinstance(result, Finished) and not result.partial


@pytest.mark.extended
async def test_stall_is_a_problem_long_before_the_job_is_stopped(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(harness, "SETTINGS", replace(harness.SETTINGS, stall_timeout_s=3.0))
    async with harness.open_node(tmp_path) as cluster:
        item = await cluster.queue()
        async with cluster.run_worker(cluster.worker("stall", 0.05)):
            with trio.fail_after(20):
                while cluster.record.problem is None:
                    await trio.sleep(0.05)
            assert cluster.record.problem.kind == "job_stalled"
            assert f"selfplay #{item}" in cluster.record.problem.because
            assert (cluster.item(item).state, cluster.item(item).attempts) == ("claimed", 1)
