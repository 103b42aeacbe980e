"""Member states, broadcast queues and the probe topology.

`MemberStates` keeps the highest-precedence status update for each member, ordered by (boot,
incarnation, alive < suspect < dead). A later boot overrides earlier boots, a refutation overrides a
suspicion, and death is final within an incarnation. The merge is commutative, associative and
idempotent, so nodes that receive the same updates converge.

`Topology` determines which nodes may probe and suspect a member: those that can have a connection
to it. Nodes that accept inbound connections form a full mesh; the rest connect only to their
relays.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Literal

from ringrift.cluster.state.members import Member
from ringrift.wire.peer import MemberUpdate, SoftState, SoftStateUpdate, Status

_RANK: dict[Status, int] = {"alive": 0, "suspect": 1, "dead": 2}
MAX_ACCUSERS = 4
"""Maximum number of reporting nodes recorded per suspicion. More would not shorten the timeout."""

Precedence = tuple[int, int, int]


def precedence(statement: MemberUpdate) -> Precedence:
    """Return the sort key of a member update. A higher key overrides a lower one."""
    return statement.boot, statement.incarnation, _RANK[statement.status]


@dataclass(slots=True)
class MemberState:
    """The most recently accepted status update for one member.

    Attributes:
        since: When the update was accepted, on the caller's clock.
        since_active: The same instant in `Timers.active_time`.
        accusers: The nodes that reported this status, in order of arrival.
        disconnected: The connection broke, redialing failed, and responsive peers could not reach
            the member either.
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
    """The state of each member, by node ID."""

    def __init__(self) -> None:
        self.by_node: dict[str, MemberState] = {}

    def merge(
        self, statement: MemberUpdate, now: float, active_time: float
    ) -> Literal["new", "confirmed", "known"]:
        """Merge a member update and return whether it was new, a confirmation or already known."""
        state = self.by_node.get(statement.about)
        if state is None or precedence(statement) > precedence(state.statement):
            self.by_node[statement.about] = MemberState(statement, now, active_time, [statement.by])
            return "new"
        if (
            statement.status == "suspect"
            and precedence(statement) == precedence(state.statement)
            and statement.by not in state.accusers
            and len(state.accusers) < MAX_ACCUSERS
        ):
            state.accusers.append(statement.by)
            return "confirmed"
        return "known"


BroadcastKey = tuple[str, str]
"""The IDs of the node that a broadcast describes and of the node that created the broadcast."""


@dataclass(slots=True)
class _Broadcast[T]:
    item: T
    remaining: int
    sent: dict[str, int] = field(default_factory=dict[str, int])


class BroadcastQueue[T]:
    """A queue of gossip broadcasts with limited retransmission.

    Each broadcast is sent once to a bounded number of peers. It is also sent `repeats` times
    to every peer in `dependents`, because those peers have few other sources.
    """

    def __init__(self, repeats: int) -> None:
        self.dependents: frozenset[str] = frozenset()
        self._repeats = repeats
        self._broadcasts: dict[BroadcastKey, _Broadcast[T]] = {}

    def put(self, key: BroadcastKey, item: T, times: int) -> None:
        """Queue an item for `times` transmissions, replacing any item with the same key."""
        self._broadcasts[key] = _Broadcast(item, times)

    def drop(self, key: BroadcastKey) -> None:
        self._broadcasts.pop(key, None)

    def mark_known(self, peer: str, key: BroadcastKey) -> None:
        """Record that a peer already has a broadcast, to avoid sending a duplicate."""
        broadcast = self._broadcasts.get(key)
        if broadcast is not None:
            broadcast.sent[peer] = self._repeats

    def pending_peers(self, peers: Iterable[str]) -> list[str]:
        """Return the subset of `peers` that have pending broadcasts."""
        broadcasts = self._broadcasts.values()
        return [peer for peer in peers if any(self._should_send(peer, b) for b in broadcasts)]

    def take(self, peer: str, limit: int) -> list[T]:
        """Return up to `limit` items for a peer, least transmitted first, and mark them as sent."""
        chosen = [b for b in self._broadcasts.values() if self._should_send(peer, b)]
        chosen.sort(key=lambda broadcast: -broadcast.remaining)
        for broadcast in chosen[:limit]:
            broadcast.sent[peer] = broadcast.sent.get(peer, 0) + 1
            broadcast.remaining -= 1
        self._prune()
        return [broadcast.item for broadcast in chosen[:limit]]

    def _should_send(self, peer: str, broadcast: _Broadcast[T]) -> bool:
        sent = broadcast.sent.get(peer, 0)
        return (
            sent < self._repeats
            if peer in self.dependents
            else sent == 0 and broadcast.remaining > 0
        )

    def _prune(self) -> None:
        old = [
            key
            for key, broadcast in self._broadcasts.items()
            if broadcast.remaining <= 0
            and not any(self._should_send(peer, broadcast) for peer in self.dependents)
        ]
        for key in old:
            del self._broadcasts[key]


