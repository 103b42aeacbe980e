"""Choose source nodes for a blob, and download it from one of them."""

import math
import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

import httpx
import trio

from ringrift.base.clock import BlockingRunner
from ringrift.cluster.circuits import BackoffPolicy, CircuitBreakers
from ringrift.cluster.state.members import Member
from ringrift.cluster.state.state import ClusterState
from ringrift.node.data.blobs import BlobWriter, ContentMismatchError
from ringrift.node.health.codes import fetch_circuit_name, link_circuit_name
from ringrift.node.membership.addresses import Address
from ringrift.wire.certificates import Subject, read_server_subject
from ringrift.wire.join import Place

FETCH_BACKOFF = BackoffPolicy(first_s=60.0, max_delays_s=(60.0, 300.0), idle_expiry_s=60.0)
"""How long a node is tried last after it failed. It may have the only replica, so it is never
skipped. Another download from it may not be needed for hours, so its breaker expires quickly."""
MISS_TTL_S = 60.0
"""How long a node is tried last for a blob that it did not have."""
MAX_MISS_RECORDS = 10_000
"""The number of misses to remember. The oldest are evicted first."""
BLOCK_BYTES = 1 << 20
MAX_RESUMES = 20
"""The limit on interrupted connections per address for one blob."""


@dataclass(frozen=True, slots=True)
class BlobLocation:
    """A blob's holders and size, as recorded in the cluster state."""

    holders: tuple[str, ...] = ()
    bytes: int | None = None


def locate_blob(state: ClusterState, sha256: str) -> BlobLocation:
    """Look up any kind of file. An unknown hash has no holders."""
    shard = state.shards.rows.get(sha256)
    if shard is not None:
        return BlobLocation(shard.holders, shard.facts.bytes)
    model = state.models.rows.get(sha256)
    if model is not None:
        return BlobLocation(model.holders, model.provenance.bytes)
    evidence = state.models.evidence_files.get(sha256)
    if evidence is not None:
        return BlobLocation(evidence.copies, evidence.bytes)
    trained = state.models.find_by_optimizer_state(sha256)
    return BlobLocation() if trained is None else BlobLocation(trained.state_holders)


class SourceSelector:
    """The ranking of peers as download sources for node `me`."""

    def __init__(
        self,
        me: str,
        circuits: CircuitBreakers,
        known_addresses: Callable[[str], Sequence[Address]] = lambda _: (),
    ) -> None:
        self._me, self._circuits, self._known_addresses = me, circuits, known_addresses
        self._missed_at: dict[tuple[str, str], float] = {}

    def addresses(self, source: Member) -> list[Place]:
        """Return a node's addresses, starting with the one that peer links prefer."""
        preferred = [Place(*address) for address in self._known_addresses(source.id)[:1]]
        return list(dict.fromkeys([*preferred, *source.reach.addresses]))

    def record_success(self, node: str) -> None:
        """Close a node's circuit breaker."""
        self._circuits.forget(fetch_circuit_name(node))

    def record_failure(self, node: str, reason: str, now: float) -> None:
        """Record that a node was unreachable or sent an invalid response."""
        # The link's breaker already reports a node that is down.
        if not self._is_link_failing(node, now):
            self._circuits.record_failure(fetch_circuit_name(node), reason, now, FETCH_BACKOFF)

    def record_miss(self, node: str, sha256: str, now: float) -> None:
        """Record that a node did not have a blob."""
        self._missed_at.pop((node, sha256), None)
        self._missed_at[node, sha256] = now
        if len(self._missed_at) > MAX_MISS_RECORDS:
            del self._missed_at[next(iter(self._missed_at))]

    def order(
        self, state: ClusterState, sha256: str, now: float, rng: random.Random
    ) -> list[Member]:
        """Return the peers that accept connections, best source first.

        Known holders come first, followed by training nodes, which are preferred for replicas.
        Nodes with an open circuit breaker or a recent miss come last. Ties are broken randomly to
        spread the load.
        """
        holders = locate_blob(state, sha256).holders

        def rank(row: Member) -> tuple[bool, bool, bool]:
            failed = (
                self._circuits.state(fetch_circuit_name(row.id), now) == "open"
                or self._is_link_failing(row.id, now)
                or now - self._missed_at.get((row.id, sha256), -math.inf) < MISS_TTL_S
            )
            trains = row.boot_record is not None and "training" in row.boot_record.abilities.kinds
            return failed, row.id not in holders, not trains

        others = [
            row
            for row in state.members.nodes()
            if row.id != self._me and row.reach.inbound and row.reach.addresses
        ]
        return sorted(rng.sample(others, len(others)), key=rank)

    def _is_link_failing(self, node: str, now: float) -> bool:
        return self._circuits.state(link_circuit_name(node), now) != "closed"


