"""Atomic writes and verified reads of artifacts."""

import errno
import fcntl
import hashlib
import os
from contextlib import nullcontext
from pathlib import Path
from typing import BinaryIO

import pytest

from ringrift.base.writing import fsync_path
from ringrift.train.base.artifacts import (
    ArtifactError,
    read_artifact,
    write_artifact,
)


def test_artifact_is_named_by_content_hash(tmp_path: Path):
    file = write_artifact(tmp_path / "new" / "folder", "kind", lambda out: out.write(b"abc"))
    assert file.sha256 == hashlib.sha256(b"abc").hexdigest()
    assert file.path == tmp_path / "new" / "folder" / f"{file.sha256}.kind"
    assert (file.bytes, read_artifact(file.path, file.sha256)) == (3, b"abc")
    assert list(file.path.parent.iterdir()) == [file.path]


def test_failed_write_leaves_no_file(tmp_path: Path):
    earlier = write_artifact(tmp_path, "kind", lambda out: out.write(b"earlier"))

    def full_disk(out: BinaryIO) -> None:
        out.write(b"half")
        raise OSError(28, "No space left on device")

    with pytest.raises(OSError, match="No space left"):
        write_artifact(tmp_path, "kind", full_disk)
    assert list(tmp_path.iterdir()) == [earlier.path]


def test_corrupt_or_missing_artifact_is_rejected(tmp_path: Path):
    file = write_artifact(tmp_path, "kind", lambda out: out.write(b"abc"))
    file.path.write_bytes(b"abd")
    with pytest.raises(ArtifactError, match=r"is damaged: expected SHA-256"):
        read_artifact(file.path, file.sha256)
    with pytest.raises(ArtifactError, match=r"cannot be read \(No such file or directory\)"):
        read_artifact(tmp_path / "absent", file.sha256)


@pytest.mark.parametrize(
    ("error_code", "done"),
    [(None, ["full"]), (errno.ENOTSUP, ["full", "plain"]), (errno.EIO, ["full"])],
)
def test_macos_uses_full_fsync_when_supported(
    error_code: int | None, done: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An I/O error must not fall back to fsync, which could falsely report success."""
    called: list[str] = []

    def fake_fcntl(descriptor: int, command: int) -> None:
        assert command == 51
        called.append("full")
        if error_code is not None:
            raise OSError(error_code, "")

    monkeypatch.setattr(fcntl, "F_FULLFSYNC", 51, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", fake_fcntl)
    monkeypatch.setattr(os, "fsync", lambda descriptor: called.append("plain"))
    with pytest.raises(OSError) if error_code == errno.EIO else nullcontext():
        fsync_path(tmp_path)
    assert called == done
