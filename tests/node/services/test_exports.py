"""Listing shards, and obtaining a file for export from a node behind NAT."""

from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
import trio.testing
from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.members import Reach
from ringrift.node.api.shard_listing import list_shards
from ringrift.node.data.blobs import BlobStore
from ringrift.node.net.queries import NodeQueries
from ringrift.node.services.exports import UPLOAD_TOPIC, ExportService
from ringrift.wire.files import FILE_UNAVAILABLE, UNKNOWN_FILE, ShardQuery
from ringrift.wire.http.requests import RequestError
from tests.support.cluster.state.cluster import CONFIG, Ledger, make_boot, sha, shard
from tests.support.node.context import fake_context
from tests.support.node.virtual_clock import VirtualClock
from tests.support.replacing import ConstantPatcher

FILE = sha(1)


def test_pages_cover_every_matching_shard_once(bounds: ConstantPatcher) -> None:
    bounds("ringrift.wire.files", MAX_LISTED_SHARDS=3)
    ledger = Ledger.bootstrap()
    ledger.do(c.SetConfigMode(config="hex8_3p", mode="active", by="n"))
    for number in range(1, 11):
        facts = replace(
            shard(number), config=CONFIG if number % 2 else "hex8_3p", source=sha(number // 6)
        )
        ledger.do(c.RegisterShard(item=1, claim=1, shard=facts))

    def list_all(query: ShardQuery) -> list[str]:
        page = list_shards(ledger.state, query)
        older = [] if page.cursor is None else list_all(replace(query, before=page.cursor))
        return [each.sha256 for each in page.shards] + older

    assert list_all(ShardQuery()) == [sha(n) for n in range(10, 0, -1)]
    assert list_all(ShardQuery(config=CONFIG)) == [sha(n) for n in (9, 7, 5, 3, 1)]
    assert list_all(ShardQuery(model=sha(0))) == [sha(n) for n in (5, 4, 3, 2, 1)]


class Cluster:
    """Node "n" is behind NAT and has the only copy of a shard. Node "me" serves the export."""

    def __init__(self, directory: Path) -> None:
        self.ledger = Ledger.bootstrap()
        boot = make_boot(2, nonce=2, reach=Reach(inbound=False))
        item = self.ledger.add()
        self.ledger.register(1, item, self.ledger.claim().claim)
        self.ledger.do(c.JoinMember(node="n", name="n", boot_record=boot))
        self.uploads, self.upload_s, self.uploaded = 0, 60.0, False
        self.full: set[str] = set()
        # Every query is delivered to the holder, with the real timeout.
        self.queries = NodeQueries("n", VirtualClock())
        self.server = self._build_service("me", directory)
        self.holder = self._build_service("n", directory)
        self.holder_blobs = BlobStore(directory / "n")
        self.holder_blobs.path(FILE).parent.mkdir(parents=True)
        self.holder_blobs.path(FILE).touch()

    def _build_service(self, node: str, directory: Path) -> ExportService:
        context = fake_context(
            me=node,
            state=lambda: self.ledger.state,
            blobs=BlobStore(directory / node),
            find_full_disks=lambda: self.full,
            queries=self.queries,
        )
        return ExportService(
            context, SimpleNamespace(upload=self._upload), SimpleNamespace(obtain_file=self._obtain)
        )

    async def _obtain(self, sha256: str) -> int | None:
        return 5000 if self.uploaded else None

    async def _upload(self, sha256: str) -> bool:
        self.uploads += 1
        await trio.sleep(self.upload_s)
        self.uploaded = True
        return True

    def report(self, **_: object) -> None:
        """Stand in for the loop's reporter."""


@pytest.fixture
async def cluster(tmp_path: Path, nursery: trio.Nursery) -> Cluster:
    created = Cluster(tmp_path)
    nursery.start_soon(created.holder.run, created)
    await trio.testing.wait_all_tasks_blocked()
    return created


async def expect_error(cluster: Cluster, sha256: str = FILE) -> tuple[int, str | None]:
    with pytest.raises(RequestError) as raised:
        await cluster.server.prepare_file(sha256)
    return raised.value.status, raised.value.code


async def test_slow_upload_from_behind_nat_is_shared_and_outlives_queries(
    cluster: Cluster, autojump_clock: object
) -> None:
    async with trio.open_nursery() as nursery:
        for _ in range(2):
            nursery.start_soon(cluster.server.prepare_file, FILE)
    assert cluster.uploaded and cluster.uploads == 1


async def test_stalled_upload_times_out(cluster: Cluster, autojump_clock: object) -> None:
    cluster.upload_s = 10_000
    assert await expect_error(cluster) == (503, FILE_UNAVAILABLE)
    assert trio.current_time() < 300


async def test_deleted_file_is_unavailable(cluster: Cluster) -> None:
    cluster.holder_blobs.remove([FILE])
    assert await expect_error(cluster) == (503, FILE_UNAVAILABLE)


async def test_only_registered_files_are_served(cluster: Cluster) -> None:
    assert await expect_error(cluster, sha(2)) == (404, UNKNOWN_FILE)


async def test_node_with_a_full_disk_does_not_fetch(cluster: Cluster) -> None:
    cluster.full.add("me")
    assert await expect_error(cluster) == (507, None)


async def test_upload_query_rejects_invalid_hashes(cluster: Cluster) -> None:
    with pytest.raises(RequestError):
        await cluster.queries.request("n", UPLOAD_TOPIC, b"../identity.json\xff")
    assert cluster.uploads == 0
