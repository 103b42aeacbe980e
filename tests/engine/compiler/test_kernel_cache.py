"""Damage to the kernel cache causes a cache miss, never an error or the wrong code."""

import errno
import pickle
import shutil
from pathlib import Path

import pytest

from ringrift.base.writing import PendingFile
from ringrift.engine.compiler.kernel_cache import KernelFiles


def files_in(folder: Path, stem: str = "kernel") -> KernelFiles:
    return KernelFiles(folder, stem, pickle.dumps, lambda *_: None)


@pytest.mark.extended
@pytest.mark.parametrize("pattern", ["*.nbi", "*.nbc"])
def test_corrupt_cache_file_is_a_miss_and_is_repaired(tmp_path, pattern):
    files = files_in(tmp_path)
    files.save("int", b"code")
    (path,) = tmp_path.glob(pattern)
    good = path.read_bytes()
    for at in range(len(good)):
        for damaged in (good[:at], good[:at] + bytes([good[at] ^ 1]) + good[at + 1 :]):
            path.write_bytes(damaged)
            assert files.load("int") is None
            files.save("int", b"code")
            assert files.load("int") == b"code"


def test_stale_index_never_returns_code_for_another_signature(tmp_path):
    files = files_in(tmp_path)
    files.save("int", b"integer code")
    stale = (tmp_path / "kernel.nbi").read_bytes()
    files.flush()
    files.save("float", b"float code")
    (tmp_path / "kernel.nbi").write_bytes(stale)
    assert files.load("int") is None


def test_cache_file_from_another_kernel_is_rejected(tmp_path):
    for stem in "ab":
        files_in(tmp_path, stem).save("int", stem)
    shutil.copy(tmp_path / "a.1.nbc", tmp_path / "b.1.nbc")
    assert files_in(tmp_path, "b").load("int") is None


def test_full_disk_warns_once_and_keeps_existing_entries(tmp_path, monkeypatch, caplog):
    def full(*_arguments, **_options):
        raise OSError(errno.ENOSPC, "No space left on device")

    files = files_in(tmp_path / "digest" / "kernels")
    files.save("int", b"code")
    monkeypatch.setattr(PendingFile, "commit", full)
    files.save("float", b"code")
    files.save("bool", b"code")
    assert (files.load("int"), files.load("float")) == (b"code", None)
    assert len(caplog.records) == 1
    assert not list(tmp_path.rglob("*.partial"))