_MAX_AGE_MS = 2**53


@dataclass(frozen=True, slots=True)
class SoftStateRecord:
    """One version of a node's soft state. `published_at` is on the local clock."""

    boot: int
    version: int
    published_at: float
    state: SoftState

    def to_message(self, node: str, now: float) -> SoftStateUpdate:
        """Build the wire message for this record, including its current age."""
        age_ms = min(_MAX_AGE_MS, int(1000 * max(0.0, now - self.published_at)))
        return SoftStateUpdate(node, self.boot, self.version, age_ms, self.state)


class SoftStates:
    """The latest version of each node's soft state. Only the owning node creates new versions."""

    def __init__(self) -> None:
        self.by_node: dict[str, SoftStateRecord] = {}

    def merge(self, soft: SoftStateUpdate, now: float) -> bool:
        """Merge a soft state and return whether it was newer than the stored one."""
        if self.version(soft.node) >= (soft.boot, soft.version):
            return False
        published_at = now - soft.age_ms / 1000
        self.by_node[soft.node] = SoftStateRecord(soft.boot, soft.version, published_at, soft.state)
        return True

    def version(self, node: str) -> tuple[int, int]:
        """Return the stored (boot, version) of a node, or (-1, -1) if there is none."""
        record = self.by_node.get(node)
        return (-1, -1) if record is None else (record.boot, record.version)


@dataclass(frozen=True, slots=True)
class Peer:
    """A member's role and reachability.

    `relays` is used only if the member does not accept inbound connections.
    """

    is_voter: bool = False
    inbound: bool = True
    relays: frozenset[str] = frozenset()

    @property
    def is_witness(self) -> bool:
        """Whether a failed redial by this node triggers an immediate indirect probe."""
        return self.is_voter or self.inbound


def build_peer_table(members: Iterable[Member]) -> dict[str, Peer]:
    """Build the peer table from the members that are nodes and have booted at least once."""
    return {
        row.id: Peer(
            row.role == "voter",
            row.boot_record.reach.inbound,
            frozenset(row.boot_record.reach.anchors),
        )
        for row in members
        if row.is_node and row.boot_record is not None
    }


class Topology:
    """The member table and the probe relationships derived from it, as seen by one node."""

    def __init__(self, me: str, table: Mapping[str, Peer]) -> None:
        self.table = dict(table)
        inbound = frozenset(name for name, peer in table.items() if peer.inbound)
        self._probers: dict[str, frozenset[str]] = {
            name: (inbound if peer.inbound else peer.relays & inbound) - {name}
            for name, peer in table.items()
        }
        clients: dict[str, set[str]] = {}
        for name, peer in table.items():
            if not peer.inbound:
                for relay in peer.relays & inbound:
                    clients.setdefault(relay, set()).add(name)
        for relay, names in clients.items():
            self._probers[relay] |= names
        self.probe_targets = frozenset(n for n, probers in self._probers.items() if me in probers)
        """The members that this node probes."""
        self.relay_clients = frozenset(clients.get(me, ()))
        """The members that use this node as one of their three relays."""

    def probers(self, member: str) -> frozenset[str]:
        """Return the nodes that may probe and suspect `member`. Empty for an unknown member."""
        return self._probers.get(member, frozenset())
