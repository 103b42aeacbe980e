"""Exchange prioritized messages with a peer over one connection.

    frame = length of the remainder (4 bytes, big-endian), cluster ID (16 bytes),
            `wire.peer.PeerMessage` as MessagePack

An oversized, malformed or foreign frame closes the connection, because the data after it cannot be
trusted. Each priority class has a bounded send queue, which limits the memory that a slow peer can
use. When a queue is full, Raft retransmits dropped messages, requests fail or time out, and the log
stream waits for space.
"""

import struct
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

import msgspec
import trio

from ringrift.base.clock import Clock
from ringrift.node.runtime.error_groups import unwrap_errors
from ringrift.wire import peer as p
from ringrift.wire.peer import PeerMessage

MAX_FRAME_BYTES = 1024 * 1024
CLUSTER_ID_BYTES = 16
_LENGTH = struct.Struct(">I")

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder[PeerMessage](PeerMessage).decode
RECEIVE_BYTES = 64 * 1024
SEND_BYTES = 256 * 1024
"""The approximate size of one write, which bounds the delay for higher-priority messages."""
KEEPALIVE_INTERVAL_S = 5.0
RESPONSIVE_WINDOW_S = 6.0
"""A running peer sends at least one message within this time."""
IDLE_TIMEOUT_S = 20.0
"""Seconds without incoming data before a link is closed, even if TCP is still connected."""
HELLO_TIMEOUT_S = 10.0


class FrameError(ValueError):
    """A frame is malformed, oversized or from another cluster."""


def encode_frame(cluster_id: bytes, message: PeerMessage) -> bytes:
    body = _encode(message)
    length = CLUSTER_ID_BYTES + len(body)
    assert length <= MAX_FRAME_BYTES, f"{type(message).__name__} has {len(body)} bytes"
    return _LENGTH.pack(length) + cluster_id + body


class FrameReader:
    """An incremental decoder for a stream of frames."""

    def __init__(self, cluster_id: bytes) -> None:
        assert len(cluster_id) == CLUSTER_ID_BYTES
        self._cluster_id = cluster_id
        self._buffer = bytearray()

    def feed(self, data: bytes) -> list[PeerMessage]:
        """Add received bytes and return the completed messages. Raises `FrameError`."""
        self._buffer += data
        messages: list[PeerMessage] = []
        start = 0
        while len(self._buffer) - start >= _LENGTH.size:
            (length,) = _LENGTH.unpack_from(self._buffer, start)
            if not CLUSTER_ID_BYTES < length <= MAX_FRAME_BYTES:
                raise FrameError(f"Invalid frame length {length} (maximum {MAX_FRAME_BYTES}).")
            end = start + _LENGTH.size + length
            if end > len(self._buffer):
                break
            messages.append(self._decode_frame(bytes(self._buffer[start + _LENGTH.size : end])))
            start = end
        del self._buffer[:start]
        return messages

    def _decode_frame(self, frame: bytes) -> PeerMessage:
        if frame[:CLUSTER_ID_BYTES] != self._cluster_id:
            other = frame[:CLUSTER_ID_BYTES].hex()
            raise FrameError(f"Frame has cluster ID {other}; expected {self._cluster_id.hex()}.")
        try:
            return _decode(memoryview(frame)[CLUSTER_ID_BYTES:])
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            # Escape the error text, because it quotes untrusted bytes.
            reason = str(error).encode("unicode_escape").decode()[:300]
            raise FrameError(f"Cannot decode frame: {reason}.") from error


class LinkError(Exception):
    """A peer connection failed or could not be established."""


class LinkClosedError(LinkError):
    """The connection was closed or reset."""


@dataclass(slots=True)
class _Queue:
    """The send queue for one priority class. `limit` is in bytes; one frame always fits."""

    limit: int
    frames: deque[bytes] = field(default_factory=deque[bytes])
    size: int = 0
    dropped: int = 0

    @property
    def has_room(self) -> bool:
        return self.size == 0 or self.size < self.limit

    def put(self, frame: bytes) -> None:
        self.frames.append(frame)
        self.size += len(frame)

    def take(self) -> bytes:
        frame = self.frames.popleft()
        self.size -= len(frame)
        return frame


_CONSENSUS, _MEMBERSHIP, _LOG, _OTHER, _QUERY = range(5)
_PRIORITIES: dict[type[p.PeerMessage], int] = {
    p.Consensus: _CONSENSUS,
    p.Gossip: _MEMBERSHIP,
    p.LogBatch: _LOG,
    p.LogSnapshotChunk: _LOG,
    p.QueryChunk: _QUERY,
    p.QueryAck: _QUERY,
}


