"""Detect a job that still sends heartbeats but makes no progress."""

import os
import sys
from contextlib import suppress
from typing import NamedTuple

import psutil

from ringrift.base.format import format_duration
from ringrift.wire.job import COMPILING, Progress, format_unit

COMPILE_TIMEOUT_FACTOR = 6
"""Compilation gets a longer timeout, because a job may be waiting for another job's compiler."""
MIN_RUNNABLE_SHARE = 0.01
"""A job that gets less CPU time counts as blocked. Its heartbeats alone use a hundredth of this."""
REPORT_FRACTION = 0.2
"""The part of the timeout after which a stall is reported, which is two minutes by default."""
RATE_SUFFIX = "_per_s"
"""The suffix of figures that change with time alone, and so are no evidence of progress."""


class CpuUsage(NamedTuple):
    """The CPU time of a process group, and whether any member is running or waiting for a CPU.

    `is_runnable` is None on macOS, where psutil reports blocked processes as running.
    """

    seconds: float
    is_runnable: bool | None


def measure_cpu_usage(group: int) -> CpuUsage:
    """Measure a process group. Forked jobs are not children of their launcher. Blocks."""
    seconds, is_runnable = 0.0, False
    for pid in psutil.pids():
        with suppress(OSError, psutil.Error):  # The process exited, or belongs to another user.
            if os.getpgid(pid) == group:
                process = psutil.Process(pid)
                times = process.cpu_times()
                seconds += times.user + times.system
                is_runnable |= process.status() == psutil.STATUS_RUNNING
    return CpuUsage(seconds, None if sys.platform == "darwin" else is_runnable)


class StallDetector:
    """The time that a job has had to make progress. Performs no I/O.

    A blocked job is charged elapsed time. A runnable job is charged only the CPU time that it
    received, so an overloaded machine does not make it look stalled.
    """

    def __init__(self, timeout_s: float) -> None:
        self._timeout_s = timeout_s
        self._progress: Progress | None = None
        self._stalled_s = 0.0
        self._cpu_s: float | None = None
        self.advances = 0
        """The number of reports that showed progress."""

    def record_progress(self, progress: Progress) -> None:
        """Restart the timer if any counter differs from the previous report."""
        if self._progress is None or _read_counters(progress) != _read_counters(self._progress):
            self._stalled_s, self._cpu_s = 0.0, None
            self.advances += 1
        self._progress = progress

    def charge(self, elapsed_s: float, usage: CpuUsage) -> str | None:
        """Account for `elapsed_s` without progress. Return the reason if the job has stalled."""
        cpu_s = 0.0 if self._cpu_s is None else max(0.0, usage.seconds - self._cpu_s)
        self._cpu_s = usage.seconds
        is_runnable = usage.is_runnable
        if is_runnable is None:
            is_runnable = cpu_s >= MIN_RUNNABLE_SHARE * elapsed_s
        self._stalled_s += min(elapsed_s, cpu_s) if is_runnable else elapsed_s
        stall = self.describe_stall()
        return stall and f"{stall} (worker.stall_timeout_s)"

    def describe_stall(self, fraction: float = 1.0) -> str | None:
        """Describe the stall if the job has used up this fraction of its timeout."""
        progress = self._progress
        limit_s = fraction * self._timeout_s
        if progress is not None and progress.unit == COMPILING:
            limit_s *= COMPILE_TIMEOUT_FACTOR
        if self._stalled_s < limit_s:
            return None
        where = (
            "before its first progress report"
            if progress is None
            else f"at {progress.done:,} of {progress.total:,} {format_unit(progress.unit)}"
        )
        return f"job stalled {where}: no progress for {format_duration(limit_s)}"


def _read_counters(progress: Progress) -> tuple[object, ...]:
    metrics = {
        name: value for name, value in progress.metrics.items() if not name.endswith(RATE_SUFFIX)
    }
    return progress.unit, progress.done, progress.total, metrics
