"""Move files between this node and its peers."""

from collections.abc import Awaitable, Callable
from collections.abc import Set as AbstractSet
from functools import partial
from pathlib import Path

from ringrift.node.context import NodeContext, create_rng
from ringrift.node.data.evacuation import Evacuation
from ringrift.node.data.fetch import Fetcher
from ringrift.node.data.keeper import KeeperClient
from ringrift.node.data.placement import is_ephemeral
from ringrift.node.data.push import Pusher, Target, rank_upload_targets
from ringrift.node.data.stranded import StrandedData, StrandedReporter, mark_unchecked
from ringrift.node.data.transfer import SourceSelector
from ringrift.node.net.peers import Peers
from ringrift.node.worker.workspace import fetch_without_peers, list_claim_directories


class Transfers:
    """The file transfers of a standalone node, which has no peers. See `PeerTransfers`."""

    async def fetch(self, sha256: str) -> None:
        """Download a file from a peer. Raises `BlobError`."""
        await fetch_without_peers(sha256)

    async def upload(self, sha256: str) -> bool:
        """Upload a file to a node that accepts connections, and return whether that succeeded."""
        return False

    async def publish(self, sha256: str) -> None:
        """Upload a new file before it is registered, unless peers can safely fetch it later."""

    async def start(self) -> None:
        """Record that the node's disk is in use, until `evacuate` finds otherwise."""

    async def evacuate(
        self, stop_jobs: Callable[[], Awaitable[None]], backed_up: Callable[[], AbstractSet[str]]
    ) -> StrandedData:
        """Stop jobs, upload files that have no other replica, and return the data that remains."""
        await stop_jobs()
        return StrandedData()


class PeerTransfers(Transfers):
    """The file transfers of a cluster member. `PeerService` runs `fetcher` and `pusher`."""

    def __init__(self, node: NodeContext, peers: Peers) -> None:
        self._node = node
        self._peers = peers
        self.fetcher = Fetcher(
            store=node.blobs,
            sources=SourceSelector(node.me, node.circuits, peers.addresses),
            state=node.state,
            context=lambda: peers.contexts.https,
            is_member=peers.is_trusted,
            clock=node.clock,
            blocking=node.bulk,
            rng=create_rng(),
            proxy=peers.address.proxy,
        )
        self.pusher = Pusher(
            store=node.blobs,
            targets=self._select_upload_targets,
            context=lambda: peers.contexts.https,
            clock=node.clock,
            blocking=node.bulk,
            proxy=peers.address.proxy,
            circuits=node.circuits,
        )

    async def fetch(self, sha256: str) -> None:
        await self.fetcher.fetch(sha256)

    async def upload(self, sha256: str) -> bool:
        return await self.pusher.try_push(sha256)

    async def publish(self, sha256: str) -> None:
        peers = self._peers
        row = self._node.state().members.rows.get(peers.me)
        may_vanish = (row is not None and is_ephemeral(row)) or peers.router.stopping
        if may_vanish or peers.reachability != "reachable":
            await self.pusher.push(sha256, required=lambda: not peers.reach().inbound)

    async def start(self) -> None:
        await self._node.blocking(partial(mark_unchecked, self._node.paths.data))

    async def evacuate(
        self, stop_jobs: Callable[[], Awaitable[None]], backed_up: Callable[[], AbstractSet[str]]
    ) -> StrandedData:
        node = self._node
        peers = self._peers
        await peers.router.announce_shutdown()
        evacuation = Evacuation(
            me=node.me,
            state=node.state,
            pusher=self.pusher,
            propose=node.propose,
            may_vanish=node.settings.node.ephemeral or not peers.is_voter(),
            running=self._list_running_peers,
            full=node.find_full_disks,
            backed_up=backed_up,
            confirm=KeeperClient(node.queries, node.state, node.clock).confirm_stop,
            voter_stopped=lambda: not peers.router.stopped_peers.isdisjoint(node.replica.voters),
            has_leader=lambda: node.replica.leader_id is not None,
            unregistered=self._list_unregistered_shards,
            report=StrandedReporter(node.blobs, node.paths.data).report,
            clock=node.clock,
            blocking=node.blocking,
        )
        return await evacuation.run(stop_jobs, node.settings.worker.stop_grace_s)

    def _list_unregistered_shards(self) -> tuple[Path, ...]:
        claims = list_claim_directories(self._node.paths.work)
        return tuple(path for claim in claims for path in sorted(claim.out.glob("*.shard")))

    def _list_running_peers(self) -> frozenset[str]:
        running = self._peers.connected_peers()
        if not self._peers.reach().inbound:  # This node has links to its relays only.
            statuses = self._node.gossip.member_statuses()
            running |= {node for node, seen in statuses.items() if seen.status == "alive"}
        return running - self._peers.router.stopped_peers

    def _select_upload_targets(self) -> list[Target]:
        peers = self._peers
        available = peers.connected_peers() - peers.router.stopped_peers
        return rank_upload_targets(self._node.state(), peers.me, available, peers.addresses)
