"""Build the services that need peers: gossip, file transfer, certificates and discovery.

A standalone node uses `StandaloneServices` instead.
"""

import datetime as dt
import hashlib
import random
import secrets
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from pathlib import Path

from starlette.routing import Route
from starlette.types import ASGIApp

from ringrift import __version__
from ringrift.node.api import routes
from ringrift.node.data.evacuation import Evacuation
from ringrift.node.data.fetch import Fetcher
from ringrift.node.data.placement import is_ephemeral
from ringrift.node.data.push import Pusher, Target, rank_upload_targets
from ringrift.node.data.receipts import UploadReceipts
from ringrift.node.data.server import BlobServer, UploadHandler, build_blob_route, with_uploads
from ringrift.node.data.stranded import StrandedData, StrandedReporter
from ringrift.node.data.transfer import SourceSelector
from ringrift.node.lifecycle.bootstrap import Bootstrap
from ringrift.node.lifecycle.role_change import COMPARE_INTERVAL_S, StateDivergence
from ringrift.node.membership.discovery import Discovery
from ringrift.node.membership.driver import GossipDriver
from ringrift.node.membership.mdns import Announcement
from ringrift.node.membership.member_state import SoftStateRecord
from ringrift.node.membership.swim import MemberStatus
from ringrift.node.membership.tailnet import TailnetMachine
from ringrift.node.membership.timing import derive_gossip_timing
from ringrift.node.net.access import AccessControl
from ringrift.node.net.credentials import (
    MAX_BACKOFF_S,
    CertificateIssuer,
    CertificateRenewer,
    send_peer_request,
)
from ringrift.node.net.joining import JoinHandler, build_join_route, build_renew_route
from ringrift.node.net.leader_api import LeaderApi, LeaderClient, PendingRequests
from ringrift.node.net.peers import Peers
from ringrift.node.net.queries import NodeQueries
from ringrift.node.net.reachability import ReachabilityMonitor
from ringrift.node.raft.timing import TIMINGS
from ringrift.node.raft.voter import Voter
from ringrift.node.runtime.loops import Loop, Wakeup
from ringrift.node.services.duplicates import build_contact_route, find_witness
from ringrift.node.services.leader import build_autopilot_loop
from ringrift.node.state.members import Reach
from ringrift.node.state.state import ClusterState
from ringrift.node.worker.worker import Propose
from ringrift.node.worker.workspace import (
    fetch_without_peers,
    list_claim_directories,
    publish_locally,
)
from ringrift.wire.peer import SoftState

UNKNOWN_NODE_TIMEOUT_S = 600.0
"""Time after which a peer that has not been seen since this node started counts as dead."""


class StandaloneServices:
    """The interface of `ClusterServices` for a node without peers."""

    create_token = issuer = key = witness = None
    divergence = ""
    reach = Reach
    fetch, publish = staticmethod(fetch_without_peers), staticmethod(publish_locally)

    def __init__(self, base: Bootstrap, leader_api: LeaderApi | None) -> None:
        self._base = base
        self.queries = NodeQueries(base.identity.node_id, base.clock)
        self.gateway = LeaderClient(base.identity.node_id, {}, PendingRequests(base.clock, 1.0))
        self.gateway.connect(base.replica, leader_api)

    def connected_peers(self) -> frozenset[str]:
        return frozenset()

    def dead_nodes(self) -> frozenset[str]:
        """Return all other members, which a restored state may still list."""
        me = self._base.identity.node_id
        return frozenset(self._base.replica.state.members.rows) - {me}

    def unconfirmed_nodes(self) -> Mapping[str, float]:
        return {}

    async def upload(self, sha256: str) -> bool:
        return False

    async def evacuate(
        self, stop_jobs: Callable[[], Awaitable[None]], propose: Propose
    ) -> StrandedData:
        await stop_jobs()
        return StrandedData()

    def can_sign(self) -> bool:
        return False

    def get_certificate_lifetime_s(self) -> float | None:
        return None

    def member_statuses(self) -> Mapping[str, MemberStatus]:
        return {}

    def last_contact_ages(self) -> Mapping[str, float]:
        return {}

    def soft_states(self) -> Mapping[str, SoftStateRecord]:
        return {}

    def list_tailnet(self) -> Mapping[str, TailnetMachine]:
        return {}

    def loops(self, *_: object) -> list[Loop]:
        return []


