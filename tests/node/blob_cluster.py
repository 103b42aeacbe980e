"""Nodes with real doors on loopback that hand out blobs, and a node that fetches from them."""

import hashlib
import random
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

import trio
from cluster_support import Ledger, make_abilities, make_boot
from starlette.applications import Starlette
from starlette.types import ASGIApp, Receive, Scope, Send

from ringrift.node.data.blobs import BlobStore
from ringrift.node.data.fetch import Fetcher
from ringrift.node.data.server import BlobServer, UploadHandler, blob_route, with_uploads
from ringrift.node.data.transfer import SourceSelector
from ringrift.node.net.access import error_response
from ringrift.node.net.certificates import Subject
from ringrift.node.net.tls import PeerPort, TlsContexts
from ringrift.node.runtime.clock import SystemClock, ThreadRunner
from ringrift.node.state import commands as c
from ringrift.node.state.members import Reach
from ringrift.node.state.work import Kind
from ringrift.wire.join import Place
from tests.node.net.authority import Certificates


def random_content(number: int, size: int = 3_000_000) -> bytes:
    """Bytes that do not repeat, so that no part can pass for another."""
    return random.Random(number).randbytes(size)


def sha256_hex(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


def put_blob(store: BlobStore, data: bytes, sha256: str | None = None) -> str:
    """Put bytes into a store, under a hash that need not be theirs."""
    sha256 = sha256 or sha256_hex(data)
    path = store.path(sha256)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(data)
    return sha256


async def _no_peers(stream: trio.abc.Stream, peer: str) -> None:
    await trio.aclose_forcefully(stream)


class BlobNode:
    """A node with a store and a door; `app` stands in for the desk where a test wants another."""

    def __init__(
        self, name: str, contexts: TlsContexts, town: "BlobCluster", app: ASGIApp | None = None
    ) -> None:
        self.name, self.contexts = name, contexts
        self.store = BlobStore(town.directory / name / "blobs")
        self.server = BlobServer(self.store, ThreadRunner(4), SystemClock())
        self.uploads = UploadHandler(self.store, ThreadRunner(4), SystemClock(), 0)
        desk = Starlette(routes=[blob_route(self.server)])
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.peer_port = PeerPort(
            self.listener,
            lambda: contexts,
            SystemClock(),
            is_trusted=town.is_member,
            accept=_no_peers,
            app=app or town.require_membership(with_uploads(desk, self.uploads)),
        )

    @property
    def address(self) -> Place:
        return Place(*self.listener.getsockname())

    def url(self, sha256: str) -> str:
        return f"https://127.0.0.1:{self.address.port}/blobs/{sha256}"


@dataclass
class BlobCluster:
    """Homes, and the state that names them as members."""

    directory: Path
    certificates: Certificates = field(default_factory=Certificates)
    ledger: Ledger = field(default_factory=Ledger.bootstrap)
    nodes: list[BlobNode] = field(default_factory=list[BlobNode])

    def is_member(self, subject: Subject) -> bool:
        return subject in self.certificates.known

    def require_membership(self, app: ASGIApp) -> ASGIApp:
        """The app behind what stands in for `AccessControl`."""

        async def either(scope: Scope, receive: Receive, send: Send) -> None:
            subject = scope["state"]["subject"]
            if subject is None:
                await error_response(401, "this is for members")(scope, receive, send)
            elif not self.is_member(subject):
                await error_response(403, f"{subject.node} is no member")(scope, receive, send)
            else:
                await app(scope, receive, send)

        return either

    def add_node(
        self, name: str, app: ASGIApp | None = None, kinds: tuple[Kind, ...] = ("selfplay",)
    ) -> BlobNode:
        """A node that is a member and has a door."""
        home = BlobNode(name, self.certificates.contexts(name), self, app)
        self.nodes.append(home)
        self.add_member(name, Reach(addresses=(home.address,)), kinds)
        return home

    def add_member(self, name: str, reach: Reach, kinds: tuple[Kind, ...] = ("selfplay",)) -> None:
        said = make_boot(abilities=make_abilities(kinds=kinds), reach=reach)
        self.ledger.do(c.JoinMember(node=name, name=name, life=said))

    def register_shard(self, home: BlobNode, data: bytes, *, stored: bytes | None = None) -> str:
        """Have a shard made and registered by a node, and kept there (as it is, or otherwise)."""
        sha256 = put_blob(home.store, data if stored is None else stored, sha256_hex(data))
        self.ledger.submit(0, 0, c.OpenSession(owner=home.name, boot=1))
        facts = self._facts(sha256, len(data))
        command = c.RegisterShard(item=4711, claim=1, shard=facts)
        self.ledger.submit(self.ledger.state.index, 1, command)
        assert self.ledger.state.shards.rows[sha256].maker == home.name
        return sha256

    def _facts(self, sha256: str, size: int) -> c.ShardFacts:
        return c.ShardFacts(
            sha256=sha256, bytes=size, config="hex8_2p", run_id=sha256[:32], first_game=0, games=1,
            decisions=9, full_rows=9, steps=9, source="untrained",
        )  # fmt: skip

    def fetcher(
        self, home: BlobNode, is_member: Callable[[Subject], bool] | None = None
    ) -> Fetcher:
        return Fetcher(
            home.store,
            SourceSelector(home.name),
            lambda: self.ledger.state,
            lambda: home.contexts.https,
            is_member or self.is_member,
            SystemClock(),
            ThreadRunner(4),
            random.Random(1),
        )

    @asynccontextmanager
    async def open(self) -> AsyncIterator[None]:
        """All doors, for as long as a test may take."""
        with trio.fail_after(240):
            async with trio.open_nursery() as nursery:
                for home in self.nodes:
                    nursery.start_soon(home.peer_port.run)
                yield
                nursery.cancel_scope.cancel()

    def close(self) -> None:
        for home in self.nodes:
            home.listener.close()
