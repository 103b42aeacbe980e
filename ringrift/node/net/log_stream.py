"""Streams committed entries to any number of observers, and keeps an observer subscribed.

What observers are sent is put together once: they wait for the same tick, which comes at most once
a millisecond an observer, so most of them are at the same entry and are given the same frame; and
who needs a snapshot reads along in one that others began. A slow observer holds only its place.
"""

import math
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import NamedTuple

import structlog
import trio

from ringrift.node.net.link import Link, encode_frame
from ringrift.node.raft.observer import FeedError, Observer
from ringrift.node.raft.replica import FeedBehindError, Replica, ReplicaStoppedError
from ringrift.node.raft.timing import Timing
from ringrift.node.runtime.clock import Clock
from ringrift.node.runtime.loops import Wakeup
from ringrift.node.state.results import Applied
from ringrift.node.state.snapshot import SnapshotError
from ringrift.wire import peer as p
from ringrift.wire.raft import Entry

MAX_BATCH_BYTES = 256 * 1024
HEARTBEAT_INTERVAL_S = 1.0
"""Every observer hears something at least as often."""
TICK_INTERVAL_PER_OBSERVER_S = 0.001
"""Between two ticks, for every observer: what new entries cost does not grow with observers."""
SNAPSHOT_IDLE_TIMEOUT_S = 30.0
"""A snapshot that nobody read for so long is dropped."""

MAX_AGE_S = 1e9
MIN_BACKOFF_S = 0.1
MAX_BACKOFF_S = 10.0
MIN_SOURCE_TIMEOUT_S = 2.0


class StreamHeader(NamedTuple):
    """What an observer is sent besides entries; another `pulse`: it is time to send it again."""

    commit: int
    term: int
    leader: str | None
    heartbeat: int


class SharedSnapshot:
    """A snapshot as frames, encoded when the first of its readers gets there."""

    def __init__(self, replica: Replica, incarnation: bytes) -> None:
        self.index = replica.applied_index
        self.used_at = 0.0
        self._incarnation = incarnation
        self._chunks = replica.snapshot()
        self._next: bytes | None = next(self._chunks)
        self._frames: list[bytes] = []

    def frame(self, number: int) -> bytes | None:
        """The part of this number, the next new one at most; None after the final one."""
        if number == len(self._frames) and self._next is not None:
            data, self._next = self._next, next(self._chunks, None)
            part = p.LogSnapshotChunk(self._next is None, data, number)
            self._frames.append(encode_frame(self._incarnation, part))
        return self._frames[number] if number < len(self._frames) else None


