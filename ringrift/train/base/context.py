"""What a running job is handed of the world: time, chance by name, and a way to report."""

import hashlib
from collections.abc import Callable
from dataclasses import dataclass

from ringrift.wire.job import JobLine, Progress


@dataclass(frozen=True, slots=True)
class JobContext:
    """`clock` gives monotonic seconds, `emit` sends the parent a line, `stopping` asks to end."""

    clock: Callable[[], float]
    emit: Callable[[JobLine], None]
    stopping: Callable[[], bool]


class StopFlag:
    """Remembers that a job was asked to end, also by a signal.

    `threading.Event` takes a lock, for which a second signal would wait for ever within the handler
    of the first. A job gets two at once: that of its process group, and its launcher's.
    """

    def __init__(self) -> None:
        self._asked = False

    def set(self) -> None:
        self._asked = True

    def is_set(self) -> bool:
        return self._asked


PROGRESS_INTERVAL_S = 1.0


class ProgressReporter:
    """Turns counters that only grow into `Progress` lines with their rates.

    Rates count from the first reading, not from the start: until then kernels may have been
    compiled, which says nothing about speed.
    """

    def __init__(self, world: JobContext, *, unit: str, total: int) -> None:
        self._world = world
        self._unit = unit
        self._total = total
        self._told = world.clock()
        self._since: float | None = None
        self._first: dict[str, int] = {}
        self._first_done = 0

    def report(self, done: int, counters: dict[str, int]) -> None:
        """Emit a line if it is time for one: `done` of the total, each counter as `<name>_per_s`.

        A rate is None, or missing from the figures, while there is nothing to divide by.
        """
        now = self._world.clock()
        if self._since is None:
            self._since, self._first, self._first_done = now, counters, done
        if now - self._told < PROGRESS_INTERVAL_S:
            return
        self._told = now
        seconds = now - self._since
        rate, figures = None, dict[str, float]()
        if seconds > 0:
            rate = (done - self._first_done) / seconds if done else None
            figures = {
                f"{name}_per_s": (count - self._first[name]) / seconds
                for name, count in counters.items()
            }
        self._world.emit(
            Progress(done=done, total=self._total, unit=self._unit, rate=rate, figures=figures)
        )


def derive_seed(*parts: str | int) -> int:
    """64 bits that depend on every part and on their order."""
    text = "\0".join(str(part) for part in parts)
    return int.from_bytes(hashlib.blake2b(text.encode(), digest_size=8).digest(), "big")
