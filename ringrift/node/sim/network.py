"""Virtual time and the virtual network: messages that are late, lost, doubled, overtaken, cut off.

Endpoints are names. Between two of them messages keep their order unless `reordered`.
"""

import heapq
import random
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any

Action = Callable[..., object]

MAX_ACTIONS = 2_000_000
"""A run that has more to do than this (a usual one has 12,000) is one that talks in circles."""


class EventQueue:
    """Actions by time (seconds), and in order of entry at equal times."""

    def __init__(self) -> None:
        self.scheduled_count = 0
        self._now = 0.0
        self._heap: list[tuple[float, int, Action, tuple[Any, ...]]] = []

    @property
    def now(self) -> float:
        return self._now

    def call_at(self, time: float, action: Action, *arguments: Any) -> None:
        """Have `action(*arguments)` happen at a time, now at the earliest."""
        self.scheduled_count += 1
        heapq.heappush(self._heap, (max(time, self.now), self.scheduled_count, action, arguments))

    def call_later(self, seconds: float, action: Action, *arguments: Any) -> None:
        self.call_at(self.now + seconds, action, *arguments)

    def run(self, until: float) -> None:
        """Let time pass to `until`."""
        while self._heap and self._heap[0][0] <= until:
            self._now = self._heap[0][0]
            self._act()
        self._now = until

    def _act(self) -> None:
        _, number, action, arguments = heapq.heappop(self._heap)
        assert number < MAX_ACTIONS, f"more than {MAX_ACTIONS} actions"
        action(*arguments)


Deliver = Callable[[str, object], None]
"""Takes (sender, message)."""

Link = tuple[str, str]
"""From one endpoint to another; the way back is another link."""


@dataclass(slots=True)
class NetworkConditions:
    """Shares of messages that are lost, doubled, or overtaken, and the delay range in seconds."""

    loss_rate: float = 0.0
    duplicate_rate: float = 0.0
    reorder_rate: float = 0.0
    min_delay: float = 0.0002
    max_delay: float = 0.001


class Network:
    """Carries messages between endpoints; faults are set on `weather` and by `cut`."""

    def __init__(self, agenda: EventQueue, rng: random.Random) -> None:
        self.conditions = NetworkConditions()
        self._agenda, self._rng = agenda, rng
        self._endpoints: dict[str, Deliver] = {}
        self._cuts: dict[object, frozenset[Link]] = {}
        self._cut: frozenset[Link] = frozenset()
        self._newest: dict[Link, float] = {}

    @property
    def is_partitioned(self) -> bool:
        return bool(self._cut)

    def register(self, name: str, deliver: Deliver) -> None:
        """Let an endpoint be reached."""
        self._endpoints[name] = deliver

    def cut(self, cause: object, links: Iterable[Link]) -> None:
        """Let nothing pass over these links until their `cause` is mended."""
        self._cuts[cause] = frozenset(links)
        self._cut = frozenset[Link]().union(*self._cuts.values())

    def heal(self, cause: object) -> None:
        del self._cuts[cause]
        self._cut = frozenset[Link]().union(*self._cuts.values())

    def send(self, sender: str, receiver: str, message: object) -> None:
        """Carry a message, or not."""
        weather, rng = self.conditions, self._rng
        if self._cut and (sender, receiver) in self._cut:
            return
        if weather.loss_rate and rng.random() < weather.loss_rate:
            return
        self._carry(sender, receiver, message)
        if weather.duplicate_rate and rng.random() < weather.duplicate_rate:
            self._carry(sender, receiver, message)

    def rng_fingerprint(self) -> int:
        """A number that tells which random numbers every message so far has drawn."""
        return self._rng.getrandbits(64)

    def _carry(self, sender: str, receiver: str, message: object) -> None:
        weather, rng = self.conditions, self._rng
        delay = weather.min_delay + (weather.max_delay - weather.min_delay) * rng.random()
        at = self._agenda.now + delay
        if weather.reorder_rate and rng.random() < weather.reorder_rate:
            at += delay * 10 * rng.random()
        else:
            link = (sender, receiver)
            newest = self._newest.get(link, 0.0)
            if at < newest:
                at = newest
            self._newest[link] = at
        self._agenda.call_at(at, self._deliver, sender, receiver, message)

    def _deliver(self, sender: str, receiver: str, message: object) -> None:
        # A cut also takes what is on its way.
        if not self._cut or (sender, receiver) not in self._cut:
            self._endpoints[receiver](sender, message)


def links_between_sides(sides: Mapping[str, int]) -> list[Link]:
    """Every link between endpoints of different sides."""
    return [(a, b) for a, one in sides.items() for b, other in sides.items() if one != other]
