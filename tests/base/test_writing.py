"""Atomic writes, and the cleanup of their temporary files."""

import os
import signal
import stat
import subprocess
import sys

import pytest

from ringrift.base import writing
from ringrift.base.writing import (
    append_lines,
    atomic_write,
    remove_abandoned,
    scratch_directory,
    write_private_file,
)
from tests.support.processes import open_process

SLOW_WRITER = """
import pathlib, select, signal, sys
from ringrift.base.writing import atomic_write, scratch_directory
signal.signal(signal.SIGHUP, signal.SIG_DFL)
path = pathlib.Path(sys.argv[1])
with atomic_write(path) as file, scratch_directory(path.parent) as scratch:
    (scratch / "spool").touch()
    print("writing", flush=True)
    # Python handles a signal that arrives just before a blocking call only after that call.
    while not select.select([sys.stdin], [], [], 0.1)[0]:
        pass
"""


def read_mode(path):
    return stat.S_IMODE(path.stat().st_mode)


def write(path, content, **options):
    with atomic_write(path, **options) as file:
        file.write(content)


def interrupt_writer(path, number):
    command = [sys.executable, "-c", SLOW_WRITER, path]
    with open_process(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout.readline() == b"writing\n"
        process.send_signal(number)
        return process.wait()


def test_failed_write_keeps_the_old_contents_and_leaves_nothing(tmp_path):
    path = tmp_path / "key.pem"
    write_private_file(path, b"old")
    with pytest.raises(TypeError):
        write_private_file(path, "not bytes")
    assert list(tmp_path.iterdir()) == [path]
    assert (path.read_bytes(), read_mode(path)) == (b"old", 0o600)


def test_replaced_file_keeps_its_mode_and_its_link(tmp_path):
    target = tmp_path / "disk" / "games"
    target.parent.mkdir()
    target.touch()
    target.chmod(0o664)
    link = tmp_path / "link"
    link.symlink_to(target)
    write(link, b"new")
    assert link.is_symlink()
    assert (target.read_bytes(), read_mode(target)) == (b"new", 0o664)


def test_new_file_follows_the_umask(tmp_path):
    previous = os.umask(0o027)
    try:
        write(tmp_path / "new", b"")
    finally:
        os.umask(previous)
    assert read_mode(tmp_path / "new") == 0o640


def test_exclusive_write_loses_to_a_concurrent_one(tmp_path):
    path = tmp_path / "out"
    with pytest.raises(FileExistsError), atomic_write(path, exclusive=True) as file:
        file.write(b"mine")
        path.write_bytes(b"theirs")
    assert [each.read_bytes() for each in tmp_path.iterdir()] == [b"theirs"]


def test_exclusive_write_does_not_follow_a_dangling_link(tmp_path):
    (tmp_path / "link").symlink_to(tmp_path / "target")
    with pytest.raises(FileExistsError):
        write(tmp_path / "link", b"", exclusive=True)
    assert not (tmp_path / "target").exists()


def test_pipe_is_not_replaced(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    with pytest.raises(OSError, match="regular file"):
        write(tmp_path / "pipe", b"")
    assert (tmp_path / "pipe").is_fifo()


def test_write_survives_power_loss_whole_or_not_at_all(tmp_path, power):
    write(tmp_path / "file", b"old")
    write(tmp_path / "file", b"new")
    survivors = [copy / "file" for copy in power.copy_crash_states()]
    assert {path.read_bytes() for path in survivors if path.exists()} == {b"old", b"new"}
    assert (power.copy_durable_state() / "file").read_bytes() == b"new"


@pytest.mark.extended
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_terminated_writer_cleans_up(tmp_path, number):
    assert interrupt_writer(tmp_path / "out", number) == 128 + number
    assert list(tmp_path.iterdir()) == []


def test_only_the_files_of_killed_writers_are_removed(tmp_path, monkeypatch):
    monkeypatch.setattr(writing, "MIN_ABANDONED_AGE_S", -1.0)
    (tmp_path / ".other.partial").touch()
    interrupt_writer(tmp_path / "killed", signal.SIGKILL)
    assert len(list(tmp_path.iterdir())) == 3
    with atomic_write(tmp_path / "running"), scratch_directory(tmp_path) as scratch:
        remove_abandoned(tmp_path)
        assert scratch.is_dir()
    assert sorted(path.name for path in tmp_path.iterdir()) == [".other.partial", "running"]


@pytest.mark.parametrize(("before", "kept"), [(b"", b""), (b"a\n", b"a\n"), (b"a\nb", b"a\nb\n")])
def test_appended_line_is_a_line_of_its_own(tmp_path, before, kept):
    (tmp_path / "log").write_bytes(before)
    with append_lines(tmp_path / "log") as file:
        file.write(b"new\n")
    assert (tmp_path / "log").read_bytes() == kept + b"new\n"
