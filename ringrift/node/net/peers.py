"""Track the identities and addresses of peers, and route their messages.

A node creates its `PeerRouter` first, then creates a replica that sends through the router, and
finally connects the two. A standalone node has no credentials and does not use this module.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Literal

import structlog
import trio
from starlette.types import ASGIApp

from ringrift import __version__
from ringrift.base.clock import Clock
from ringrift.cluster.circuits import CircuitBreakers
from ringrift.cluster.state.members import Reach
from ringrift.cluster.state.state import ClusterState
from ringrift.node.health.clocks import ClockSkew
from ringrift.node.membership.addresses import (
    MAX_ADDRESSES,
    AddressBook,
    Hint,
    InvalidSeedError,
    list_local_addresses,
)
from ringrift.node.membership.driver import GossipDriver
from ringrift.node.net.access import check_membership
from ringrift.node.net.credentials import Credentials
from ringrift.node.net.dialback import DialBacks
from ringrift.node.net.joining import voter_addresses
from ringrift.node.net.leader_api import LeaderApi, LeaderClient
from ringrift.node.net.link import Link, LinkError
from ringrift.node.net.log_stream import LogStream, LogSubscription
from ringrift.node.net.mesh import DIAL_TIMEOUT_S, Address, ConnectionPolicy, Mesh, choose_relays
from ringrift.node.net.queries import NodeQueries
from ringrift.node.net.server import bind_when_available
from ringrift.node.net.tls import PeerPort, TlsContexts, TlsDialer
from ringrift.node.raft.observer import Observer
from ringrift.node.raft.timing import TIMINGS, Timing
from ringrift.node.raft.voter import Voter
from ringrift.node.runtime.loops import LoopReporter
from ringrift.settings.directory import Identity
from ringrift.settings.schema import PeersSettings
from ringrift.wire import peer as p
from ringrift.wire.address import parse_address
from ringrift.wire.certificates import Subject, encode_certificates
from ringrift.wire.http.requests import RequestError
from ringrift.wire.join import MAX_TOKEN_ADDRESSES, Place, Token, write_token
from ringrift.wire.peer import GossipMessage, Hello
from ringrift.wire.proxy import Proxy, parse_proxy

PROTOCOL = p.QUERY_PROTOCOL
"""The newest peer protocol version. Version 2 added clock comparison."""
CLOCK_REPORT_INTERVAL_S = 60.0
FLUSH_S = 0.05
"""Time for queued messages to be sent before an idle node exits."""
POLL_INTERVAL_S = 1.0
UNREACHABLE_AFTER_S = 30.0
"""A peer counts as unreachable after dials have failed for this long."""
EXPIRED_TTL_S = 90.0
"""How long a peer counts as expired. A running peer presents its certificate more often."""
MAX_PROBES_PER_POLL = 8

Reachability = Literal["unknown", "reachable", "unreachable"]

log: structlog.stdlib.BoundLogger = structlog.get_logger("peers")


class PeerRouter:
    """Routes peer messages to the Raft voter, leader API, log stream, gossip or queries.

    `ignored_raft_messages` counts Raft messages dropped because either side is a non-voter.
    """

    def __init__(
        self,
        me: p.Hello,
        cluster_id: bytes,
        clock: Clock,
        timing: Timing,
        policy: ConnectionPolicy,
    ) -> None:
        self._cluster_id, self._clock, self._timing = cluster_id, clock, timing
        self.mesh = Mesh(
            me,
            cluster_id,
            clock,
            policy,
            receive=self._receive,
            on_connected=self._on_connected,
            on_disconnected=self._on_disconnected,
        )
        self.send = self.mesh.send
        """Sends a Raft message, so that a voter can use the router as its `Transport`."""
        self.leader_client = LeaderClient(
            me.node, self.mesh.links, clock, 2 * timing.leader_timeout
        )
        self.dial_backs = DialBacks(policy.dial, clock)
        self.queries = NodeQueries(me.node, clock, self._list_relays)
        self.stopping = False
        self.stopped_peers: set[str] = set()
        """Peers that announced their shutdown and have not reconnected since."""
        self.ignored_raft_messages = 0
        self.clocks = ClockSkew()
        self._clock_sent_at = clock.now()
        self._leader_hint: str | None = None
        self._replica: Voter | Observer | None = None
        self._voter: Voter | None = None
        self._leader_api: LeaderApi | None = None
        self.log_stream: LogStream | None = None
        self._subscription: LogSubscription | None = None
        self._gossip: GossipDriver | None = None
        self._nursery: trio.Nursery | None = None

    def connect(self, replica: Voter | Observer, leader_api: LeaderApi | None) -> None:
        """Serve peers from `replica`. If it is an observer, also subscribe it to the log."""
        self.leader_client.connect(replica, leader_api)
        self._replica, self._leader_api = replica, leader_api
        self.log_stream = LogStream(replica, self._cluster_id, self._clock, self._timing)
        if isinstance(replica, Voter):
            self._voter = replica
            return

        def sources() -> list[Link]:
            """Return the links to voters, or all links if no voter is connected."""
            links = [self.mesh.links[peer] for peer in sorted(self.mesh.links)]
            return [link for link in links if link.peer in replica.voters] or links

        self._subscription = LogSubscription(replica, sources, self._clock, self._timing)

    def connect_gossip(self, gossip: GossipDriver) -> None:
        """Forward gossip messages and link changes to `gossip`."""
        self._gossip = gossip

    def send_gossip(self, peer: str, message: GossipMessage) -> bool:
        """Queue a gossip message. Return False if there is no link or its queue is full."""
        link = self.mesh.links.get(peer)
        return link is not None and link.send(p.Gossip(message))

    def redial_failed(self, peer: str) -> None:
        """Report a failed dial to gossip, unless the peer is connected."""
        if self._gossip is not None and peer not in self.mesh.links:
            self._gossip.on_redial_failed(peer)

    async def announce_shutdown(self) -> None:
        """Notify current and future peers that this node is shutting down."""
        self.stopping = True
        for link in self.mesh.links.values():
            self._send_stopping(link)
        await self._clock.sleep(FLUSH_S)

    def _send_stopping(self, link: Link) -> None:
        if self.stopping and link.supports(p.DIAL_BACK_PROTOCOL):
            link.send(p.Stopping())

    def broadcast_clock(self) -> None:
        """Send the wall-clock time to all peers for skew detection, if a report is due."""
        if self._clock.now() - self._clock_sent_at >= CLOCK_REPORT_INTERVAL_S:
            self._clock_sent_at = self._clock.now()
            for link in self.mesh.links.values():
                self._send_clock(link)

    def _send_clock(self, link: Link) -> None:
        if link.supports(2):
            link.send(p.ClockReport(self._clock.wall_ms()))

    async def run(self) -> None:
        """Run the mesh and log streams. Raises `ReplicaStoppedError` if the replica stops."""
        try:
            async with trio.open_nursery() as nursery:
                self._nursery = nursery
                nursery.start_soon(self.mesh.run)
                if self.log_stream is not None:
                    nursery.start_soon(self.log_stream.run)
                if self._subscription is not None:
                    nursery.start_soon(self._subscription.run)
        finally:
            # Inbound links run in another nursery and may still deliver messages.
            self._nursery = None
            for link in list(self.mesh.links.values()):
                link.close()

    def _accepts_raft_from(self, voter: Voter, peer: str) -> bool:
        """Return whether to accept Raft messages from a peer.

        The peer must vote, have the voter role, or be named as leader by such a node. The last case
        lets a voter that was offline during the peer's promotion catch up. Other nodes are ignored,
        because a compromised non-voter could impersonate a leader.
        """
        state = voter.state
        row = state.members.rows.get(peer)
        eligible = row is not None and row.role == "voter"
        return eligible or peer in voter.voters or peer == self._leader_hint or state.index == 0

    def _list_relays(self, node: str) -> Sequence[str]:
        row = None if self._replica is None else self._replica.state.members.rows.get(node)
        return () if row is None else row.reach.anchors

    def _on_connected(self, peer: str) -> None:
        self.queries.on_connected(self.mesh.links[peer])
        self.stopped_peers.discard(peer)
        self._send_stopping(self.mesh.links[peer])
        self._send_clock(self.mesh.links[peer])
        if self._gossip is not None:
            self._gossip.on_connected(peer)
        if self._subscription is not None:
            self._subscription.refresh_sources()

    def _on_disconnected(self, peer: str) -> None:
        self.leader_client.requests.on_disconnected(peer)
        self.queries.on_disconnected(peer)
        self.clocks.forget(peer)
        for part in (self._gossip, self.log_stream, self._subscription):
            if part is not None:
                part.on_disconnected(peer)

    def _receive(self, link: Link, message: p.PeerMessage) -> None:
        match message:
            case p.Consensus(message=raft):
                if self._voter is not None and self._accepts_raft_from(self._voter, link.peer):
                    self._voter.deliver(link.peer, raft)
                else:
                    self.ignored_raft_messages += 1
            case p.ClockReport(at_ms=peer_time_ms):
                self.clocks.record(link.peer, peer_time_ms, self._clock.wall_ms())
            case p.DialBack() if self._nursery is not None:
                self.dial_backs.serve(self._nursery, link, message)
            case p.DialBackResult():
                self.dial_backs.requests.on_response(link.peer, message)
            case p.Stopping():
                self.stopped_peers.add(link.peer)
            case p.Propose() | p.Barrier() | p.Renew():
                if self._leader_api is not None and self._nursery is not None:
                    self._leader_api.handle_request(self._nursery, link, message)
                else:
                    leader = self.leader_client.leader_id
                    link.send(p.RequestFailed(message.request, "not_leader", leader))
            case p.Proposed() | p.BarrierReply() | p.Renewed() | p.RequestFailed():
                leader_hint = message.leader if isinstance(message, p.RequestFailed) else None
                if (
                    leader_hint
                    and self._voter is not None
                    and self._accepts_raft_from(self._voter, link.peer)
                ):
                    self._leader_hint = leader_hint
                self.leader_client.requests.on_response(link.peer, message)
            case p.Subscribe() if self.log_stream is not None:
                self.log_stream.subscribe(link, message)
            case p.LogAck() if self.log_stream is not None:
                self.log_stream.acknowledge(link, message)
            case p.LogBatch() | p.LogSnapshotChunk() if self._subscription is not None:
                self._subscription.receive(link, message)
            case p.Gossip(message=gossip) if self._gossip is not None:
                self._gossip.receive(link.peer, gossip)
            case p.QueryChunk() | p.QueryAck():
                self.queries.receive(self._nursery, link, message)
            case _:
                pass  # A hello, a keepalive, or a message for a component that is not running.


@dataclass(frozen=True, slots=True)
class NodeAddress:
    """Where this node listens, what it advertises, and how it connects to peers."""

    listen: str
    port: int
    reach: Reach
    auto_detect: bool = False
    proxy: Proxy | None = None

    @staticmethod
    def from_settings(
        settings: PeersSettings, port: int, extra_hosts: Sequence[str] = ()
    ) -> NodeAddress:
        """Resolve the settings for a node that listens on `port`. Blocks briefly.

        `extra_hosts` are advertised before the interface addresses, unless `peers.advertise` is
        set. Raises `InvalidSeedError` for an invalid address.
        """
        try:
            addresses = [parse_address(entry, port) for entry in settings.advertise]
        except ValueError as error:
            raise InvalidSeedError(f"peers.advertise: {error}") from error
        if not addresses:
            own = list_local_addresses(settings.listen, MAX_ADDRESSES - len(extra_hosts))
            addresses = [Place(host, port) for host in dict.fromkeys([*extra_hosts, *own])]
        reach = Reach(addresses=tuple(addresses)) if settings.inbound else Reach(inbound=False)
        auto_detect = settings.inbound == "auto"
        return NodeAddress(settings.listen, port, reach, auto_detect, parse_proxy(settings.proxy))


class Peers:
    """A cluster node's peer connections. Call `connect` before starting its background loops."""

    def __init__(
        self,
        identity: Identity,
        credentials: Credentials,
        contexts: TlsContexts,
        seeds: Mapping[str, Sequence[Place]],
        address: NodeAddress,
        clock: Clock,
        circuits: CircuitBreakers,
    ) -> None:
        self.credentials, self.address = credentials, address
        self.me = identity.node_id
        configured = "reachable" if address.reach.inbound else "unreachable"
        self.reachability: Reachability = "unknown" if address.auto_detect else configured
        self.book = AddressBook()
        self._failing_since: dict[str, float] = {}
        self._probing: set[Address] = set()
        self._dial_targets: dict[str, Sequence[Address]] = {}
        self._cluster_id = identity.incarnation
        self.contexts, self._clock = contexts, clock
        self._expired_at: dict[str, float] = {}
        self._seeds = frozenset[str]()
        self.set_seeds(seeds)
        self._dial = TlsDialer(
            lambda: self.contexts, self.is_trusted, address.proxy, self.record_expired
        )
        self._votes = identity.votes
        self._replica: Voter | Observer | None = None
        self.router = PeerRouter(
            Hello(identity.node_id, identity.boot, __version__, PROTOCOL),
            bytes.fromhex(identity.incarnation),
            clock,
            TIMINGS[identity.timing],
            ConnectionPolicy(
                self._dial, self.dial_targets, self.check_peer, self._record_dial, circuits
            ),
        )

    def connect(self, replica: Voter | Observer, leader_api: LeaderApi | None) -> None:
        """Use `replica` for membership checks and make it available to peers."""
        self._replica = replica
        self.router.connect(replica, leader_api)

    def _state(self) -> ClusterState:
        return ClusterState() if self._replica is None else self._replica.state

    def _may_be_newer_member(self, node: str) -> bool:
        """Return whether a node may be missing from the state only because the state is old."""
        is_leaderless = self._replica is not None and self._replica.leader_id is None
        return node in self._seeds or (self._votes and is_leaderless)

    @property
    def clocks(self) -> ClockSkew:
        """The measured clock offsets between this node and its peers."""
        return self.router.clocks

    @property
    def key(self) -> str:
        """The SHA-256 fingerprint of this node's public key."""
        return self.credentials.subject.fingerprint

    def connected_peers(self) -> frozenset[str]:
        """Return the IDs of the currently connected peers."""
        return frozenset(self.router.mesh.links)

    def build_join_token(self, secret: bytes) -> str:
        """Encode a join token with `secret`, the known addresses and the root certificate."""
        known = [*self.address.reach.addresses]
        known += [at for places in voter_addresses(self._state()).values() for at in places]
        if not known:
            raise RequestError(
                409,
                "No voter has advertised an address yet; try again shortly. If the voter has only "
                "a loopback interface, restart it with RINGRIFT_PEERS_LISTEN=127.0.0.1",
            )
        distinct = tuple(dict.fromkeys(known))[:MAX_TOKEN_ADDRESSES]
        root = encode_certificates(self.credentials.root).decode()
        return write_token(Token(self._cluster_id, distinct, root, secret))

    # Peer identity. Until the state arrives, any certificate under the root is trusted.

    def is_trusted(self, subject: Subject) -> bool:
        """Return whether a certificate matches a current member and its registered key.

        An unknown member is trusted on its certificate alone if this node has no state yet, or is a
        voter without a leader: the current leader may have joined while it was offline. So is a
        saved voter, whose admission this node may not have replayed yet.
        """
        state = self._state()
        if subject.node not in state.members.rows:
            return state.index == 0 or self._may_be_newer_member(subject.node)
        return check_membership(state, subject) is None

    def check_peer(self, peer: str) -> str | None:
        """Return the reason to reject a peer's link, or None to accept it."""
        state = self._state()
        if state.index == 0:
            return None
        row = state.members.rows.get(peer)
        known = self._may_be_newer_member(peer) if row is None else row.may_connect
        return None if known else f"{peer} is not a node of this cluster."

    def record_expired(self, member: str) -> None:
        """Record that a member has presented an expired certificate."""
        self._expired_at[member] = self._clock.now()

    def find_expired_peers(self) -> frozenset[str]:
        """Return the members that have recently failed to connect because of their certificate."""
        since = self._clock.now() - EXPIRED_TTL_S
        return frozenset(node for node, at in self._expired_at.items() if at > since)

    # Peer addresses. These are only hints until the TLS handshake verifies the peer.

    def set_seeds(self, seeds: Mapping[str, Sequence[Place]]) -> None:
        """Replace the saved voters, which are dialed until the state lists them."""
        self._seeds = frozenset(seeds)
        known = [
            Hint(at.host, at.port, node, "seeds") for node, places in seeds.items() for at in places
        ]
        self.book.replace("seeds", known, self._clock.now())

    def set_join_addresses(self, places: Sequence[Place]) -> None:
        """Replace the addresses that `ringrift join` saved, whose nodes a dial identifies."""
        hints = [Hint(at.host, at.port, None, "joined") for at in places]
        self.book.replace("joined", hints, self._clock.now())

    def list_contacts(self) -> Mapping[str, Sequence[Address]]:
        """Return the voters, which may not all be this node's relays, then the dial targets."""
        nodes = dict.fromkeys([*sorted(self._seeds), *self._state().voters, *self._dial_targets])
        return {
            node: found for node in nodes if node != self.me and (found := self.addresses(node))
        }

    def dial_targets(self) -> Mapping[str, Sequence[Address]]:
        """Return the peers to dial and their addresses, cached because every link polls them."""
        return self._dial_targets

    def _choose_dial_targets(self) -> dict[str, Sequence[Address]]:
        """Choose the peers to dial: all that accept connections, or only this node's relays."""
        state, now, reach = self._state(), self._clock.now(), self.reach()
        if state.index == 0:
            targets = set(self.book.nodes(now))
        elif reach.inbound or self.is_voter():
            targets = {
                row.id
                for row in state.members.nodes()
                if row.reach.inbound or row.role == "voter" or row.boot_record is None
            }
        else:
            targets = set(reach.anchors)
        targets |= {node for node in self._seeds if node not in state.members.rows}
        found = {node: self.addresses(node) for node in targets - {self.me}}
        return {node: addresses for node, addresses in found.items() if addresses}

    def is_voter(self) -> bool:
        """Return whether this node votes or has the voter role."""
        row = self._state().members.rows.get(self.me)
        return self._votes or (row is not None and row.role == "voter")

    def reach(self) -> Reach:
        """Return how peers currently reach this node, for its member record."""
        configured = self.address.reach
        if self.reachability != "unreachable":
            return configured
        relays = choose_relays(self._state(), self.me, self.find_unreachable_peers())
        if not relays:
            return configured
        # Voters keep their addresses: without a quorum, they could not publish them again.
        addresses = configured.addresses if self.is_voter() else ()
        return Reach(inbound=False, addresses=addresses, anchors=relays)

    def addresses(self, node: str) -> Sequence[Address]:
        """Return a node's advertised and discovered addresses, most recently working first."""
        return self.book.addresses(node, self._clock.now())

    def find_unreachable_peers(self) -> frozenset[str]:
        """Return the peers whose dials have failed for at least `UNREACHABLE_AFTER_S`."""
        since = self._clock.now() - UNREACHABLE_AFTER_S
        return frozenset(node for node, at in self._failing_since.items() if at <= since)

    def refresh(self) -> None:
        """Recompute the dial targets and update the mesh."""
        self._dial_targets = self._choose_dial_targets()
        self.router.mesh.refresh()

    def _record_dial(self, peer: str, address: Address, reached: bool) -> None:
        now = self._clock.now()
        if reached:
            self._failing_since.pop(peer, None)
            self.book.record_success(peer, address, now)
        else:
            self._failing_since.setdefault(peer, now)
            self.book.record_failure(peer, address, now)
            self.router.redial_failed(peer)

    def _update_member_addresses(self) -> None:
        known = [
            Hint(at.host, at.port, row.id, "members")
            for row in self._state().members.nodes()
            for at in row.reach.addresses
        ]
        self.book.replace("members", known, self._clock.now())
        for peer in self.connected_peers():
            self._failing_since.pop(peer, None)
            self._expired_at.pop(peer, None)

    async def _identify_address(self, address: Address) -> None:
        """Identify the node at a discovered address."""
        try:
            with self._clock.move_on_after(DIAL_TIMEOUT_S):
                node = await self._dial.identify(address)
                self.book.record_success(node, address, self._clock.now())
                self.refresh()
                return
        except LinkError as error:
            log.debug("no cluster node at discovered address", reason=str(error))
        finally:
            self._probing.discard(address)
        self.book.record_failure(None, address, self._clock.now())

    # Background loops.

    async def run_links(self, reporter: LoopReporter) -> None:
        """Maintain peer links until cancelled, and disconnect revoked members."""
        mesh = self.router.mesh
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.router.run)
            while True:
                self._update_member_addresses()
                for address in self.book.list_unidentified_addresses(self._clock.now())[
                    :MAX_PROBES_PER_POLL
                ]:
                    if address not in self._probing:
                        self._probing.add(address)
                        nursery.start_soon(self._identify_address, address)
                self.refresh()
                self.router.broadcast_clock()
                targets = self._dial_targets.keys()
                reporter.report(
                    {
                        "linked": len(mesh.links),
                        "reachable": len(targets),
                        "refused": mesh.refused,
                        "unheard": self.router.ignored_raft_messages,
                    },
                    f"connected to {len(mesh.links)} of {len(targets | mesh.links.keys())} peers",
                )
                await self._clock.sleep(POLL_INTERVAL_S)

    async def run_port(self, reporter: LoopReporter, app: ASGIApp) -> None:
        """Accept peer links and HTTPS requests on the peer port until cancelled."""
        if not self.address.reach.inbound:
            reporter.ready("not listening: this node makes outbound connections only")
            await trio.sleep_forever()
        address = self.address
        with await bind_when_available(
            address.listen, address.port, self._clock, reporter
        ) as listener:
            port = PeerPort(
                listener,
                lambda: self.contexts,
                self._clock,
                is_trusted=self.is_trusted,
                accept=self.router.mesh.accept,
                app=app,
            )
            async with trio.open_nursery() as nursery:
                nursery.start_soon(port.run)
                while True:
                    reporter.report(
                        {"open": port.open, "shown_out": port.rejected},
                        f"listening on {Place(self.address.listen, self.address.port)}",
                    )
                    await self._clock.sleep(POLL_INTERVAL_S)
