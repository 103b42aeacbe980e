"""A cluster of blob servers with real TLS peer ports on loopback."""

import hashlib
import random
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

import trio
from starlette.applications import Starlette
from starlette.types import ASGIApp, Receive, Scope, Send

from ringrift.base.clock import SystemClock, ThreadRunner
from ringrift.cluster.circuits import CircuitBreakers
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.members import Reach
from ringrift.cluster.state.work import Kind
from ringrift.node.data.blobs import BlobStore
from ringrift.node.data.fetch import Fetcher
from ringrift.node.data.server import BlobServer, UploadHandler, build_blob_route, with_uploads
from ringrift.node.data.transfer import SourceSelector
from ringrift.node.net.tls import PeerPort, TlsContexts
from ringrift.wire.certificates import Subject
from ringrift.wire.http.requests import error_response
from ringrift.wire.join import Place
from tests.support.cluster.state.cluster import Ledger, make_abilities, make_boot
from tests.support.node.net.authority import Certificates


def random_content(number: int, size: int = 3_000_000) -> bytes:
    """Return seeded random bytes, so that data at a wrong offset is detected."""
    return random.Random(number).randbytes(size)


def sha256_hex(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


def put_blob(store: BlobStore, data: bytes, sha256: str | None = None) -> str:
    """Write a blob without verification. Pass a different `sha256` to simulate corruption."""
    sha256 = sha256 or sha256_hex(data)
    path = store.path(sha256)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(data)
    return sha256


async def _reject_peer_stream(stream: trio.abc.Stream, peer: str) -> None:
    await trio.aclose_forcefully(stream)


class BlobNode:
    """A blob store with a peer port. `app` replaces the default blob endpoints."""

    def __init__(
        self, name: str, contexts: TlsContexts, cluster: BlobCluster, app: ASGIApp | None = None
    ) -> None:
        self.name, self.contexts = name, contexts
        self.store = BlobStore(cluster.directory / name / "blobs")
        self.server = BlobServer(self.store, ThreadRunner(4), SystemClock())
        self.uploads = UploadHandler(self.store, ThreadRunner(4), SystemClock(), 0)
        downloads = Starlette(routes=[build_blob_route(self.server)])
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.peer_port = PeerPort(
            self.listener,
            lambda: contexts,
            SystemClock(),
            is_trusted=cluster.is_member,
            accept=_reject_peer_stream,
            app=app or cluster.require_membership(with_uploads(downloads, self.uploads)),
        )

    @property
    def address(self) -> Place:
        return Place(*self.listener.getsockname())

    def url(self, sha256: str) -> str:
        return f"https://127.0.0.1:{self.address.port}/blobs/{sha256}"


@dataclass
class BlobCluster:
    """A set of blob nodes and the cluster state that lists them as members."""

    directory: Path
    certificates: Certificates = field(default_factory=Certificates)
    ledger: Ledger = field(default_factory=Ledger.bootstrap)
    nodes: list[BlobNode] = field(default_factory=list[BlobNode])

    def is_member(self, subject: Subject) -> bool:
        return subject in self.certificates.known

    def require_membership(self, app: ASGIApp) -> ASGIApp:
        """Wrap `app` in a simplified `AccessControl`."""

        async def check_membership(scope: Scope, receive: Receive, send: Send) -> None:
            subject = scope["state"]["subject"]
            if subject is None:
                await error_response(401, "a member certificate is required")(scope, receive, send)
            elif not self.is_member(subject):
                await error_response(403, f"{subject.node} is not a member")(scope, receive, send)
            else:
                await app(scope, receive, send)

        return check_membership

    def add_node(
        self, name: str, app: ASGIApp | None = None, kinds: tuple[Kind, ...] = ("selfplay",)
    ) -> BlobNode:
        """Create a node and add it as a member."""
        node = BlobNode(name, self.certificates.contexts(name), self, app)
        self.nodes.append(node)
        self.add_member(name, Reach(addresses=(node.address,)), kinds)
        return node

    def add_member(self, name: str, reach: Reach, kinds: tuple[Kind, ...] = ("selfplay",)) -> None:
        boot = make_boot(abilities=make_abilities(kinds=kinds), reach=reach)
        self.ledger.do(c.JoinMember(node=name, name=name, boot_record=boot))

    def register_shard(self, node: BlobNode, data: bytes, *, stored: bytes | None = None) -> str:
        """Store and register a shard on a node. Pass `stored` to write different bytes to disk."""
        sha256 = put_blob(node.store, data if stored is None else stored, sha256_hex(data))
        self.ledger.submit(0, 0, c.OpenSession(owner=node.name, boot=1))
        facts = self._build_shard_facts(sha256, len(data))
        command = c.RegisterShard(item=4711, claim=1, shard=facts)
        self.ledger.submit(self.ledger.state.index, 1, command)
        assert self.ledger.state.shards.rows[sha256].maker == node.name
        return sha256

    def _build_shard_facts(self, sha256: str, size: int) -> c.ShardFacts:
        return c.ShardFacts(
            sha256=sha256, bytes=size, config="hex8_2p", run_id=sha256[:32], first_game=0, games=1,
            decisions=9, full_rows=9, steps=9, source="untrained",
        )  # fmt: skip

    def fetcher(
        self, node: BlobNode, is_member: Callable[[Subject], bool] | None = None
    ) -> Fetcher:
        return Fetcher(
            node.store,
            SourceSelector(node.name, CircuitBreakers()),
            lambda: self.ledger.state,
            lambda: node.contexts.https,
            is_member or self.is_member,
            SystemClock(),
            ThreadRunner(4),
            random.Random(1),
        )

    @asynccontextmanager
    async def open(self) -> AsyncIterator[None]:
        """Serve all peer ports for the duration of the block, with a timeout."""
        with trio.fail_after(240):
            async with trio.open_nursery() as nursery:
                for node in self.nodes:
                    nursery.start_soon(node.peer_port.run)
                yield
                nursery.cancel_scope.cancel()

    def close(self) -> None:
        for node in self.nodes:
            node.listener.close()
