"""Keep full garbage collections from blocking the event loop.

A full collection visits every element of every container. The tables, indexes and timers of a large
cluster have 300,000 elements, which takes 50 ms and frees nothing. A frozen container is skipped,
however much it grows later, and reference counting still frees it.
"""

import gc
import math
import time
from collections.abc import Callable

from ringrift.base.backoff import compute_backoff_s

SLOW_COLLECTION_S = 0.015
"""A collection interrupts another task, and both must fit into the event loop's 50 ms."""
FIRST_BACKOFF_S = 1.0
_OLDEST_GENERATION = 2


class SurvivorFreezer:
    """A `gc.callbacks` entry that freezes the survivors of a slow full collection.

    A reference cycle that is frozen is never freed. The time between freezes therefore doubles,
    which limits a process to 25 of them in a year.
    """

    def __init__(
        self,
        now: Callable[[], float],
        cpu_time: Callable[[], float] = time.thread_time,
        freeze: Callable[[], None] = gc.freeze,
    ) -> None:
        self._now = now
        self._cpu_time = cpu_time
        self._freeze = freeze
        self._started_s = 0.0
        self._allowed_at = now()
        self._freezes = 0

    def __call__(self, phase: str, info: dict[str, int]) -> None:
        if info["generation"] != _OLDEST_GENERATION:
            return
        if phase == "start":
            self._started_s = self._cpu_time()
            return
        is_slow = self._cpu_time() - self._started_s >= SLOW_COLLECTION_S
        if is_slow and self._now() >= self._allowed_at:
            self._freeze()
            self._freezes += 1
            backoff_s = compute_backoff_s(self._freezes, FIRST_BACKOFF_S, math.inf)
            self._allowed_at = self._now() + backoff_s
