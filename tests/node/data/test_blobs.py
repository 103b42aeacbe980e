"""The blob store accepts only content that matches its hash."""

import hashlib
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from ringrift.node.data.blobs import BlobError, BlobStore, BlobWriter
from tests.support.paths import create_files


def write_source(directory: Path, content: bytes) -> tuple[Path, str]:
    source = directory / "source"
    source.write_bytes(content)
    return source, hashlib.sha256(content).hexdigest()


@settings(suppress_health_check=[HealthCheck.function_scoped_fixture], max_examples=30)
@given(content=st.binary(max_size=3_000))
def test_added_file_is_stored_under_its_hash(tmp_path: Path, content: bytes) -> None:
    store = BlobStore(tmp_path / "blobs")
    source, sha256 = write_source(tmp_path, content)
    path = store.add(source, sha256, len(content))
    assert path.read_bytes() == content
    assert path == store.path(sha256) == store.verify(sha256)
    assert source.samefile(path)


def test_add_is_idempotent(tmp_path: Path) -> None:
    store = BlobStore(tmp_path / "blobs")
    source, sha256 = write_source(tmp_path, b"games")
    assert store.add(source, sha256, 5) == store.add(source, sha256, 5)
    source.unlink()
    source, _ = write_source(tmp_path, b"games")
    assert store.add(source, sha256, 5).read_bytes() == b"games"


@pytest.mark.parametrize(
    ("content", "size", "message"),
    [(b"other", 5, "is corrupt"), (b"games!", 5, "6 bytes, expected 5"), (None, 5, "cannot")],
)
def test_mismatched_file_is_rejected_and_not_moved(
    tmp_path: Path, content: bytes | None, size: int, message: str
) -> None:
    store = BlobStore(tmp_path / "blobs")
    source, sha256 = write_source(tmp_path, b"games")
    if content is None:
        source.unlink()
    else:
        source.write_bytes(content)
    with pytest.raises(BlobError, match=message):
        store.add(source, sha256, size)
    assert not store.has(sha256)
    assert source.exists() == (content is not None)


def test_verify_detects_corruption(tmp_path: Path) -> None:
    store = BlobStore(tmp_path / "blobs")
    source, sha256 = write_source(tmp_path, b"games")
    store.add(source, sha256, 5).write_bytes(b"gamez")
    assert store.has(sha256)
    with pytest.raises(BlobError, match="is corrupt"):
        store.verify(sha256)


def test_opening_store_removes_incomplete_transfers(tmp_path: Path) -> None:
    incomplete = BlobStore(tmp_path / "blobs").new_incoming_path("0" * 64)
    incomplete.write_bytes(b"half")
    BlobStore(tmp_path / "blobs")
    assert not incomplete.exists()


def test_directory_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "source").mkdir()
    with pytest.raises(BlobError, match="cannot be read"):
        BlobStore(tmp_path / "blobs").add(tmp_path / "source", "ab" * 32, 0)


def test_concurrent_writers_of_same_blob_do_not_interfere(tmp_path: Path) -> None:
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


def test_shared_store_copies_atomically_and_keeps_active_transfers(
    tmp_path: Path,
) -> None:
    store = BlobStore(tmp_path / "blobs")
    incoming = store.new_incoming_path("0" * 64)
    incoming.write_bytes(b"half")
    shared_store = BlobStore(tmp_path / "blobs", shared=True)
    source, sha256 = write_source(tmp_path, b"games")
    shared_store.copy(source, sha256)
    assert store.verify(sha256).read_bytes() == source.read_bytes() == b"games"
    with pytest.raises(BlobError, match="SHA-256 mismatch"):
        shared_store.copy(source, "ab" * 32)
    assert store.hashes() == {sha256}
    assert list(incoming.parent.iterdir()) == [incoming]


def test_opening_the_store_keeps_other_incoming_files(tmp_path: Path) -> None:
    (other,) = create_files(tmp_path, "incoming/photo.png")
    BlobStore(tmp_path)
    assert other.exists()