class ClusterServices:
    """The peer services of a cluster member. `leader_api` is None on a non-voter."""

    def __init__(
        self,
        base: Bootstrap,
        peers: Peers,
        leader_api: LeaderApi | None,
        soft_state: Callable[[], SoftState],
    ) -> None:
        identity, replica, clock, bulk = base.identity, base.replica, base.clock, base.bulk
        self._base, self._peers, self._soft_state = base, peers, soft_state
        self._discovery: Discovery | None = None
        peers.connect(replica, leader_api)
        self.queries = peers.router.queries
        self.gateway, self.key = peers.router.leader_client, peers.key
        self.connected_peers, self.reach = peers.connected_peers, peers.reach
        self._gossip = GossipDriver(
            me=identity.node_id,
            boot=identity.boot,
            timing=derive_gossip_timing(TIMINGS[identity.timing]),
            clock=clock,
            rng=_create_rng(),
            send=peers.router.send_gossip,
            members=lambda: replica.state.members.rows.values(),
            soft_state=soft_state,
        )
        peers.router.connect_gossip(self._gossip)
        self.member_statuses, self.soft_states = (
            self._gossip.member_statuses,
            self._gossip.soft_states,
        )
        self.last_contact_ages = self._gossip.last_contact_ages
        self._ask_node = partial(send_peer_request, peers, proxy=peers.address.proxy)
        self.witness = partial(find_witness, peers.dial_targets, self._ask_node, clock)
        self._divergence = StateDivergence(identity.node_id, replica, self.soft_states, clock)
        self._fetcher = Fetcher(
            store=base.blobs,
            sources=SourceSelector(identity.node_id, base.circuits, peers.addresses),
            state=self._state,
            context=lambda: peers.contexts.https,
            is_member=peers.is_trusted,
            clock=clock,
            blocking=bulk,
            rng=_create_rng(),
            proxy=peers.address.proxy,
        )
        self._pusher = Pusher(
            store=base.blobs,
            targets=self._select_upload_targets,
            context=lambda: peers.contexts.https,
            clock=clock,
            blocking=bulk,
            proxy=peers.address.proxy,
            circuits=base.circuits,
        )
        self.issuer = CertificateIssuer(
            identity.node_id, lambda: peers.credentials, self._utc_now, peers.clocks
        )
        self.fetch, self.upload = self._fetcher.fetch, self._pusher.try_push

    async def publish(self, sha256: str) -> None:
        """Upload a new file before it is registered, unless peers can safely fetch it later."""
        peers = self._peers
        row = self._state().members.rows.get(peers.me)
        may_vanish = (row is not None and is_ephemeral(row)) or peers.router.stopping
        if may_vanish or peers.reachability != "reachable":
            await self._pusher.push(sha256, required=lambda: not peers.reach().inbound)

    async def evacuate(
        self, stop_jobs: Callable[[], Awaitable[None]], propose: Propose
    ) -> StrandedData:
        """Stop jobs and upload files that have no other replica.

        Report and return any data that remains only on this node.
        """
        base, peers = self._base, self._peers
        await peers.router.announce_shutdown()
        evacuation = Evacuation(
            me=peers.me,
            state=self._state,
            pusher=self._pusher,
            propose=propose,
            may_vanish=base.settings.node.ephemeral or not peers.is_voter(),
            running=self._running_peers,
            voter_stopped=lambda: not peers.router.stopped_peers.isdisjoint(base.replica.voters),
            has_leader=lambda: base.replica.leader_id is not None,
            unregistered=self._list_unregistered_shards,
            report=StrandedReporter(base.blobs, base.paths.data).report,
            clock=base.clock,
            blocking=base.blocking,
        )
        return await evacuation.run(stop_jobs, base.settings.worker.stop_grace_s)

    def _list_unregistered_shards(self) -> tuple[Path, ...]:
        claims = list_claim_directories(self._base.paths.work)
        return tuple(path for claim in claims for path in sorted(claim.out.glob("*.shard")))

    def _running_peers(self) -> frozenset[str]:
        running = self.connected_peers()
        if not self.reach().inbound:  # This node has links to its relays only.
            running |= {
                node for node, seen in self.member_statuses().items() if seen.status == "alive"
            }
        return running - self._peers.router.stopped_peers

    def _select_upload_targets(self) -> list[Target]:
        peers = self._peers
        available = peers.connected_peers() - peers.router.stopped_peers
        return rank_upload_targets(self._state(), peers.me, available, peers.addresses)

    def unconfirmed_nodes(self) -> Mapping[str, float]:
        """Map each node whose liveness is unknown to the seconds it has spent in that state."""
        standings = self.member_statuses().items()
        return {node: seen.since_s for node, seen in standings if seen.status == "unknown"}

    @property
    def divergence(self) -> str:
        """The reason why this node's state must not be used, or an empty string."""
        return self._divergence.reason

    def dead_nodes(self) -> frozenset[str]:
        """Return the nodes that gossip considers dead or has not seen for a long time."""
        return frozenset(
            node
            for node, seen in self.member_statuses().items()
            if seen.status == "dead"
            or (seen.status == "unknown" and seen.since_s > UNKNOWN_NODE_TIMEOUT_S)
        )

    def _find_low_memory_nodes(self) -> frozenset[str]:
        """Return the nodes that are at risk of being killed for running out of memory."""
        reports = {node: record.state for node, record in self.soft_states().items()}
        reports[self._base.identity.node_id] = self._soft_state()
        return frozenset(node for node, soft in reports.items() if soft.memory_tier == "EMERGENCY")

    def can_sign(self) -> bool:
        """Whether this node can sign certificates."""
        return self._peers.credentials.signer is not None

    def get_certificate_lifetime_s(self) -> float | None:
        """Return the seconds until this node's certificate expires."""
        return 86_400 * self._peers.credentials.days_left(self._utc_now())

    def create_token(self) -> tuple[str, str]:
        """Generate a secret, and return its SHA-256 and the join token that contains it."""
        secret = secrets.token_bytes(32)
        return hashlib.sha256(secret).hexdigest(), self._peers.build_join_token(secret)

    def loops(
        self,
        propose: Propose,
        member_routes: Sequence[Route],
        wakeup: Wakeup,
        restart: Callable[[str], None],
    ) -> list[Loop]:
        """Return the background loops.

        Args:
            propose: Commits a command.
            member_routes: Routes that authenticated members can use on the peer port.
            wakeup: Set after every state change.
            restart: Restarts the node with the given reason.
        """
        base, peers = self._base, self._peers
        receipts = UploadReceipts(peers.me, self._state, propose, base.clock)
        port = self._build_peer_app(propose, member_routes, receipts)
        discovery = self._discovery = self._build_discovery()
        reachability = ReachabilityMonitor(
            peers=peers,
            settings=base.settings.peers,
            state=self._state,
            extra_hosts=lambda: discovery.userspace_ips,
            clock=base.clock,
            blocking=base.blocking,
        )
        renewal = CertificateRenewer(
            holder=peers,
            directory=base.paths.tls,
            state=self._state,
            send_request=self._ask_node,
            now=self._utc_now,
            clock=base.clock,
            blocking=base.blocking,
        )
        loops = [
            Loop("peers", peers.run_links, 1.0),
            Loop("door", lambda reporter: peers.run_port(reporter, port)),
            Loop("gossip", self._gossip.run, 1.0),
            Loop(
                "agreement",
                lambda reporter: self._divergence.run(reporter, restart),
                COMPARE_INTERVAL_S,
            ),
            Loop("fetch", self._fetcher.run, 1.0),
            Loop("credentials", renewal.run, MAX_BACKOFF_S),
            *discovery.loops(),
            Loop("reachability", reachability.run),
            Loop("push", self._pusher.run, 1.0),
            Loop("receipts", receipts.run),
        ]
        if isinstance(base.replica, Voter):
            pilot = build_autopilot_loop(
                base.replica,
                peers.connected_peers,
                self._find_low_memory_nodes,
                wakeup,
                base.clock,
                1.0,
            )
            loops.append(Loop("autopilot", pilot, 1.0))
        return loops

    def list_tailnet(self) -> Mapping[str, TailnetMachine]:
        """Return the machines in the tailnet by IP address, according to the latest poll."""
        return {} if self._discovery is None else self._discovery.tailnet

    def _build_discovery(self) -> Discovery:
        base, peers, at = self._base, self._peers, self._peers.address
        me = Announcement(base.identity.node_id, base.identity.incarnation, __version__, at.port)
        settings = base.settings.discovery
        return Discovery(
            me=me,
            listen=at.listen,
            settings=settings,
            book=peers.book,
            on_new_address=peers.refresh,
            clock=base.clock,
            blocking=base.bulk,
        )

    def _build_peer_app(
        self, propose: Propose, member_routes: Sequence[Route], receipts: UploadReceipts
    ) -> ASGIApp:
        """Build the HTTP application of the peer port."""
        base = self._base
        clock = base.clock
        joining = JoinHandler(
            issuer=self.issuer,
            cluster_id=base.identity.incarnation,
            state=self._state,
            propose=propose,
            barrier=self.gateway.barrier,
        )
        all_routes = [
            build_join_route(joining, clock.now),
            build_renew_route(self.issuer, self._state),
            build_blob_route(BlobServer(base.blobs, base.bulk, clock)),
            build_contact_route(self.last_contact_ages),
            *member_routes,
        ]
        app = routes.build_app(all_routes, base.settings.http.max_body_bytes, local=False)
        intake = UploadHandler(
            store=base.blobs,
            blocking=base.bulk,
            clock=clock,
            floor_bytes=base.settings.node.disk_floor_bytes,
            on_stored=receipts.add,
        )
        return AccessControl(with_uploads(app, intake), self._state, clock)

    def _state(self) -> ClusterState:
        return self._base.replica.state

    def _utc_now(self) -> dt.datetime:
        return dt.datetime.fromtimestamp(self._base.clock.wall_ms() / 1000, dt.UTC)


def _create_rng() -> random.Random:
    return random.Random(secrets.randbits(64))
