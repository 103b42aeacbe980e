"""Fetch blobs from other nodes.

Nodes are tried in turn until one returns data with the expected hash. Concurrent requests for the
same blob share one transfer.
"""

import random
import ssl
from collections import Counter
from collections.abc import AsyncGenerator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

import httpx
import structlog
import trio

from ringrift.base.clock import BlockingRunner, Clock
from ringrift.base.format import plural
from ringrift.cluster.state.state import ClusterState
from ringrift.node.data.blobs import BlobError, BlobStore, BlobWriter, is_sha256
from ringrift.node.data.transfer import (
    BlobDownload,
    Fault,
    SourceError,
    SourceSelector,
    locate_blob,
)
from ringrift.node.runtime.loops import LoopReporter
from ringrift.wire.certificates import Subject
from ringrift.wire.proxy import Proxy
from ringrift.wire.transports import AsyncTransport
from ringrift.wire.views import MetricValue

MAX_CONCURRENT_FETCHES = 4
MAX_BLOB_BYTES = 1 << 30
"""The size limit for a blob whose size is not recorded in the state."""
CONNECT_TIMEOUT_S = 5.0
READ_TIMEOUT_S = 20.0
CLOSE_TIMEOUT_S = 1.0
REPORT_INTERVAL_S = 5.0
RETRY_WINDOW_S: dict[Fault, float] = {
    "busy": 120.0,
    "unreachable": 10.0,
    "lacks": 0.0,
    "wrong": 0.0,
}
"""How long to keep retrying a node after each kind of failure."""
RETRY_INTERVAL_S = 1.0

log: structlog.stdlib.BoundLogger = structlog.get_logger("blobs")


@dataclass(slots=True)
class Transfer:
    """A fetch in progress. If it ends without an error, it either succeeded or was cancelled."""

    error: str | None = None
    ended: trio.Event = field(default_factory=trio.Event)


