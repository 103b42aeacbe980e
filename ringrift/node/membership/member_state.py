"""What is known of each member, and what is still to be passed on.

`MemberStates` keeps the strongest statement heard. Statements are ordered by (boot, incarnation, alive <
suspect < dead): a later boot beats all that was said of an earlier one, a denial beats the
suspicion that it answers, and death within one incarnation is final. Taking the greatest is
commutative, associative and idempotent, so nodes that heard the same believe the same.

`Peers` says who may judge whom. Nodes that accept connections have streams with one another, the
others with their anchors only; whoever may have a stream with a member observes it, nobody else.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Generic, Literal, TypeVar

from ringrift.node.state.members import Member
from ringrift.wire.peer import MemberUpdate, SoftState, SoftStateUpdate, Status

_RANK: dict[Status, int] = {"alive": 0, "suspect": 1, "dead": 2}
MAX_ACCUSERS = 4
"""Of more who suspect the same, none is noted: its time is at its shortest then."""

Precedence = tuple[int, int, int]


def precedence(statement: MemberUpdate) -> Precedence:
    """What statements are compared by; the greater is believed."""
    return statement.boot, statement.incarnation, _RANK[statement.status]


@dataclass(slots=True)
class MemberState:
    """`statement` since `since` (the caller's clock), and `lived` (the timers').

    `accusers` are who made it, in order. `cut` is True when this node saw the member's stream
    break, could not dial it again, and others who answer could not reach it either.
    """

    statement: MemberUpdate
    since: float
    since_active: float
    accusers: list[str] = field(default_factory=list[str])
    disconnected: bool = False

    @property
    def status(self) -> Status:
        return self.statement.status


class MemberStates:
    """Beliefs by member."""

    def __init__(self) -> None:
        self.by_node: dict[str, MemberState] = {}

    def merge(
        self, said: MemberUpdate, now: float, lived: float
    ) -> Literal["new", "confirmed", "known"]:
        """Take a statement in: it changed the belief, confirmed a suspicion, or neither."""
        belief = self.by_node.get(said.about)
        if belief is None or precedence(said) > precedence(belief.statement):
            self.by_node[said.about] = MemberState(said, now, lived, [said.by])
            return "new"
        if (
            said.status == "suspect"
            and precedence(said) == precedence(belief.statement)
            and said.by not in belief.accusers
            and len(belief.accusers) < MAX_ACCUSERS
        ):
            belief.accusers.append(said.by)
            return "confirmed"
        return "known"


T = TypeVar("T")

BroadcastKey = tuple[str, str]
"""Whom a rumour is about, and who began it."""


@dataclass(slots=True)
class _Rumour(Generic[T]):
    item: T
    left: int
    told: dict[str, int] = field(default_factory=dict[str, int])


class BroadcastQueue(Generic[T]):
    """Rumours by key; each is told to a bounded number of peers once, and to each of `always`,
    who have few that tell them anything, `repeats` times."""

    def __init__(self, repeats: int) -> None:
        self.dependents: frozenset[str] = frozenset()
        self._repeats = repeats
        self._rumours: dict[BroadcastKey, _Rumour[T]] = {}

    def put(self, key: BroadcastKey, item: T, times: int) -> None:
        """Tell something so many times, in place of what there was under its key."""
        self._rumours[key] = _Rumour(item, times)

    def drop(self, key: BroadcastKey) -> None:
        self._rumours.pop(key, None)

    def mark_known(self, peer: str, key: BroadcastKey) -> None:
        """A peer has told what is under the key, so it need not be told."""
        rumour = self._rumours.get(key)
        if rumour is not None:
            rumour.told[peer] = self._repeats

    def pending_peers(self, peers: Iterable[str]) -> list[str]:
        """Those of the peers to whom there is something to tell."""
        rumours = self._rumours.values()
        return [peer for peer in peers if any(self._wanted(peer, r) for r in rumours)]

    def take(self, peer: str, most: int) -> list[T]:
        """What to tell a peer now, what was told least first; counted as told."""
        chosen = [r for r in self._rumours.values() if self._wanted(peer, r)]
        chosen.sort(key=lambda rumour: -rumour.left)
        for rumour in chosen[:most]:
            rumour.told[peer] = rumour.told.get(peer, 0) + 1
            rumour.left -= 1
        self._forget_old()
        return [rumour.item for rumour in chosen[:most]]

    def _wanted(self, peer: str, rumour: _Rumour[T]) -> bool:
        told = rumour.told.get(peer, 0)
        return told < self._repeats if peer in self.dependents else told == 0 and rumour.left > 0

    def _forget_old(self) -> None:
        old = [
            key
            for key, rumour in self._rumours.items()
            if rumour.left <= 0 and not any(self._wanted(peer, rumour) for peer in self.dependents)
        ]
        for key in old:
            del self._rumours[key]


_MAX_AGE_MS = 2**53


@dataclass(frozen=True, slots=True)
class SoftStateRecord:
    """A node's soft state of (`boot`, `version`), said at `said_at` on this node's clock."""

    boot: int
    version: int
    published_at: float
    state: SoftState

    def to_message(self, node: str, now: float) -> SoftStateUpdate:
        """The state as it is told to others now."""
        age_ms = min(_MAX_AGE_MS, int(1000 * max(0.0, now - self.published_at)))
        return SoftStateUpdate(node, self.boot, self.version, age_ms, self.state)


class SoftStates:
    """Soft states by node: the last writer, which is always the node itself, wins."""

    def __init__(self) -> None:
        self.by_node: dict[str, SoftStateRecord] = {}

    def merge(self, soft: SoftStateUpdate, now: float) -> bool:
        """Take a state in; whether it was newer than what there was."""
        if self.version(soft.node) >= (soft.boot, soft.version):
            return False
        said_at = now - soft.age_ms / 1000
        self.by_node[soft.node] = SoftStateRecord(soft.boot, soft.version, said_at, soft.state)
        return True

    def version(self, node: str) -> tuple[int, int]:
        """What is known of a node, as (boot, version); smaller than any when nothing is."""
        kept = self.by_node.get(node)
        return (-1, -1) if kept is None else (kept.boot, kept.version)


@dataclass(frozen=True, slots=True)
class Peer:
    """One member: whether it votes, accepts connections, or else through whom it is reached."""

    is_voter: bool = False
    inbound: bool = True
    relays: frozenset[str] = frozenset()

    @property
    def is_witness(self) -> bool:
        """Whether its word on a stream that broke is enough to have others look at once."""
        return self.is_voter or self.inbound


def build_peer_table(members: Iterable[Member]) -> dict[str, Peer]:
    """The places of those members that are nodes and have ever lived."""
    return {
        row.id: Peer(row.role == "voter", row.life.reach.inbound, frozenset(row.life.reach.anchors))
        for row in members
        if row.is_node and row.life is not None
    }


class Topology:
    """The member table, and what follows from it for one node."""

    def __init__(self, me: str, table: Mapping[str, Peer]) -> None:
        self.table = dict(table)
        inbound = frozenset(name for name, place in table.items() if place.inbound)
        self._observers: dict[str, frozenset[str]] = {
            name: (inbound if place.inbound else place.relays & inbound) - {name}
            for name, place in table.items()
        }
        clients: dict[str, set[str]] = {}
        for name, place in table.items():
            if not place.inbound:
                for anchor in place.relays & inbound:
                    clients.setdefault(anchor, set()).add(name)
        for anchor, names in clients.items():
            self._observers[anchor] |= names
        self.probe_targets = frozenset(n for n, who in self._observers.items() if me in who)
        """Whom this node observes."""
        self.relay_clients = frozenset(clients.get(me, ()))
        """Who depends on this node, and two others, to hear anything."""

    def probers(self, member: str) -> frozenset[str]:
        """Who may judge a member; nobody, of one that is not there."""
        return self._observers.get(member, frozenset())
