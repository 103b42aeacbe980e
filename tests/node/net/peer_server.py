"""A voter of one with its real door on loopback, and guests of every kind before it."""

import datetime as dt
import hashlib
import secrets
import socket
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import httpx
import trio
from cluster_support import join_command
from msgspec.structs import replace
from single_voter import open_single_voter

from ringrift.node.api.actions import ActionHandler
from ringrift.node.api.routes import actions_route, build_app, monitoring_routes
from ringrift.node.data.blobs import BlobStore
from ringrift.node.data.server import BlobServer, UploadHandler, blob_route, with_uploads
from ringrift.node.lifecycle.create import create_cluster
from ringrift.node.net import certificates
from ringrift.node.net import credentials as own
from ringrift.node.net.access import AccessControl
from ringrift.node.net.credentials import CertificateIssuer
from ringrift.node.net.joining import JoinHandler, join_route, renew_route
from ringrift.node.net.leader_api import LeaderApi
from ringrift.node.net.peers import NodeAddress, Peers
from ringrift.node.pipeline.expiry import LeaseTable, LeaseTimeouts
from ringrift.node.raft.proposer import Proposer
from ringrift.node.raft.voter import Voter
from ringrift.node.runtime.circuits import CircuitBreakers
from ringrift.node.runtime.clock import SystemClock, ThreadRunner
from ringrift.node.runtime.directory import NodePaths
from ringrift.node.runtime.disk import RealDisk
from ringrift.node.runtime.reporting import EventBus
from ringrift.node.runtime.settings import Settings
from ringrift.node.state import commands as c
from ringrift.node.state.members import Reach, Role
from ringrift.wire.actions import ActionRequest
from ringrift.wire.views import EventView, MetricValue
from tests.node.api.test_routes import Fixed
from tests.node.net.authority import NOW

MAX_BODY = 10_000


class Pulse:
    """What a loop reports, for tests to look at."""

    def __init__(self) -> None:
        self.figures: dict[str, MetricValue] = {}
        self.reason, self.well = "", True

    def ready(self, reason: str = "") -> None:
        self.reason = reason

    def report(
        self, metrics: dict[str, MetricValue], reason: str = "", *, healthy: bool = True
    ) -> None:
        self.figures, self.reason, self.well = metrics, reason, healthy


@dataclass(frozen=True)
class ClientIdentity:
    """Somebody with a certificate."""

    id: str
    key: certificates.PrivateKey
    chain: bytes
    root: bytes

    def context(self, alpn: str = certificates.ALPN_HTTP) -> ssl.SSLContext:
        root = certificates.read_certificates(self.root)[0]
        key = certificates.encode_key(self.key)
        return certificates.tls_context(
            server=False, root=root, chain=self.chain, key=key, alpn=alpn
        )

    def save(self, data: Path) -> Path:
        """Put the credentials where `ringrift join` would."""
        tls = data / "tls"
        tls.mkdir(parents=True)
        own.write_private_file(tls / own.ROOT, self.root)
        own.write_private_file(tls / own.KEY, certificates.encode_key(self.key))
        own.write_private_file(tls / own.CHAIN, self.chain)
        return data


