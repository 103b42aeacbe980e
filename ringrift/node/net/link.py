"""Carries messages between two nodes on one stream, the urgent ones first.

    frame = length of what follows (4 bytes, big-endian), cluster id (16 bytes), msgpack of a
            `wire.peer.PeerMessage`

A frame of another cluster, one that is too long, or one that cannot be read ends the stream: what
follows it could not be trusted either. What is to be said waits in a queue a class, each bounded; a
full queue takes no more, so that a slow peer costs bounded memory. Raft repeats what is lost,
askers time out, and the log stream waits for room.
"""

import struct
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

import msgspec
import trio

from ringrift.node.runtime.clock import Clock
from ringrift.wire import peer as p
from ringrift.wire.peer import PeerMessage

MAX_FRAME_BYTES = 1024 * 1024
CLUSTER_ID_BYTES = 16
_LENGTH = struct.Struct(">I")

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder[PeerMessage](PeerMessage).decode
RECEIVE_BYTES = 64 * 1024
SEND_BYTES = 256 * 1024
"""About as much is written at once; a more urgent message waits for no more than that."""
KEEPALIVE_INTERVAL_S = 5.0
RESPONSIVE_WINDOW_S = 6.0
"""Within which a peer that runs has said something."""
IDLE_TIMEOUT_S = 20.0
"""A peer that says nothing for so long is gone, whatever TCP believes."""
HELLO_TIMEOUT_S = 10.0


class FrameError(ValueError):
    """Bytes that are no frame of this cluster's protocol; one sentence that says why."""


def encode_frame(incarnation: bytes, message: PeerMessage) -> bytes:
    body = _encode(message)
    length = CLUSTER_ID_BYTES + len(body)
    assert length <= MAX_FRAME_BYTES, f"{type(message).__name__} has {len(body)} bytes"
    return _LENGTH.pack(length) + incarnation + body


class FrameReader:
    """Takes bytes as they come and gives the messages in them, in order."""

    def __init__(self, incarnation: bytes) -> None:
        assert len(incarnation) == CLUSTER_ID_BYTES
        self._incarnation = incarnation
        self._buffer = bytearray()

    def feed(self, data: bytes) -> list[PeerMessage]:
        """The messages that are whole now; raises FrameError at the first that is none."""
        self._buffer += data
        messages: list[PeerMessage] = []
        start = 0
        while len(self._buffer) - start >= _LENGTH.size:
            (length,) = _LENGTH.unpack_from(self._buffer, start)
            if not CLUSTER_ID_BYTES < length <= MAX_FRAME_BYTES:
                raise FrameError(f"A frame of {length} bytes; {MAX_FRAME_BYTES} is the most.")
            end = start + _LENGTH.size + length
            if end > len(self._buffer):
                break
            messages.append(self._message(bytes(self._buffer[start + _LENGTH.size : end])))
            start = end
        del self._buffer[:start]
        return messages

    def _message(self, frame: bytes) -> PeerMessage:
        if frame[:CLUSTER_ID_BYTES] != self._incarnation:
            other = frame[:CLUSTER_ID_BYTES].hex()
            raise FrameError(f"A frame of cluster {other}, not of {self._incarnation.hex()}.")
        try:
            return _decode(memoryview(frame)[CLUSTER_ID_BYTES:])
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            # The reason quotes the sender's bytes, which may be anything.
            reason = str(error).encode("unicode_escape").decode()[:300]
            raise FrameError(f"A frame cannot be read: {reason}.") from error


class LinkError(Exception):
    """Why a stream to a peer ended or never began; one sentence."""


class LinkClosedError(LinkError):
    """The connection was closed or reset."""


@dataclass(slots=True)
class _Queue:
    """Frames of one class that wait to be written; `limit` in bytes, one frame always fits."""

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


_CONSENSUS, _MEMBERSHIP, _FEED, _REST = range(4)
_CLASSES: dict[type[p.PeerMessage], int] = {
    p.Consensus: _CONSENSUS,
    p.Gossip: _MEMBERSHIP,
    p.LogBatch: _FEED,
    p.LogSnapshotChunk: _FEED,
}


