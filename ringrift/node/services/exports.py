"""Serve the cluster's models and shards to operators, through any node.

A node that lacks a file fetches it from a peer or the backup. A peer behind NAT cannot be fetched
from, so it is asked to upload the file to a node that accepts connections.
"""

from collections.abc import Awaitable, Callable
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from functools import partial

import trio
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route
from starlette.types import ASGIApp

from ringrift.engine.config import CONFIGS
from ringrift.node.api.shard_listing import CURSOR_PATTERN, MODEL_PATTERN, list_shards
from ringrift.node.data.blobs import BlobStore, is_sha256
from ringrift.node.data.server import BlobServer, parse_blob_hash
from ringrift.node.data.transfer import locate_blob
from ringrift.node.net.access import RequestError, json_response
from ringrift.node.net.queries import NodeQueries
from ringrift.node.runtime.clock import BlockingRunner, Clock
from ringrift.node.runtime.loops import LoopReporter
from ringrift.node.state.state import ClusterState
from ringrift.wire.files import FILE_UNAVAILABLE, UNKNOWN_FILE, ShardQuery

UPLOAD_TOPIC = "files.upload"
UPLOADED, IN_PROGRESS = b"uploaded", b"in progress"
FETCH_TIMEOUT_S = 280.0
"""The time allowed for obtaining a file. It is shorter than the client's timeout."""
UPLOAD_POLL_S = 5.0
"""How long a query waits for its upload. It is shorter than the query timeout."""
MAX_UPLOADS = 4
MAX_UPLOAD_REQUESTS = 5
"""The number of nodes behind NAT that are asked for one file."""


@dataclass(slots=True)
class _Upload:
    finished: trio.Event = field(default_factory=trio.Event)
    succeeded: bool = False


@dataclass(slots=True, kw_only=True)
class ExportService:
    """The routes and peer queries behind `models export` and `games export`.

    Attributes:
        obtain: Verifies or fetches a file, and returns its size or None.
        upload: Uploads a local file to a node that accepts connections, and returns its success.
        full_disks: Returns the nodes that have no space for more files.
    """

    me: str
    state: Callable[[], ClusterState]
    blobs: BlobStore
    obtain: Callable[[str], Awaitable[int | None]]
    upload: Callable[[str], Awaitable[bool]]
    full_disks: Callable[[], AbstractSet[str]]
    queries: NodeQueries
    clock: Clock
    blocking: BlockingRunner
    _uploads: dict[str, _Upload] = field(default_factory=dict[str, _Upload])
    _nursery: trio.Nursery | None = None

    def __post_init__(self) -> None:
        self.queries.register(UPLOAD_TOPIC, self._handle_upload_query)

    async def run(self, reporter: LoopReporter) -> None:
        """Run the uploads that peers request, until cancelled."""
        try:
            async with trio.open_nursery() as self._nursery:
                reporter.report(reason="uploading files on request")
                await trio.sleep_forever()
        finally:
            self._nursery = None

    def build_shards_route(self) -> Route:
        """Build the route for `GET /shards`."""

        async def shards(request: Request) -> Response:
            """Return a page of the shard index as a `ShardsView`, newest first."""
            query = request.query_params
            config, model, before = query.get("config"), query.get("model"), query.get("before")
            if config not in (None, *(known := [each.name for each in CONFIGS])):
                raise RequestError(400, f"config must be one of {', '.join(known)}")
            if model is not None and not MODEL_PATTERN.fullmatch(model):
                raise RequestError(400, "model must be 4 to 64 lowercase hex digits")
            if before is not None and not CURSOR_PATTERN.fullmatch(before):
                raise RequestError(400, "before must be the cursor of an earlier response")
            selection = ShardQuery(config=config, model=model, before=before)
            return json_response(list_shards(self._require_state(), selection))

        return Route("/shards", shards, methods=["GET"])

    def build_files_route(self) -> Route:
        """Build the route for `GET /files/{sha256}`. The caller must restrict access to it."""
        # A separate server, so that exports cannot occupy the download slots of peers.
        server = BlobServer(self.blobs, self.blocking, self.clock)

        async def download(request: Request) -> ASGIApp:
            """Download a model, shard or evidence file, which is fetched first if necessary."""
            await self.prepare_file(parse_blob_hash(request))
            return server

        return Route("/files/{sha256}", download, methods=["GET"])

    async def prepare_file(self, sha256: str) -> None:
        """Store an intact copy of a model, shard or evidence file on this node.

        Raises:
            RequestError: The file is unknown (404) or unavailable (503), or the disk is full (507).
        """
        state = self._require_state()
        tables = (state.models.rows, state.shards.rows, state.models.evidence_files)
        if not any(sha256 in table for table in tables):
            message = f"File {sha256[:12]} is not one of this cluster's current models or shards"
            raise RequestError(404, message, UNKNOWN_FILE)
        is_local = await self.blocking(partial(self.blobs.has, sha256))
        if not is_local and self.me in self.full_disks():
            raise RequestError(
                507, f"{self.me} has no disk space to fetch file {sha256[:12]}; use another node"
            )
        holders = locate_blob(state, sha256).holders
        with self.clock.move_on_after(FETCH_TIMEOUT_S):
            if await self.obtain(sha256) is not None:
                return
            behind_nat = [
                row.id
                for row in state.members.nodes()
                if row.id in holders and row.id != self.me and not row.reach.inbound
            ]
            for node in behind_nat[:MAX_UPLOAD_REQUESTS]:
                if await self._request_upload(node, sha256) and await self.obtain(sha256):
                    return
        raise RequestError(
            503,
            f"No reachable node provided file {sha256[:12]} (last reported on "
            f"{', '.join(holders) or 'no node'}). Check `ringrift health`. Files that training and "
            "rollback no longer need may have been deleted",
            FILE_UNAVAILABLE,
        )

    def _require_state(self) -> ClusterState:
        if (state := self.state()).index == 0:
            raise RequestError(
                503, "This node has not received the cluster state; try again shortly"
            )
        return state

    async def _request_upload(self, node: str, sha256: str) -> bool:
        try:
            while True:
                response = await self.queries.request(node, UPLOAD_TOPIC, sha256.encode())
                if response != IN_PROGRESS:
                    return response == UPLOADED
        except RequestError:
            return False  # The caller tries the next holder, and then reports all of them.

    async def _handle_upload_query(self, body: bytes) -> bytes:
        """Start an upload or wait for it. It outlives the query, which has a short timeout."""
        sha256 = body[:80].decode(errors="replace")
        if not is_sha256(sha256) or not await self.blocking(partial(self.blobs.has, sha256)):
            raise RequestError(404, f"{self.me} does not have the requested file")
        upload = self._uploads.get(sha256)
        if upload is None:
            if self._nursery is None or len(self._uploads) >= MAX_UPLOADS:
                raise RequestError(503, f"{self.me} cannot start an upload now")
            upload = self._uploads[sha256] = _Upload()
            self._nursery.start_soon(self._run_upload, sha256, upload)
        with self.clock.move_on_after(UPLOAD_POLL_S):
            await upload.finished.wait()
        if not upload.finished.is_set():
            return IN_PROGRESS
        if not upload.succeeded:
            raise RequestError(502, f"No node accepted the upload from {self.me}")
        return UPLOADED

    async def _run_upload(self, sha256: str, upload: _Upload) -> None:
        try:
            with self.clock.move_on_after(FETCH_TIMEOUT_S):
                upload.succeeded = await self.upload(sha256)
        finally:
            del self._uploads[sha256]
            upload.finished.set()
