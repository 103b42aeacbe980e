"""Stream committed entries to observers, and keep an observer subscribed to a source.

Subscribers share the cost of encoding. They wake on a common tick, at least 1 ms per node
apart, so most are at the same index and receive the same frame. They also share one encoded
snapshot. A slow observer retains only its position in the log.
"""

import math
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import NamedTuple

import structlog
import trio

from ringrift.base.backoff import compute_backoff_s
from ringrift.base.clock import Clock
from ringrift.cluster.state.results import Applied
from ringrift.cluster.state.snapshot import SnapshotError
from ringrift.node.net.link import Link, encode_frame
from ringrift.node.raft.observer import FeedError, Observer
from ringrift.node.raft.replica import FeedBehindError, Replica, ReplicaStoppedError
from ringrift.node.raft.timing import Timing
from ringrift.node.runtime.error_groups import unwrap_errors
from ringrift.node.runtime.loops import Wakeup
from ringrift.wire import peer as p
from ringrift.wire.raft import Entry

MAX_BATCH_BYTES = 256 * 1024
HEARTBEAT_INTERVAL_S = 1.0
"""The longest interval between messages to an observer."""
IDLE_CHECK_INTERVAL_S = 10.0
"""How often a stream without subscribers checks whether its replica has stopped."""
TICK_INTERVAL_PER_OBSERVER_S = 0.001
"""Scaling the tick interval keeps the cluster's message rate independent of its size.

The observers of every voter count, because a larger cluster also commits more entries, and an
observer spends more on receiving a message than on applying an entry.
"""
SNAPSHOT_IDLE_TIMEOUT_S = 30.0
"""Discard a shared snapshot that has not been read for this long."""

MAX_AGE_S = 1e9
MIN_BACKOFF_S = 0.1
MAX_BACKOFF_S = 10.0
MIN_SOURCE_TIMEOUT_S = 2.0


class StreamHeader(NamedTuple):
    """The Raft status sent with each batch. Incrementing `heartbeat` forces a resend."""

    commit: int
    term: int
    leader: str | None
    heartbeat: int


class SharedSnapshot:
    """A snapshot whose frames are encoded on demand and shared between subscribers."""

    def __init__(self, replica: Replica, cluster_id: bytes) -> None:
        self.index = replica.applied_index
        self.used_at = 0.0
        self._cluster_id = cluster_id
        self._chunks = replica.snapshot()
        self._next: bytes | None = next(self._chunks)
        self._frames: list[bytes] = []

    def frame(self, number: int) -> bytes | None:
        """Return a frame, or None after the last one. Frames must be requested in order."""
        if number == len(self._frames) and self._next is not None:
            data, self._next = self._next, next(self._chunks, None)
            part = p.LogSnapshotChunk(self._next is None, data, number)
            self._frames.append(encode_frame(self._cluster_id, part))
        return self._frames[number] if number < len(self._frames) else None


