"""The directed acyclic graph of events: ancestry, forks, seeing and strongly seeing.

Events are identified by their *index*, the order in which this copy of the graph received them.
Parents always have lower indexes than their children. Sets of events are integers used as bit sets.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from ringrift.wire.hashgraph import NO_PARENT, Event, ForkProof, InvalidEventError, Verifier
from ringrift.wire.panels import compute_quorum
from ringrift.wire.signing import verify_signature

MAX_SEQUENCE: Final = 512
"""The limit on the length of a member's chain.

All members agree on which events exceed it. They would not agree on a limit of events per member,
and could then never accept the descendants of an event that they had refused.
"""
MAX_EVENTS: Final = 8192
"""The limit on a graph's size. Only members that fork can reach it."""

NONE: Final = -1
FORKED: Final = -2


@dataclass(frozen=True, slots=True)
class Vertex:
    """An event and its place in the graph.

    Attributes:
        self_parent, other_parent: The indexes of its parents, or `NONE`.
        ancestors: The set of its ancestors, which includes itself.
        latest: For each member, the index of its latest event among the ancestors, `NONE` if it has
            none, or `FORKED` if the ancestors include a fork by that member.
    """

    event: Event
    self_parent: int
    other_parent: int
    ancestors: int
    latest: tuple[int, ...]

    @property
    def parents(self) -> list[int]:
        return [parent for parent in (self.self_parent, self.other_parent) if parent != NONE]


def iter_bits(events: int) -> Iterator[int]:
    """Yield the indexes in a bit set, lowest first."""
    while events:
        lowest = events & -events
        yield lowest.bit_length() - 1
        events ^= lowest


class Graph:
    """One member's copy of a hashgraph.

    Args:
        graph_id: The 16 bytes that every event must carry.
        keys: The public key of each member, or None if the member does not take part.
        verify: Checks a signature.

    Attributes:
        quorum: The size of a supermajority: more than two thirds of the members.
        forks: A proof for each member that is known to have forked.
    """

    def __init__(
        self, graph_id: bytes, keys: Sequence[str | None], verify: Verifier = verify_signature
    ) -> None:
        self.id, self.keys, self._verify = graph_id, tuple(keys), verify
        self.quorum = compute_quorum(len(keys))
        self.vertices: list[Vertex] = []
        self.forks: dict[int, ForkProof] = {}
        self._indexes: dict[bytes, int] = {}
        self._by_sequence: dict[tuple[int, int], int] = {}

    def add(self, event: Event) -> int:
        """Add an event whose parents are in the graph, and return its index.

        An event that forks its creator's chain is accepted, because honest events may descend from
        it.

        Raises:
            InvalidEventError: The event is invalid or already known. The graph is unchanged.
        """
        self_parent, other_parent = self._validate(event)
        index = self._indexes[event.hash] = len(self.vertices)
        twin = self._by_sequence.setdefault((event.creator, event.sequence), index)
        if twin != index and event.creator not in self.forks:
            self.forks[event.creator] = (self.vertices[twin].event.encode(), event.encode())
        parents = [self.vertices[at] for at in (self_parent, other_parent) if at != NONE]
        ancestors = 1 << index
        for parent in parents:
            ancestors |= parent.ancestors
        latest = self._find_latest(event, index, self_parent, parents)
        self.vertices.append(Vertex(event, self_parent, other_parent, ancestors, latest))
        return index

    def get_creator(self, x: int) -> int:
        return self.vertices[x].event.creator

    def has_ancestor(self, x: int, y: int) -> bool:
        """Return whether y is x, or can be reached from x through parents."""
        return bool(self.vertices[x].ancestors >> y & 1)

    def has_self_ancestor(self, x: int, y: int) -> bool:
        """Return whether y is x, or can be reached from x through self-parents."""
        while x > y:
            x = self.vertices[x].self_parent
        return x == y

    def sees(self, x: int, y: int) -> bool:
        """Return whether y is an ancestor of x, and no fork by y's creator is."""
        return self.has_ancestor(x, y) and self.vertices[x].latest[self.get_creator(y)] != FORKED

    def strongly_sees(self, x: int, y: int) -> bool:
        """Return whether x sees y, and sees events by a supermajority that each see y."""
        if not self.sees(x, y):
            return False
        # No ancestor of x knows of a fork by y's creator, so those that descend from y see it.
        vertices = self.vertices
        through = [vertices[z].ancestors >> y & 1 for z in vertices[x].latest if z >= 0]
        return sum(through) >= self.quorum

    def _validate(self, event: Event) -> tuple[int, int]:
        """Return the indexes of a valid event's parents."""
        if event.graph != self.id:
            raise InvalidEventError("replayed", "The event belongs to another graph.")
        if event.hash in self._indexes:
            raise InvalidEventError("replayed", "The event has already been received.")
        if event.sequence >= MAX_SEQUENCE or len(self.vertices) >= MAX_EVENTS:
            raise InvalidEventError("oversized", "The graph has reached its size limit.")
        key = self.keys[event.creator] if event.creator < len(self.keys) else None
        if key is None or not self._verify(key, event.message, event.signature):
            raise InvalidEventError("signature", "The event is not signed by a member.")
        self_parent, other_parent = map(self._find_parent, (event.self_parent, event.other_parent))
        expected = (event.creator, 0)
        if self_parent != NONE:
            previous = self.vertices[self_parent].event
            expected = (previous.creator, previous.sequence + 1)
        if (event.creator, event.sequence) != expected:
            raise InvalidEventError("ancestry", "The event does not follow its self-parent.")
        if other_parent != NONE and self.get_creator(other_parent) == event.creator:
            raise InvalidEventError("ancestry", "The event's other-parent has the same creator.")
        return self_parent, other_parent

    def _find_parent(self, event_hash: bytes) -> int:
        if event_hash == NO_PARENT:
            return NONE
        if event_hash not in self._indexes:
            raise InvalidEventError("ancestry", "The event has an unknown parent.")
        return self._indexes[event_hash]

    def _find_latest(
        self, event: Event, index: int, self_parent: int, parents: Sequence[Vertex]
    ) -> tuple[int, ...]:
        """Compute `Vertex.latest` for a new event."""
        views = [parent.latest for parent in parents] or [(NONE,) * len(self.keys)]
        # Indexes increase along a chain, so the maximum is correct unless the member has forked.
        latest = list(map(max, views[0], views[-1], strict=False))
        for member in self.forks:
            latest[member] = self._merge_chains(views[0][member], views[-1][member])
        previous = latest[event.creator]
        latest[event.creator] = index if previous == self_parent else FORKED
        return tuple(latest)

    def _merge_chains(self, first: int, second: int) -> int:
        """Return the later of two events by one member, or `FORKED` if they are not on a chain."""
        earlier, later = sorted((first, second))
        if earlier == FORKED:
            return FORKED
        return later if earlier == NONE or self.has_self_ancestor(later, earlier) else FORKED
