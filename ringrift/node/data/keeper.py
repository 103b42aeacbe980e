"""Confirm that a keeper is staying, and that its copies of a departing node's files are intact.

Two nodes can never both rely on the other. Each one knows that it is going before any keeper is
asked for it, and a keeper that knows this about itself refuses. The request carries a log index, so
that a keeper that stops later knows which nodes were drained on its word.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from typing import Annotated, Literal

import msgspec
import trio

from ringrift.base.clock import BlockingRunner, Clock
from ringrift.cluster.state.state import ClusterState
from ringrift.node.data.blobs import BlobError, BlobStore
from ringrift.node.net.queries import TOO_OLD, NodeQueries
from ringrift.wire.decoding import json_decoder
from ringrift.wire.http.requests import RequestError, decode_body

KEEP_TOPIC = "keep"
CATCH_UP_TIMEOUT_S = 1.0
POLL_INTERVAL_S = 0.05
REPLY_MARGIN_S = 3.0
DRAIN_VERIFY_S = 4.0
"""The hashing time per request. A drain repeats its request until every copy has been hashed."""
STOP_VERIFY_S = 0.5
"""A stopping node cannot wait until gigabytes are hashed. The remaining copies need only exist."""
VERIFIED_TTL_S = 3600.0
FILES_PER_CHECKPOINT = 250

Answer = Literal["confirmed", "verifying", "refused"]


class KeepRequest(msgspec.Struct, frozen=True):
    """Asks about the files that a keeper shares with `node`, as of log entry `index`."""

    node: str
    index: int
    verify_s: Annotated[float, msgspec.Meta(ge=0, le=DRAIN_VERIFY_S)]


@dataclass(slots=True)
class Keeper:
    """Responds to `KeepRequest`. It deletes a corrupt copy, which replication then replaces."""

    me: str
    state: Callable[[], ClusterState]
    store: BlobStore
    is_stopping: Callable[[], bool]
    clock: Clock
    blocking: BlockingRunner
    _verified: dict[str, None] = field(default_factory=dict[str, None])
    _asked_at: float = 0.0

    async def serve(self, body: bytes) -> bytes:
        """Handle an encoded request."""
        request = decode_body(json_decoder(KeepRequest), body, "request")
        return (await self._answer(request)).encode()

    async def _answer(self, request: KeepRequest) -> Answer:
        with self.clock.move_on_after(CATCH_UP_TIMEOUT_S):
            while self.state().index < request.index:
                await self.clock.sleep(POLL_INTERVAL_S)
        if self.state().index < request.index:
            return "refused"
        shared = await self._list_shared_files(request.node)
        if not (await self.blocking(self.store.hashes)).issuperset(shared):
            return "refused"
        answer = await self._verify(shared, request.verify_s)
        row = self.state().members.rows.get(self.me)
        is_staying = row is not None and row.is_schedulable and not self.is_stopping()
        return answer if is_staying else "refused"

    async def _list_shared_files(self, node: str) -> list[str]:
        shared: list[str] = []
        files = self.state().needed_files()
        while batch := list(islice(files, FILES_PER_CHECKPOINT)):
            shared += [it.sha256 for it in batch if self.me in it.holders and node in it.holders]
            await trio.lowlevel.checkpoint()
        return shared

    async def _verify(self, files: list[str], timeout_s: float) -> Answer:
        started = self.clock.now()
        if started - self._asked_at > VERIFIED_TTL_S:
            self._verified = {}
            self._asked_at = started
        for sha256 in files:
            if sha256 in self._verified:
                continue
            if self.clock.now() - started >= timeout_s:
                self._asked_at = started  # Keep the results for as long as the hashing continues.
                return "verifying"
            try:
                if await self.blocking(partial(self.store.scrub, [sha256])):
                    return "refused"
            except BlobError:
                return "refused"
            self._verified[sha256] = None
        return "confirmed"


@dataclass(frozen=True, slots=True)
class KeeperClient:
    """Asks keepers for their confirmation. Call it after reading the holders from the state."""

    queries: NodeQueries
    state: Callable[[], ClusterState]
    clock: Clock

    async def confirm_drain(self, node: str, keepers: Iterable[str]) -> set[str]:
        """Return the keepers that are staying, and have hashed their copies of a node's files."""
        answers = await self._ask(node, keepers, DRAIN_VERIFY_S)
        return {keeper for keeper, answer in answers.items() if answer == b"confirmed"}

    async def confirm_stop(self, node: str, keepers: Iterable[str]) -> set[str]:
        """Return the keepers that are staying, and have found no missing or corrupt copy."""
        answers = await self._ask(node, keepers, STOP_VERIFY_S)
        return {it for it, answer in answers.items() if answer in (b"confirmed", b"verifying")}

    async def _ask(self, node: str, keepers: Iterable[str], verify_s: float) -> dict[str, bytes]:
        body = msgspec.json.encode(KeepRequest(node, self.state().index, verify_s))
        answers: dict[str, bytes] = {}

        async def ask(keeper: str) -> None:
            try:
                answers[keeper] = await self.queries.request(keeper, KEEP_TOPIC, body)
            except RequestError as error:
                if error.code == TOO_OLD:  # During an upgrade, its response must suffice.
                    answers[keeper] = b"confirmed"

        with self.clock.move_on_after(verify_s + REPLY_MARGIN_S):
            async with trio.open_nursery() as nursery:
                for keeper in sorted(keepers):
                    nursery.start_soon(ask, keeper)
        return answers
