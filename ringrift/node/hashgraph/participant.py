"""One member's side of the hashgraph gossip protocol. Performs no I/O.

A member pulls events: it sends the hashes that it knows, and a peer responds with the events that
it lacks, parents first. The member then records what it learned by creating events of its own.
"""

from collections import Counter, deque
from collections.abc import Sequence
from collections.abc import Set as AbstractSet
from itertools import islice
from typing import Annotated, Final

import msgspec

from ringrift.node.hashgraph.agreement import (
    MAX_RESULT_BYTES,
    RESULT_PREFIX,
    STOP_WAITING,
    Agreement,
    Tally,
)
from ringrift.node.hashgraph.consensus import Consensus
from ringrift.node.hashgraph.graph import MAX_EVENTS, MAX_SEQUENCE, NONE
from ringrift.wire.hashgraph import (
    GRAPH_ID_BYTES,
    NO_PARENT,
    Event,
    InvalidEventError,
    RejectionCode,
    Signer,
)
from ringrift.wire.panels import compute_straggler_timeout_s

MAX_EVENTS_PER_RESPONSE: Final = 32
"""Bounds the time for which a response blocks the event loop."""
_HASH_PREFIX_BYTES: Final = 16

_Response = Annotated[list[bytes], msgspec.Meta(max_length=MAX_EVENTS_PER_RESPONSE)]
_decode_response: Final = msgspec.msgpack.Decoder[list[bytes]](_Response).decode
EMPTY_RESPONSE: Final = msgspec.msgpack.encode([])