class Link:
    """A connection to the authenticated node `peer`. Call `handshake`, then `run`.

    `dialled` is true if this node opened the connection. The link's owner sets `closed`.
    """

    def __init__(
        self, stream: trio.abc.Stream, cluster_id: bytes, peer: str, clock: Clock, *, dialled: bool
    ) -> None:
        self.peer, self.dialled = peer, dialled
        self.hello: p.Hello | None = None
        self.closed = trio.Event()
        self._stream, self._cluster_id, self._clock = stream, cluster_id, clock
        self._reader = FrameReader(cluster_id)
        self._early_messages: list[p.PeerMessage] = []
        self._queues = (_Queue(4 << 20), *(_Queue(1 << 20) for _ in range(4)))
        self._queued = trio.Event()
        self._space_available = trio.lowlevel.ParkingLot()
        self._last_received_at = clock.now()
        self._scope = trio.CancelScope()

    @property
    def dropped(self) -> int:
        """The number of messages dropped because their queue was full."""
        return sum(queue.dropped for queue in self._queues)

    @property
    def is_responsive(self) -> bool:
        """Whether data has recently arrived from the peer."""
        return self._clock.now() - self._last_received_at < RESPONSIVE_WINDOW_S

    def supports(self, protocol: int) -> bool:
        """Return whether the peer understands this protocol version."""
        return self.hello is not None and self.hello.format >= protocol

    def send(self, message: p.PeerMessage) -> bool:
        """Queue a message. If its queue is full, drop it and return False."""
        queue = self._queues[_PRIORITIES.get(type(message), _OTHER)]
        if not queue.has_room:
            queue.dropped += 1
            return False
        queue.put(encode_frame(self._cluster_id, message))
        self._queued.set()
        return True

    async def send_log_frame(self, frame: bytes) -> None:
        """Wait for space and queue an encoded log frame, which other links may share."""
        queue = self._queues[_LOG]
        while not queue.has_room:
            await self._space_available.park()
        queue.put(frame)
        self._queued.set()
        await trio.lowlevel.checkpoint()

    def close(self) -> None:
        """Stop the link, causing `run` to return."""
        self._scope.cancel()

    async def close_stream(self) -> None:
        """Forcefully close the underlying stream. The link's owner must call this."""
        await trio.aclose_forcefully(self._stream)

    async def handshake(self, local_hello: p.Hello) -> p.Hello:
        """Exchange `Hello` messages. Raises `LinkError` on a timeout or node ID mismatch."""
        with self._clock.move_on_after(HELLO_TIMEOUT_S):
            await self._send(encode_frame(self._cluster_id, local_hello))
            messages = await self._receive()
            hello = messages.pop(0)
            self._early_messages = messages
            if not isinstance(hello, p.Hello) or hello.node != self.peer:
                raise LinkError(f"{self.peer} did not send a hello with its own node ID.")
            self.hello = hello
            return hello
        raise LinkError(f"{self.peer} did not send a hello within {HELLO_TIMEOUT_S:g} s.")

    async def run(self, receive: Callable[[p.PeerMessage], None]) -> None:
        """Exchange messages until `close` is called. Raises `LinkError` if the link fails.

        `receive` is called in order for every message except `KeepAlive`, and must not block.
        """
        try:
            with unwrap_errors(LinkError), self._scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._write_loop)
                    nursery.start_soon(self._enforce_idle_timeout)
                    for message in self._early_messages:
                        receive(message)
                    while True:
                        for message in await self._receive():
                            if not isinstance(message, p.KeepAlive):
                                receive(message)
        finally:
            self._space_available.unpark_all()

    async def _receive(self) -> list[p.PeerMessage]:
        """Wait for at least one message."""
        while True:
            try:
                data = await self._stream.receive_some(RECEIVE_BYTES)
                if not data:
                    raise LinkClosedError(f"{self.peer} closed the connection.")
                self._last_received_at = self._clock.now()
                messages = self._reader.feed(bytes(data))
            except FrameError as error:
                raise LinkError(f"{self.peer} sent an invalid frame: {error}") from error
            except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
                raise LinkClosedError(f"Lost the connection to {self.peer}.") from error
            if messages:
                return messages

    async def _write_loop(self) -> None:
        while True:
            with self._clock.move_on_after(KEEPALIVE_INTERVAL_S) as idle:
                await self._queued.wait()
            self._queued = trio.Event()
            if idle.cancelled_caught:
                self._queues[_OTHER].put(encode_frame(self._cluster_id, p.KeepAlive()))
            while data := self._take_batch():
                await self._send(data)
                self._space_available.unpark_all()

    async def _send(self, data: bytes) -> None:
        try:
            await self._stream.send_all(data)
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            raise LinkClosedError(f"Lost the connection to {self.peer}.") from error

    def _take_batch(self) -> bytes:
        frames: list[bytes] = []
        size = 0
        for queue in self._queues:
            while queue.frames and size < SEND_BYTES:
                frame = queue.take()
                frames.append(frame)
                size += len(frame)
        return b"".join(frames)

    async def _enforce_idle_timeout(self) -> None:
        while (idle := self._clock.now() - self._last_received_at) < IDLE_TIMEOUT_S:
            await self._clock.sleep(IDLE_TIMEOUT_S - idle)
        raise LinkError(f"{self.peer} has been silent for {IDLE_TIMEOUT_S:g} s.")
