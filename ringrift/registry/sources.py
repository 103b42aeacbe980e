"""Read models, shard lists and files from a running node or a stopped node's data directory."""

import os
import socket
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from ringrift.client import (
    Address,
    AddressError,
    Client,
    ClientError,
    NotRunningError,
    RefusedError,
)
from ringrift.node.data.blobs import BlobError, BlobStore
from ringrift.registry.connection import Warn
from ringrift.registry.connection.failover import NodeConnection
from ringrift.registry.errors import (
    FileUnavailableError,
    ModelReferenceError,
    ModelUnavailableError,
)
from ringrift.settings.directory import NodePaths, PathError, read_identity
from ringrift.settings.location.paths import MAX_SOCKET_PATH
from ringrift.wire.files import FILE_UNAVAILABLE, UNKNOWN_FILE, ShardQuery, ShardsView
from ringrift.wire.views import ModelQuery, ModelsView

PROBE_TIMEOUT_S = 2.0


class NodeSource:
    """The first of several addresses that responds or, if the local node is down, its directory.

    Its methods raise `ModelUnavailableError`, or `ModelReferenceError` for an invalid address.

    Attributes:
        stopped: The data directory that provided the latest result, or None if a node did.
    """

    def __init__(
        self,
        addresses: Sequence[Address],
        on_stopped: Callable[[Path], None],
        warn: Warn,
        *,
        failover: bool = False,
    ) -> None:
        self.stopped: StoppedNode | None = None
        self._connection = NodeConnection(addresses, warn, probe=failover)
        self._sockets = [address for address in addresses if isinstance(address, Path)]
        self._on_stopped = on_stopped

    def close(self) -> None:
        """Close the connection. A later request opens a new one."""
        self._connection.close()

    def list_models(self, query: ModelQuery | None = None, *, live_only: bool) -> ModelsView:
        """Return at least the selected models. With `live_only`, never read a data directory."""
        return self._query(
            lambda client: client.models(query), None if live_only else lambda node: node.models
        )

    def list_shards(self, query: ShardQuery) -> ShardsView:
        """Return one page of shards, newest first."""
        return self._query(
            lambda client: client.shards(query), lambda node: node.list_shards(query)
        )

    def find_local_file(self, sha256: str) -> Path | None:
        """Return the local node's copy of a file, if it exists and is intact."""
        for address in self._sockets:
            with suppress(BlobError):
                return BlobStore(NodePaths(address.parent).blobs, shared=True).verify(sha256)
        return None

    def download(self, sha256: str) -> Iterator[bytes]:
        """Yield a file in chunks from the node that answered the latest query, and verify it."""
        if self.stopped is not None:
            raise FileUnavailableError(
                f"The node in {self.stopped.data} is stopped and has no intact copy of file "
                f"{sha256[:12]}. Start it with `ringrift up`, or use another node."
            )
        try:
            yield from _require_listener(self._connection.connect()).download(sha256)
        except ClientError as error:
            self._connection.disconnect_after(error)
            raise _convert_error(error) from error

    def _query[T](
        self, online: Callable[[Client], T], offline: Callable[[StoppedNode], T] | None
    ) -> T:
        try:
            if self._sockets and len(bytes(self._sockets[0])) > MAX_SOCKET_PATH:
                raise NotRunningError(f"{self._sockets[0].parent} is too long for a socket.")
            result = self._connection.read(lambda client: online(_require_listener(client)))
        except ClientError as error:
            if offline is None or not self._sockets or not isinstance(error, NotRunningError):
                raise _convert_error(error) from error
        else:
            self.stopped = None
            return result
        if self.stopped is None:
            self.stopped = read_stopped_node(self._sockets[0].parent)
            self._on_stopped(self.stopped.data)
        return offline(self.stopped)


def _require_listener(client: Client) -> Client:
    """Raise `NotRunningError` if no local node listens. httpcore would leak a socket each time."""
    if isinstance(client.address, Path):
        with socket.socket(socket.AF_UNIX) as probe:
            probe.settimeout(PROBE_TIMEOUT_S)
            try:
                probe.connect(os.fspath(client.address))
            except OSError as error:
                raise NotRunningError(
                    f"No node is running at {client.address}; start one with `ringrift up`."
                ) from error
    return client


def _convert_error(error: ClientError) -> ModelReferenceError | ModelUnavailableError:
    match error:
        case AddressError() | RefusedError(status=400):
            return ModelReferenceError(str(error))
        case RefusedError(code=code) if code in (UNKNOWN_FILE, FILE_UNAVAILABLE):
            return FileUnavailableError(str(error))
        case _:
            return ModelUnavailableError(str(error))


@dataclass(frozen=True, slots=True)
class StoppedNode:
    """The models and shards that a node knew of when it stopped."""

    data: Path
    models: ModelsView
    list_shards: Callable[[ShardQuery], ShardsView]


def read_stopped_node(data: Path) -> StoppedNode:
    """Read a data directory without locking or modifying it.

    A voter's Raft log is replayed in memory. A non-voter has no log, but saves its list of models.

    Raises:
        ModelUnavailableError: The directory holds no node, or is unreadable or damaged.
    """
    from ringrift.base.clock import SystemClock
    from ringrift.cluster.pipeline.models.ratings import build_models_view, snapshot_registry
    from ringrift.cluster.state.formats import FormatError
    from ringrift.node.api.shard_listing import list_shards
    from ringrift.node.lifecycle.recovery import RecoveryError, inspect_log
    from ringrift.node.model_list import load_model_list
    from ringrift.node.raft.log import LogCorruptError

    def reject_shard_query(query: ShardQuery) -> ShardsView:
        raise ModelUnavailableError(
            f"The node in {data} is stopped, and only voters store the list of games. Start it "
            "with `ringrift up`, or use another node."
        )

    paths, now_ms = NodePaths(data), SystemClock().wall_ms()
    try:
        identity = read_identity(paths)
        if identity is None:
            raise ModelUnavailableError(
                f"No node found in {data}. Start one with `ringrift up`, or select another with "
                "--data or --url."
            )
        if not identity.votes:
            return StoppedNode(data, load_model_list(paths, now_ms), reject_shard_query)
        state = inspect_log(paths).state
    except (OSError, PathError, RecoveryError, LogCorruptError, FormatError) as error:
        raise ModelUnavailableError(
            f"The node in {data} is not running, and its state cannot be read: {error}"
        ) from error
    models = build_models_view(snapshot_registry(state, {}), now_ms)
    return StoppedNode(data, models, lambda query: list_shards(state, query))
