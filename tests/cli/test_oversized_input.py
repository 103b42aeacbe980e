"""Commands reject huge files, endless devices and decompression bombs in bounded memory."""

import gzip
import os
import threading
from pathlib import Path

import pytest

from ringrift.base import text
from ringrift.base.bounded import GIB, MIB, UnsuitableFileError, read_bounded
from ringrift.cli.main import build_parser, exit_on_error

COMMANDS = [
    "profile check {file}",
    "engine verify {file}",
    "play --load {file}",
    "match --against random-1 --model {file}",
    "results summarize {folder}",
]


@pytest.mark.extended
@pytest.mark.parametrize("kind", ["huge", "device", "bomb", "blank lines", "open record"])
@pytest.mark.parametrize("command", COMMANDS)
def test_unsuitable_file_exits_2(tmp_path, monkeypatch, capsys, command, kind):
    monkeypatch.setattr(text, "MAX_RECORD_LINES", 1000)
    path = tmp_path / ("input.toml" if command.startswith("profile") else "matches.jsonl")
    if kind == "huge":
        path.touch()
        os.truncate(path, 4 * GIB)
    elif kind == "device":
        path.symlink_to("/dev/zero")
    else:
        unit = {"bomb": b"aa", "blank lines": b"\n\n", "open record": b"{\n"}[kind]
        path.write_bytes(gzip.compress(unit * MIB) * 256)
    with pytest.raises(SystemExit, match="2"), exit_on_error():
        build_parser()([word.format(file=path, folder=tmp_path) for word in command.split()])
    (message,) = capsys.readouterr().err.splitlines()
    assert str(path) in message


@pytest.mark.extended
@pytest.mark.parametrize("size", [10, 11])
def test_slow_pipe_is_read_up_to_the_limit(size):
    reader, writer = os.pipe()
    threading.Timer(0.1, lambda: (os.write(writer, bytes(size)), os.close(writer))).start()
    with os.fdopen(reader):
        path = Path(f"/dev/fd/{reader}")
        if size == 10:
            assert read_bounded(path, 10) == bytes(size)
        else:
            with pytest.raises(UnsuitableFileError):
                read_bounded(path, 10)