class Fetcher:
    """A client that downloads missing blobs from peers.

    Args:
        context: Returns the current TLS context for HTTPS requests.
        is_member: Returns whether a certificate subject belongs to a cluster member.
    """

    def __init__(
        self,
        store: BlobStore,
        sources: SourceSelector,
        state: Callable[[], ClusterState],
        context: Callable[[], ssl.SSLContext],
        is_member: Callable[[Subject], bool],
        clock: Clock,
        blocking: BlockingRunner,
        rng: random.Random,
        proxy: Proxy | None = None,
    ) -> None:
        self._store, self._sources, self._state = store, sources, state
        self._context, self._is_member, self._proxy = context, is_member, proxy
        self._clock, self._blocking, self._rng = clock, blocking, rng
        self._limiter = trio.CapacityLimiter(MAX_CONCURRENT_FETCHES)
        self._transfers: dict[str, Transfer] = {}
        self._client: httpx.AsyncClient | None = None
        self._users = 0
        self._counts: Counter[str] = Counter(fetched=0, bytes=0, resumed=0, failed=0)
        self._last_error = ""

    def metrics(self) -> dict[str, MetricValue]:
        """Count active, completed, resumed and failed transfers, and the bytes received."""
        return {"under_way": len(self._transfers), **self._counts}

    async def run(self, reporter: LoopReporter) -> None:
        """Report download metrics and the latest error until cancelled."""
        while True:
            reporter.report(self.metrics(), self._last_error or "fetching files on demand")
            await self._clock.sleep(REPORT_INTERVAL_S)

    async def fetch(self, sha256: str) -> Path:
        """Fetch a blob unless it is already stored, and return its path.

        Raises:
            BlobError: No node provided the blob, or it could not be written to disk.
        """
        while (transfer := self._transfers.get(sha256)) is not None:
            await transfer.ended.wait()
            if transfer.error is not None:
                raise BlobError(transfer.error)
        transfer = self._transfers[sha256] = Transfer()
        try:
            return await self._fetch_if_missing(sha256)
        except BlobError as error:
            transfer.error = self._last_error = str(error)
            self._counts["failed"] += 1
            raise
        finally:
            del self._transfers[sha256]
            transfer.ended.set()

    async def _fetch_if_missing(self, sha256: str) -> Path:
        if not is_sha256(sha256):
            raise BlobError(f"invalid SHA-256 {sha256[:80]!r}: expected 64 hex digits")
        if await self._blocking(lambda: self._store.has(sha256)):
            return self._store.path(sha256)
        size = locate_blob(self._state(), sha256).bytes
        async with self._open_client() as client, self._limiter:
            try:
                return await self._download(client, sha256, size)
            except OSError as error:
                raise BlobError(f"cannot store file {sha256}: {error.strerror}") from error

    async def _download(self, client: httpx.AsyncClient, sha256: str, size: int | None) -> Path:
        max_bytes = MAX_BLOB_BYTES if size is None else size
        writer = await self._blocking(lambda: BlobWriter(self._store, sha256, max_bytes))
        download = BlobDownload(client, self._is_member, self._blocking, writer, sha256, size)
        try:
            path = await self._try_sources(download)
        finally:
            self._counts["resumed"] += download.resumed
            with trio.CancelScope(shield=True):
                await self._blocking(writer.discard)
        self._counts["fetched"] += 1
        self._counts["bytes"] += writer.received
        self._last_error = ""
        return path

    async def _try_sources(self, download: BlobDownload) -> Path:
        """Try each node in turn, and retry those whose failure may be transient."""
        sha256, started_at = download.sha256, self._clock.now()
        retry_until: dict[str, float] = {}
        reason = ""
        while True:
            now = self._clock.now()
            for source in self._sources.order(self._state(), sha256, now, self._rng):
                if retry_until.get(source.id, now) < now:
                    continue
                try:
                    path = await download.fetch_from(source, self._sources.addresses(source))
                except SourceError as error:
                    reason = f"{source.id}: {error}"
                    retry_until[source.id] = started_at + RETRY_WINDOW_S[error.fault]
                    self._record_failure(source.id, sha256, error)
                else:
                    self._sources.record_success(source.id)
                    return path
            if max(retry_until.values(), default=now) <= self._clock.now():
                break
            await self._clock.sleep(RETRY_INTERVAL_S * self._rng.uniform(0.5, 1.5))
        if not retry_until:
            raise BlobError(f"cannot fetch file {sha256}: no peer accepts connections")
        tried = plural(len(retry_until), "node")
        raise BlobError(f"cannot fetch file {sha256}: tried {tried} ({reason})")

    def _record_failure(self, node: str, sha256: str, error: SourceError) -> None:
        # Misses are expected when the node that produced the blob is unreachable.
        emit = log.debug if error.fault in ("lacks", "busy") else log.info
        emit("fetch from peer failed", node=node, sha256=sha256, reason=str(error))
        if error.fault == "lacks":
            self._sources.record_miss(node, sha256, self._clock.now())
        elif error.fault != "busy":
            self._sources.record_failure(node, str(error), self._clock.now())

    @asynccontextmanager
    async def _open_client(self) -> AsyncGenerator[httpx.AsyncClient]:
        """Yield the HTTP client shared by concurrent fetches.

        The client closes after the last fetch, so that its replacement uses renewed certificates.
        """
        if self._client is None:
            timeout = httpx.Timeout(READ_TIMEOUT_S, connect=CONNECT_TIMEOUT_S, pool=None)
            self._client = httpx.AsyncClient(
                transport=AsyncTransport(self._context(), self._proxy),
                trust_env=False,
                timeout=timeout,
            )
        client = self._client
        self._users += 1
        try:
            yield client
        finally:
            self._users -= 1
            if self._users == 0:
                self._client = None
                with trio.CancelScope(shield=True), self._clock.move_on_after(CLOSE_TIMEOUT_S):
                    await client.aclose()
