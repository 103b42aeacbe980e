"""Clock, stop flag, progress reporting and seed derivation for a running job."""

import hashlib
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from ringrift.wire.job import JobLine, Progress, Weights


@dataclass(frozen=True, slots=True)
class JobContext:
    """Callbacks that connect a job to its process.

    Attributes:
        clock: Returns monotonic time in seconds.
        emit: Sends a message to the parent process.
        stopping: Returns True once the job should stop.
        requested_model: Returns the model that the parent last sent to a reloadable job.
    """

    clock: Callable[[], float]
    emit: Callable[[JobLine], None]
    stopping: Callable[[], bool]
    requested_model: Callable[[], Weights | None] = lambda: None


class StopFlag:
    """A flag that is safe to set from a signal handler.

    `threading.Event` takes a lock and would deadlock if a second signal interrupted the handler.
    Jobs do receive two signals in quick succession: one sent to the process group and one forwarded
    by the launcher.
    """

    def __init__(self) -> None:
        self._is_set = False

    def set(self) -> None:
        self._is_set = True

    def is_set(self) -> bool:
        return self._is_set


PROGRESS_INTERVAL_S = 1.0


class ProgressReporter:
    """Rate-limited reporter that converts monotonic counters into `Progress` messages.

    Rates are measured from the first report, which excludes the time spent compiling kernels.
    """

    def __init__(self, context: JobContext, *, unit: str, total: int) -> None:
        self._context = context
        self._unit = unit
        self._total = total
        self._reported_at = context.clock()
        self._started_at: float | None = None
        self._initial_counters: dict[str, int] = {}
        self._first_done = 0

    def report(
        self, done: int, counters: dict[str, int], gauges: Mapping[str, float] | None = None
    ) -> None:
        """Emit a progress message if one is due, with each counter and its rate (`<name>_per_s`).

        Rates are omitted until they can be computed. `gauges` are reported unchanged. The node
        stops a job if `done` and the counters no longer change.
        """
        now = self._context.clock()
        if self._started_at is None:
            self._started_at, self._initial_counters, self._first_done = now, counters, done
        if now - self._reported_at < PROGRESS_INTERVAL_S:
            return
        self._reported_at = now
        seconds = now - self._started_at
        rate = None
        metrics: dict[str, float] = {**counters, **(gauges or {})}
        if seconds > 0:
            rate = (done - self._first_done) / seconds if done > self._first_done else None
            metrics |= {
                f"{name}_per_s": (count - self._initial_counters[name]) / seconds
                for name, count in counters.items()
            }
        self._context.emit(
            Progress(done=done, total=self._total, unit=self._unit, rate=rate, metrics=metrics)
        )


def derive_seed(*parts: str | int) -> int:
    """Hash an ordered sequence of values into a 64-bit seed."""
    text = "\0".join(str(part) for part in parts)
    return int.from_bytes(hashlib.blake2b(text.encode(), digest_size=8).digest(), "big")
