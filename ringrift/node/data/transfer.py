"""Chooses which nodes to ask for a blob, and receives it from one of them."""

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

import httpx
import trio

from ringrift.node.data.blobs import BlobWriter, ContentMismatchError
from ringrift.node.membership.addresses import Address
from ringrift.node.net.certificates import Subject, read_server_subject
from ringrift.node.runtime.clock import BlockingRunner
from ringrift.node.state.members import Member
from ringrift.node.state.state import ClusterState
from ringrift.wire.join import Place

FAILURE_TTL_S = 60.0
"""For this long a node that failed, or had not got a blob, is asked after the others."""
MAX_FAILURE_RECORDS = 10_000
"""Nodes and blobs that are kept in mind; beyond, the oldest note is dropped."""
BLOCK_BYTES = 1 << 20
MAX_RESUMES = 20
"""Connections to one address that may break in the middle of one blob."""


@dataclass(frozen=True, slots=True)
class BlobLocation:
    """What the cluster knows of a blob: the nodes that have it, and how many bytes it has."""

    holders: tuple[str, ...] = ()
    bytes: int | None = None


def locate_blob(state: ClusterState, sha256: str) -> BlobLocation:
    """Who has a shard, a network or its optimiser; nobody that is known for any other hash."""
    shard = state.shards.rows.get(sha256)
    if shard is not None:
        return BlobLocation(shard.holders, shard.facts.bytes)
    model = state.models.rows.get(sha256)
    if model is not None:
        return BlobLocation(model.holders, model.provenance.bytes)
    trained = state.models.find_by_optimizer_state(sha256)
    return BlobLocation() if trained is None else BlobLocation(trained.state_holders)


class SourceSelector:
    """The other nodes as sources of blobs, from the point of view of node `me`."""

    def __init__(
        self, me: str, known_addresses: Callable[[str], Sequence[Address]] = lambda _: ()
    ) -> None:
        self._me, self._known_addresses = me, known_addresses
        self._noted: dict[tuple[str, str | None], float] = {}

    def addresses(self, source: Member) -> list[Place]:
        """Return a node's addresses, starting with the one that peer links prefer."""
        preferred = [Place(*address) for address in self._known_addresses(source.id)[:1]]
        return list(dict.fromkeys([*preferred, *source.reach.addresses]))

    def record_failure(self, node: str, now: float) -> None:
        """Note that a node could not be reached, or sent what it should not."""
        self._note((node, None), now)

    def record_miss(self, node: str, sha256: str, now: float) -> None:
        """Note that a node had not got a blob."""
        self._note((node, sha256), now)

    def order(
        self, state: ClusterState, sha256: str, now: float, rng: random.Random
    ) -> list[Member]:
        """Every node that can be asked, in the order to ask them.

        Those that said they have it first, then nodes that train, since blobs are sent to them
        first, then the others; alike ones by chance, so that not all ask the same. Who lately
        failed, or lacked it, last.
        """
        holders = locate_blob(state, sha256).holders

        def rank(row: Member) -> tuple[bool, bool, bool]:
            bad = self._lately((row.id, None), now) or self._lately((row.id, sha256), now)
            trains = row.life is not None and "training" in row.life.abilities.kinds
            return bad, row.id not in holders, not trains

        others = [
            row
            for row in state.members.nodes()
            if row.id != self._me and row.reach.inbound and row.reach.addresses
        ]
        return sorted(rng.sample(others, len(others)), key=rank)

    def _note(self, what: tuple[str, str | None], now: float) -> None:
        self._noted.pop(what, None)
        self._noted[what] = now
        if len(self._noted) > MAX_FAILURE_RECORDS:
            del self._noted[next(iter(self._noted))]

    def _lately(self, what: tuple[str, str | None], now: float) -> bool:
        return now - self._noted.get(what, float("-inf")) < FAILURE_TTL_S


Fault = Literal["busy", "lacks", "unreachable", "wrong"]


class SourceError(Exception):
    """Why a node did not send a blob: one sentence about "it", and what kind of fault that is."""

    def __init__(self, fault: Fault, reason: str) -> None:
        super().__init__(reason)
        self.fault: Fault = fault


