"""Artifacts are whole or absent, and named by what they hold."""

import errno
import fcntl
import hashlib
import os
from contextlib import nullcontext
from pathlib import Path
from typing import BinaryIO

import pytest

from ringrift.train.base.artifacts import (
    ArtifactError,
    check_artifact,
    fsync_path,
    read_artifact,
    write_artifact,
)


def test_a_file_is_named_by_its_bytes(tmp_path: Path):
    file = write_artifact(tmp_path / "new" / "folder", "kind", lambda out: out.write(b"abc"))
    assert file.sha256 == hashlib.sha256(b"abc").hexdigest()
    assert file.path == tmp_path / "new" / "folder" / f"{file.sha256}.kind"
    check_artifact(file.path, file.sha256)
    assert (file.bytes, read_artifact(file.path, file.sha256)) == (3, b"abc")
    assert list(file.path.parent.iterdir()) == [file.path]


def test_a_writer_that_fails_leaves_nothing(tmp_path: Path):
    earlier = write_artifact(tmp_path, "kind", lambda out: out.write(b"earlier"))

    def full_disk(out: BinaryIO) -> None:
        out.write(b"half")
        raise OSError(28, "No space left on device")

    with pytest.raises(OSError, match="No space left"):
        write_artifact(tmp_path, "kind", full_disk)
    assert list(tmp_path.iterdir()) == [earlier.path]


def test_other_bytes_than_the_name_says_are_refused(tmp_path: Path):
    file = write_artifact(tmp_path, "kind", lambda out: out.write(b"abc"))
    file.path.write_bytes(b"abd")
    for look in (read_artifact, check_artifact):
        with pytest.raises(ArtifactError, match=r"is damaged: it does not hash to .*; fetch it"):
            look(file.path, file.sha256)
        with pytest.raises(ArtifactError, match=r"cannot be read \(No such file or directory\)"):
            look(tmp_path / "absent", file.sha256)


@pytest.mark.parametrize(
    ("answer", "done"),
    [(None, ["full"]), (errno.ENOTSUP, ["full", "plain"]), (errno.EIO, ["full"])],
)
def test_macos_is_asked_to_empty_the_memory_of_the_disk_too(
    answer: int | None, done: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An error of the disk is never answered by a second try, which would say that all is well."""
    called: list[str] = []

    def control(descriptor: int, command: int) -> None:
        assert command == 51
        called.append("full")
        if answer is not None:
            raise OSError(answer, "")

    monkeypatch.setattr(fcntl, "F_FULLFSYNC", 51, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", control)
    monkeypatch.setattr(os, "fsync", lambda descriptor: called.append("plain"))
    with pytest.raises(OSError) if answer == errno.EIO else nullcontext():
        fsync_path(tmp_path)
    assert called == done
