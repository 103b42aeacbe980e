"""A fake Raft log feed for history tests."""

from collections.abc import AsyncIterator
from types import SimpleNamespace

import trio

from ringrift.cluster.state.results import Applied, Done
from ringrift.wire.events import ShardRegistered
from ringrift.wire.raft import Entry
from tests.support.node.virtual_clock import VirtualClock

CONFIG = "hex8_2p"


class FakeLog:
    """A replica whose cursors return the entries of `entries` one at a time."""

    def feed(self, after_index):
        entries = self.entries(after_index)

        async def next_batch():
            return [await anext(entries)]

        return SimpleNamespace(next_batch=next_batch)


class ShardFeed(FakeLog):
    """A log feed that registers a shard of 32 games at each of the given times."""

    def __init__(self, clock: VirtualClock, *seconds: float) -> None:
        self._clock = clock
        self._seconds = seconds

    async def entries(self, after_index: int) -> AsyncIterator[Applied]:
        for index, second in enumerate(self._seconds, start=1):
            if index <= after_index:
                continue
            await trio.sleep_until(second)
            shard = ShardRegistered(config=CONFIG, shard=f"{index:064x}", games=32, total=32)
            entry = Entry(index, 1, self._clock.wall_ms(), 1, index, b"")
            yield Applied(entry, index, Done("done"), (shard,))
        await trio.sleep_forever()
