"""A stopped standalone node with three real models and 65 games, and a fake node that serves it."""

import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import msgspec

from ringrift.client import node_socket_path
from ringrift.registry.sources import read_stopped_node
from ringrift.wire.files import ShardQuery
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
    """Yield a copy of the data directory, at a path that is short enough for a socket."""
    with tempfile.TemporaryDirectory(prefix="rr-") as folder:
        yield shutil.copytree(NODE_DIRECTORY, Path(folder) / "d")


@contextmanager
def serving_node(data: Path) -> Iterator[FakeNode]:
    """Serve the models, shard list and files on the socket in `data`."""
    stored = read_stopped_node(NODE_DIRECTORY)
    try:
        with fake_node(node_socket_path(data)) as server:
            server.status = dashboard.change(dashboard.CLUSTER, supported_format=11)
            server.raw["/models"] = 200, msgspec.json.encode(stored.models)
            server.raw["/shards"] = 200, msgspec.json.encode(stored.list_shards(ShardQuery()))
            for path in NODE_DIRECTORY.glob("blobs/??/*"):
                server.raw[f"/files/{path.name}"] = 200, path.read_bytes()
            yield server
    finally:
        node_socket_path(data).unlink()
