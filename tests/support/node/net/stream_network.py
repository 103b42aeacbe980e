"""Log sources and observers connected by in-memory streams."""

import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import cache

import trio
from trio.testing import memory_stream_pair

from ringrift.node.net.link import Link, LinkError
from ringrift.node.net.log_stream import LogStream, LogSubscription
from ringrift.node.raft.observer import Observer
from ringrift.node.raft.replica import Replica
from ringrift.node.raft.timing import TIMINGS
from ringrift.wire import peer as p
from ringrift.wire.raft import Entry
from tests.support.cluster.state.cluster import CLUSTER_ID, Ledger, apply_random_commands
from tests.support.node.fake_replica import FakeReplica
from tests.support.node.virtual_clock import VirtualClock

CLUSTER = bytes.fromhex(CLUSTER_ID)
TIMING = TIMINGS["local"]
END = 600


@cache
def sample_entries() -> list[Entry]:
    ledger = Ledger.bootstrap()
    apply_random_commands(ledger, random.Random(3), END - ledger.state.index)
    return ledger.entries


@dataclass
class ObserverNode:
    """An observer and its links, keyed by source."""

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
    """Runs log sources, observers and the links between them."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self.nursery = nursery
        self.streams: dict[str, LogStream] = {}

    def add_source(self, name: str, replica: Replica) -> None:
        stream = LogStream(replica, CLUSTER, VirtualClock(), TIMING)
        self.streams[name] = stream
        self.nursery.start_soon(stream.run)

    def add_observer(self, name: str, source: FakeReplica) -> ObserverNode:
        observer = Observer(CLUSTER_ID, VirtualClock(), TIMING.leader_timeout)
        node = ObserverNode(name, observer)
        self.nursery.start_soon(node.subscription.run)
        return node

    async def connect(self, node: ObserverNode, source: str) -> None:
        """Connect an observer to a source."""
        near, far = memory_stream_pair()
        clock = VirtualClock()
        outbound = Link(near, CLUSTER, source, clock, dialled=True)
        inbound = Link(far, CLUSTER, node.name, clock, dialled=False)
        async with trio.open_nursery() as handshakes:
            handshakes.start_soon(outbound.handshake, p.Hello(node.name, 1, "0", 1))
            handshakes.start_soon(inbound.handshake, p.Hello(source, 1, "0", 1))
        node.links[source] = outbound
        self.nursery.start_soon(self._run_observer_link, node, source, outbound)
        self.nursery.start_soon(self._run_source_link, source, inbound)
        node.subscription.refresh_sources()

    async def _run_observer_link(self, node: ObserverNode, source: str, link: Link) -> None:
        def receive(message: p.PeerMessage) -> None:
            node.received.append(message)
            if isinstance(message, p.LogBatch | p.LogSnapshotChunk):
                node.subscription.receive(link, message)

        try:
            await link.run(receive)
        except LinkError:
            pass
        finally:
            node.links.pop(source, None)
            node.subscription.on_disconnected(source)
            with trio.CancelScope(shield=True):
                await link.close_stream()

    async def _run_source_link(self, source: str, link: Link) -> None:
        stream = self.streams[source]

        def receive(message: p.PeerMessage) -> None:
            match message:
                case p.Subscribe():
                    stream.subscribe(link, message)
                case p.LogAck():
                    stream.acknowledge(link, message)
                case _:
                    pass

        try:
            await link.run(receive)
        except LinkError:
            pass
        finally:
            stream.on_disconnected(link.peer)
            with trio.CancelScope(shield=True):
                await link.close_stream()


@asynccontextmanager
async def open_stream_network() -> AsyncIterator[StreamNetwork]:
    async with trio.open_nursery() as nursery:
        yield StreamNetwork(nursery)
        nursery.cancel_scope.cancel()


def count(node: ObserverNode, kind: type[p.PeerMessage]) -> int:
    return sum(isinstance(message, kind) for message in node.received)
