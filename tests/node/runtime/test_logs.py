"""Both structlog and standard library records are written as JSON lines."""

import json
import logging
from pathlib import Path

import structlog

from ringrift.settings.logs.setup import logging_to


def read_records(path: Path) -> list[dict[str, object]]:
    return [json.loads(line) for line in path.read_text().splitlines()]


def test_records_become_json_lines(tmp_path: Path) -> None:
    path = tmp_path / "deep" / "node.jsonl"
    with logging_to(path, "info"):
        structlog.get_logger("worker").warning("refused", item=3)
        logging.getLogger("hypercorn.error").error("broke %s", "here")
        structlog.get_logger("worker").debug("not asked for")
        try:
            raise ValueError("deep inside")
        except ValueError as error:
            structlog.get_logger("worker").error("failed", exc_info=error)
    first, second, third = read_records(path)
    assert (first["event"], first["item"], first["level"]) == ("refused", 3, "warning")
    assert first["logger"] == "worker"
    assert (second["event"], second["level"]) == ("broke here", "error")
    assert "ValueError: deep inside" in str(third["exception"])
    assert all("timestamp" in line for line in (first, second, third))


def test_log_file_is_appended_after_restart(tmp_path: Path) -> None:
    path = tmp_path / "node.jsonl"
    for boot in (1, 2):
        with logging_to(path, "info"):
            structlog.get_logger("node").info("starts", boot=boot)
    assert [line["boot"] for line in read_records(path)] == [1, 2]
