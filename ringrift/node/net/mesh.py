"""Maintain one link to each peer by dialing and accepting connections.

Links are bidirectional. If two nodes dial each other simultaneously, both keep the link dialed by
the smaller node ID. Unreachable peers are retried with exponential backoff, while a dropped link is
redialed promptly.

Two processes running from copies of one data directory could vote twice. A new link is therefore
rejected if a later boot of that node is connected, or an earlier boot is still responsive.

A node that accepts no inbound connections is reached through three relays, including two voters if
available. Its member record lists them as `anchors`.
"""

import hashlib
from collections.abc import Awaitable, Callable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field

import structlog
import trio

from ringrift.base.clock import Clock
from ringrift.cluster.circuits import BackoffPolicy, CircuitBreakers
from ringrift.cluster.state.members import MAX_RELAYS, Member
from ringrift.cluster.state.state import ClusterState
from ringrift.node.health.codes import link_circuit_name
from ringrift.node.membership.addresses import Address
from ringrift.node.net.link import Link, LinkClosedError, LinkError
from ringrift.node.net.racing import race_addresses
from ringrift.node.runtime.error_groups import unwrap_errors
from ringrift.node.runtime.loops import Wakeup
from ringrift.wire import peer as p
from ringrift.wire.join import Place
from ringrift.wire.raft import RaftMessage

MIN_VOTER_RELAYS = 2
REDIAL_DELAY_S = 0.2
"""The delay before redialing a peer whose link dropped."""
DIAL_BACKOFF = BackoffPolicy(first_s=2 * REDIAL_DELAY_S, max_delays_s=(10.0,))
"""Backoff does not delay a returning peer, because that peer also dials this node."""
MIN_STABLE_LINK_S = 1.0
"""A link that closes sooner than this counts as a failed dial."""
DIAL_TIMEOUT_S = 10.0
PREFERRED_RETRY_S = 1.0
REFRESH_INTERVAL_S = 5.0


def choose_relays(state: ClusterState, me: str, unreachable: AbstractSet[str]) -> tuple[str, ...]:
    """Return the sorted relays for node `me`, avoiding `unreachable` nodes.

    Current relays are kept when possible. New relays are chosen by rendezvous hashing, which
    spreads nodes behind NAT across the available relays.
    """
    row = state.members.rows.get(me)
    current = () if row is None else row.reach.anchors

    def rank(other: Member) -> tuple[bool, bool, str]:
        digest = hashlib.sha256(f"{me} {other.id}".encode()).hexdigest()
        return other.id in unreachable, other.id not in current, digest

    candidates = [each for each in state.members.nodes() if each.id != me and each.reach.inbound]
    ranked = sorted(candidates, key=rank)
    voters = [each.id for each in ranked if each.role == "voter"][:MIN_VOTER_RELAYS]
    others = [each.id for each in ranked if each.id not in voters]
    return tuple(sorted([*voters, *others][:MAX_RELAYS]))


log: structlog.stdlib.BoundLogger = structlog.get_logger("mesh")


Dial = Callable[[str, Address], Awaitable[trio.abc.Stream]]
"""Opens a mutually authenticated stream to a node at an address. Raises `LinkError`."""


@dataclass(frozen=True, slots=True)
class ConnectionPolicy:
    """The callbacks that select, dial and authorize peers.

    Attributes:
        dial: Opens a connection.
        dial_targets: Returns the peers to dial and their candidate addresses.
        check_peer: Returns the reason to reject a peer, or None to accept it.
        on_dial: Called with `(peer, address, reached)` after each attempt. Must not block.
        circuits: The circuit breakers that track unreachable peers.
    """

    dial: Dial
    dial_targets: Callable[[], Mapping[str, Sequence[Address]]]
    check_peer: Callable[[str], str | None]
    on_dial: Callable[[str, Address, bool], None] = lambda peer, address, reached: None
    circuits: CircuitBreakers = field(default_factory=CircuitBreakers)


