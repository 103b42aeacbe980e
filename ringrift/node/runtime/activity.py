"""Tell polling loops when the node is idle, so that they can run less often."""

from collections.abc import Callable

from ringrift.base.clock import Clock
from ringrift.node.runtime.loops import Wakeup

IDLE_AFTER_S = 15.0
"""The time without a change after which a node is idle. It outlasts the short pipeline timers."""
IDLE_INTERVAL_S = 10.0
"""How often an idle node's loops poll. Each poll costs about 0.3 ms, and a node has 50 loops."""


class Activity:
    """A source of wake-ups for changes to the replicated state, its leader or the node's exit.

    Args:
        is_busy: Returns whether something may happen without such a change, such as a timeout.
    """

    def __init__(self, clock: Clock, is_busy: Callable[[], bool]) -> None:
        self._clock = clock
        self._is_busy = is_busy
        self._changed_at = clock.now()
        self._watchers: dict[Wakeup, Callable[[], bool]] = {}

    def is_idle(self) -> bool:
        return self._is_quiet() and not self._is_busy()

    def watch(self, only_if: Callable[[], bool] = lambda: True) -> Wakeup:
        """Return a signal that is set after every change, while `only_if()` holds.

        While the node is idle, waiting for it takes up to `IDLE_INTERVAL_S` even if the timeout is
        shorter. The change that ends an idle period therefore always sets it.
        """
        wakeup = Wakeup(lambda: IDLE_INTERVAL_S if self.is_idle() else 0.0)
        self._watchers[wakeup] = only_if
        return wakeup

    def create_timer(self) -> Wakeup:
        """Return a signal for a loop that polls at its own pace, unless the node is idle."""
        return self.watch(lambda: False)

    def record_change(self) -> None:
        was_quiet = self._is_quiet()
        self._changed_at = self._clock.now()
        for wakeup, only_if in self._watchers.items():
            if was_quiet or only_if():
                wakeup.notify()

    def _is_quiet(self) -> bool:
        return self._clock.now() - self._changed_at >= IDLE_AFTER_S