class Link:
    """A stream to a node that has been authenticated as `peer`; `greet` it, then `run`.

    `dialled` tells whether this side opened it.
    """

    def __init__(
        self, stream: trio.abc.Stream, incarnation: bytes, peer: str, clock: Clock, *, dialled: bool
    ) -> None:
        self.peer, self.dialled = peer, dialled
        self.hello: p.Hello | None = None
        self._stream, self._incarnation, self._clock = stream, incarnation, clock
        self._reader = FrameReader(incarnation)
        self._early: list[p.PeerMessage] = []
        self._queues = (_Queue(4 << 20), *(_Queue(1 << 20) for _ in range(3)))
        self._bell = trio.Event()
        self._room = trio.lowlevel.ParkingLot()
        self._heard = clock.now()
        self._scope = trio.CancelScope()

    @property
    def dropped(self) -> int:
        """Messages that found their queue full."""
        return sum(queue.dropped for queue in self._queues)

    @property
    def is_responsive(self) -> bool:
        """Whether the peer has said something lately."""
        return self._clock.now() - self._heard < RESPONSIVE_WINDOW_S

    def supports(self, protocol: int) -> bool:
        """Return whether the peer understands this protocol version."""
        return self.hello is not None and self.hello.format >= protocol

    def send(self, message: p.PeerMessage) -> bool:
        """Queue a message; False, and counted, when its queue is full."""
        queue = self._queues[_CLASSES.get(type(message), _REST)]
        if not queue.has_room:
            queue.dropped += 1
            return False
        queue.put(encode_frame(self._incarnation, message))
        self._bell.set()
        return True

    async def send_log_frame(self, frame: bytes) -> None:
        """Queue a frame of the feed as soon as there is room; many links may be given the same."""
        queue = self._queues[_FEED]
        while not queue.has_room:
            await self._room.park()
        queue.put(frame)
        self._bell.set()
        await trio.lowlevel.checkpoint()

    def close(self) -> None:
        """End the stream; `run` returns soon."""
        self._scope.cancel()

    async def close_stream(self) -> None:
        """Close the stream, in whatever state it is; for whoever made the link."""
        await trio.aclose_forcefully(self._stream)

    async def handshake(self, me: p.Hello) -> p.Hello:
        """Exchange greetings; raises LinkError when the peer is not who it is known to be."""
        with self._clock.move_on_after(HELLO_TIMEOUT_S):
            await self._send(encode_frame(self._incarnation, me))
            messages = await self._receive()
            hello = messages.pop(0)
            self._early = messages
            if not isinstance(hello, p.Hello) or hello.node != self.peer:
                raise LinkError(f"{self.peer} greets as somebody else.")
            self.hello = hello
            return hello
        raise LinkError(f"{self.peer} did not greet within {HELLO_TIMEOUT_S:.0f} s.")

    async def run(self, receive: Callable[[p.PeerMessage], None]) -> None:
        """Carry messages until either side ends it; raises LinkError, saying why, if not `close`.

        `receive` is called with every message but `KeepAlive`, in order, and must not block.
        """
        try:
            with self._scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._write)
                    nursery.start_soon(self._watch)
                    for message in self._early:
                        receive(message)
                    while True:
                        for message in await self._receive():
                            if not isinstance(message, p.KeepAlive):
                                receive(message)
        except* LinkError as errors:
            raise LinkError(str(errors.exceptions[0])) from None
        finally:
            self._room.unpark_all()

    async def _receive(self) -> list[p.PeerMessage]:
        """The next messages, at least one."""
        while True:
            try:
                data = await self._stream.receive_some(RECEIVE_BYTES)
                if not data:
                    raise LinkClosedError(f"{self.peer} hung up.")
                self._heard = self._clock.now()
                messages = self._reader.feed(bytes(data))
            except FrameError as error:
                raise LinkError(f"{self.peer} sent no frame: {error}") from error
            except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
                raise LinkClosedError(f"The stream to {self.peer} broke.") from error
            if messages:
                return messages

    async def _write(self) -> None:
        while True:
            with self._clock.move_on_after(KEEPALIVE_INTERVAL_S) as quiet:
                await self._bell.wait()
            self._bell = trio.Event()
            if quiet.cancelled_caught:
                self._queues[_REST].put(encode_frame(self._incarnation, p.KeepAlive()))
            while data := self._next_bytes():
                await self._send(data)
                self._room.unpark_all()

    async def _send(self, data: bytes) -> None:
        try:
            await self._stream.send_all(data)
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            raise LinkClosedError(f"The stream to {self.peer} broke.") from error

    def _next_bytes(self) -> bytes:
        frames: list[bytes] = []
        size = 0
        for queue in self._queues:
            while queue.frames and size < SEND_BYTES:
                frame = queue.take()
                frames.append(frame)
                size += len(frame)
        return b"".join(frames)

    async def _watch(self) -> None:
        while (quiet := self._clock.now() - self._heard) < IDLE_TIMEOUT_S:
            await self._clock.sleep(IDLE_TIMEOUT_S - quiet)
        raise LinkError(f"{self.peer} has been silent for {IDLE_TIMEOUT_S:.0f} s.")
