"""Serve the cluster's models and shards to operators, through any node.

A node that lacks a file fetches it from a peer or the backup. A peer behind NAT cannot be fetched
from, so it is asked to upload the file to a node that accepts connections.
"""

from dataclasses import dataclass, field
from functools import partial

import trio
from starlette.requests import Request
from starlette.responses import Response
from starlette.types import ASGIApp

from ringrift.cluster.state.state import ClusterState
from ringrift.engine.config import CONFIGS
from ringrift.node.api.shard_listing import CURSOR_PATTERN, MODEL_PATTERN, list_shards
from ringrift.node.context import NodeContext
from ringrift.node.data.blobs import is_sha256
from ringrift.node.data.server import BlobServer, parse_blob_hash
from ringrift.node.data.transfer import locate_blob
from ringrift.node.net.access import Access, ApiRoute
from ringrift.node.runtime.loops import Loop, LoopReporter
from ringrift.node.service import Service
from ringrift.node.services.replication import ReplicationService
from ringrift.node.services.transfers import Transfers
from ringrift.wire.files import FILE_UNAVAILABLE, UNKNOWN_FILE, ShardQuery
from ringrift.wire.http.requests import RequestError, json_response

UPLOAD_TOPIC = "files.upload"
UPLOADED = b"uploaded"
IN_PROGRESS = b"in progress"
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


class ExportService(Service):
    """The routes and peer queries behind `models export` and `games export`."""

    def __init__(
        self, node: NodeContext, transfers: Transfers, replication: ReplicationService
    ) -> None:
        self._node = node
        self._upload = transfers.upload
        self._obtain = replication.obtain_file
        self._uploads: dict[str, _Upload] = {}
        self._nursery: trio.Nursery | None = None
        # A separate server, so that exports cannot occupy the download slots of peers.
        self._server = BlobServer(node.blobs, node.blocking, node.clock)
        node.queries.register(UPLOAD_TOPIC, self._handle_upload_query)
        super().__init__(
            [] if node.peers is None else [Loop("exports", "export uploads", self.run)],
            [
                ApiRoute("GET", "/shards", self.shards, Access.LOOPBACK),
                ApiRoute("GET", "/files/{sha256}", self.download, Access.OPERATOR),
            ],
        )

    async def run(self, reporter: LoopReporter) -> None:
        """Run the uploads that peers request, until cancelled."""
        try:
            async with trio.open_nursery() as self._nursery:
                reporter.report(reason="uploading files on request")
                await trio.sleep_forever()
        finally:
            self._nursery = None

    async def shards(self, request: Request) -> Response:
        """Return a page of the shard index as a `ShardsView`, newest first."""
        query = request.query_params
        config = query.get("config")
        model = query.get("model")
        before = query.get("before")
        if config not in (None, *(known := [each.name for each in CONFIGS])):
            raise RequestError(400, f"config must be one of {', '.join(known)}")
        if model is not None and not MODEL_PATTERN.fullmatch(model):
            raise RequestError(400, "model must be 4 to 64 lowercase hex digits")
        if before is not None and not CURSOR_PATTERN.fullmatch(before):
            raise RequestError(400, "before must be the cursor of an earlier response")
        selection = ShardQuery(config=config, model=model, before=before)
        return json_response(list_shards(self._require_state(), selection))

    async def download(self, request: Request) -> ASGIApp:
        """Download a model, its optimizer state, a shard or evidence, fetching it if necessary."""
        await self.prepare_file(parse_blob_hash(request))
        return self._server

    async def prepare_file(self, sha256: str) -> None:
        """Store an intact copy of a model, shard or evidence file on this node.

        Raises:
            RequestError: The file is unknown (404) or unavailable (503), or the disk is full (507).
        """
        state = self._require_state()
        tables = (state.models.rows, state.shards.rows, state.models.evidence_files)
        is_state = state.models.find_by_optimizer_state(sha256) is not None
        if not is_state and not any(sha256 in table for table in tables):
            message = f"File {sha256[:12]} is not one of this cluster's current models or shards"
            raise RequestError(404, message, UNKNOWN_FILE)
        is_local = await self._node.blocking(partial(self._node.blobs.has, sha256))
        if not is_local and self._node.me in self._node.find_full_disks():
            raise RequestError(
                507,
                f"{self._node.me} has no disk space to fetch file {sha256[:12]}; use another node",
            )
        holders = locate_blob(state, sha256).holders
        with self._node.clock.move_on_after(FETCH_TIMEOUT_S):
            if await self._obtain(sha256) is not None:
                return
            behind_nat = [
                row.id
                for row in state.members.nodes()
                if row.id in holders and row.id != self._node.me and not row.reach.inbound
            ]
            for node in behind_nat[:MAX_UPLOAD_REQUESTS]:
                if await self._request_upload(node, sha256) and await self._obtain(sha256):
                    return
        raise RequestError(
            503,
            f"No reachable node provided file {sha256[:12]} (last reported on "
            f"{', '.join(holders) or 'no node'}). Check `ringrift health`. Files that training and "
            "rollback no longer need may have been deleted",
            FILE_UNAVAILABLE,
        )

    def _require_state(self) -> ClusterState:
        if (state := self._node.state()).index == 0:
            raise RequestError(
                503, "This node has not received the cluster state; try again shortly"
            )
        return state

    async def _request_upload(self, node: str, sha256: str) -> bool:
        try:
            while True:
                response = await self._node.queries.request(node, UPLOAD_TOPIC, sha256.encode())
                if response != IN_PROGRESS:
                    return response == UPLOADED
        except RequestError:
            return False  # The caller tries the next holder, and then reports all of them.

    async def _handle_upload_query(self, body: bytes) -> bytes:
        """Start an upload or wait for it. It outlives the query, which has a short timeout."""
        sha256 = body[:80].decode(errors="replace")
        if not is_sha256(sha256) or not await self._node.blocking(
            partial(self._node.blobs.has, sha256)
        ):
            raise RequestError(404, f"{self._node.me} does not have the requested file")
        upload = self._uploads.get(sha256)
        if upload is None:
            if self._nursery is None or len(self._uploads) >= MAX_UPLOADS:
                raise RequestError(503, f"{self._node.me} cannot start an upload now")
            upload = self._uploads[sha256] = _Upload()
            self._nursery.start_soon(self._run_upload, sha256, upload)
        with self._node.clock.move_on_after(UPLOAD_POLL_S):
            await upload.finished.wait()
        if not upload.finished.is_set():
            return IN_PROGRESS
        if not upload.succeeded:
            raise RequestError(502, f"No node accepted the upload from {self._node.me}")
        return UPLOADED

    async def _run_upload(self, sha256: str, upload: _Upload) -> None:
        try:
            with self._node.clock.move_on_after(FETCH_TIMEOUT_S):
                upload.succeeded = await self._upload(sha256)
        finally:
            del self._uploads[sha256]
            upload.finished.set()