@dataclass(slots=True)
class BlobDownload:
    """One blob that is to come: `size` is None when nobody knows it.

    `resumed` counts the connections that broke in the middle, and were gone on with.
    """

    client: httpx.AsyncClient
    is_member: Callable[[Subject], bool]
    blocking: BlockingRunner
    writer: BlobWriter
    sha256: str
    size: int | None
    resumed: int = 0
    _failure: ContentMismatchError | OSError | None = None

    async def fetch_from(self, source: Member, addresses: Sequence[Place]) -> Path:
        """Have the blob in the store, sent by this node alone, so that it answers for every byte.

        Raises `SourceError`, and OSError for this node's disk.
        """
        self._failure = None
        await self.blocking(self.writer.restart)
        reason = "it has no address"
        for address in addresses:
            for _ in range(MAX_RESUMES):
                before = self.writer.received
                try:
                    await self._from_address(address, source.id)
                    return await self.blocking(self.writer.finish)
                except ContentMismatchError as error:
                    raise SourceError("wrong", str(error)) from error
                except SourceError as error:
                    if error.fault != "unreachable":
                        raise
                    reason = str(error)
                except (httpx.TransportError, httpx.InvalidURL, UnicodeError) as error:
                    reason = f"it cannot be reached at {address}: {_why(error)}"
                if self.writer.received <= before:
                    break
                self.resumed += 1
        raise SourceError("unreachable", reason)

    async def _from_address(self, address: Place, node: str) -> None:
        path = f"/blobs/{self.sha256}"
        url = httpx.URL(scheme="https", host=address.host, port=address.port, path=path)
        # Bytes as they lie there: what is packed could unpack to more than was said.
        headers = {"accept-encoding": "identity"}
        if self.writer.received:
            headers["range"] = f"bytes={self.writer.received}-"
        async with self.client.stream("GET", url, headers=headers) as answer:
            self._check_peer(answer, node)
            begin = self._begin(answer)
            said = answer.headers.get("content-length", "no")
            if self.size is not None and said != str(self.size - begin):
                raise SourceError("wrong", f"it offers {said} bytes and not {self.size - begin}")
            if begin < self.writer.received:
                await self.blocking(self.writer.restart)
            await self._take(answer)

    def _check_peer(self, answer: httpx.Response, node: str) -> None:
        # The request gave away no more than a hash; nothing that it says is looked at before this.
        subject = read_server_subject(answer.extensions)
        if subject is None or subject.node != node:
            who = "nobody" if subject is None else subject.node
            raise SourceError("unreachable", f"{answer.url.netloc.decode()} is {who}")
        if not self.is_member(subject):
            raise SourceError("wrong", "its key is not its member's")

    def _begin(self, answer: httpx.Response) -> int:
        """Which byte of the blob an answer begins with."""
        received = self.writer.received
        match answer.status_code:
            case 200:
                return 0
            case 206 if answer.headers.get("content-range", "").startswith(f"bytes {received}-"):
                return received
            case 404:
                raise SourceError("lacks", "it has not got it")
            case 429 | 503:
                raise SourceError("busy", "it is busy")
            case status:
                raise SourceError("wrong", f"it answers with status {status}")

    async def _take(self, answer: httpx.Response) -> None:
        block = bytearray()
        with trio.CancelScope() as scope:
            try:
                async for part in answer.aiter_raw():
                    block += part
                    if len(block) >= BLOCK_BYTES and not scope.cancel_called:
                        full, block = bytes(block), bytearray()
                        # An error in here would leave httpx's generators to the garbage collector:
                        # they end by what happens inside of them, so that is where they are ended.
                        if not await self._write(full):
                            scope.cancel()
            finally:
                # Also of a connection that broke: the next goes on from here.
                await self._write(bytes(block))
        if self._failure is not None:
            raise self._failure

    async def _write(self, block: bytes) -> bool:
        if self._failure is None:
            try:
                with trio.CancelScope(shield=True):
                    await self.blocking(lambda: self.writer.write(block))
            except (ContentMismatchError, OSError) as error:
                self._failure = error
        return self._failure is None


def _why(error: BaseException) -> str:
    """What was wrong in the first place: those who pass it on say nothing, and hide the cause."""
    if isinstance(error, httpx.ProxyError):
        return str(error)
    while (cause := error.__cause__ or error.__context__) is not None:
        error = cause
    return str(error) or type(error).__name__