class LogStream:
    """Serves `Subscribe` on the links of a node."""

    def __init__(self, replica: Replica, incarnation: bytes, clock: Clock, timing: Timing) -> None:
        self.replica, self._incarnation, self._clock = replica, incarnation, clock
        # Who heard of a leader believes in it for the voters' patience.
        self._pulse_s = min(HEARTBEAT_INTERVAL_S, timing.leader_timeout / 3)
        self._look_s = self._pulse_s / 4
        self._pulse, self._pulsed_at = 0, clock.now()
        self._tick = trio.lowlevel.ParkingLot()
        self._snapshot: SharedSnapshot | None = None
        self._packed: tuple[tuple[int, int, StreamHeader], bytes] | None = None
        self._subscribers: dict[str, Subscriber] = {}
        self._nursery: trio.Nursery | None = None

    @property
    def observers(self) -> dict[str, int]:
        """Up to which entry every observer was sent the log, by id."""
        return {peer: subscriber.index for peer, subscriber in self._subscribers.items()}

    # What comes from links; none of it blocks.

    def subscribe(self, link: Link, follow: p.Subscribe) -> None:
        """Feed the peer of a link on it, from now on."""
        subscriber = self._subscribers.get(link.peer)
        if subscriber is None or subscriber.link is not link:
            self.on_disconnected(link.peer)
            subscriber = self._subscribers[link.peer] = Subscriber(self, link)
            if self._nursery is not None:
                self._nursery.start_soon(subscriber.run)
        subscriber.restart(follow.after_index)

    def acknowledge(self, link: Link, taken: p.LogAck) -> None:
        """An observer says how far it is."""
        subscriber = self._subscribers.get(link.peer)
        if subscriber is not None and subscriber.link is link:
            subscriber.acknowledge(taken.messages)

    def on_disconnected(self, peer: str) -> None:
        subscriber = self._subscribers.pop(peer, None)
        if subscriber is not None:
            subscriber.stop()

    async def run(self) -> None:
        """Feed those who ask until cancelled; ends with ReplicaStoppedError."""
        try:
            async with trio.open_nursery() as nursery:
                self._nursery = nursery
                for subscriber in self._subscribers.values():
                    nursery.start_soon(subscriber.run)
                await self._keep_time()
        except* ReplicaStoppedError as stopped:
            raise ReplicaStoppedError(str(stopped.exceptions[0])) from None
        finally:
            self._nursery = None

    async def _keep_time(self) -> None:
        """Wake all who wait, whenever there is something to tell them."""
        said, index = self.header(), self.replica.applied_index
        while True:
            with self._clock.move_on_after(self._look_s):
                await self.replica.feed(index).wait_for_entries()
            now = self._clock.now()
            if now - self._pulsed_at >= self._pulse_s:
                self._pulse, self._pulsed_at = self._pulse + 1, now
                self._forget_snapshot(now)
            heading = self.header()
            if heading != said or self.replica.applied_index != index:
                said, index = heading, self.replica.applied_index
                self._tick.unpark_all()
                await self._clock.sleep(TICK_INTERVAL_PER_OBSERVER_S * len(self._subscribers))

    # What subscribers share.

    def header(self) -> StreamHeader:
        """What is to be sent now."""
        replica = self.replica
        return StreamHeader(replica.commit_index, replica.term, replica.leader_id, self._pulse)

    async def wait_for_update(self) -> None:
        """Wait until there may be something to tell."""
        await self._tick.park()

    def opening_frame(self, heading: StreamHeader) -> bytes:
        """The frame that opens an answer."""
        return self._fed((), heading, opening=True)

    def frame(self, after: int, applied: Sequence[Applied], heading: StreamHeader) -> bytes:
        """The frame of the entries after an index, possibly none."""
        key = (after, len(applied), heading)
        if self._packed is None or self._packed[0] != key:
            self._packed = (key, self._fed(tuple(each.entry for each in applied), heading))
        return self._packed[1]

    def snapshot(self) -> SharedSnapshot:
        """The snapshot to read, which is another one once the entries that follow it are gone."""
        snapshot = self._snapshot
        if snapshot is None or not self._follows_on(snapshot.index):
            snapshot = self._snapshot = SharedSnapshot(self.replica, self._incarnation)
        snapshot.used_at = self._clock.now()
        return snapshot

    def _follows_on(self, index: int) -> bool:
        try:
            self.replica.feed(index).read(1, 1)
        except FeedBehindError:
            return False
        return True

    def _forget_snapshot(self, now: float) -> None:
        if self._snapshot is not None and now - self._snapshot.used_at > SNAPSHOT_IDLE_TIMEOUT_S:
            self._snapshot = None

    def _fed(
        self, entries: tuple[Entry, ...], heading: StreamHeader, *, opening: bool = False
    ) -> bytes:
        age_ms = int(1000 * min(self.replica.age_s, MAX_AGE_S))
        fed = p.LogBatch(entries, heading.commit, heading.term, heading.leader, opening, age_ms)
        return encode_frame(self._incarnation, fed)


class Subscriber:
    """What the peer of one link is fed, in one task, so that answers never mix."""

    def __init__(self, stream: LogStream, link: Link) -> None:
        self.link = link
        self.index = 0
        self._stream = stream
        self._wanted: int | None = None
        self._heading: StreamHeader | None = None
        self._sent = self._taken = 0
        self._part_of, self._part = 0, 0
        self._changed = trio.lowlevel.ParkingLot()
        self._life, self._answering = trio.CancelScope(), trio.CancelScope()

    def restart(self, after_index: int) -> None:
        """The peer wants what follows an entry, whatever it wanted before."""
        self._wanted = after_index
        self._answering.cancel()
        self._changed.unpark_all()

    def acknowledge(self, messages: int) -> None:
        """The peer has taken in so many messages of this answer."""
        self._taken = max(self._taken, messages)
        self._changed.unpark_all()

    def stop(self) -> None:
        """The link is gone; `run` returns."""
        self._life.cancel()

    async def run(self) -> None:
        """Answer one question after the other until stopped, or until the replica is."""
        with suppress(ReplicaStoppedError), self._life:
            while True:
                while self._wanted is None:
                    await self._changed.park()
                self.index, self._wanted = self._wanted, None
                self._sent = self._taken = 0
                with trio.CancelScope() as self._answering:
                    await self._answer()

    async def _answer(self) -> None:
        stream = self._stream
        self._heading = stream.header()
        await self._say(stream.opening_frame(self._heading))
        cursor = stream.replica.feed(self.index)
        while True:
            await self._wait_for_credit()
            heading = stream.header()
            try:
                applied = cursor.read(p.MAX_LOG_BATCH_ENTRIES, MAX_BATCH_BYTES)
            except FeedBehindError:
                await self._send_snapshot()
                cursor = stream.replica.feed(self.index)
                continue
            if applied or heading != self._heading:
                await self._say(stream.frame(self.index, applied, heading))
                self.index, self._heading = cursor.index, heading
            else:
                await stream.wait_for_update()

    async def _send_snapshot(self) -> None:
        self._part_of = 0
        while (frame := self._next_part()) is not None:
            await self._say(frame)
            heading = self._stream.header()
            if heading != self._heading:
                await self._say(self._stream.frame(0, (), heading))
                self._heading = heading
        self.index = self._part_of

    def _next_part(self) -> bytes | None:
        # The snapshot is asked for each time, never held: a reader that has stopped reading would
        # keep it in memory.
        snapshot = self._stream.snapshot()
        if snapshot.index != self._part_of:
            self._part_of, self._part = snapshot.index, 0
        self._part += 1
        return snapshot.frame(self._part - 1)

    async def _wait_for_credit(self) -> None:
        while self._sent - self._taken >= p.MAX_UNACKED_MESSAGES:
            await self._changed.park()

    async def _say(self, frame: bytes) -> None:
        await self._wait_for_credit()
        await self.link.send_log_frame(frame)
        self._sent += 1


