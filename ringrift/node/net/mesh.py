"""Keeps this node's streams to others: dialled where wanted, accepted where offered, one a pair.

A stream is usable in both directions whoever dialled. When two nodes dial each other at once, both
keep the stream that the smaller id dialled. A peer that cannot be reached is tried again after a
while that doubles; one that was reached and lost, at once.

Two processes that pass for one node (a data directory was copied) would vote twice. So a boot gets
no stream where an earlier one is still heard, nor where a later one is linked.

A node that accepts no connections is reached through its anchors: three nodes that do, at least two
of them voters if there are so many, named in its member record.
"""

import hashlib
from collections.abc import Awaitable, Callable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field

import structlog
import trio

from ringrift.node.membership.addresses import Address
from ringrift.node.net.link import Link, LinkClosedError, LinkError
from ringrift.node.runtime.circuits import BackoffPolicy, CircuitBreakers
from ringrift.node.runtime.clock import Clock
from ringrift.node.runtime.loops import Wakeup
from ringrift.node.state.members import MAX_RELAYS, Member
from ringrift.node.state.state import ClusterState
from ringrift.wire import peer as p
from ringrift.wire.raft import RaftMessage

MIN_VOTER_RELAYS = 2
REDIAL_DELAY_S = 0.2
"""Before a peer that was reached and lost is dialled again."""
DIAL_BACKOFF = BackoffPolicy(first_s=2 * REDIAL_DELAY_S, max_delays_s=(10.0,))
"""One that comes back dials, too: it need not wait for a try from here."""
MIN_STABLE_LINK_S = 1.0
"""A link that ends sooner does not count as one that was reached and lost."""
DIAL_TIMEOUT_S = 10.0
REFRESH_INTERVAL_S = 5.0


def choose_relays(state: ClusterState, me: str, unreachable: AbstractSet[str]) -> tuple[str, ...]:
    """The anchors of node `me`, sorted; `away` are nodes that it could not reach for a while.

    Whoever is its anchor stays so as long as it can; new ones are drawn by a hash of both names, so
    that the nodes behind NAT spread over those that can be reached.
    """
    row = state.members.rows.get(me)
    current = () if row is None else row.reach.anchors

    def rank(other: Member) -> tuple[bool, bool, str]:
        drawn = hashlib.sha256(f"{me} {other.id}".encode()).hexdigest()
        return other.id in unreachable, other.id not in current, drawn

    able = [each for each in state.members.nodes() if each.id != me and each.reach.inbound]
    ranked = sorted(able, key=rank)
    voters = [each.id for each in ranked if each.role == "voter"][:MIN_VOTER_RELAYS]
    others = [each.id for each in ranked if each.id not in voters]
    return tuple(sorted([*voters, *others][:MAX_RELAYS]))


log: structlog.stdlib.BoundLogger = structlog.get_logger("mesh")


Dial = Callable[[str, Address], Awaitable[trio.abc.Stream]]
"""Opens a stream to a node at an address, authenticated on both sides; raises LinkError."""


@dataclass(frozen=True, slots=True)
class ConnectionPolicy:
    """Whom a node has streams to, and how it gets them.

    `wanted` says whom to reach and where (at any of several addresses), `admits` why a peer is
    refused (None: it is not); `tried(peer, address, reached)` is called after every attempt to
    dial, and must not block. `circuits` remember who cannot be reached.
    """

    dial: Dial
    dial_targets: Callable[[], Mapping[str, Sequence[Address]]]
    check_peer: Callable[[str], str | None]
    on_dial: Callable[[str, Address, bool], None] = lambda peer, address, reached: None
    circuits: CircuitBreakers = field(default_factory=CircuitBreakers)


