"""What tests of gossip share: places, statements, and a core that is told things by hand."""

import random
from collections.abc import Iterable, Mapping

from fleet import Fleet

from ringrift.node.membership.member_state import Peer
from ringrift.node.membership.swim import Gossip, OutgoingMessages
from ringrift.node.membership.timing import GossipTiming, gossip_timing
from ringrift.node.raft.timing import TIMINGS
from ringrift.node.sim.network import NetworkConditions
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

TIMING = gossip_timing(TIMINGS["lan"])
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
    """A core and its time; `sent` is all that it wanted to send."""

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

    def record(self, sends: OutgoingMessages) -> None:
        """Note what the core wants to send; it is answered, or not, when time passes."""
        self.sent += sends
        self._unanswered += sends

    def receive(self, peer: str, *statements: MemberUpdate) -> None:
        self.record(self.core.receive(peer, make_message(*statements), self.now))

    def status(self, of: str) -> str:
        return self.core.member_statuses(self.now)[of].status

    def wait(self, seconds: float, *, answering: Iterable[str] = ()) -> None:
        """Let time pass; those who answer do so to every ping, knowing nothing else."""
        end, answering = self.now + seconds, set(answering)
        self._answer(answering)
        while self.core.next_at <= end:
            self.now = max(self.now, self.core.next_at)
            self.record(self.core.tick(self.now))
            self._answer(answering)
        self.now = end

    def _answer(self, answering: set[str]) -> None:
        while self._unanswered:
            peer, message = self._unanswered.pop(0)
            word = message.word if isinstance(message, GossipPacket) else None
            if peer in answering and isinstance(word, Ping | IndirectPing):
                answer = Ack(word.probe) if isinstance(word, Ping) else Nack(word.probe)
                said = GossipPacket(answer, (make_statement(peer, "alive", peer),))
                self.record(self.core.receive(peer, said, self.now))

    def statements_sent_to(self, peer: str) -> list[MemberUpdate]:
        """What the peer was told, of others than the core itself."""
        return [
            said
            for to, message in self.sent
            if to == peer
            for said in message.statements
            if said.about != "a"
        ]


def start_fleet(seed: int, table: Mapping[str, Peer], lost: float = 0.0) -> Fleet:
    """All nodes of the table started, and thirty seconds on."""
    here = Fleet(
        seed, table, TIMING, NetworkConditions(loss_rate=lost, min_delay=0.001, max_delay=0.01)
    )
    for name in table:
        here.start(name)
    here.agenda.run(30.0)
    return here


def collect_statuses(here: Fleet, of: str) -> dict[str, str]:
    """What each living node believes of one."""
    now = here.agenda.now
    return {
        name: node.core.member_statuses(now)[of].status
        for name, node in here.nodes.items()
        if name != of
    }