class PeerServer:
    """The node, and what a test does to it."""

    def __init__(self, paths: NodePaths, voter: Voter, credentials: own.Credentials) -> None:
        self.voter, self.credentials, self.paths = voter, credentials, paths
        self.propose = Proposer(voter, SystemClock(), voter.node_id, 1).propose
        with socket.create_server(("127.0.0.1", 0)) as probe:
            self.port: int = probe.getsockname()[1]
        self.now: Callable[[], dt.datetime] = lambda: NOW
        self.events: EventBus[EventView] = EventBus(10)
        self.links_pulse, self.port_pulse = Pulse(), Pulse()
        self.asked: list[tuple[ActionRequest, str | None]] = []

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
        intake = UploadHandler(store, ThreadRunner(4), clock, 0)
        inside = with_uploads(self._inside(clock), intake)
        self.app = AccessControl(inside, lambda: voter.state, clock)
        await self.propose(
            replace(join_command(voter.node_id), key=self.credentials.subject.fingerprint)
        )
        nursery.start_soon(self.peers.run_links, self.links_pulse)
        nursery.start_soon(self.peers.run_port, self.port_pulse, self.app)
        while not self.port_pulse.figures:
            await trio.sleep(0.01)

    def _inside(self, clock: SystemClock):  # type: ignore[no-untyped-def]
        state, node = (lambda: self.voter.state), self.voter.node_id
        credentials = lambda: self.credentials  # noqa: E731
        now = lambda: self.now()  # noqa: E731
        signing = CertificateIssuer(node, credentials, now, self.peers.clocks)
        keeper = JoinHandler(signing, "ab" * 16, state, self.propose)
        blobs, blocking = BlobStore(self.paths.blobs), ThreadRunner(4)
        desk = BlobServer(blobs, blocking, clock)
        operators = ActionHandler(
            state, self.propose, lambda: (self.voter.term, self.voter.leader_id), node,
            self._invite, Settings(profile="test"), clock,
            lambda sha256: blocking(partial(blobs.size, sha256)),
        )  # fmt: skip
        looking = monitoring_routes(Fixed(), self.events, self._recent)
        inside = [
            join_route(keeper, clock.now),
            renew_route(signing, state),
            blob_route(desk),
            *looking,
            actions_route(operators.act),
        ]
        return build_app(inside, MAX_BODY, local=False)

    async def _recent(self, limit: int, after: int | None, wanted: str) -> tuple[EventView, ...]:
        return ()

    def _invite(self) -> tuple[str, str]:
        return secrets.token_hex(32), "rr1.word"

    @property
    def url(self) -> str:
        return f"https://127.0.0.1:{self.port}"

    def issue_identity(
        self, name: str, now: dt.datetime = NOW, *, server_auth: bool = True
    ) -> ClientIdentity:
        """Somebody whom this cluster gave a certificate, and nothing more."""
        assert self.credentials.signer is not None
        signer, key = self.credentials.signer, certificates.new_key()
        certificate = certificates.issue_certificate(
            signer, name, key.public_key(), now, server_auth=server_auth
        )
        chain = certificates.encode_certificates(certificate, signer.certificate)
        return ClientIdentity(
            name, key, chain, certificates.encode_certificates(self.credentials.root)
        )

    async def admit(self, name: str, role: Role, now: dt.datetime = NOW) -> ClientIdentity:
        """A member."""
        guest = self.issue_identity(name, now, server_auth=role in ("node", "voter"))
        token, key = secrets.token_hex(32), certificates.fingerprint(guest.key.public_key())
        me = self.voter.node_id
        await self.propose(c.CreateToken(token=token, role=role, lifetime_s=600, by=me))
        await self.propose(c.AdmitMember(token=token, member=name, name=name, key=key, by=me))
        assert self.voter.state.members.rows[name].role == role
        if role in ("node", "voter"):
            # Somebody who is dialled, in vain: there is nobody at its address.
            await self.propose(replace(join_command(name), key=key))
        return guest

    async def token(self, role: Role = "node") -> bytes:
        """The secret of a new token."""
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
    async def client(self, who: ClientIdentity | None) -> AsyncIterator[httpx.AsyncClient]:
        context = self.anonymous() if who is None else who.context()
        async with httpx.AsyncClient(
            verify=context, base_url=self.url, trust_env=False, timeout=20
        ) as one:
            yield one

    async def stream(
        self, who: ClientIdentity | None, alpn: str
    ) -> trio.SSLStream[trio.SocketStream]:
        """A connection after its handshake, to be misused."""
        context = self.anonymous() if who is None else who.context(alpn)
        context.set_alpn_protocols([alpn])
        plain = await trio.open_tcp_stream("127.0.0.1", self.port)
        stream = trio.SSLStream(plain, context)
        await stream.do_handshake()
        return stream

    async def wait_until_idle(self) -> None:
        """Wait until nobody is connected any more."""
        await trio.sleep(1.1)  # so that the figures are newer than what the test did
        while (
            self.port_pulse.figures["open"]
            or self.peers.connected_peers()
            or self.app.active_requests
        ):
            await trio.sleep(0.05)


@asynccontextmanager
async def run_peer_server(tmp_path: Path, limit_s: float = 360) -> AsyncIterator[PeerServer]:
    """A founded cluster of one, whose door is open."""
    paths = NodePaths(tmp_path / "first")
    paths.data.mkdir(parents=True)
    identity = create_cluster(
        paths, "first", "local", lambda n: "ab" * (n // 2), NOW, lambda root: None
    )
    credentials = own.read(paths.tls)
    assert credentials is not None
    with trio.fail_after(limit_s):
        async with trio.open_nursery() as nursery:
            voter = await open_single_voter(
                RealDisk(paths.log), SystemClock(), ThreadRunner(1),
                node_id=identity.node_id, cluster_id=identity.incarnation,
            )  # fmt: skip
            await nursery.start(voter.run)
            here = PeerServer(paths, voter, credentials)
            await here.open(nursery, identity, credentials.contexts())
            yield here
            nursery.cancel_scope.cancel()