class Mesh:
    """The links of this node by peer.

    `receive` is called with (link, message) for all that is said, `found` with a peer that is newly
    linked, `lost` with one whose link has ended; none of them may block.
    """

    def __init__(
        self,
        me: p.Hello,
        incarnation: bytes,
        clock: Clock,
        contacts: ConnectionPolicy,
        *,
        receive: Callable[[Link, p.PeerMessage], None],
        on_connected: Callable[[str], None],
        on_disconnected: Callable[[str], None],
    ) -> None:
        self.links: dict[str, Link] = {}
        self.refused = 0
        self._me, self._incarnation, self._clock = me, incarnation, clock
        self._contacts, self._receive, self._found, self._lost = (
            contacts,
            receive,
            on_connected,
            on_disconnected,
        )
        self._dialling: set[str] = set()
        self._look = Wakeup()

    def send(self, to: str, message: RaftMessage) -> None:
        """Carry a message of Raft, if there is a link: a `Transport`."""
        link = self.links.get(to)
        if link is not None:
            link.send(p.Consensus(message))

    def refresh(self) -> None:
        """Whom this node wants to reach, or may, has changed."""
        for peer, link in list(self.links.items()):
            if self._contacts.check_peer(peer) is not None:
                link.close()
        self._look.notify()

    async def run(self) -> None:
        """Keep a link to every peer that is wanted, until cancelled."""
        async with trio.open_nursery() as nursery:
            while True:
                for peer in self._contacts.dial_targets():
                    if peer not in self._dialling and peer != self._me.node:
                        self._dialling.add(peer)
                        nursery.start_soon(self._keep, peer)
                await self._look.wait(REFRESH_INTERVAL_S)

    async def accept(self, stream: trio.abc.Stream, peer: str) -> None:
        """Serve a stream that `peer` dialled, until it ends; returns for whatever reason."""
        await self._live(Link(stream, self._incarnation, peer, self._clock, dialled=False))

    async def _keep(self, peer: str) -> None:
        """Dial a peer, at one of its addresses after the other, for as long as it is wanted."""
        tried, circuit = 0, _circuit_name(peer)
        try:
            while addresses := self._contacts.dial_targets().get(peer):
                if peer in self.links or self._contacts.check_peer(peer) is not None:
                    if peer in self.links:  # whoever dialled
                        self._contacts.circuits.record_success(circuit, self._clock.now())
                    await self._clock.sleep(REDIAL_DELAY_S)
                    continue
                address = addresses[tried % len(addresses)]
                stream, reason = await self._dialled(peer, address)
                # From here on: however long it took to get there, who is shown out comes rarely.
                began = self._clock.now()
                self._contacts.on_dial(peer, address, stream is not None)
                tried += stream is None
                if stream is not None:
                    link = Link(stream, self._incarnation, peer, self._clock, dialled=True)
                    await self._live(link)
                pause, now = REDIAL_DELAY_S, self._clock.now()
                if peer in self.links or (stream is not None and now - began > MIN_STABLE_LINK_S):
                    self._contacts.circuits.record_success(circuit, now)
                else:
                    pause = self._contacts.circuits.record_failure(
                        circuit, reason, now, DIAL_BACKOFF
                    )
                await self._clock.sleep(pause)
        finally:
            self._dialling.discard(peer)
            self._contacts.circuits.forget(circuit)

    async def _dialled(self, peer: str, address: Address) -> tuple[trio.abc.Stream | None, str]:
        """A stream, or why there is none; one that is had may still be refused."""
        reason = f"no answer within {DIAL_TIMEOUT_S:g} s"
        try:
            with self._clock.move_on_after(DIAL_TIMEOUT_S):
                return await self._contacts.dial(peer, address), "it ended the connection at once"
        except LinkError as error:
            reason = str(error)
        log.debug("cannot reach a peer", peer=peer, reason=reason)
        return None, reason

    async def _live(self, link: Link) -> None:
        """Greet, carry and bury one link."""
        try:
            refusal = self._contacts.check_peer(link.peer)
            if refusal is not None:
                raise LinkError(refusal)
            await link.handshake(self._me)
            self._keep_one(link)
            log.info("linked", peer=link.peer, dialled=link.dialled)
            self._found(link.peer)
            await self._carry(link)
        except LinkError as error:
            if isinstance(error, LinkClosedError) and link.hello is None and not link.dialled:
                return  # A dial-back or discovery probe, which ends after the TLS handshake.
            self.refused += link.hello is None
            log.info("a link ended", peer=link.peer, reason=str(error))
        finally:
            if self.links.get(link.peer) is link:
                del self.links[link.peer]
                self._lost(link.peer)
            with trio.CancelScope(shield=True):
                await link.close_stream()

    async def _carry(self, link: Link) -> None:
        """Run a link, and close its circuit breaker once it is stable, whichever side dialed."""

        async def close_circuit() -> None:
            await self._clock.sleep(MIN_STABLE_LINK_S)
            if link.peer in self._dialling:
                self._contacts.circuits.record_success(_circuit_name(link.peer), self._clock.now())

        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(close_circuit)
                await link.run(lambda message: self._receive(link, message))
                nursery.cancel_scope.cancel()
        except* LinkError as errors:
            raise LinkError(str(errors.exceptions[0])) from None

    def _keep_one(self, link: Link) -> None:
        """Let a new link take its peer's place, or raise LinkError when the old one is to stay."""
        other = self.links.get(link.peer)
        if other is not None:
            _refuse_copy(link, other)
            both_dialled = other.hello == link.hello and other.dialled != link.dialled
            # Of these, both sides keep the one that the smaller of the two ids dialled.
            if both_dialled and other.dialled == (self._me.node < link.peer):
                raise LinkError(f"{link.peer} is linked already.")
            other.close()
        self.links[link.peer] = link


def _circuit_name(peer: str) -> str:
    return f"link to {peer}"


def _refuse_copy(link: Link, other: Link) -> None:
    """Raise LinkError when a peer that is linked goes on, and somebody else greets as it."""
    assert link.hello is not None and other.hello is not None
    ours, linked = link.hello.boot, other.hello.boot
    if ours < linked or (ours > linked and other.is_responsive):
        raise LinkError(
            f"{link.peer} runs already, in its boot {linked}; this is boot {ours}: one of them is "
            "a copy."
        )
