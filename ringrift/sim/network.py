"""Virtual time and a network that can delay, drop, duplicate and reorder messages, or partition.

Endpoints are identified by name. Each link preserves message order unless `reorder_rate` is set.
"""

import heapq
import random
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any

Action = Callable[..., object]

MAX_ACTIONS = 2_000_000
"""A run with more actions than this is assumed to be livelocked. A typical run has about 15,000."""


class EventQueue:
    """A discrete-event queue ordered by time in seconds. Ties run in the order scheduled."""

    def __init__(self) -> None:
        self.scheduled_count = 0
        self._now = 0.0
        self._heap: list[tuple[float, int, Action, tuple[Any, ...]]] = []

    @property
    def now(self) -> float:
        return self._now

    def call_at(self, time: float, action: Action, *arguments: Any) -> None:
        """Schedule `action(*arguments)` at `time`, or now if that time has passed."""
        self.scheduled_count += 1
        heapq.heappush(self._heap, (max(time, self.now), self.scheduled_count, action, arguments))

    def call_later(self, seconds: float, action: Action, *arguments: Any) -> None:
        self.call_at(self.now + seconds, action, *arguments)

    def run(self, until: float) -> None:
        """Run events until virtual time reaches `until`."""
        while self._heap and self._heap[0][0] <= until:
            self._now = self._heap[0][0]
            self._run_next()
        self._now = until

    def _run_next(self) -> None:
        _, number, action, arguments = heapq.heappop(self._heap)
        assert number < MAX_ACTIONS, f"more than {MAX_ACTIONS} actions"
        action(*arguments)


Deliver = Callable[[str, object], None]
"""A callback that receives (sender, message)."""

Link = tuple[str, str]
"""A directed (sender, receiver) link."""


@dataclass(slots=True)
class NetworkConditions:
    """Message loss, duplication and reordering probabilities, and the delay range in seconds."""

    loss_rate: float = 0.0
    duplicate_rate: float = 0.0
    reorder_rate: float = 0.0
    min_delay: float = 0.0002
    max_delay: float = 0.001


class Network:
    """A virtual network. Inject faults through `conditions` and `cut`."""

    def __init__(self, events: EventQueue, rng: random.Random) -> None:
        self.conditions = NetworkConditions()
        self._events, self._rng = events, rng
        self._endpoints: dict[str, Deliver] = {}
        self._cuts: dict[object, frozenset[Link]] = {}
        self._cut: frozenset[Link] = frozenset()
        self._last_delivery: dict[Link, float] = {}

    @property
    def is_partitioned(self) -> bool:
        return bool(self._cut)

    def register(self, name: str, deliver: Deliver) -> None:
        """Register an endpoint and its delivery callback."""
        self._endpoints[name] = deliver

    def cut(self, cause: object, links: Iterable[Link]) -> None:
        """Drop all messages on these links until `heal` is called with the same `cause`."""
        self._cuts[cause] = frozenset(links)
        self._cut = frozenset[Link]().union(*self._cuts.values())

    def heal(self, cause: object) -> None:
        del self._cuts[cause]
        self._cut = frozenset[Link]().union(*self._cuts.values())

    def send(self, sender: str, receiver: str, message: object) -> None:
        """Send a message, subject to the current faults."""
        conditions, rng = self.conditions, self._rng
        if self._cut and (sender, receiver) in self._cut:
            return
        if conditions.loss_rate and rng.random() < conditions.loss_rate:
            return
        self._schedule_delivery(sender, receiver, message)
        if conditions.duplicate_rate and rng.random() < conditions.duplicate_rate:
            self._schedule_delivery(sender, receiver, message)

    def rng_fingerprint(self) -> int:
        """Draw a number that identifies the current state of the network's random generator."""
        return self._rng.getrandbits(64)

    def _schedule_delivery(self, sender: str, receiver: str, message: object) -> None:
        conditions, rng = self.conditions, self._rng
        delay = conditions.min_delay + (conditions.max_delay - conditions.min_delay) * rng.random()
        at = self._events.now + delay
        if conditions.reorder_rate and rng.random() < conditions.reorder_rate:
            at += delay * 10 * rng.random()
        else:
            link = (sender, receiver)
            newest = self._last_delivery.get(link, 0.0)
            if at < newest:
                at = newest
            self._last_delivery[link] = at
        self._events.call_at(at, self._deliver, sender, receiver, message)

    def _deliver(self, sender: str, receiver: str, message: object) -> None:
        # A partition also drops messages that are already in flight.
        if not self._cut or (sender, receiver) not in self._cut:
            self._endpoints[receiver](sender, message)


def links_between_sides(sides: Mapping[str, int]) -> list[Link]:
    """Return every link between endpoints on different sides."""
    return [(a, b) for a, one in sides.items() for b, other in sides.items() if one != other]