class LogStream:
    """Serves `Subscribe` requests from this node's peers."""

    def __init__(self, replica: Replica, cluster_id: bytes, clock: Clock, timing: Timing) -> None:
        self.replica, self._cluster_id, self._clock = replica, cluster_id, clock
        # Send several heartbeats within the time after which an observer forgets the leader.
        self._heartbeat_interval_s = min(HEARTBEAT_INTERVAL_S, timing.leader_timeout / 3)
        self._poll_interval_s = self._heartbeat_interval_s / 4
        self._heartbeat, self._heartbeat_at = 0, clock.now()
        self._tick = trio.lowlevel.ParkingLot()
        self._subscribed = trio.lowlevel.ParkingLot()
        self._snapshot: SharedSnapshot | None = None
        self._cached_frame: tuple[tuple[int, int, StreamHeader], bytes] | None = None
        self._subscribers: dict[str, Subscriber] = {}
        self._nursery: trio.Nursery | None = None

    @property
    def observers(self) -> dict[str, int]:
        """The last log index sent to each observer, by node ID."""
        return {peer: subscriber.index for peer, subscriber in self._subscribers.items()}

    # Link callbacks, which must not block.

    def subscribe(self, link: Link, request: p.Subscribe) -> None:
        """Start or restart streaming the log to a peer."""
        subscriber = self._subscribers.get(link.peer)
        if subscriber is None or subscriber.link is not link:
            self.on_disconnected(link.peer)
            subscriber = self._subscribers[link.peer] = Subscriber(self, link)
            if self._nursery is not None:
                self._nursery.start_soon(subscriber.run)
        subscriber.restart(request.after_index)
        self._subscribed.unpark_all()

    def acknowledge(self, link: Link, ack: p.LogAck) -> None:
        """Record an observer's flow-control acknowledgement."""
        subscriber = self._subscribers.get(link.peer)
        if subscriber is not None and subscriber.link is link:
            subscriber.acknowledge(ack.messages)

    def on_disconnected(self, peer: str) -> None:
        subscriber = self._subscribers.pop(peer, None)
        if subscriber is not None:
            subscriber.stop()

    async def run(self) -> None:
        """Serve subscribers until cancelled. Raises `ReplicaStoppedError` if the replica stops."""
        try:
            with unwrap_errors(ReplicaStoppedError):
                async with trio.open_nursery() as nursery:
                    self._nursery = nursery
                    for subscriber in self._subscribers.values():
                        nursery.start_soon(subscriber.run)
                    await self._notify_subscribers()
        finally:
            self._nursery = None

    async def _notify_subscribers(self) -> None:
        """Wake the subscribers when entries are applied or the header changes."""
        previous, index = self.header(), self.replica.applied_index
        while True:
            if not self._subscribers and self._snapshot is None:
                with self._clock.move_on_after(IDLE_CHECK_INTERVAL_S):
                    await self._subscribed.park()
            with self._clock.move_on_after(self._poll_interval_s):
                await self.replica.feed(index).wait_for_entries()
            now = self._clock.now()
            if now - self._heartbeat_at >= self._heartbeat_interval_s:
                self._heartbeat, self._heartbeat_at = self._heartbeat + 1, now
                self._expire_snapshot(now)
            header = self.header()
            if header != previous or self.replica.applied_index != index:
                previous, index = header, self.replica.applied_index
                self._tick.unpark_all()
                await self._clock.sleep(TICK_INTERVAL_PER_OBSERVER_S * self._count_observers())

    def _count_observers(self) -> int:
        state = self.replica.state
        nodes = sum(1 for _ in state.members.nodes())
        return max(len(self._subscribers), nodes - len(state.voters))

    # State shared by subscribers.

    def header(self) -> StreamHeader:
        """Return the current header."""
        replica = self.replica
        return StreamHeader(replica.commit_index, replica.term, replica.leader_id, self._heartbeat)

    async def wait_for_update(self) -> None:
        """Wait until there may be new entries or a new header."""
        await self._tick.park()

    def opening_frame(self, header: StreamHeader) -> bytes:
        """Return the frame that marks the start of a subscription."""
        return self._encode_batch((), header, opening=True)

    def frame(self, after: int, applied: Sequence[Applied], header: StreamHeader) -> bytes:
        """Encode a possibly empty batch, reusing the previous frame if it is identical."""
        key = (after, len(applied), header)
        if self._cached_frame is None or self._cached_frame[0] != key:
            self._cached_frame = (
                key,
                self._encode_batch(tuple(each.entry for each in applied), header),
            )
        return self._cached_frame[1]

    def snapshot(self) -> SharedSnapshot:
        """Return the shared snapshot, replacing it if the entries after it were compacted."""
        snapshot = self._snapshot
        if snapshot is None or not self._has_entries_after(snapshot.index):
            snapshot = self._snapshot = SharedSnapshot(self.replica, self._cluster_id)
        snapshot.used_at = self._clock.now()
        return snapshot

    def _has_entries_after(self, index: int) -> bool:
        try:
            self.replica.feed(index).read(1, 1)
        except FeedBehindError:
            return False
        return True

    def _expire_snapshot(self, now: float) -> None:
        if self._snapshot is not None and now - self._snapshot.used_at > SNAPSHOT_IDLE_TIMEOUT_S:
            self._snapshot = None

    def _encode_batch(
        self, entries: tuple[Entry, ...], header: StreamHeader, *, opening: bool = False
    ) -> bytes:
        age_ms = int(1000 * min(self.replica.age_s, MAX_AGE_S))
        batch = p.LogBatch(entries, header.commit, header.term, header.leader, opening, age_ms)
        return encode_frame(self._cluster_id, batch)


