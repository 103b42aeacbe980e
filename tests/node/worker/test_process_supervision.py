"""Job processes always terminate, and every failure has a reason."""

import errno
import os
import signal
import sys
from pathlib import Path

import pytest
import trio

from ringrift.base.clock import SystemClock
from ringrift.node.worker.process import DRAIN_TIMEOUT_S, MAX_LINE_BYTES, JobProcess, ProcessLimits
from ringrift.wire.job import Failed, Finished, Heartbeat, JobLine, SelfplayJob, ShardWritten
from tests.support.paths import FAKE_JOB

LONG_TIMEOUTS = ProcessLimits(silence_s=20, run_s=30, grace_s=10)


def job(directory: Path, games: int = 4) -> SelfplayJob:
    return SelfplayJob(
        config="hex8_2p", run_id="ab" * 16, games=games, out_dir=str(directory), games_per_shard=2
    )


class OutputRecorder:
    def __init__(self) -> None:
        self.pid = 0
        self.lines: list[JobLine] = []

    async def on_start(self, pid: int) -> None:
        self.pid = pid

    async def on_line(self, line: JobLine) -> None:
        self.lines.append(line)


def make_process(
    directory: Path,
    behavior: str,
    limits: ProcessLimits,
    pace_s: float = 0.0,
    clock: SystemClock | None = None,
) -> JobProcess:
    command = [sys.executable, str(FAKE_JOB), behavior, str(pace_s)]
    return JobProcess(command, job(directory), directory, limits, clock or SystemClock())


def has_exited(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return True
    return False


async def run(process: JobProcess) -> tuple[Finished | Failed, OutputRecorder]:
    output = OutputRecorder()
    with trio.fail_after(180):
        result = await process.run(output.on_start, output.on_line)
    assert has_exited(output.pid)
    return result, output


async def test_successful_job_reports_shards_and_result(tmp_path: Path) -> None:
    result, output = await run(make_process(tmp_path, "good", LONG_TIMEOUTS))
    assert isinstance(result, Finished)
    assert not result.partial
    shards = [line for line in output.lines if isinstance(line, ShardWritten)]
    assert [(shard.first_game, shard.games) for shard in shards] == [(0, 2), (2, 2)]


async def test_permission_error_from_signalling_zombie_is_ignored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(group: int, number: int) -> None:
        raise PermissionError(errno.EPERM, "Operation not permitted")  # As macOS does for zombies.

    monkeypatch.setattr("ringrift.node.worker.process.killpg", refuse)
    process, output = make_process(tmp_path, "good", LONG_TIMEOUTS), OutputRecorder()

    async def on_line(line: JobLine) -> None:
        process.send_signal(signal.SIGCONT)

    with trio.fail_after(180):
        result = await process.run(output.on_start, on_line)
    assert isinstance(result, Finished)


@pytest.mark.extended
async def test_slow_handler_receives_all_output_after_exit(tmp_path: Path) -> None:
    # Uploading a shard delays the handling of later lines.
    output = OutputRecorder()

    async def handle_slowly(line: JobLine) -> None:
        await trio.sleep(1.1 * DRAIN_TIMEOUT_S if isinstance(line, ShardWritten) else 0)
        await output.on_line(line)

    with trio.fail_after(180):
        result = await make_process(tmp_path, "good", LONG_TIMEOUTS).run(
            output.on_start, handle_slowly
        )
    assert isinstance(result, Finished)
    assert sum(isinstance(line, ShardWritten) for line in output.lines) == 2


@pytest.mark.extended
@pytest.mark.parametrize(
    ("behavior", "limits", "message"),
    [
        ("garbage", LONG_TIMEOUTS, "'Loading model... done!'"),
        ("long-line", LONG_TIMEOUTS, f"more than {MAX_LINE_BYTES} bytes"),
        ("crash", LONG_TIMEOUTS, "simulated crash"),
        ("refuse", LONG_TIMEOUTS, "games must be positive"),
        ("silent", ProcessLimits(silence_s=0.3, run_s=30, grace_s=10), "no heartbeat for 0.3 s"),
        ("silent", ProcessLimits(silence_s=20, run_s=0.5, grace_s=10), "timed out after 0.5 s"),
        (
            "ignore-sigterm",
            ProcessLimits(silence_s=0.3, run_s=30, grace_s=0.3),
            "no heartbeat for 0.3 s",
        ),
    ],
)
async def test_misbehaving_job_fails_with_reason(
    tmp_path: Path, behavior: str, limits: ProcessLimits, message: str
) -> None:
    result, _ = await run(make_process(tmp_path, behavior, limits))
    assert isinstance(result, Failed)
    assert message in result.reason


@pytest.mark.extended
async def test_heartbeat_timeout_excludes_suspended_time(tmp_path: Path) -> None:
    class SlowClock(SystemClock):
        def now(self) -> float:
            return super().now() / 20

    limits = ProcessLimits(silence_s=0.5, run_s=30, grace_s=10)
    result, _ = await run(make_process(tmp_path, "good", limits, pace_s=0.6, clock=SlowClock()))
    assert isinstance(result, Finished)


@pytest.mark.extended
async def test_stopped_job_reports_partial_result(tmp_path: Path) -> None:
    process = make_process(tmp_path, "good", LONG_TIMEOUTS, pace_s=0.3)

    class StopAtFirstShard(OutputRecorder):
        async def on_line(self, line: JobLine) -> None:
            await super().on_line(line)
            if isinstance(line, ShardWritten):
                process.stop()

    output = StopAtFirstShard()
    with trio.fail_after(180):
        result = await process.run(output.on_start, output.on_line)
    assert isinstance(result, Finished)
    assert result.partial
    assert sum(isinstance(line, ShardWritten) for line in output.lines) == 1


async def test_job_stopped_during_startup_returns_empty_result(tmp_path: Path) -> None:
    # Like a job that is still starting, `sleep` has no SIGTERM handler.
    process = JobProcess(("sleep", "60"), job(tmp_path), tmp_path, LONG_TIMEOUTS, SystemClock())

    async def on_start(_pid: int) -> None:
        process.stop()

    with trio.fail_after(180):
        result = await process.run(on_start, OutputRecorder().on_line)
    assert result == Finished(result=None, partial=True)


async def test_cancellation_kills_process(tmp_path: Path) -> None:
    output = OutputRecorder()
    started = trio.Event()

    async def on_line(line: JobLine) -> None:
        assert isinstance(line, Heartbeat)
        started.set()

    with trio.fail_after(180):
        async with trio.open_nursery() as nursery:
            process = make_process(tmp_path, "ignore-sigterm", LONG_TIMEOUTS)
            nursery.start_soon(process.run, output.on_start, on_line)
            await started.wait()
            nursery.cancel_scope.cancel()
    assert has_exited(output.pid)


async def test_callback_error_propagates_and_kills_process(
    tmp_path: Path,
) -> None:
    output = OutputRecorder()

    async def on_line(line: JobLine) -> None:
        raise RuntimeError("disk full")

    with trio.fail_after(180), pytest.raises(ExceptionGroup) as caught:
        await make_process(tmp_path, "ignore-sigterm", LONG_TIMEOUTS).run(output.on_start, on_line)
    assert caught.group_contains(RuntimeError, match="disk full")
    assert has_exited(output.pid)


async def test_missing_executable_raises(tmp_path: Path) -> None:
    output = OutputRecorder()
    process = JobProcess(
        ["/no/such/program"], job(tmp_path), tmp_path, LONG_TIMEOUTS, SystemClock()
    )
    with pytest.raises(FileNotFoundError):
        await process.run(output.on_start, output.on_line)
