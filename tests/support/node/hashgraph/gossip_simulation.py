"""Run real participants against faulty members on a network that is partitioned at first."""

import hashlib
import random
from dataclasses import dataclass, replace

import msgspec

from ringrift.node.hashgraph.agreement import RESULT_PREFIX, STOP_WAITING
from ringrift.node.hashgraph.consensus import Consensus
from ringrift.node.hashgraph.graph import Graph
from ringrift.node.hashgraph.participant import MAX_EVENTS_PER_RESPONSE, Participant
from ringrift.wire.hashgraph import Event
from ringrift.wire.panels import count_tolerated_faults

GRAPH_ID = bytes(range(16))
FAULTS = ("liar", "forker", "withholder", "crash")
MAX_TICKS = 1500
TICK_S = 1.0


def sign_as(key: str):
    """Return a signer that uses a keyed hash, which is much faster than Ed25519."""
    return lambda message: hashlib.blake2b(message, key=key.encode()).digest()


def verify(key: str, message: bytes, signature: bytes) -> bool:
    return sign_as(key)(message) == signature


@dataclass
class Member:
    """A member and its participants. A forker runs two, and shows each to half of its peers."""

    position: int
    fault: str | None
    faces: list[Participant]
    submits_at: int
    crashes_at: int = MAX_TICKS

    def face_for(self, peer: int) -> Participant:
        return self.faces[peer % len(self.faces)]


class CarelessParticipant(Participant):
    """A faulty member that ignores forks, so that its events can descend from both sides of one."""

    def list_peers(self):
        return [member for member in range(len(self.graph.keys)) if member != self.me]

    def _add(self, event):
        head = self._heads.get(self.me)
        is_own = event.creator == self.me and self._is_creating
        super()._add(event)
        if event.creator == self.me and not is_own:
            self._heads[self.me] = head  # Its other face's events are not part of this chain.
            if head is None:
                del self._heads[self.me]

    _is_creating = False

    def _create_event(self, other_parent, payload, wall_ms):
        self._is_creating = True
        super()._create_event(other_parent, payload, wall_ms)
        self._is_creating = False


class Simulation:
    """One hashgraph with the largest tolerated number of faulty members, or fewer."""

    def __init__(self, seed, size, *, faults=FAULTS, coin_interval=None, build=Consensus):
        self.rng = rng = random.Random(seed)
        self.keys = [f"{seed} {member}" for member in range(size)]
        self.coin_interval = coin_interval or rng.choice((3, 4, 10))
        self.heals_at, self.tick = rng.choice((0, 10, 40)), 0
        self.sides = [rng.random() < 0.5 for _ in range(size)]
        self.slow = rng.choice((None, rng.randrange(size)))
        limit = count_tolerated_faults(size)
        faulty = rng.sample(range(size), rng.choice((limit, limit, limit, rng.randint(0, limit))))
        self.members = [
            self._create_member(m, rng.choice(faults) if m in faulty else None, build)
            for m in range(size)
        ]
        self.honest = [member.faces[0] for member in self.members if member.fault is None]

    def _create_member(self, position, fault, build):
        kind = Participant if fault is None else CarelessParticipant
        faces = [
            kind(
                build(Graph(GRAPH_ID, self.keys, verify), self.coin_interval),
                position,
                sign_as(self.keys[position]),
                0.0,
            )
            for _ in range(2 if fault == "forker" else 1)
        ]
        member = Member(position, fault, faces, submits_at=self.rng.randrange(6))
        if fault == "crash":
            member.crashes_at = self.rng.randrange(25)
        elif fault == "withholder" and self.rng.random() < 0.3:
            member.submits_at = MAX_TICKS
        return member

    def run(self) -> bool:
        """Gossip until every honest member has an agreement. Return whether they all do."""
        for self.tick in range(MAX_TICKS):
            for member in self.rng.sample(self.members, len(self.members)):
                if self.tick < member.crashes_at:
                    for number, face in enumerate(member.faces):
                        self._step(member, number, face)
            if all(participant.agreement for participant in self.honest):
                return True
        return False

    def _step(self, member: Member, number: int, face: Participant) -> None:
        rng = self.rng
        if self.tick >= member.submits_at:
            face.submit(f"result {member.position} {number}".encode())
        if face.agreement is not None or (member.position == self.slow and rng.random() < 0.7):
            return
        peer = self.members[rng.choice(face.list_peers())]
        is_cut = self.tick < self.heals_at and self.sides[peer.position] != self.sides[face.me]
        if not is_cut and self.tick < peer.crashes_at:
            face.receive(self._respond(peer, face))
        wall_ms = 1000 * self.tick + rng.randrange(1000)
        unavailable = {m.position for m in self.members if self.tick >= m.crashes_at + 10}
        if member.fault == "liar":
            wall_ms = rng.choice((-(2**62), 2**62, wall_ms))
            unavailable = set(range(len(self.members)))
            if rng.random() < 0.1 and self.tick > member.submits_at:
                face._outbox.append(rng.choice((RESULT_PREFIX + b"second", STOP_WAITING, b"?")))
        # Time runs faster while results are awaited, so that the straggler timeout expires.
        face.advance(self.tick * TICK_S * 10, wall_ms, unavailable)

    def _respond(self, peer: Member, requester: Participant) -> bytes:
        response = peer.face_for(requester.me).respond(requester.build_request())
        events, rng = msgspec.msgpack.decode(response), self.rng
        if peer.fault == "withholder" and rng.random() < 0.8:
            events = events[: rng.randint(0, len(events)) // 2]
        elif peer.fault == "liar" and events and rng.random() < 0.3:
            at = rng.randrange(len(events))
            forged = replace(Event.decode(events[at]), payload=RESULT_PREFIX + b"forged")
            events[at] = forged.encode()
        return msgspec.msgpack.encode(events[:MAX_EVENTS_PER_RESPONSE])

    def find_violation(self) -> str | None:
        """Return the safety property that the honest members violate, if any."""
        orders = [list_order(participant.consensus) for participant in self.honest]
        longest = max(orders, key=len)
        if any(order != longest[: len(order)] for order in orders):
            return "different orders"
        agreements = [it.agreement for it in self.honest if it.agreement is not None]
        if any(agreement != agreements[0] for agreement in agreements):
            return "different agreements"
        forkers = {member.position for member in self.members if member.fault == "forker"}
        if any(it.graph.forks.keys() - forkers for it in self.honest):
            return "false fork"
        for agreement in agreements[:1]:
            for member, result in agreement.results.items():
                if self.members[member].fault is None and result != f"result {member} 0".encode():
                    return "forged result"
            if len(agreement.results) < self.honest[0].graph.quorum:
                return "too few results"
        return None


def list_order(consensus: Consensus) -> list[tuple[int, bytes]]:
    """Return (round received, hash) for each ordered event."""
    return [
        (number, consensus.graph.vertices[x].event.hash)
        for number, received in enumerate(consensus.received, 1)
        for x in received
    ]
