"""A stopped standalone node with three real models and 65 games, and a fake node that serves it."""

import shutil
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import msgspec
from msgspec.structs import replace

from ringrift.base.disk import RealDisk
from ringrift.client import node_socket_path
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST
from ringrift.node.lifecycle.recovery import inspect_log
from ringrift.node.raft.ready import Ready
from ringrift.node.raft.storage import Storage
from ringrift.registry.sources import read_stopped_node
from ringrift.settings.directory import NodePaths
from ringrift.wire.files import ShardQuery
from ringrift.wire.raft import Entry
from tests.support import dashboard
from tests.support.fake_node import FakeNode, fake_node
from tests.support.paths import ROOT

NODE_DIRECTORY = ROOT / "tests/released/laptop"
CHAMPION = "f85424adea326c5d29f5779b0c735900fb16a40a6f8c5ddc874f3146c3addb45"
"""Generation 1."""
LATEST = "635e83e5a358e28a1f2f42141a5a267fa139c06a47b2c2acc07e84e3b4af3672"
"""Generation 3, the self-play model."""
GAMES = 65


def blob_path(sha256: str, data: Path = NODE_DIRECTORY) -> Path:
    return data / "blobs" / sha256[:2] / sha256


@contextmanager
def stopped_node() -> Iterator[Path]:
    """Yield an upgraded copy of the data directory, at a path short enough for a socket."""
    with tempfile.TemporaryDirectory(prefix="rr-") as folder:
        data = shutil.copytree(NODE_DIRECTORY, Path(folder) / "d")
        _upgrade_log(NodePaths(data))
        yield data


def _upgrade_log(paths: NodePaths) -> None:
    """Append the entries that raise a stopped standalone node to the newest state format."""
    found = inspect_log(paths)
    row = found.state.members.rows[found.identity.node_id]
    commands = (
        c.OpenSession(owner=row.id, boot=row.boot),
        c.JoinMember(
            node=row.id, name=row.name, boot_record=replace(row.boot_record, supports=NEWEST)
        ),
        c.RaiseFormat(format=NEWEST, by=row.id),
    )
    session = found.state.index + 1
    entries = tuple(
        Entry(session + seq, found.term, 0, session if seq else 0, seq, c.encode_command(command))
        for seq, command in enumerate(commands)
    )
    with closing(RealDisk(paths.log)) as disk:
        storage, _ = Storage.recover(disk, found.identity.incarnation, row.id)
        storage.write(Ready(1, entries=entries))
        storage.sync()
        storage.seal()
    assert inspect_log(paths).state.features.is_newest


@contextmanager
def serving_node(data: Path) -> Iterator[FakeNode]:
    """Serve the models, shard list and files on the socket in `data`."""
    stored = read_stopped_node(NODE_DIRECTORY)
    try:
        with fake_node(node_socket_path(data)) as server:
            server.status = dashboard.change(dashboard.CLUSTER, supported_format=NEWEST)
            server.raw["/models"] = 200, msgspec.json.encode(stored.models)
            server.raw["/shards"] = 200, msgspec.json.encode(stored.list_shards(ShardQuery()))
            for path in NODE_DIRECTORY.glob("blobs/??/*"):
                server.raw[f"/files/{path.name}"] = 200, path.read_bytes()
            yield server
    finally:
        node_socket_path(data).unlink()
