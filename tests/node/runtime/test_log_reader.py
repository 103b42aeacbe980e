"""Reading a rotating log neither loses nor repeats lines, and returns inert text."""

import hashlib
import json
import random
from pathlib import Path

import pytest

from ringrift.node.runtime import job_log_files, log_reader
from ringrift.node.runtime.job_log_files import JobLogFiles, Quota
from ringrift.node.runtime.log_reader import GAP_NOTICE, START, parse_cursor, read_log
from ringrift.settings.logs.records import MAX_LINE_CHARS, encode_record, format_line


def record(text: str, level: str = "info", **fields: object) -> bytes:
    return json.dumps({"event": text, "level": level, "logger": "node", **fields}).encode() + b"\n"


def texts(page: log_reader.Page) -> list[str]:
    return [line.text for line in page.lines]


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(3))
def test_position_survives_rotation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    monkeypatch.setattr(job_log_files, "MAX_FILE_BYTES", 1_000)
    monkeypatch.setattr(log_reader, "BLOCK_BYTES", 37)
    rng, files = random.Random(seed), JobLogFiles(tmp_path)
    written, read, position = [], [], START
    for _ in range(100):
        for _ in range(rng.randrange(4)):
            lines = [str(len(written) + offset) for offset in range(rng.randint(1, 5))]
            files.append(1, record("\n".join(lines)))
            written += lines
        assert texts(read_log(files.path(1), 7)) == written[-7:]
        while (page := read_log(files.path(1), rng.randint(1, 4), position)).lines:
            read, position = read + texts(page), page.end
        assert page.end == read_log(files.path(1), 1).end
    assert read == written


def test_deleted_lines_are_reported(tmp_path: Path) -> None:
    path = tmp_path / "node.jsonl"
    path.write_bytes(record("old"))
    position = read_log(path, 10).end
    path.write_bytes(record("new"))
    assert texts(read_log(path, 10, position)) == [GAP_NOTICE.text, "new"]


def test_older_file_is_not_repeated_after_a_rename(tmp_path: Path) -> None:
    path = tmp_path / "node.jsonl"
    Path(f"{path}.2").write_bytes(encode_record(1.0, "info", "node", "older"))
    path.write_bytes(encode_record(2.0, "info", "node", "read"))
    position = read_log(path, 1).end
    Path(f"{path}.1").write_bytes(encode_record(3.0, "info", "node", "newer"))
    path.write_bytes(encode_record(4.0, "info", "node", "newest"))
    assert texts(read_log(path, 10, position)) == [GAP_NOTICE.text, "newer", "newest"]


@pytest.mark.parametrize("next_at", [3.0, 0.5], ids=["steady clock", "clock set back"])
def test_reader_waits_for_the_next_file_after_a_rename(tmp_path, next_at):
    path = tmp_path / "node.jsonl"
    Path(f"{path}.1").write_bytes(encode_record(1.0, "info", "node", "older"))
    path.write_bytes(encode_record(2.0, "info", "node", "read"))
    position = read_log(path, 1).end
    path.rename(f"{path}-20260101")
    page = read_log(path, 10, position)
    assert texts(page) == []
    path.write_bytes(encode_record(next_at, "info", "node", "new"))
    assert texts(read_log(path, 10, page.end)) == [GAP_NOTICE.text, "new"]


def test_position_from_an_earlier_version_stays_valid(tmp_path: Path) -> None:
    path, first = tmp_path / "node.jsonl", record("old")
    path.write_bytes(first + record("new"))
    position = log_reader.Position(hashlib.sha256(first).hexdigest()[:12], len(first))
    assert texts(read_log(path, 10, position)) == ["new"]


def test_incomplete_record_is_read_once_it_is_complete(tmp_path: Path) -> None:
    path = tmp_path / "node.jsonl"
    path.write_bytes(record("first") + record("second")[:10])
    page = read_log(path, 10)
    assert texts(page) == ["first"] and not read_log(path, 10, page.end).lines
    path.write_bytes(record("first") + record("second"))
    assert texts(read_log(path, 10, page.end)) == ["second"]


def test_record_cut_by_full_disk_does_not_damage_the_next(tmp_path: Path) -> None:
    files = JobLogFiles(tmp_path)
    files.append(1, record("cut")[:10])
    files.append(1, record("whole"))
    damaged, whole = read_log(files.path(1), 10).lines
    assert (damaged.level, whole.text) == ("warning", "whole")


def test_limit_counts_only_lines_of_the_level(tmp_path: Path) -> None:
    path = tmp_path / "node.jsonl"
    failure = record("failed", "critical", item=3, why="a b", exception="Traceback\n  frame")
    path.write_bytes(failure + record("chatter") * 50)
    page = read_log(path, 3, level="error")
    assert texts(page) == ['failed item=3 why="a b"', "Traceback", "  frame"]


@pytest.mark.extended
def test_page_size_is_limited(tmp_path: Path) -> None:
    path = tmp_path / "node.jsonl"
    path.write_bytes(record("é " * 5_000) * 200)
    page = read_log(path, 1_000, START)
    assert page.has_more and max(map(len, texts(page))) == MAX_LINE_CHARS
    assert len("".join(texts(page)).encode()) < log_reader.MAX_PAGE_BYTES


def test_escape_codes_are_visible_and_markup_is_literal(tmp_path: Path) -> None:
    path = tmp_path / "node.jsonl"
    hostile = "\x1b]0;title\x07\x1b[2J\r\x9b\u202e\ud800 [bold red]x[/] password=hunter22"
    path.write_bytes(encode_record(0.0, "info", "\x1b[1m", hostile))
    (line,) = read_log(path, 10).lines
    assert line.text == (
        r"\x1b]0;title\x07\x1b[2J\r\x9b\u202e\ud800 [bold red]x[/] password=[REDACTED]"
    )
    assert format_line(line).isprintable()


@pytest.mark.parametrize("cursor", ["", "n", ":0-0-0", "n:0-0", "n:0--1-0", "n:0-0-0," * 9])
def test_invalid_cursor_is_rejected(cursor: str) -> None:
    with pytest.raises(ValueError, match="invalid log"):
        parse_cursor(cursor)


def test_failed_and_running_jobs_outlast_successful_jobs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(job_log_files, "SUCCEEDED_QUOTA", Quota(jobs=2, bytes=10_000))
    monkeypatch.setattr(job_log_files, "FAILED_QUOTA", Quota(jobs=10, bytes=250))
    files = JobLogFiles(tmp_path)
    for item in range(1, 10):
        files.append(item, b"x" * 99 + b"\n")
        if item <= 3:
            files.mark_failed(item)
    files.prune(running={4})
    assert sorted(log.item for log in files.list_logs()) == [2, 3, 4, 8, 9]
