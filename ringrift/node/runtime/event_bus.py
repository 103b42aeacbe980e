"""A bounded event bus that never blocks the event loop.

A slow subscriber loses its oldest events, which are counted.
"""

from collections import deque

import trio


class Subscription[T]:
    """An async iterator over a bounded event queue. `dropped` counts events lost to overflow."""

    def __init__(self, bus: EventBus[T], capacity: int) -> None:
        self._bus = bus
        self._queue: deque[T] = deque(maxlen=capacity)
        self._arrived = trio.Event()
        self.dropped = 0

    def offer(self, event: T) -> bool:
        """Enqueue an event and return whether the oldest event was dropped."""
        full = len(self._queue) == self._queue.maxlen
        self.dropped += full
        self._queue.append(event)
        self._arrived.set()
        return full

    def __enter__(self) -> Subscription[T]:
        return self

    def __exit__(self, *_: object) -> None:
        self._bus.unsubscribe(self)

    def __aiter__(self) -> Subscription[T]:
        return self

    async def __anext__(self) -> T:
        while not self._queue:
            self._arrived = trio.Event()
            await self._arrived.wait()
        await trio.lowlevel.checkpoint()
        return self._queue.popleft()


class EventBus[T]:
    """A bus that delivers each event to all current subscribers."""

    def __init__(self, capacity: int) -> None:
        self._capacity = capacity
        self._subscriptions: list[Subscription[T]] = []
        self.published = 0
        self.dropped = 0

    @property
    def readers(self) -> int:
        """The number of subscribers."""
        return len(self._subscriptions)

    def publish(self, event: T) -> None:
        """Deliver `event` to every subscriber without blocking."""
        self.published += 1
        for subscription in self._subscriptions:
            self.dropped += subscription.offer(event)

    def subscribe(self) -> Subscription[T]:
        """Return a new subscription. Use it as a context manager to unsubscribe on exit."""
        subscription = Subscription(self, self._capacity)
        self._subscriptions.append(subscription)
        return subscription

    def unsubscribe(self, subscription: Subscription[T]) -> None:
        """Remove a subscription."""
        self._subscriptions.remove(subscription)
