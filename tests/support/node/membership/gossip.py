"""Helpers for gossip tests: peer tables, statements and a manually driven core."""

import random
from collections.abc import Iterable, Mapping

from ringrift.node.membership.member_state import Peer
from ringrift.node.membership.swim import Gossip, OutgoingMessages
from ringrift.node.membership.timing import GossipTiming, derive_gossip_timing
from ringrift.node.raft.timing import TIMINGS
from ringrift.sim.network import NetworkConditions
from ringrift.wire.peer import (
    Ack,
    GossipMessage,
    GossipPacket,
    IndirectPing,
    MemberUpdate,
    Nack,
    Ping,
    SoftState,
    Status,
)
from tests.support.node.membership.fleet import Fleet

TIMING = derive_gossip_timing(TIMINGS["lan"])
SOFT = SoftState(slots=1)


def make_peer_table(*names: str) -> dict[str, Peer]:
    return {name: Peer() for name in names}


def make_statement(
    about: str, status: Status, by: str, boot: int = 1, incarnation: int = 0
) -> MemberUpdate:
    return MemberUpdate(about, boot, incarnation, status, by)


def make_message(*statements: MemberUpdate) -> GossipPacket:
    return GossipPacket(None, statements)


class GossipHarness:
    """A `Gossip` core with a manual clock. `sent` records all outgoing messages."""

    def __init__(
        self, table: Mapping[str, Peer], links: Iterable[str] = (), timing: GossipTiming = TIMING
    ) -> None:
        self.now = 100.0
        self.sent: list[tuple[str, GossipMessage]] = []
        self._unanswered: OutgoingMessages = []
        self.core = Gossip("a", 1, timing, random.Random(1), self.now)
        self.record(self.core.set_members(table, self.now))
        for peer in links:
            self.record(self.core.on_connected(peer, self.now))
            self.receive(peer, make_statement(peer, "alive", peer))

    def record(self, messages: OutgoingMessages) -> None:
        """Record outgoing messages. `wait` delivers any replies."""
        self.sent += messages
        self._unanswered += messages

    def receive(self, peer: str, *statements: MemberUpdate) -> None:
        self.record(self.core.receive(peer, make_message(*statements), self.now))

    def status(self, member: str) -> str:
        return self.core.member_statuses(self.now)[member].status

    def wait(self, seconds: float, *, answering: Iterable[str] = ()) -> None:
        """Advance time. Peers in `answering` ack direct pings and nack indirect ones."""
        end, answering = self.now + seconds, set(answering)
        self._send_replies(answering)
        while self.core.next_at <= end:
            self.now = max(self.now, self.core.next_at)
            self.record(self.core.tick(self.now))
            self._send_replies(answering)
        self.now = end

    def _send_replies(self, answering: set[str]) -> None:
        while self._unanswered:
            peer, message = self._unanswered.pop(0)
            probe = message.word if isinstance(message, GossipPacket) else None
            if peer in answering and isinstance(probe, Ping | IndirectPing):
                reply = Ack(probe.probe) if isinstance(probe, Ping) else Nack(probe.probe)
                packet = GossipPacket(reply, (make_statement(peer, "alive", peer),))
                self.record(self.core.receive(peer, packet, self.now))

    def statements_sent_to(self, peer: str) -> list[MemberUpdate]:
        """Return the statements sent to `peer` about other nodes."""
        return [
            statement
            for to, message in self.sent
            if to == peer
            for statement in message.statements
            if statement.about != "a"
        ]


def start_fleet(seed: int, table: Mapping[str, Peer], lost: float = 0.0) -> Fleet:
    """Start every node in the table and run for 30 seconds."""
    fleet = Fleet(
        seed, table, TIMING, NetworkConditions(loss_rate=lost, min_delay=0.001, max_delay=0.01)
    )
    for name in table:
        fleet.start(name)
    fleet.events.run(30.0)
    return fleet


def collect_statuses(fleet: Fleet, member: str) -> dict[str, str]:
    """Return each running node's view of the status of one member."""
    now = fleet.events.now
    return {
        name: node.core.member_statuses(now)[member].status
        for name, node in fleet.nodes.items()
        if name != member
    }