Fault = Literal["busy", "lacks", "unreachable", "wrong"]


class SourceError(Exception):
    """A download from one node failed. `fault` determines whether the node is retried."""

    def __init__(self, fault: Fault, reason: str) -> None:
        super().__init__(reason)
        self.fault: Fault = fault


@dataclass(slots=True)
class BlobDownload:
    """The download of one blob.

    Attributes:
        size: The expected size in bytes, or None if it is unknown.
        resumed: The number of interrupted connections that were resumed.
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
        """Download the whole blob from one node, so that corrupt data can be attributed to it.

        Raises:
            SourceError: The node did not provide the blob.
            OSError: Writing to the local disk failed.
        """
        self._failure = None
        await self.blocking(self.writer.restart)
        reason = "no known address"
        for address in addresses:
            for _ in range(MAX_RESUMES):
                before = self.writer.received
                try:
                    await self._fetch_from_address(address, source.id)
                    return await self.blocking(self.writer.finish)
                except ContentMismatchError as error:
                    raise SourceError("wrong", str(error)) from error
                except SourceError as error:
                    if error.fault != "unreachable":
                        raise
                    reason = str(error)
                except (httpx.TransportError, httpx.InvalidURL, UnicodeError) as error:
                    reason = f"unreachable at {address}: {_describe_root_cause(error)}"
                if self.writer.received <= before:
                    break
                self.resumed += 1
        raise SourceError("unreachable", reason)

    async def _fetch_from_address(self, address: Place, node: str) -> None:
        path = f"/blobs/{self.sha256}"
        url = httpx.URL(scheme="https", host=address.host, port=address.port, path=path)
        # Disable compression, because a compressed body could expand beyond the declared size.
        headers = {"accept-encoding": "identity"}
        if self.writer.received:
            headers["range"] = f"bytes={self.writer.received}-"
        async with self.client.stream("GET", url, headers=headers) as response:
            self._check_peer(response, node)
            offset = self._parse_offset(response)
            length = response.headers.get("content-length", "missing")
            if self.size is not None and length != str(self.size - offset):
                raise SourceError(
                    "wrong", f"Content-Length is {length}, expected {self.size - offset}"
                )
            if offset < self.writer.received:
                await self.blocking(self.writer.restart)
            await self._read_body(response)

    def _check_peer(self, response: httpx.Response, node: str) -> None:
        # The request revealed only a hash. Authenticate the peer before using its response.
        subject = read_server_subject(response.extensions)
        if subject is None or subject.node != node:
            identity = "an unknown server" if subject is None else subject.node
            raise SourceError(
                "unreachable", f"{response.url.netloc.decode()} belongs to {identity}"
            )
        if not self.is_member(subject):
            raise SourceError("wrong", "certificate does not match the member's key")

    def _parse_offset(self, response: httpx.Response) -> int:
        """Return the offset at which the response body starts, or raise `SourceError`."""
        received = self.writer.received
        match response.status_code:
            case 200:
                return 0
            case 206 if response.headers.get("content-range", "").startswith(f"bytes {received}-"):
                return received
            case 404:
                raise SourceError("lacks", "file not found")
            case 429 | 503:
                raise SourceError("busy", "server is busy")
            case status:
                raise SourceError("wrong", f"unexpected HTTP status {status}")

    async def _read_body(self, response: httpx.Response) -> None:
        block = bytearray()
        with trio.CancelScope() as scope:
            try:
                async for part in response.aiter_raw():
                    block += part
                    if len(block) >= BLOCK_BYTES and not scope.cancel_called:
                        full, block = bytes(block), bytearray()
                        # Raising here would leave httpx's async generators to the garbage
                        # collector. Cancellation unwinds them from the inside instead.
                        if not await self._write(full):
                            scope.cancel()
            finally:
                # Keep the data even if the connection broke, so that the download can resume.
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


def _describe_root_cause(error: BaseException) -> str:
    """Describe the root cause of an error, because its wrappers often have empty messages."""
    if isinstance(error, httpx.ProxyError):
        return str(error)
    while (cause := error.__cause__ or error.__context__) is not None:
        error = cause
    return str(error) or type(error).__name__