class Subscriber:
    """Streams the log to one peer from a single task, so subscriptions never interleave."""

    def __init__(self, stream: LogStream, link: Link) -> None:
        self.link = link
        self.index = 0
        self._stream = stream
        self._requested_index: int | None = None
        self._header: StreamHeader | None = None
        self._sent = self._acked = 0
        self._snapshot_index, self._chunk_number = 0, 0
        self._changed = trio.lowlevel.ParkingLot()
        self._run_scope, self._stream_scope = trio.CancelScope(), trio.CancelScope()

    def restart(self, after_index: int) -> None:
        """Replace the current subscription with one that starts after `after_index`."""
        self._requested_index = after_index
        self._stream_scope.cancel()
        self._changed.unpark_all()

    def acknowledge(self, messages: int) -> None:
        """Record how many messages of the current subscription the peer has processed."""
        self._acked = max(self._acked, messages)
        self._changed.unpark_all()

    def stop(self) -> None:
        """Stop streaming, causing `run` to return."""
        self._run_scope.cancel()

    async def run(self) -> None:
        """Serve successive subscriptions until this subscriber or the replica stops."""
        with suppress(ReplicaStoppedError), self._run_scope:
            while True:
                while self._requested_index is None:
                    await self._changed.park()
                self.index, self._requested_index = self._requested_index, None
                self._sent = self._acked = 0
                with trio.CancelScope() as self._stream_scope:
                    await self._stream_entries()

    async def _stream_entries(self) -> None:
        stream = self._stream
        self._header = stream.header()
        await self._send(stream.opening_frame(self._header))
        cursor = stream.replica.feed(self.index)
        while True:
            await self._wait_for_credit()
            header = stream.header()
            try:
                applied = cursor.read(p.MAX_LOG_BATCH_ENTRIES, MAX_BATCH_BYTES)
            except FeedBehindError:
                await self._send_snapshot()
                cursor = stream.replica.feed(self.index)
                continue
            if applied or header != self._header:
                await self._send(stream.frame(self.index, applied, header))
                self.index, self._header = cursor.index, header
            else:
                await stream.wait_for_update()

    async def _send_snapshot(self) -> None:
        self._snapshot_index = 0
        while (frame := self._next_snapshot_frame()) is not None:
            await self._send(frame)
            header = self._stream.header()
            if header != self._header:
                await self._send(self._stream.frame(0, (), header))
                self._header = header
        self.index = self._snapshot_index

    def _next_snapshot_frame(self) -> bytes | None:
        # Do not keep a reference to the snapshot, or a stalled subscriber would pin it in memory.
        snapshot = self._stream.snapshot()
        if snapshot.index != self._snapshot_index:
            self._snapshot_index, self._chunk_number = snapshot.index, 0
        self._chunk_number += 1
        return snapshot.frame(self._chunk_number - 1)

    async def _wait_for_credit(self) -> None:
        while self._sent - self._acked >= p.MAX_UNACKED_MESSAGES:
            await self._changed.park()

    async def _send(self, frame: bytes) -> None:
        await self._wait_for_credit()
        await self.link.send_log_frame(frame)
        self._sent += 1


log: structlog.stdlib.BoundLogger = structlog.get_logger("feed")


