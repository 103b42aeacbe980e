"""Decide when to stop a job to free memory. Performs no I/O."""

import math
from collections import deque

from ringrift.node.health.resilience import MemoryEmergency

SETTLE_S = 2.0
"""Time for a stopped job's memory to be freed before a measurement reflects it."""
MAX_REMEMBERED_ITEMS = 256


class MemoryShedder:
    """Allows one job to be shed per memory sample, once the previous job has exited."""

    def __init__(self) -> None:
        self._settled_at = -math.inf
        self._shed_items = deque[int](maxlen=MAX_REMEMBERED_ITEMS)

    def is_due(self, emergency: MemoryEmergency | None, now: float, *, stopping: bool) -> bool:
        """Return whether to shed a job now. `stopping` is whether a job is still exiting."""
        if stopping:
            self._settled_at = now + SETTLE_S
        return emergency is not None and emergency.sampled_at >= self._settled_at

    def record_shed(self, item: int, now: float) -> bool:
        """Record that an item's job was shed. Return whether it had been shed before."""
        self._settled_at = now + SETTLE_S
        is_repeat = item in self._shed_items
        self._shed_items.append(item)
        return is_repeat
