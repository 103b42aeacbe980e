"""Sources and followers of the feed, linked by streams in memory."""

import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import cache

import trio
from cluster_support import CLUSTER_ID, Ledger, apply_random_commands
from trio.testing import memory_stream_pair

from ringrift.node.net.link import Link, LinkError
from ringrift.node.net.log_stream import LogStream, LogSubscription
from ringrift.node.raft.observer import Observer
from ringrift.node.raft.replica import Replica
from ringrift.node.raft.timing import TIMINGS
from ringrift.wire import peer as p
from ringrift.wire.raft import Entry
from tests.node.fake_replica import FakeReplica
from tests.node.virtual_clock import VirtualClock

CLUSTER = bytes.fromhex(CLUSTER_ID)
TIMING = TIMINGS["local"]
END = 600


@cache
def sample_entries() -> list[Entry]:
    player = Ledger.bootstrap()
    apply_random_commands(player, random.Random(3), END - player.state.index)
    return player.entries


@dataclass
class ObserverNode:
    """A node that follows, and its links by source."""

    name: str
    observer: Observer
    links: dict[str, Link] = field(default_factory=dict[str, Link])
    received: list[p.PeerMessage] = field(default_factory=list[p.PeerMessage])
    subscription: LogSubscription = field(init=False)

    def __post_init__(self) -> None:
        self.subscription = LogSubscription(
            self.observer, lambda: list(self.links.values()), VirtualClock(), TIMING
        )


class StreamNetwork:
    """Sources and followers, and the streams between them."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self.nursery = nursery
        self.streams: dict[str, LogStream] = {}

    def add_source(self, name: str, replica: Replica) -> None:
        feeder = LogStream(replica, CLUSTER, VirtualClock(), TIMING)
        self.streams[name] = feeder
        self.nursery.start_soon(feeder.run)

    def add_observer(self, name: str, source: FakeReplica) -> ObserverNode:
        follower = Observer(CLUSTER_ID, VirtualClock(), TIMING.leader_timeout)
        fed = ObserverNode(name, follower)
        self.nursery.start_soon(fed.subscription.run)
        return fed

    async def connect(self, fed: ObserverNode, source: str) -> None:
        """Link a follower to a source."""
        near, far = memory_stream_pair()
        clock = VirtualClock()
        mine = Link(near, CLUSTER, source, clock, dialled=True)
        theirs = Link(far, CLUSTER, fed.name, clock, dialled=False)
        async with trio.open_nursery() as greeting:
            greeting.start_soon(mine.handshake, p.Hello(fed.name, 1, "0", 1))
            greeting.start_soon(theirs.handshake, p.Hello(source, 1, "0", 1))
        fed.links[source] = mine
        self.nursery.start_soon(self._follows, fed, source, mine)
        self.nursery.start_soon(self._feeds, source, theirs)
        fed.subscription.refresh_sources()

    async def _follows(self, fed: ObserverNode, source: str, link: Link) -> None:
        def receive(message: p.PeerMessage) -> None:
            fed.received.append(message)
            if isinstance(message, p.LogBatch | p.LogSnapshotChunk):
                fed.subscription.receive(link, message)

        try:
            await link.run(receive)
        except LinkError:
            pass
        finally:
            fed.links.pop(source, None)
            fed.subscription.on_disconnected(source)
            with trio.CancelScope(shield=True):
                await link.close_stream()

    async def _feeds(self, source: str, link: Link) -> None:
        feeder = self.streams[source]

        def receive(message: p.PeerMessage) -> None:
            match message:
                case p.Subscribe():
                    feeder.subscribe(link, message)
                case p.LogAck():
                    feeder.acknowledge(link, message)
                case _:
                    pass

        try:
            await link.run(receive)
        except LinkError:
            pass
        finally:
            feeder.on_disconnected(link.peer)
            with trio.CancelScope(shield=True):
                await link.close_stream()


@asynccontextmanager
async def open_stream_network() -> AsyncIterator[StreamNetwork]:
    async with trio.open_nursery() as nursery:
        yield StreamNetwork(nursery)
        nursery.cancel_scope.cancel()


def count(fed: ObserverNode, kind: type[p.PeerMessage]) -> int:
    return sum(isinstance(message, kind) for message in fed.received)