class Participant:
    """An honest member of a hashgraph.

    Never create two participants for one member of one graph, even after a restart. The second
    would not know the events of the first, and would fork.

    Args:
        consensus: An empty graph and its consensus state.
        me: This member's position in the member list.
        sign: Signs with this member's key.
        now: The current monotonic time, in seconds.

    Attributes:
        agreement: The outcome, once it is known.
        rejections: The number of rejected events, by reason.
    """

    def __init__(self, consensus: Consensus, me: int, sign: Signer, now: float) -> None:
        self.consensus, self.graph, self.me = consensus, consensus.graph, me
        self.agreement: Agreement | None = None
        self.rejections: Counter[RejectionCode] = Counter()
        self._sign, self._started_at = sign, now
        self._known, self._ordered = Tally(self.graph.keys), Tally(self.graph.keys)
        self._counted_rounds = 0
        self._heads: dict[int, int] = {}
        self._prefixes: list[bytes] = []
        self._payload_events = 0
        self._outbox: deque[bytes] = deque()
        self._has_submitted = self._has_stopped_waiting = False
        self._deadline: float | None = None

    @property
    def is_voting(self) -> bool:
        """Whether enough results are known, so that only their order remains to be decided."""
        return self.agreement is None and self._known.is_complete

    def list_peers(self) -> list[int]:
        """Return the members to pull from, which excludes those that have forked."""
        keys, forks = self.graph.keys, self.graph.forks
        return [m for m, key in enumerate(keys) if key and m != self.me and m not in forks]

    def submit(self, result: bytes) -> None:
        """Queue this member's result. Later calls have no effect.

        Raises:
            ValueError: The result is too large.
        """
        if len(result) > MAX_RESULT_BYTES:
            raise ValueError(f"The result has {len(result)} bytes; expected {MAX_RESULT_BYTES}.")
        if not self._has_submitted:
            self._has_submitted = True
            self._outbox.append(RESULT_PREFIX + result)

    def build_request(self) -> bytes:
        """Return a request for missing events: the graph ID, then a prefix of each known hash."""
        return self.graph.id + b"".join(self._prefixes)

    def respond(self, request: bytes) -> bytes:
        """Return the first events that a request does not list."""
        size = _HASH_PREFIX_BYTES
        hashes = request[GRAPH_ID_BYTES:][: MAX_EVENTS * size]
        known = {hashes[at : at + size] for at in range(0, len(hashes), size)}
        missing = (
            vertex.event.encode()
            for vertex, prefix in zip(self.graph.vertices, self._prefixes, strict=True)
            if prefix not in known
        )
        return msgspec.msgpack.encode(list(islice(missing, MAX_EVENTS_PER_RESPONSE)))

    def receive(self, response: bytes) -> InvalidEventError | None:
        """Add the events in a response, up to the first invalid event, whose error is returned."""
        try:
            for data in _parse_response(response):
                self._add(Event.decode(data))
        except InvalidEventError as error:
            self.rejections[error.code] += 1
            return error
        return None

    def advance(
        self, now: float, wall_ms: int, unavailable: AbstractSet[int] = frozenset()
    ) -> None:
        """Create the events that are due.

        Args:
            now: The current monotonic time, in seconds.
            wall_ms: The timestamp for new events.
            unavailable: The members that are not worth waiting for.
        """
        if self.agreement is not None:
            return  # The other members reach the same agreement from this member's events.
        if not self._has_stopped_waiting and self._should_stop_waiting(now, unavailable):
            self._has_stopped_waiting = True
            self._outbox.append(STOP_WAITING)
        while self._outbox:
            self._create_event(NONE, self._outbox.popleft(), wall_ms)
        if self.is_voting and (other_parent := self._choose_other_parent()) != NONE:
            self._create_event(other_parent, b"", wall_ms)

    def _should_stop_waiting(self, now: float, unavailable: AbstractSet[int]) -> bool:
        if not self._known.has_quorum:
            return False
        if self._deadline is None:
            self._deadline = now + compute_straggler_timeout_s(now - self._started_at)
        awaited = self._known.awaited
        # The consensus order may never include a fork, so it does not end the wait on its own.
        is_futile = bool(awaited or self.graph.forks) and awaited <= unavailable
        return is_futile or now >= self._deadline

    def _choose_other_parent(self) -> int:
        """Return the peer's event that adds the most ancestors, or `NONE` if none would help."""
        vertices, head = self.graph.vertices, self._heads.get(self.me)
        mine = 0 if head is None else vertices[head].ancestors

        def rank(candidate: int) -> tuple[bool, int]:
            new = vertices[candidate].ancestors & ~mine
            return bool(new & self._payload_events), new.bit_count()

        candidates = [self._heads[peer] for peer in self.list_peers() if peer in self._heads]
        for candidate in sorted(candidates, key=rank, reverse=True):
            if head is None or rank(candidate)[0] or self._advances_round(head, candidate):
                return candidate
        return NONE

    def _advances_round(self, head: int, candidate: int) -> bool:
        """Return whether `candidate` brings `head` closer to strongly seeing its round's witnesses.

        Without this check, a partitioned minority would use up its sequence numbers.
        """
        rounds, vertices = self.consensus.rounds, self.graph.vertices
        if rounds[candidate] != rounds[head]:
            return rounds[candidate] > rounds[head]
        witnesses = sum(1 << witness for witness in self.consensus.witnesses[rounds[head]])
        pairs = zip(vertices[head].latest, vertices[candidate].latest, strict=True)
        return any(
            vertices[theirs].ancestors & witnesses & ~(vertices[mine].ancestors if mine >= 0 else 0)
            for member, (mine, theirs) in enumerate(pairs)
            if theirs > mine and member not in self.graph.forks
        )

    def _create_event(self, other_parent: int, payload: bytes, wall_ms: int) -> None:
        vertices, head = self.graph.vertices, self._heads.get(self.me)
        sequence = 0 if head is None else vertices[head].event.sequence + 1
        if sequence >= MAX_SEQUENCE or len(vertices) >= MAX_EVENTS:
            return
        own = NO_PARENT if head is None else vertices[head].event.hash
        other = NO_PARENT if other_parent == NONE else vertices[other_parent].event.hash
        event = Event(self.graph.id, self.me, sequence, wall_ms, own, other, payload)
        self._add(event.sign(self._sign))

    def _add(self, event: Event) -> None:
        index = self._heads[event.creator] = self.consensus.add(event)
        self._prefixes.append(event.hash[:_HASH_PREFIX_BYTES])
        if self._known.record(event):
            self._payload_events |= 1 << index
        while self.agreement is None and self._counted_rounds < len(self.consensus.received):
            for ordered in self.consensus.received[self._counted_rounds]:
                self._ordered.record(self.graph.vertices[ordered].event)
            self._counted_rounds += 1
            if self._ordered.is_complete:
                self.agreement = self._ordered.to_agreement()


def _parse_response(response: bytes) -> Sequence[bytes]:
    try:
        return _decode_response(response)
    except (msgspec.DecodeError, RecursionError) as error:
        message = f"Expected a list of at most {MAX_EVENTS_PER_RESPONSE} events."
        raise InvalidEventError("malformed", message) from error
