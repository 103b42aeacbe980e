"""Count the time and CPU time that a run's jobs work."""

import os

from ringrift.base.clock import Clock
from ringrift.ops.learn.cpu_time import read_job_cpu_s
from ringrift.ops.learn.directory import RunRecord
from ringrift.wire.job import COMPILING, Failed, Finished, JobLine, Progress


class UsageMeter:
    """Adds to a run's record, without startup and compilation, which vary by machine."""

    def __init__(self, record: RunRecord, clock: Clock) -> None:
        self._record = record
        self._clock = clock
        self._compiling: set[int] = set()
        self._has_started = False
        self._counted_at = clock.now()
        self._counted_cpu_s = read_job_cpu_s(os.getpid())

    def observe(self, item: int, line: JobLine) -> None:
        """Note a line of a job's output."""
        if not isinstance(line, Progress | Finished | Failed):
            return
        is_compiling = isinstance(line, Progress) and line.unit == COMPILING
        if not self._has_started or is_compiling != (item in self._compiling):
            self.update()
        if is_compiling:
            self._compiling.add(item)
        else:
            self._compiling.discard(item)
            self._has_started = True

    def update(self) -> None:
        """Count the usage since the previous call."""
        now = self._clock.now()
        # A process that exits during the scan is missing from the total until its parent has it.
        cpu_s = max(self._counted_cpu_s, read_job_cpu_s(os.getpid()))
        if self._has_started and not self._compiling:
            self._record.elapsed_s += now - self._counted_at
            self._record.cpu_s += cpu_s - self._counted_cpu_s
        self._counted_at = now
        self._counted_cpu_s = cpu_s