class Mesh:
    """This node's links, keyed by peer ID.

    `receive` is called with each link and message. `on_connected` and `on_disconnected` are called
    with the peer ID. None of these callbacks may block.
    """

    def __init__(
        self,
        me: p.Hello,
        cluster_id: bytes,
        clock: Clock,
        policy: ConnectionPolicy,
        *,
        receive: Callable[[Link, p.PeerMessage], None],
        on_connected: Callable[[str], None],
        on_disconnected: Callable[[str], None],
    ) -> None:
        self.links: dict[str, Link] = {}
        self.refused = 0
        self._hello, self._cluster_id, self._clock = me, cluster_id, clock
        self._policy, self._receive, self._on_connected, self._on_disconnected = (
            policy,
            receive,
            on_connected,
            on_disconnected,
        )
        self._dialling: set[str] = set()
        self._wakeup = Wakeup()

    def send(self, to: str, message: RaftMessage) -> None:
        """Send a Raft message if the peer is connected. Implements Raft's `Transport`."""
        link = self.links.get(to)
        if link is not None:
            link.send(p.Consensus(message))

    def refresh(self) -> None:
        """Disconnect peers that are no longer authorized, and check for new dial targets."""
        for peer, link in list(self.links.items()):
            if self._policy.check_peer(peer) is not None:
                link.close()
        self._wakeup.notify()

    async def run(self) -> None:
        """Maintain a link to every dial target until cancelled."""
        async with trio.open_nursery() as nursery:
            while True:
                for peer in self._policy.dial_targets():
                    if peer not in self._dialling and peer != self._hello.node:
                        self._dialling.add(peer)
                        nursery.start_soon(self._maintain_link, peer)
                await self._wakeup.wait(REFRESH_INTERVAL_S)

    async def accept(self, stream: trio.abc.Stream, peer: str) -> None:
        """Serve an inbound connection until it closes. Link errors are logged, not raised."""
        await self._serve_link(Link(stream, self._cluster_id, peer, self._clock, dialled=False))

    async def _maintain_link(self, peer: str) -> None:
        """Keep a peer connected while it is a dial target."""
        circuit = link_circuit_name(peer)
        try:
            while addresses := self._policy.dial_targets().get(peer):
                if peer in self.links or self._policy.check_peer(peer) is not None:
                    if peer in self.links:  # The link may be inbound.
                        self._policy.circuits.record_success(circuit, self._clock.now())
                        with self._clock.move_on_after(REFRESH_INTERVAL_S):
                            await self.links[peer].closed.wait()
                    await self._clock.sleep(REDIAL_DELAY_S)
                    continue
                stream, reason = await self._try_dial(peer, addresses)
                # Exclude dial time, so that a slow dial followed by rejection still backs off.
                connected_at = self._clock.now()
                if stream is not None:
                    link = Link(stream, self._cluster_id, peer, self._clock, dialled=True)
                    await self._serve_link(link)
                delay, now = REDIAL_DELAY_S, self._clock.now()
                if peer in self.links or (
                    stream is not None and now - connected_at > MIN_STABLE_LINK_S
                ):
                    self._policy.circuits.record_success(circuit, now)
                else:
                    delay = self._policy.circuits.record_failure(circuit, reason, now, DIAL_BACKOFF)
                await self._clock.sleep(delay)
        finally:
            self._dialling.discard(peer)
            self._policy.circuits.forget(circuit)

    async def _try_dial(
        self, peer: str, addresses: Sequence[Address]
    ) -> tuple[trio.abc.Stream | None, str]:
        """Dial a peer at all of its addresses, giving the earlier ones a head start.

        Returns:
            The stream, or None on failure, and the error to report if no stable link results.
        """
        errors: dict[Address, str] = {}

        async def dial(address: Address) -> trio.abc.Stream | None:
            reason = f"connection to {Place(*address)} timed out after {DIAL_TIMEOUT_S:g} s"
            try:
                with self._clock.move_on_after(DIAL_TIMEOUT_S):
                    stream = await self._policy.dial(peer, address)
                    self._policy.on_dial(peer, address, True)
                    return stream
            except LinkError as error:
                reason = str(error)
            log.debug("peer unreachable", peer=peer, reason=reason)
            errors[address] = reason
            self._policy.on_dial(peer, address, False)
            return None

        async def dial_preferred_again(address: Address) -> trio.abc.Stream | None:
            # A restarting peer refuses connections briefly, while its other addresses stay silent.
            while (stream := await dial(address)) is None and address == addresses[0]:
                if len(errors) < len(addresses):
                    await self._clock.sleep(PREFERRED_RETRY_S)
                if len(errors) == len(addresses):
                    break
            return stream

        addresses = tuple(dict.fromkeys(addresses))
        stream = await race_addresses(addresses, dial_preferred_again, self._clock)
        return stream, errors[addresses[0]] if stream is None else "the peer closed the connection"

    async def _serve_link(self, link: Link) -> None:
        """Authorize a link, perform the handshake, run the link and close it."""
        try:
            refusal = self._policy.check_peer(link.peer)
            if refusal is not None:
                raise LinkError(refusal)
            await link.handshake(self._hello)
            self._register_link(link)
            log.info("peer connected", peer=link.peer, dialled=link.dialled)
            self._on_connected(link.peer)
            await self._run_link(link)
        except LinkError as error:
            if isinstance(error, LinkClosedError) and link.hello is None and not link.dialled:
                return  # A dial-back or discovery probe, which ends after the TLS handshake.
            self.refused += link.hello is None
            log.info("peer disconnected", peer=link.peer, reason=str(error))
        finally:
            if self.links.get(link.peer) is link:
                del self.links[link.peer]
                self._on_disconnected(link.peer)
            link.closed.set()
            with trio.CancelScope(shield=True):
                await link.close_stream()

    async def _run_link(self, link: Link) -> None:
        """Run a link, and close its circuit breaker once it is stable, whichever side dialed."""

        async def close_circuit() -> None:
            await self._clock.sleep(MIN_STABLE_LINK_S)
            if link.peer in self._dialling:
                self._policy.circuits.record_success(
                    link_circuit_name(link.peer), self._clock.now()
                )

        with unwrap_errors(LinkError):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(close_circuit)
                await link.run(lambda message: self._receive(link, message))
                nursery.cancel_scope.cancel()

    def _register_link(self, link: Link) -> None:
        """Replace the peer's link, or raise `LinkError` if the existing link takes precedence."""
        other = self.links.get(link.peer)
        if other is not None:
            _reject_duplicate(link, other)
            both_dialled = other.hello == link.hello and other.dialled != link.dialled
            # Both sides keep the link that the smaller node ID dialed.
            if both_dialled and other.dialled == (self._hello.node < link.peer):
                raise LinkError(f"{link.peer} is already connected.")
            other.close()
        self.links[link.peer] = link


def _reject_duplicate(link: Link, other: Link) -> None:
    """Raise `LinkError` if a second process uses the ID of a connected peer."""
    assert link.hello is not None and other.hello is not None
    new_boot, current_boot = link.hello.boot, other.hello.boot
    if new_boot < current_boot or (new_boot > current_boot and other.is_responsive):
        raise LinkError(
            f"{link.peer} is connected with boot {current_boot}, but the new link has boot "
            f"{new_boot}. One of them is running from a copied data directory."
        )
