"""Resolving references against running and stopped nodes, and the download cache."""

import hashlib
import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from ringrift.client import node_socket_path
from ringrift.node.model_list import save_model_list
from ringrift.registry.cache import ModelCache
from ringrift.registry.errors import ModelReferenceError, ModelUnavailableError
from ringrift.registry.registry import ModelRegistry
from ringrift.registry.sources import read_stopped_node
from ringrift.settings.directory import (
    NodePaths,
    lock_data_directory,
    read_identity,
    write_identity,
)
from tests.support.node.net.peer_server import reserve_closed_port
from tests.support.registry import CHAMPION, LATEST, blob_path, serving_node, stopped_node


@pytest.fixture
def data() -> Iterator[Path]:
    with stopped_node() as directory:
        yield directory


@pytest.fixture
def registry(data: Path, tmp_path: Path) -> Iterator[ModelRegistry]:
    with ModelRegistry(lambda: [node_socket_path(data)], ModelCache(tmp_path)) as opened:
        yield opened


def list_files(directory: Path) -> dict[Path, tuple[int, int]]:
    paths = [directory, *directory.rglob("*")]
    return {path: (path.stat().st_size, path.stat().st_mtime_ns) for path in paths}


def test_stopped_node_is_read_without_locking_or_changing_it(
    data: Path, registry: ModelRegistry
) -> None:
    with (data / "log" / f"{1:020d}.log").open("ab") as log:
        log.write(b"\0\0\1")  # A torn write, which the node would repair.
    with lock_data_directory(NodePaths(data)):
        before = list_files(data)
        model = registry.resolve("champion")
        assert list_files(data) == before
    assert registry.stopped
    assert (model.sha256, model.config, model.generation) == (CHAMPION, "hex8_2p", 1)
    assert model.path == blob_path(CHAMPION, data) and model.rating.games == 80
    assert registry.resolve("latest").rating is None


def test_stopped_non_voter_uses_its_saved_list(data: Path, registry: ModelRegistry) -> None:
    paths, models = NodePaths(data), read_stopped_node(data).models
    write_identity(paths, replace(read_identity(paths), votes=False))
    with pytest.raises(ModelUnavailableError, match="non-voter"):
        registry.resolve("champion")
    save_model_list(paths, models)
    assert registry.resolve("3").sha256 == LATEST


@pytest.mark.extended
@pytest.mark.parametrize("name", ["identity.json", "log/vote", f"blobs/f8/{CHAMPION}"])
def test_damaged_directory_is_reported(data: Path, registry: ModelRegistry, name: str) -> None:
    (data / name).write_bytes(b"damaged")
    with pytest.raises(ModelUnavailableError):
        registry.resolve("champion")


def test_registry_returns_to_a_node_that_restarts(data: Path, registry: ModelRegistry) -> None:
    with pytest.raises(ModelUnavailableError):
        registry.find("champion", live_only=True)
    registry.find("champion")
    with serving_node(data):
        registry.find("champion")
        assert not registry.stopped


def test_next_address_is_tried(data: Path, tmp_path: Path) -> None:
    warnings = []
    with reserve_closed_port() as port, serving_node(data):
        addresses = [f"http://127.0.0.1:{port}", node_socket_path(data)]
        with ModelRegistry(lambda: addresses, warn=warnings.append) as registry:
            assert registry.find("latest").sha256 == LATEST and not registry.stopped
    assert [f":{port} is unavailable" in warning for warning in warnings] == [True]


def test_missing_model_is_downloaded_once(data: Path, registry: ModelRegistry) -> None:
    blob_path(CHAMPION, data).unlink()
    with serving_node(data) as node:
        path = registry.resolve("champion").path
        path.write_bytes(b"damaged in the cache")
        assert registry.resolve("champion").path.read_bytes() == blob_path(CHAMPION).read_bytes()
        del node.raw[f"/files/{CHAMPION}"]
        assert registry.resolve("champion").path == path


def test_corrupt_download_is_not_cached(
    data: Path, registry: ModelRegistry, tmp_path: Path
) -> None:
    blob_path(CHAMPION, data).unlink()
    with serving_node(data) as node:
        node.raw[f"/files/{CHAMPION}"] = 200, blob_path(LATEST).read_bytes()
        with pytest.raises(ModelUnavailableError, match="hash"):
            registry.resolve("champion")
    assert not list(tmp_path.iterdir())


def test_cache_evicts_the_least_recently_used_model(tmp_path: Path) -> None:
    cache = ModelCache(tmp_path, max_bytes=250)

    def obtain(letter: bytes) -> Path:
        return cache.obtain(hashlib.sha256(letter * 100).hexdigest(), lambda: [letter * 100])

    first, second, abandoned = obtain(b"a"), obtain(b"b"), tmp_path / ".x.partial"
    abandoned.touch()
    for age, path in enumerate([first, second, abandoned]):
        os.utime(path, (age, age))
    obtain(b"a")
    third = obtain(b"c")
    assert set(tmp_path.iterdir()) == {first, third}


def test_path_needs_no_node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("champion").write_bytes(blob_path(LATEST).read_bytes())
    with ModelRegistry(lambda: pytest.fail("no node is needed")) as registry:
        assert registry.resolve(Path("champion")).sha256 == LATEST
        with pytest.raises(ModelReferenceError, match="not square8_2p"):
            registry.resolve("./champion", "square8_2p")
