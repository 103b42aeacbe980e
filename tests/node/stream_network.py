"""Sources and followers of the feed, linked by streams in memory."""

import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import cache

import trio
from cluster_support import INCARNATION, Ledger, wander
from trio.testing import memory_stream_pair

from ringrift.node.net.link import Link, LinkError
from ringrift.node.net.log_stream import LogStream, LogSubscription
from ringrift.node.raft.observer import Observer
from ringrift.node.raft.replica import Replica
from ringrift.node.raft.timing import TIMINGS
from ringrift.wire import peer as p
from ringrift.wire.raft import Entry
from tests.node.fake_replica import Source
from tests.node.virtual_clock import VirtualClock

CLUSTER = bytes.fromhex(INCARNATION)
TIMING = TIMINGS["local"]
END = 600


@cache
def played() -> list[Entry]:
    player = Ledger.founded()
    wander(player, random.Random(3), END - player.state.index)
    return player.entries


@dataclass
class Reader:
    """A node that follows, and its links by source."""

    name: str
    follower: Observer
    links: dict[str, Link] = field(default_factory=dict[str, Link])
    heard: list[p.PeerMessage] = field(default_factory=list[p.PeerMessage])
    following: LogSubscription = field(init=False)

    def __post_init__(self) -> None:
        self.following = LogSubscription(
            self.follower, lambda: list(self.links.values()), VirtualClock(), TIMING
        )


class Town:
    """Sources and followers, and the streams between them."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self.nursery = nursery
        self.feeders: dict[str, LogStream] = {}

    def source(self, name: str, replica: Replica) -> None:
        feeder = LogStream(replica, CLUSTER, VirtualClock(), TIMING)
        self.feeders[name] = feeder
        self.nursery.start_soon(feeder.run)

    def follower(self, name: str, source: Source) -> Reader:
        follower = Observer(INCARNATION, VirtualClock(), TIMING.patience)
        fed = Reader(name, follower)
        self.nursery.start_soon(fed.following.run)
        return fed

    async def join(self, fed: Reader, source: str) -> None:
        """Link a follower to a source."""
        near, far = memory_stream_pair()
        clock = VirtualClock()
        mine = Link(near, CLUSTER, source, clock, dialled=True)
        theirs = Link(far, CLUSTER, fed.name, clock, dialled=False)
        async with trio.open_nursery() as greeting:
            greeting.start_soon(mine.greet, p.Hello(fed.name, 1, "0", 1))
            greeting.start_soon(theirs.greet, p.Hello(source, 1, "0", 1))
        fed.links[source] = mine
        self.nursery.start_soon(self._follows, fed, source, mine)
        self.nursery.start_soon(self._feeds, source, theirs)
        fed.following.look()

    async def _follows(self, fed: Reader, source: str, link: Link) -> None:
        def receive(message: p.PeerMessage) -> None:
            fed.heard.append(message)
            if isinstance(message, p.Fed | p.FedSnapshot):
                fed.following.hear(link, message)

        try:
            await link.run(receive)
        except LinkError:
            pass
        finally:
            fed.links.pop(source, None)
            fed.following.lost(source)
            with trio.CancelScope(shield=True):
                await link.bury()

    async def _feeds(self, source: str, link: Link) -> None:
        feeder = self.feeders[source]

        def receive(message: p.PeerMessage) -> None:
            match message:
                case p.Follow():
                    feeder.asked(link, message)
                case p.Taken():
                    feeder.taken(link, message)
                case _:
                    pass

        try:
            await link.run(receive)
        except LinkError:
            pass
        finally:
            feeder.lost(link.peer)
            with trio.CancelScope(shield=True):
                await link.bury()


@asynccontextmanager
async def town() -> AsyncIterator[Town]:
    async with trio.open_nursery() as nursery:
        yield Town(nursery)
        nursery.cancel_scope.cancel()


def count(fed: Reader, kind: type[p.PeerMessage]) -> int:
    return sum(isinstance(message, kind) for message in fed.heard)
