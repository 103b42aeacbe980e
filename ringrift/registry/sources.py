"""Read models, shard lists and files from a running node or a stopped node's data directory."""

import os
import socket
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from ringrift.client import (
    Address,
    AddressError,
    Client,
    ClientError,
    NotRunningError,
    RefusedError,
    Remote,
    node_socket_path,
)
from ringrift.node.data.blobs import BlobError, BlobStore
from ringrift.node.runtime.directory import NodePaths, PathError, read_identity
from ringrift.registry.errors import (
    FileUnavailableError,
    ModelReferenceError,
    ModelUnavailableError,
)
from ringrift.wire.files import FILE_UNAVAILABLE, UNKNOWN_FILE, ShardQuery, ShardsView
from ringrift.wire.views import ModelQuery, ModelsView

T = TypeVar("T")
PROXY_VARIABLE = "RINGRIFT_PEERS_PROXY"
PROBE_TIMEOUT_S = 2.0


def locate_addresses(profile: str, data: Path | None, url: str | None) -> list[Address]:
    """Return the addresses that the options `--profile`, `--data` and `--url` would select.

    Raises:
        ModelReferenceError: The data directory or the proxy is unusable.
    """
    from ringrift.node.lifecycle.known_nodes import load_urls
    from ringrift.node.lifecycle.locate import holds_user_credentials, locate
    from ringrift.wire.proxy import parse_proxy

    if url is not None and not url.startswith("https:"):
        return [url]
    try:
        directory = locate(profile, data, remote=url is not None).data
        if not os.access(NodePaths(directory).identity, os.F_OK):
            directory = locate(profile, data, remote=True).data
        if url is None and not holds_user_credentials(NodePaths(directory)):
            return [node_socket_path(directory)]
        proxy = parse_proxy(os.environ.get(PROXY_VARIABLE, ""))
        urls = load_urls(directory) if url is None else [url.rstrip("/")]
    except ValueError as error:
        raise ModelReferenceError(str(error)) from error
    return [Remote(each, directory, proxy) for each in urls]


class NodeSource:
    """The first of several addresses that responds or, if the local node is down, its directory.

    Its methods raise `ModelUnavailableError`, or `ModelReferenceError` for an invalid address.

    Attributes:
        stopped: The data directory that provided the latest result, or None if a node did.
    """

    def __init__(self, addresses: Sequence[Address], on_stopped: Callable[[Path], None]) -> None:
        self.stopped: StoppedNode | None = None
        self._addresses, self._on_stopped = list(addresses), on_stopped
        self._client: Client | None = None

    def close(self) -> None:
        """Close the connection. A later request opens a new one."""
        if self._client is not None:
            self._client.close()
            self._client = None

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
        for address in self._addresses:
            if isinstance(address, Path):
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
            yield from self._connect().download(sha256)
        except ClientError as error:
            raise _convert_error(error) from error

    def _connect(self) -> Client:
        address = self._addresses[0]
        if self._client is None:
            self._client = Client(address)
        if isinstance(address, Path):
            _probe_socket(address)
        return self._client

    def _query(
        self, online: Callable[[Client], T], offline: Callable[["StoppedNode"], T] | None
    ) -> T:
        failure: ClientError = NotRunningError(
            "No node address is known. Set one with `ringrift remote set https://HOST:8775`."
        )
        for _ in range(len(self._addresses)):
            try:
                result = online(self._connect())
            except ClientError as error:
                failure = error
                self.close()
                self._addresses.append(self._addresses.pop(0))
                continue
            self.stopped = None
            return result
        sockets = [address for address in self._addresses if isinstance(address, Path)]
        if offline is not None and sockets and isinstance(failure, NotRunningError):
            if self.stopped is None:
                self.stopped = read_stopped_node(sockets[0].parent)
                self._on_stopped(self.stopped.data)
            return offline(self.stopped)
        raise _convert_error(failure) from failure


def _probe_socket(path: Path) -> None:
    """Raise `NotRunningError` if no node listens. httpcore would leak a socket on each attempt."""
    with socket.socket(socket.AF_UNIX) as probe:
        probe.settimeout(PROBE_TIMEOUT_S)
        try:
            probe.connect(os.fspath(path))
        except OSError as error:
            raise NotRunningError(
                f"No node is running at {path}; start one with `ringrift up`."
            ) from error


def _convert_error(error: ClientError) -> ModelReferenceError | ModelUnavailableError:
    match error:
        case AddressError() | RefusedError(status=400):
            return ModelReferenceError(str(error))
        case RefusedError(code=code) if code in (UNKNOWN_FILE, FILE_UNAVAILABLE):
            return FileUnavailableError(str(error))
        case RefusedError(status=404, code=None):
            return ModelUnavailableError(
                "The node runs an earlier release that cannot export models or games. Upgrade it, "
                "or use another node."
            )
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
    from ringrift.node.api.shard_listing import list_shards
    from ringrift.node.lifecycle.recovery import RecoveryError, inspect_log
    from ringrift.node.model_list import load_model_list
    from ringrift.node.pipeline.ratings import build_models_view, snapshot_registry
    from ringrift.node.raft.log import LogCorruptError
    from ringrift.node.runtime.clock import SystemClock
    from ringrift.node.state.formats import FormatError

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
