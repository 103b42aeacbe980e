"""Connect a cluster member to its peers: links, gossip, certificates, discovery and transfers."""

import dataclasses
from functools import partial

from msgspec.structs import replace

from ringrift import __version__
from ringrift.node.api.routes import build_app
from ringrift.node.context import NodeContext
from ringrift.node.data import fetch
from ringrift.node.data.receipts import UploadReceipts
from ringrift.node.data.server import BlobServer, UploadHandler, build_blob_route, with_uploads
from ringrift.node.health.observed import Observation
from ringrift.node.lifecycle.role_change import COMPARE_INTERVAL_S
from ringrift.node.lifecycle.root_key import find_root_key
from ringrift.node.lifecycle.seeds import SeedKeeper
from ringrift.node.membership.discovery import Discovery
from ringrift.node.membership.mdns import Announcement
from ringrift.node.net.access import Access, AccessControl
from ringrift.node.net.credentials import (
    MAX_BACKOFF_S,
    CertificateIssuer,
    CertificateRenewer,
    send_peer_request,
)
from ringrift.node.net.joining import JoinHandler, build_join_route, build_renew_route
from ringrift.node.net.pairing import DENY_TOPIC, LOOKUP_TOPIC, PairingHandler, build_pairing_routes
from ringrift.node.net.peers import Peers
from ringrift.node.net.reachability import ReachabilityMonitor
from ringrift.node.net.reissue import ReissueHandler, build_reissue_route
from ringrift.node.net.signers import SignerRequester, build_signer_route
from ringrift.node.raft.voter import Voter
from ringrift.node.runtime.loops import Loop, LoopReporter
from ringrift.node.service import Service
from ringrift.node.services.autopilot import build_autopilot_loop
from ringrift.node.services.environment import EnvironmentMonitor
from ringrift.node.services.transfers import PeerTransfers
from ringrift.wire.reports import NodeReport


class PeerService(Service):
    """The background loops that need peers, and the peer port."""

    def __init__(self, node: NodeContext, peers: Peers, environment: EnvironmentMonitor) -> None:
        self._node = node
        self._peers = peers
        self.transfers = PeerTransfers(node, peers)
        self._receipts = UploadReceipts(node.me, node.state, node.propose, node.clock)
        self._discovery = Discovery(
            me=Announcement(node.me, node.identity.incarnation, __version__, peers.address.port),
            listen=peers.address.listen,
            settings=node.settings.discovery,
            book=peers.book,
            on_new_address=peers.refresh,
            clock=node.clock,
            blocking=node.bulk,
        )
        reachability = ReachabilityMonitor(
            peers=peers,
            settings=node.settings.peers,
            state=node.state,
            extra_hosts=lambda: self._discovery.userspace_ips,
            clock=node.clock,
            blocking=node.blocking,
            is_idle=node.activity.is_idle,
        )
        renewal = CertificateRenewer(
            holder=peers,
            directory=node.paths.tls,
            state=node.state,
            send_request=partial(send_peer_request, peers, proxy=peers.address.proxy),
            now=node.utc_now,
            clock=node.clock,
            blocking=node.blocking,
            votes=node.identity.votes,
        )
        seeds = SeedKeeper(
            paths=node.paths,
            identity=node.identity,
            state=node.state,
            has_leader=lambda: node.replica.leader_id is not None,
            on_change=peers.set_seeds,
            clock=node.clock,
            blocking=node.blocking,
            on_join_addresses=peers.set_join_addresses,
        )
        compare_states = partial(node.divergence.run, restart=environment.request_restart)
        loops = [
            Loop("peers", "peer links", peers.run_links, 1.0),
            Loop("door", "peer port", self._serve_port),
            Loop("gossip", "gossip", node.gossip.run, 1.0),
            Loop("agreement", "state comparison", compare_states, COMPARE_INTERVAL_S),
            Loop("fetch", "file downloads", self.transfers.fetcher.run, fetch.REPORT_INTERVAL_S),
            Loop("credentials", "certificate renewal", renewal.run, MAX_BACKOFF_S),
            Loop("seeds", "saved voter addresses", seeds.run),
            *self._discovery.loops(),
            Loop("reachability", "reachability check", reachability.run),
            Loop("push", "file uploads", self.transfers.pusher.run, 1.0),
            Loop("receipts", "upload receipts", self._receipts.run),
        ]
        if isinstance(node.replica, Voter):
            requester = SignerRequester(renewal)
            loops.append(Loop("signer", "signing certificate", requester.run, MAX_BACKOFF_S))
            loops.append(build_autopilot_loop(node, node.replica))
        issuer = CertificateIssuer(node.me, lambda: peers.credentials, node.utc_now, peers.clocks)
        joining = JoinHandler(
            issuer=issuer,
            cluster_id=node.identity.incarnation,
            state=node.state,
            propose=node.propose,
            barrier=node.leader.barrier,
        )
        reissue = ReissueHandler(joining, lambda: node.replica.voters, peers.record_expired)
        is_enabled = node.settings.discovery.join_requests
        self._pairing = PairingHandler(joining, node.clock.now, is_enabled=is_enabled)
        node.queries.register(LOOKUP_TOPIC, partial(self._pairing.serve_query, deny=False))
        node.queries.register(DENY_TOPIC, partial(self._pairing.serve_query, deny=True))
        routes = [
            *build_pairing_routes(self._pairing),
            build_join_route(joining, node.clock.now),
            build_reissue_route(reissue),
            build_renew_route(issuer, node.state),
            build_signer_route(issuer, partial(node.bulk, partial(find_root_key, node.paths))),
            build_blob_route(BlobServer(node.blobs, node.bulk, node.clock)),
        ]
        super().__init__(loops, routes)

    def add_to_status(self, observed: Observation) -> Observation:
        stopped = frozenset(self._peers.router.stopped_peers)
        return dataclasses.replace(
            observed,
            tailnet=self._discovery.tailnet,
            stopped=stopped,
            expired=self._peers.find_expired_peers(),
        )

    def add_to_report(self, report: NodeReport) -> NodeReport:
        days_left = self._peers.credentials.days_left(self._node.utc_now())
        return replace(
            report,
            certificate_expires_s=86_400 * days_left,
            join_requests=self._pairing.list_views(),
        )

    async def _serve_port(self, reporter: LoopReporter) -> None:
        node = self._node
        routes = [route for route in node.list_routes() if route.access is not Access.SOCKET]
        uploads = UploadHandler(
            store=node.blobs,
            blocking=node.bulk,
            clock=node.clock,
            floor_bytes=node.settings.node.disk_floor_bytes,
            on_stored=self._receipts.add,
        )
        app = with_uploads(
            build_app(routes, node.settings.http.max_body_bytes, local=False), uploads
        )
        await self._peers.run_port(reporter, AccessControl(app, routes, node.state, node.clock))
