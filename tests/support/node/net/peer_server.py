"""A single-voter cluster with a real peer port on loopback."""

import datetime as dt
import hashlib
import secrets
import socket
import ssl
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import httpx
import trio
from msgspec.structs import replace

from ringrift.base.clock import SystemClock, ThreadRunner
from ringrift.base.disk import RealDisk
from ringrift.base.writing import write_private_file
from ringrift.cluster.circuits import CircuitBreakers
from ringrift.cluster.pipeline.cluster.expiry import LeaseTable, LeaseTimeouts
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.members import Reach, Role
from ringrift.node.api.actions import ActionHandler
from ringrift.node.api.routes import build_actions_route, build_app, build_monitoring_routes
from ringrift.node.data.blobs import BlobStore
from ringrift.node.data.server import BlobServer, UploadHandler, build_blob_route, with_uploads
from ringrift.node.lifecycle.create import create_cluster
from ringrift.node.lifecycle.root_key import find_root_key, record_root_location
from ringrift.node.net import credentials as own
from ringrift.node.net.access import AccessControl
from ringrift.node.net.credentials import CertificateIssuer
from ringrift.node.net.joining import JoinHandler, build_join_route, build_renew_route
from ringrift.node.net.leader_api import LeaderApi
from ringrift.node.net.leaving import LeaveContext, build_leave_route
from ringrift.node.net.pairing import DENY_TOPIC, PairingHandler, build_pairing_routes
from ringrift.node.net.peers import NodeAddress, Peers
from ringrift.node.net.reissue import ReissueHandler, build_reissue_route
from ringrift.node.net.signers import build_signer_route
from ringrift.node.raft.proposer import Proposer
from ringrift.node.raft.voter import Voter
from ringrift.node.runtime.event_bus import EventBus
from ringrift.settings.directory import NodePaths
from ringrift.settings.schema import Settings
from ringrift.wire import certificates
from ringrift.wire.views import EventView, MetricValue
from tests.support.cluster.state.cluster import join_command
from tests.support.node.api.views import FakeViewCache
from tests.support.node.net.authority import NOW
from tests.support.node.raft.single_voter import open_single_voter

MAX_BODY = 10_000


class FakeReporter:
    """Records a background loop's latest report."""

    def __init__(self) -> None:
        self.metrics: dict[str, MetricValue] = {}
        self.reason, self.healthy = "", True

    def ready(self, reason: str = "") -> None:
        self.reason = reason

    def report(
        self,
        metrics: dict[str, MetricValue],
        reason: str = "",
        *,
        healthy: bool = True,
        problem: object = None,
    ) -> None:
        self.metrics, self.reason = metrics, reason
        self.healthy = healthy and problem is None


@dataclass(frozen=True)
class ClientIdentity:
    """A client's key and certificates."""

    id: str
    key: certificates.PrivateKey
    chain: bytes
    root: bytes

    def context(self, alpn: str = certificates.ALPN_HTTP) -> ssl.SSLContext:
        root = certificates.read_certificates(self.root)[0]
        key = certificates.encode_key(self.key)
        return certificates.create_tls_context(
            server=False, root=root, chain=self.chain, key=key, alpn=alpn
        )

    def save(self, data: Path) -> Path:
        """Write the credentials to a data directory, as `ringrift join` does."""
        tls = data / "tls"
        tls.mkdir(parents=True)
        write_private_file(tls / own.ROOT, self.root)
        write_private_file(tls / own.KEY, certificates.encode_key(self.key))
        write_private_file(tls / own.CHAIN, self.chain)
        return data


