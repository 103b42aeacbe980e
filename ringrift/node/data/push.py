"""Upload files to peers."""

import math
import ssl
import zlib
from collections.abc import AsyncGenerator, Callable, Sequence
from collections.abc import Set as AbstractSet
from contextlib import aclosing
from dataclasses import dataclass, field
from functools import partial
from http import HTTPStatus

import httpx
import structlog
import trio

from ringrift.base.clock import BlockingRunner, Clock
from ringrift.cluster.circuits import BackoffPolicy, CircuitBreakers
from ringrift.cluster.state.members import Member
from ringrift.cluster.state.state import ClusterState
from ringrift.node.data.blobs import BlobStore
from ringrift.node.data.placement import is_ephemeral
from ringrift.node.health.codes import upload_circuit_name
from ringrift.node.membership.addresses import Address
from ringrift.node.runtime.loops import LoopReporter
from ringrift.wire.certificates import read_server_subject
from ringrift.wire.join import Place
from ringrift.wire.proxy import Proxy
from ringrift.wire.transports import AsyncTransport
from ringrift.wire.views import MetricValue

BLOCK_BYTES = 256 * 1024
TIMEOUT = httpx.Timeout(40.0, connect=5.0)
RETRY_INTERVAL_S = 2.0
REPORT_INTERVAL_S = 1.0
FAILURE_TTL_S = 60.0
"""Seconds for which a failed upload is reported and its address is deprioritized."""
UPLOAD_BACKOFF = BackoffPolicy(first_s=60.0, max_delays_s=(60.0, 300.0), idle_expiry_s=60.0)
"""How long a node is tried last after all of its addresses failed. It may be the only node that
can store the file, so it is never skipped."""
MAX_TARGET_NODES = 8

Target = tuple[str, Address]
"""A node ID and one of that node's addresses."""

log: structlog.stdlib.BoundLogger = structlog.get_logger("blobs")


def rank_upload_targets(
    state: ClusterState,
    me: str,
    available: AbstractSet[str],
    addresses: Callable[[str], Sequence[Address]],
) -> list[Target]:
    """List upload targets, best first. Ephemeral nodes are used only if there is no other kind."""

    def rank(row: Member) -> tuple[bool, bool, int]:
        return not row.is_schedulable, row.role != "voter", zlib.crc32(f"{me} {row.id}".encode())

    rows = [row for row in state.members.nodes() if row.id in available and row.reach.inbound]
    rows = [row for row in rows if not is_ephemeral(row)] or rows
    numbered = [
        (number, (row.id, address))
        for row in sorted(rows, key=rank)[:MAX_TARGET_NODES]
        for number, address in enumerate(addresses(row.id))
    ]
    # Try each node's best address before any alternative address.
    return [target for _, target in sorted(numbered, key=lambda item: item[0])]


@dataclass(slots=True)
class Pusher:
    """Upload each file to the first of `targets()` that accepts it."""

    store: BlobStore
    targets: Callable[[], Sequence[Target]]
    context: Callable[[], ssl.SSLContext]
    clock: Clock
    blocking: BlockingRunner
    proxy: Proxy | None = None
    circuits: CircuitBreakers = field(default_factory=CircuitBreakers)
    last_error: str = ""
    _last_error_at: float = -math.inf
    _all_failed: bool = False
    _pushed: int = 0
    _refused: int = 0
    _failed_at: dict[Target, float] = field(default_factory=dict[Target, float])
    _running: dict[str, trio.Event] = field(default_factory=dict[str, trio.Event])

    def metrics(self) -> dict[str, MetricValue]:
        """Count accepted files and failed attempts."""
        return {"pushed": self._pushed, "refused": self._refused}

    async def run(self, reporter: LoopReporter) -> None:
        """Report upload status and expire old failures until cancelled."""
        while True:
            cutoff = self.clock.now() - FAILURE_TTL_S
            self._failed_at = {key: at for key, at in self._failed_at.items() if at > cutoff}
            if self._last_error_at <= cutoff:
                self.last_error, self._all_failed = "", False
            reason = self.last_error or f"files uploaded to peers: {self._pushed}"
            reporter.report(self.metrics(), reason, healthy=not self._all_failed)
            await self.clock.sleep(REPORT_INTERVAL_S)

    async def push(self, sha256: str, required: Callable[[], bool] = lambda: True) -> None:
        """Upload a file, retrying while `required()` is true."""
        while not await self.try_push(sha256) and required():
            await self.clock.sleep(RETRY_INTERVAL_S)

    async def try_push(self, sha256: str) -> bool:
        """Try to upload a file to each target in turn. Return whether any target stored it."""
        while (running := self._running.get(sha256)) is not None:
            await running.wait()
        self._running[sha256] = trio.Event()
        try:
            return await self._try_targets(sha256)
        finally:
            self._running.pop(sha256).set()

    async def _try_targets(self, sha256: str) -> bool:
        targets = sorted(self.targets(), key=self._rank)
        last_target = {target[0]: target for target in targets}
        for target in targets:
            node, address = target[0], Place(*target[1])
            try:
                failure = await self._upload(sha256, node, address)
            except (httpx.TransportError, httpx.InvalidURL, UnicodeError, OSError) as error:
                failure = str(error) or type(error).__name__
            if not failure:
                self._pushed += 1
                self.circuits.forget(upload_circuit_name(node))
                self.last_error, self._all_failed = "", False
                return True
            self._refused += 1
            self._failed_at[target] = self._last_error_at = self.clock.now()
            self.last_error = f"upload to {node} at {address} failed: {failure}"
            log.info("upload failed", sha256=sha256, reason=self.last_error)
            if target == last_target[node]:
                self._open_circuit(node, f"{address}: {failure}")
        self._all_failed = bool(self.last_error)
        return False

    def _rank(self, target: Target) -> tuple[bool, float]:
        state = self.circuits.state(upload_circuit_name(target[0]), self.clock.now())
        return state == "open", self._failed_at.get(target, -math.inf)

    def _open_circuit(self, node: str, reason: str) -> None:
        """Replace the failures of a node's addresses with its breaker, which can be reset."""
        self._failed_at = {key: at for key, at in self._failed_at.items() if key[0] != node}
        name = upload_circuit_name(node)
        self.circuits.record_failure(name, reason, self.clock.now(), UPLOAD_BACKOFF)

    async def _upload(self, sha256: str, node: str, address: Place) -> str:
        """Upload a file to one address. Return the error, or an empty string on success."""
        size = str((await self.blocking(self.store.path(sha256).stat)).st_size)
        url = httpx.URL(f"https://{address}/blobs/{sha256}")
        transport = AsyncTransport(self.context(), self.proxy)
        async with httpx.AsyncClient(transport=transport, timeout=TIMEOUT, trust_env=False) as http:
            # Send HEAD first, because a server that rejects an unread body resets the connection.
            response = await http.head(url)
            subject = read_server_subject(response.extensions)
            if subject is None or subject.node != node:
                return "a different node responded"
            if response.status_code == HTTPStatus.NOT_FOUND:
                async with aclosing(self._read_blocks(sha256)) as blocks:
                    response = await http.put(url, content=blocks, headers={"content-length": size})
            elif response.is_success and response.headers.get("content-length") != size:
                return "its existing copy has a different size"
        return "" if response.is_success else f"HTTP {response.status_code} {response.text[:300]}"

    async def _read_blocks(self, sha256: str) -> AsyncGenerator[bytes]:
        with await self.blocking(partial(self.store.path(sha256).open, "rb")) as file:
            while block := await self.blocking(partial(file.read, BLOCK_BYTES)):
                yield block
