"""The blob store holds what its names say, or nothing."""

import hashlib
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from ringrift.node.data.blobs import BlobError, BlobStore, BlobWriter


def put(directory: Path, content: bytes) -> tuple[Path, str]:
    source = directory / "source"
    source.write_bytes(content)
    return source, hashlib.sha256(content).hexdigest()


@settings(suppress_health_check=[HealthCheck.function_scoped_fixture], max_examples=30)
@given(content=st.binary(max_size=3_000))
def test_what_is_taken_is_there_under_its_hash(tmp_path: Path, content: bytes) -> None:
    store = BlobStore(tmp_path / "blobs")
    source, sha256 = put(tmp_path, content)
    path = store.add(source, sha256, len(content))
    assert path.read_bytes() == content
    assert path == store.path(sha256) == store.verify(sha256)
    assert source.samefile(path)


def test_taking_twice_is_no_change(tmp_path: Path) -> None:
    store = BlobStore(tmp_path / "blobs")
    source, sha256 = put(tmp_path, b"games")
    assert store.add(source, sha256, 5) == store.add(source, sha256, 5)
    source.unlink()
    source, _ = put(tmp_path, b"games")
    assert store.add(source, sha256, 5).read_bytes() == b"games"


@pytest.mark.parametrize(
    ("content", "size", "words"),
    [(b"other", 5, "its bytes changed"), (b"games!", 5, "6 bytes and not 5"), (None, 5, "cannot")],
)
def test_what_is_not_as_said_is_refused_and_left_where_it_is(
    tmp_path: Path, content: bytes | None, size: int, words: str
) -> None:
    store = BlobStore(tmp_path / "blobs")
    source, sha256 = put(tmp_path, b"games")
    if content is None:
        source.unlink()
    else:
        source.write_bytes(content)
    with pytest.raises(BlobError, match=words):
        store.add(source, sha256, size)
    assert not store.has(sha256)
    assert source.exists() == (content is not None)


def test_damage_in_the_store_is_noticed(tmp_path: Path) -> None:
    store = BlobStore(tmp_path / "blobs")
    source, sha256 = put(tmp_path, b"games")
    store.add(source, sha256, 5).write_bytes(b"gamez")
    assert store.has(sha256)
    with pytest.raises(BlobError, match="its bytes changed"):
        store.verify(sha256)


def test_what_was_on_its_way_when_an_earlier_boot_ended_is_removed(tmp_path: Path) -> None:
    left = BlobStore(tmp_path / "blobs").new_incoming_path("0" * 64)
    left.write_bytes(b"half")
    BlobStore(tmp_path / "blobs")
    assert not left.exists()


def test_a_directory_is_no_blob(tmp_path: Path) -> None:
    (tmp_path / "source").mkdir()
    with pytest.raises(BlobError, match="cannot be read"):
        BlobStore(tmp_path / "blobs").add(tmp_path / "source", "ab" * 32, 0)


def test_a_blob_that_comes_in_twice_at_once_is_whole(tmp_path: Path) -> None:
    store = BlobStore(tmp_path / "blobs")
    content = b"a game of many moves"
    sha256 = hashlib.sha256(content).hexdigest()
    fetched, sent = BlobWriter(store, sha256, 100), BlobWriter(store, sha256, 100)
    fetched.write(content)
    sent.write(content[:6])
    fetched.finish()
    sent.write(b"x" * 8)
    sent.discard()
    assert store.verify(sha256).read_bytes() == content
    assert not any((store.directory / "incoming").iterdir())


def test_a_copy_is_whole_or_not_there_and_leaves_a_running_nodes_arrivals_alone(
    tmp_path: Path,
) -> None:
    store = BlobStore(tmp_path / "blobs")
    arriving = store.new_incoming_path("0" * 64)
    arriving.write_bytes(b"half")
    beside = BlobStore(tmp_path / "blobs", shared=True)
    source, sha256 = put(tmp_path, b"games")
    beside.copy(source, sha256)
    assert store.verify(sha256).read_bytes() == source.read_bytes() == b"games"
    with pytest.raises(BlobError, match="another sha256"):
        beside.copy(source, "ab" * 32)
    assert store.hashes() == {sha256}
    assert list(arriving.parent.iterdir()) == [arriving]