class PeerServer:
    """A running voter, with helpers for admitting members and connecting as them."""

    def __init__(self, paths: NodePaths, voter: Voter, credentials: own.Credentials) -> None:
        self.voter, self.credentials, self.paths = voter, credentials, paths
        self.propose = Proposer(voter, SystemClock(), voter.node_id, 1).propose
        with socket.create_server(("127.0.0.1", 0)) as probe:
            self.port: int = probe.getsockname()[1]
        self.now: Callable[[], dt.datetime] = lambda: NOW
        self.events: EventBus[EventView] = EventBus(10)
        self.links_reporter, self.port_reporter = FakeReporter(), FakeReporter()
        self.members: dict[str, ClientIdentity] = {}

    async def open(self, nursery: trio.Nursery, identity, contexts) -> None:  # type: ignore[no-untyped-def]
        voter, clock = self.voter, SystemClock()
        self.peers = Peers(
            identity,
            self.credentials,
            contexts,
            {},
            NodeAddress("127.0.0.1", self.port, Reach()),
            clock,
            CircuitBreakers(),
        )
        leases = LeaseTable(LeaseTimeouts(claim_s=30, session_s=600, overrun_s=60, unclaimed_s=300))
        self.peers.connect(voter, LeaderApi(voter, leases, clock))
        store = BlobStore(self.paths.blobs)
        uploads = UploadHandler(store, ThreadRunner(4), clock, 0)
        routes = self._build_routes(clock)
        app = with_uploads(build_app(routes, MAX_BODY, local=False), uploads)
        self.app = AccessControl(app, routes, lambda: voter.state, clock)
        await self.propose(
            replace(join_command(voter.node_id), key=self.credentials.subject.fingerprint)
        )
        nursery.start_soon(self.peers.run_links, self.links_reporter)
        nursery.start_soon(self.peers.run_port, self.port_reporter, self.app)
        while not self.port_reporter.metrics:
            await trio.sleep(0.01)

    def _build_routes(self, clock: SystemClock):  # type: ignore[no-untyped-def]
        state, node = (lambda: self.voter.state), self.voter.node_id
        credentials = lambda: self.credentials  # noqa: E731
        now = lambda: self.now()  # noqa: E731
        signing = CertificateIssuer(node, credentials, now, self.peers.clocks)
        join_handler = JoinHandler(signing, "ab" * 16, state, self.propose, self.voter.read_barrier)
        self.reissue = ReissueHandler(
            join_handler, lambda: self.voter.voters, self.peers.record_expired
        )
        blobs, blocking = BlobStore(self.paths.blobs), ThreadRunner(4)
        blob_server = BlobServer(blobs, blocking, clock)
        self.skipped_s = 0.0
        self.pairing = PairingHandler(
            join_handler, lambda: clock.now() + self.skipped_s, is_enabled=True
        )
        self.actions = ActionHandler(
            state, self.propose, lambda: (self.voter.term, self.voter.leader_id), node,
            self._new_token, Settings(profile="test"), clock,
            lambda sha256: blocking(partial(blobs.size, sha256)),
            query=lambda _, topic, code: self.pairing.serve_query(code, deny=topic == DENY_TOPIC),
        )  # fmt: skip
        monitoring = build_monitoring_routes(FakeViewCache(), self.events, self._recent)
        return [
            build_join_route(join_handler, clock.now),
            build_reissue_route(self.reissue),
            build_renew_route(signing, state),
            build_signer_route(signing, partial(blocking, partial(find_root_key, self.paths))),
            build_leave_route(
                lambda: LeaveContext(node, state(), set(), set(), {}), self.propose, clock
            ),
            build_blob_route(blob_server),
            *build_pairing_routes(self.pairing),
            *monitoring,
            build_actions_route(self.actions.act),
        ]

    async def _recent(
        self, limit: int, after: int | None, wanted: str, names: object
    ) -> tuple[EventView, ...]:
        return ()

    def _new_token(self) -> tuple[str, str]:
        return secrets.token_hex(32), "rr1.word"

    @property
    def url(self) -> str:
        return f"https://127.0.0.1:{self.port}"

    def issue_identity(
        self, name: str, now: dt.datetime = NOW, *, server_auth: bool = True
    ) -> ClientIdentity:
        """Issue a certificate without adding a member record."""
        assert self.credentials.signer is not None
        signer, key = self.credentials.signer, certificates.generate_key()
        certificate = certificates.issue_certificate(
            signer, name, key.public_key(), now, server_auth=server_auth
        )
        chain = certificates.encode_certificates(certificate, signer.certificate)
        return ClientIdentity(
            name, key, chain, certificates.encode_certificates(self.credentials.root)
        )

    async def admit(self, name: str, role: Role, now: dt.datetime = NOW) -> ClientIdentity:
        """Admit a member and return its credentials."""
        member = self.issue_identity(name, now, server_auth=role in ("node", "voter"))
        token, key = secrets.token_hex(32), certificates.fingerprint(member.key.public_key())
        me = self.voter.node_id
        await self.propose(c.CreateToken(token=token, role=role, lifetime_s=600, by=me))
        await self.propose(c.AdmitMember(token=token, member=name, name=name, key=key, by=me))
        assert self.voter.state.members.rows[name].role == role
        if role in ("node", "voter"):
            # Register a boot without addresses, so that the voter does not dial this node.
            await self.propose(replace(join_command(name), key=key))
        return member

    async def token(self, role: Role = "node") -> bytes:
        """Create a join token and return its secret."""
        secret = secrets.token_bytes(32)
        digest = hashlib.sha256(secret).hexdigest()
        me = self.voter.node_id
        await self.propose(c.CreateToken(token=digest, role=role, lifetime_s=600, by=me))
        return secret

    def anonymous(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.load_verify_locations(
            cadata=certificates.encode_certificates(self.credentials.root).decode()
        )
        return context

    @asynccontextmanager
    async def client(self, caller: ClientIdentity | None) -> AsyncIterator[httpx.AsyncClient]:
        context = self.anonymous() if caller is None else caller.context()
        async with httpx.AsyncClient(
            verify=context, base_url=self.url, trust_env=False, timeout=20
        ) as http:
            yield http

    async def stream(
        self, caller: ClientIdentity | None, alpn: str
    ) -> trio.SSLStream[trio.SocketStream]:
        """Open a raw TLS stream and complete the handshake."""
        context = self.anonymous() if caller is None else caller.context(alpn)
        context.set_alpn_protocols([alpn])
        plain = await trio.open_tcp_stream("127.0.0.1", self.port)
        stream = trio.SSLStream(plain, context)
        await stream.do_handshake()
        return stream

    async def wait_until_idle(self) -> None:
        """Wait until every connection has closed."""
        await trio.sleep(1.1)  # Wait for the next metrics report.
        while (
            self.port_reporter.metrics["open"]
            or self.peers.connected_peers()
            or self.app.active_requests
        ):
            await trio.sleep(0.05)


@asynccontextmanager
async def run_peer_server(tmp_path: Path, limit_s: float = 360) -> AsyncIterator[PeerServer]:
    """Create a single-voter cluster and serve its peer port."""
    paths = NodePaths(tmp_path / "first")
    paths.data.mkdir(parents=True)

    def keep_root(pem: bytes) -> None:
        (tmp_path / "root.pem").write_bytes(pem)
        record_root_location(paths, tmp_path / "root.pem", pem)

    identity = create_cluster(paths, "first", "local", lambda n: "ab" * (n // 2), NOW, keep_root)
    credentials = own.read(paths.tls)
    assert credentials is not None
    with trio.fail_after(limit_s):
        async with trio.open_nursery() as nursery:
            voter = await open_single_voter(
                RealDisk(paths.log), SystemClock(), ThreadRunner(1),
                node_id=identity.node_id, cluster_id=identity.incarnation,
            )  # fmt: skip
            await nursery.start(voter.run)
            server = PeerServer(paths, voter, credentials)
            await server.open(nursery, identity, credentials.create_tls_contexts())
            yield server
            nursery.cancel_scope.cancel()


@contextmanager
def reserve_closed_port() -> Iterator[int]:
    """Bind a loopback port without listening, so that connections to it fail."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield reserved.getsockname()[1]
