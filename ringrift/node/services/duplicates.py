"""Detect that this node runs from a copy of another node's data directory.

Peers reject a second process with the same node ID. To that process, the rejection looks like a
network failure. A duplicate is identified by the directory's recorded location, a different boot
of this node in the cluster state, or a peer that is in contact with the original node.
"""

import socket
from contextlib import closing, suppress
from functools import partial
from itertools import islice
from pathlib import Path

import msgspec
import structlog
from starlette.requests import Request
from starlette.responses import Response

from ringrift.base.clock import Clock
from ringrift.base.disk import RealDisk, write_atomically
from ringrift.cluster.state.members import Boot
from ringrift.cluster.state.state import ClusterState
from ringrift.node.context import NodeContext
from ringrift.node.net.access import Access, ApiRoute
from ringrift.node.net.credentials import RenewalError, send_peer_request
from ringrift.node.net.peers import Peers
from ringrift.node.runtime.loops import Loop, LoopReporter
from ringrift.node.service import Service
from ringrift.settings.directory import NodePaths, PathError, read_identity
from ringrift.wire.decoding import json_decoder
from ringrift.wire.http.requests import json_response
from ringrift.wire.problems.kinds import DATA_COPIED, DUPLICATE_NODE
from ringrift.wire.problems.model import ProblemKind

CHECK_INTERVAL_S = 1.0
REQUEST_TIMEOUT_S = 2.0
MAX_PEERS_QUERIED = 3
RECENT_CONTACT_S = 10.0
LOCATION_FILE = "location.json"

log: structlog.stdlib.BoundLogger = structlog.get_logger("identity")


class Location(msgspec.Struct, frozen=True):
    """The location of a data directory when its node last joined the cluster."""

    node: str
    host: str
    path: str
    inode: int

    def is_copy_of(self, other: Location) -> bool:
        """Return whether the directory was copied, as opposed to renamed or mounted again."""
        moved = (self.host, self.path) != (other.host, other.path)
        return self.node == other.node and moved and self.inode != other.inode


class Contact(msgspec.Struct, frozen=True):
    """GET /contact: the age of the last gossip message from the caller's node ID."""

    heard_s: float | None


async def find_witness(peers: Peers, clock: Clock, within_s: float) -> str | None:
    """Return a peer that received gossip from this node ID in the last `within_s` seconds."""
    for peer, addresses in list(islice(peers.dial_targets().items(), MAX_PEERS_QUERIED)):
        # Older peers have no such route.
        with clock.move_on_after(REQUEST_TIMEOUT_S), suppress(RenewalError, msgspec.DecodeError):
            body = await send_peer_request(
                peers, peer, addresses[0], "GET", "/contact", b"", peers.address.proxy
            )
            heard_s = json_decoder(Contact).decode(body).heard_s
            if heard_s is not None and heard_s < within_s:
                return peer
    return None


def has_joined(state: ClusterState, node: str, boot: Boot) -> bool:
    """Return whether the cluster state records this boot as the node's current boot."""
    row = state.members.rows.get(node)
    return row is not None and row.boot_record is not None and row.boot_record.nonce == boot.nonce


class DuplicateCheck(Service):
    """The background loop that detects and reports a copied data directory."""

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._timer = node.activity.create_timer()

        async def contact(request: Request) -> Response:
            ages = node.gossip.last_contact_ages()
            return json_response(Contact(ages.get(request.state.subject.node)))

        super().__init__(
            [Loop("identity", "duplicate node check", self.run)],
            [ApiRoute("GET", "/contact", contact, Access.PEER)],
        )

    async def run(self, reporter: LoopReporter) -> None:
        """Check for duplicate node identities until cancelled."""
        started_at = self._node.clock.now()
        here, saved = await self._node.blocking(self._read_locations)
        source = saved if saved is not None and here.is_copy_of(saved) else None
        if source is not None:
            log.warning("the data directory is a copy", host=source.host, path=source.path)
        witness = None
        while True:
            joined = has_joined(self._node.state(), self._node.me, self._node.boot)
            reason, kind = await self._diagnose(source, witness, joined=joined)
            reporter.report(reason=reason, problem=kind and kind.build(reason))
            if joined and kind is not DUPLICATE_NODE and saved != here:
                await self._node.blocking(partial(self._save, here))
                saved = here
            if self._node.peers is not None and not self._node.gossip.last_contact_ages():
                within_s = min(RECENT_CONTACT_S, self._node.clock.now() - started_at)
                witness = await find_witness(self._node.peers, self._node.clock, within_s)
            await self._timer.wait(CHECK_INTERVAL_S)

    async def _diagnose(
        self, source: Location | None, witness: str | None, *, joined: bool
    ) -> tuple[str, ProblemKind | None]:
        row = self._node.state().members.rows.get(self._node.me)
        if not joined and row is not None and row.boot >= self._node.boot.boot:
            reason = f"{self._node.me} has since started from another copy of this directory"
            return reason, DUPLICATE_NODE
        if witness is not None and not self._node.gossip.last_contact_ages():
            reason = f"another copy of {self._node.me} is running and connected to {witness}"
            return reason, DUPLICATE_NODE
        if source is not None:
            reason = f"this directory is a copy of {source.path} on {source.host}"
            exists, is_running = await self._node.blocking(
                partial(self._inspect, Path(source.path))
            )
            if is_running and self._node.peers is not None:
                return f"{reason}, whose node is still running", DUPLICATE_NODE
            if exists or not joined:
                return reason, DATA_COPIED
        return "no duplicate of this node found", None

    def _read_locations(self) -> tuple[Location, Location | None]:
        """Return the current and recorded locations of the data directory."""
        path = self._node.paths.data.resolve()
        here = Location(self._node.me, socket.gethostname(), str(path), path.stat().st_ino)
        try:
            return here, json_decoder(Location).decode((path / LOCATION_FILE).read_bytes())
        except OSError, ValueError, msgspec.DecodeError:
            return here, None

    def _save(self, location: Location) -> None:
        with closing(RealDisk(self._node.paths.data)) as disk:
            write_atomically(disk, LOCATION_FILE, [msgspec.json.encode(location)])

    def _inspect(self, original: Path) -> tuple[bool, bool]:
        """Return whether the original directory exists locally and whether its node is running."""
        paths = NodePaths(original)
        try:
            identity = read_identity(paths)
            if (
                identity is None
                or identity.node_id != self._node.me
                or original.samefile(self._node.paths.data)
            ):
                return False, False
            with socket.socket(socket.AF_UNIX) as connection:
                connection.settimeout(REQUEST_TIMEOUT_S)
                return True, connection.connect_ex(str(paths.socket)) == 0
        except OSError, PathError:
            return False, False
