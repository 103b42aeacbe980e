"""Log files stay bounded and come back after deletion."""

import logging
import os
from contextlib import closing
from pathlib import Path

from ringrift.settings.logs.files import FILES_KEPT, LogFileHandler, OutputLog


def test_log_is_rotated_and_recreated(tmp_path: Path) -> None:
    path = tmp_path / "node.jsonl"
    with closing(LogFileHandler(path, max_bytes=100)) as handler:
        for _ in range(100):
            handler.handle(logging.makeLogRecord({"msg": "x" * 20}))
        assert len(list(tmp_path.iterdir())) == FILES_KEPT + 1
        path.unlink()
        handler.handle(logging.makeLogRecord({"msg": "after"}))
    assert path.read_text() == "after\n"


def test_first_record_does_not_join_a_torn_line(tmp_path):
    path = tmp_path / "node.jsonl"
    path.write_text('{"timestamp": "2026-')
    with closing(LogFileHandler(path)) as handler:
        handler.handle(logging.makeLogRecord({"msg": "started"}))
    assert path.read_text().splitlines()[-1] == "started"


def test_redirected_output_is_rotated_and_recreated(tmp_path: Path) -> None:
    path = tmp_path / "up.log"
    with path.open("ab") as file:
        output = OutputLog(path, (file.fileno(),), max_bytes=6)
        os.write(file.fileno(), b"oldest newest")
        output.rotate()
        os.write(file.fileno(), b"next")
        assert (path.read_text(), (tmp_path / "up.log.1").read_text()) == ("next", "newest")
        path.unlink()
        output.rotate()
        os.write(file.fileno(), b"after")
    assert path.read_text() == "after"