class LogSubscription:
    """Keeps an observer subscribed to one of `sources()`, which are in order of preference.

    It switches sources if the current source disconnects, sends invalid data, or remains leaderless
    or behind this node for too long.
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
        self._source_timeout_s = max(MIN_SOURCE_TIMEOUT_S, 3 * timing.leader_timeout)
        self._last_used_at: dict[str, float] = {}
        self._inbox: deque[p.LogBatch | p.LogSnapshotChunk] = deque()
        self._lost = False
        self._healthy_at = 0.0
        self._wakeup = Wakeup()

    # Link callbacks, which must not block.

    def receive(self, link: Link, message: p.LogBatch | p.LogSnapshotChunk) -> None:
        """Queue a log stream message, unless it comes from a previous source."""
        if link is not self.source or not self._observer.receive(message):
            return
        if len(self._inbox) > 2 * p.MAX_UNACKED_MESSAGES:
            self._lost = True
        else:
            self._inbox.append(message)
        ahead = isinstance(message, p.LogBatch) and message.commit >= self._observer.applied_index
        if ahead and self._observer.leader_id is not None:
            self._healthy_at = self._clock.now()
        self._wakeup.notify()

    def on_disconnected(self, peer: str) -> None:
        if self.source is not None and self.source.peer == peer:
            self._lost = True
            self._wakeup.notify()

    def refresh_sources(self) -> None:
        """Signal that the available sources may have changed."""
        self._wakeup.notify()

    # The subscription task.

    async def run(self) -> None:
        """Follow the log until cancelled. Raises `ReplicaStoppedError` if the observer stops."""
        failures = 0
        while True:
            link = self._choose_source()
            if link is None:
                await self._wakeup.wait(MAX_BACKOFF_S)
                continue
            started_at, index = self._clock.now(), self._observer.applied_index
            try:
                await self._follow(link)
            except (FeedError, SnapshotError) as error:
                log.info("switching log source", peer=link.peer, reason=str(error))
            finally:
                self.source = None
            now = self._clock.now()
            self._last_used_at[link.peer] = now
            succeeded = self._observer.applied_index > index or now - started_at > MAX_BACKOFF_S
            failures = 1 if succeeded else failures + 1
            await self._clock.sleep(compute_backoff_s(failures, MIN_BACKOFF_S, MAX_BACKOFF_S))

    def _choose_source(self) -> Link | None:
        """Return the least recently used source, breaking ties by preference."""
        links = self._sources()
        peers = {link.peer for link in links}
        self._last_used_at = {peer: at for peer, at in self._last_used_at.items() if peer in peers}
        return min(
            links, key=lambda link: self._last_used_at.get(link.peer, -math.inf), default=None
        )

    async def _follow(self, link: Link) -> None:
        """Apply messages from a source until it fails with `FeedError` or `SnapshotError`."""
        observer = self._observer
        observer.reset_stream()
        self._inbox.clear()
        self.source, self._lost, self._healthy_at = link, False, self._clock.now()
        if not link.send(p.Subscribe(observer.applied_index)):
            raise FeedError(f"Cannot subscribe to {link.peer}: the send queue is full.")
        processed = acked = 0
        while True:
            message = await self._receive_message(link)
            await observer.apply(message)
            if isinstance(message, p.LogSnapshotChunk):
                # Time spent loading the snapshot does not count toward the source's timeout.
                self._healthy_at = self._clock.now()
            processed += 1
            if processed - acked >= p.MAX_UNACKED_MESSAGES // 2 and link.send(p.LogAck(processed)):
                acked = processed

    async def _receive_message(self, link: Link) -> p.LogBatch | p.LogSnapshotChunk:
        while True:
            if self._lost:
                raise FeedError(f"The log stream from {link.peer} was interrupted.")
            remaining = self._healthy_at + self._source_timeout_s - self._clock.now()
            if remaining <= 0:
                raise FeedError(f"{link.peer} has been behind or leaderless for too long.")
            if self._inbox:
                return self._inbox.popleft()
            await self._wakeup.wait(remaining)
