"""The replication and backstop services confirm drains and stops, and count lost files."""

from unittest.mock import AsyncMock, Mock

import pytest
import trio
from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.node.data.blobs import BlobStore
from ringrift.node.data.keeper import KEEP_TOPIC
from ringrift.node.data.stranded import read_report
from ringrift.node.net.queries import NodeQueries
from ringrift.node.services.backstop import BackstopService
from ringrift.node.services.replication import ReplicationService
from ringrift.node.services.transfers import PeerTransfers
from ringrift.settings.directory import NodePaths
from tests.support.blocking import run_inline
from tests.support.cluster.state.cluster import CONFIG, sha
from tests.support.node.context import fake_context
from tests.support.node.data.replication import Fleet

FILE = sha(1)


@pytest.fixture
def node(tmp_path):
    """Return the context of node "n", which shares one shard with the keeper "a"."""
    fleet = Fleet(["a"])
    fleet.add_shard("n", 1)
    fleet.replicate()
    return fake_context(
        fleet=fleet,
        state=lambda: fleet.ledger.state,
        paths=NodePaths(tmp_path),
        blobs=Mock(wraps=BlobStore(tmp_path), hashes=lambda: {FILE}, scrub=lambda hashes: []),
        bulk=run_inline,
        dead_nodes=frozenset,
        find_full_disks=lambda: fleet.full,
        queries=Mock(),
        propose=AsyncMock(),
        gossip=Mock(member_statuses=dict),
        exit=Mock(requested=trio.Event()),
        circuits=Mock(),
        replica=Mock(voters=()),
    )


CASES = pytest.mark.parametrize(
    ("answer", "backup", "drains", "stops"),
    [
        (b"confirmed", "", True, True),
        (b"verifying", "", False, True),
        (b"refused", "", False, False),
        (b"refused", FILE, True, True),
    ],
)


@CASES
async def test_drain_needs_a_hashed_copy(node, autojump_clock, answer, backup, drains, stops):
    node.queries.request = AsyncMock(return_value=answer)
    node.fleet.drain("n")
    service = ReplicationService(node, Mock(), Mock(list_offsite_files=lambda: {backup}))
    with trio.move_on_after(60):
        await service.scanner.run(Mock())
    assert service.scanner.drained == ({"n"} if drains else set())


@CASES
async def test_stop_needs_an_existing_copy(node, autojump_clock, answer, backup, drains, stops):
    node.queries.request = AsyncMock(return_value=answer)
    peers = Mock(me="n", connected_peers=lambda: frozenset("a"), addresses=lambda node: ())
    peers.router = Mock(announce_shutdown=AsyncMock(), stopped_peers=set())
    transfers = PeerTransfers(node, peers)
    await transfers.start()
    assert read_report(node.paths.data) is not None
    stranded = await transfers.evacuate(AsyncMock(), lambda: {backup})
    assert (not stranded, read_report(node.paths.data) is None) == (stops, stops)


async def test_keeper_refuses_once_its_node_is_stopping(node, autojump_clock):
    node.queries = NodeQueries("n", node.clock)
    ReplicationService(node, Mock(), Mock())
    request = b'{"node": "a", "index": 1, "verify_s": 1}'
    assert await node.queries.request("n", KEEP_TOPIC, request) == b"confirmed"
    node.exit.requested.set()
    assert await node.queries.request("n", KEEP_TOPIC, request) == b"refused"


async def test_idle_worker_exits_only_once_a_keeper_has_its_files(node, autojump_clock, nursery):
    node.settings = replace(
        node.settings,
        node=replace(node.settings.node, ephemeral=True),
        worker=replace(node.settings.worker, exit_when_idle_s=100),
    )
    node.awake_clock = node.clock
    node.identity = Mock(votes=False)
    unreachable = {"a"}
    node.dead_nodes = lambda: unreachable
    replication = ReplicationService(node, Mock(upload=AsyncMock()), Mock(list_offsite_files=set))
    nursery.start_soon(replication.scanner.run, Mock())
    nursery.start_soon(BackstopService(node, Mock(claims=tuple), replication).loops[0].body, Mock())
    await trio.sleep(200)
    assert not node.exit.request.called
    unreachable.clear()
    await trio.sleep(60)
    assert node.exit.request.called


@pytest.mark.parametrize(("dropped", "lost"), [((sha(2),), 1), ((sha(2), sha(3)), 0)])
async def test_status_omits_lost_games_that_were_dropped(node, autojump_clock, dropped, lost):
    node.fleet.add_shard("a", 2)
    node.fleet.add_shard("a", 3)
    node.fleet.ledger.do(c.RevokeMember(member="a", by="n"))
    node.fleet.ledger.do(c.DropGames(config=CONFIG, selection="lost", shards=dropped, by="n"))
    service = ReplicationService(node, Mock(), Mock(list_offsite_files=set))
    with trio.move_on_after(60):
        await service.scanner.run(Mock())
    assert service.scanner.replicas.lost == lost