log: structlog.stdlib.BoundLogger = structlog.get_logger("feed")


class LogSubscription:
    """Keeps an observer fed from one of `sources()`, the links that may feed it, nearest first.

    A source that has for a while known no leader, or has been behind this node, is left for
    another, as is one that breaks off or sends what cannot be followed.
    """

    def __init__(
        self,
        observer: Observer,
        sources: Callable[[], Sequence[Link]],
        clock: Clock,
        timing: Timing,
    ) -> None:
        self.source: Link | None = None
        self._observer, self._sources, self._clock = observer, sources, clock
        self._patience_s = max(MIN_SOURCE_TIMEOUT_S, 3 * timing.leader_timeout)
        self._left_at: dict[str, float] = {}
        self._heard: deque[p.LogBatch | p.LogSnapshotChunk] = deque()
        self._lost = False
        self._good_at = 0.0
        self._bell = Wakeup()

    # What comes from links; none of it blocks.

    def receive(self, link: Link, message: p.LogBatch | p.LogSnapshotChunk) -> None:
        """Take a message of the feed; one of a source that was left is ignored."""
        if link is not self.source or not self._observer.receive(message):
            return
        if len(self._heard) > 2 * p.MAX_UNACKED_MESSAGES:
            self._lost = True
        else:
            self._heard.append(message)
        ahead = isinstance(message, p.LogBatch) and message.commit >= self._observer.applied_index
        if ahead and self._observer.leader_id is not None:
            self._good_at = self._clock.now()
        self._bell.notify()

    def on_disconnected(self, peer: str) -> None:
        if self.source is not None and self.source.peer == peer:
            self._lost = True
            self._bell.notify()

    def refresh_sources(self) -> None:
        """There may be other sources now."""
        self._bell.notify()

    # The task.

    async def run(self) -> None:
        """Follow until cancelled; raises ReplicaStoppedError once nothing can be followed."""
        pause = MIN_BACKOFF_S
        while True:
            link = self._next_source()
            if link is None:
                await self._bell.wait(MAX_BACKOFF_S)
                continue
            began, index = self._clock.now(), self._observer.applied_index
            try:
                await self._follow(link)
            except (FeedError, SnapshotError) as error:
                log.info("a source of the feed is left", peer=link.peer, reason=str(error))
            finally:
                self.source = None
            now = self._clock.now()
            self._left_at[link.peer] = now
            went_well = self._observer.applied_index > index or now - began > MAX_BACKOFF_S
            pause = MIN_BACKOFF_S if went_well else min(2 * pause, MAX_BACKOFF_S)
            await self._clock.sleep(pause)

    def _next_source(self) -> Link | None:
        """The nearest of those that were left longest ago."""
        links = self._sources()
        peers = {link.peer for link in links}
        self._left_at = {peer: at for peer, at in self._left_at.items() if peer in peers}
        return min(links, key=lambda link: self._left_at.get(link.peer, -math.inf), default=None)

    async def _follow(self, link: Link) -> None:
        """Take what a source says until it is no good; raises FeedError or SnapshotError then."""
        observer = self._observer
        observer.reset_stream()
        self._heard.clear()
        self.source, self._lost, self._good_at = link, False, self._clock.now()
        if not link.send(p.Subscribe(observer.applied_index)):
            raise FeedError(f"{link.peer} is not to be asked anything now.")
        taken = credited = 0
        while True:
            message = await self._next(link)
            await observer.apply(message)
            if isinstance(message, p.LogSnapshotChunk):
                # What it took here to load is no silence of the source.
                self._good_at = self._clock.now()
            taken += 1
            if taken - credited >= p.MAX_UNACKED_MESSAGES // 2 and link.send(p.LogAck(taken)):
                credited = taken

    async def _next(self, link: Link) -> p.LogBatch | p.LogSnapshotChunk:
        while True:
            if self._lost:
                raise FeedError(f"{link.peer} broke off.")
            left = self._good_at + self._patience_s - self._clock.now()
            if left <= 0:
                raise FeedError(f"{link.peer} has been behind, or without a leader, for a while.")
            if self._heard:
                return self._heard.popleft()
            await self._bell.wait(left)
