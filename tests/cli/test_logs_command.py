"""`ringrift logs` and `ringrift debug` work without a running node and reject invalid input."""

import json
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
import structlog

from ringrift.client import NotRunningError, RefusedError
from ringrift.ops import logs
from ringrift.settings.logs.records import encode_record
from ringrift.settings.logs.setup import logging_to
from ringrift.wire.logs import LogsView
from tests.support.cli import ringrift


def test_stopped_node_shows_why_it_exited(tmp_path: Path) -> None:
    (tmp_path / "sentinel.jsonl").write_bytes(encode_record(2e10, "info", "sentinel", "exited"))
    with pytest.raises(RuntimeError), logging_to(tmp_path / "node.jsonl", "info", stderr=False):
        raise RuntimeError("cannot use password=hunter22")
    done = ringrift("logs", "--data", tmp_path, "--json", "--lines", "2")
    texts = [json.loads(line)["text"] for line in done.stdout.splitlines()]
    assert texts == ["RuntimeError: cannot use password=[REDACTED]", "exited"]
    assert "hunter22" not in (tmp_path / "node.jsonl").read_text()


@pytest.mark.parametrize("is_terminal", [True, False])
def test_node_prints_json_unless_on_a_terminal(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, is_terminal: bool
) -> None:
    monkeypatch.setattr(sys.stderr, "isatty", lambda: is_terminal)
    monkeypatch.setenv("NO_COLOR", "1")
    with logging_to(None, "info"):
        structlog.get_logger("node").warning("slow \x1b[2J", item=3)
    (line,) = capsys.readouterr().err.splitlines()
    assert line.isprintable() and line.startswith("{") != is_terminal
    assert ("item=3" in line) == is_terminal


def test_follow_resumes_after_outages_until_the_job_finishes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def page(cursor: str, *, finished: bool = False) -> LogsView:
        return LogsView(node="n", job=9, lines=(), cursor=cursor, finished=finished)

    outages = [NotRunningError("stopped"), RefusedError("unreachable", 502)]
    responses, cursors = [*outages, page("b"), page("c", finished=True)], []

    def read(_limit: int, after: str) -> LogsView:
        cursors.append(after)
        if isinstance(response := responses.pop(0), Exception):
            raise response
        return response

    monkeypatch.setattr(logs, "POLL_INTERVAL_S", 0)
    source = SimpleNamespace(read=read, warn=print)
    assert len(list(logs.follow_log(source, page("a")))) == 2  # type: ignore[arg-type]
    assert cursors == ["a", "a", "a", "b"]
    responses.append(RefusedError("revoked", 403))
    with pytest.raises(RefusedError):
        list(logs.follow_log(source, page("a")))  # type: ignore[arg-type]


@pytest.mark.extended
def test_archive_lists_what_is_missing_and_never_overwrites(tmp_path: Path) -> None:
    (tmp_path / "node.jsonl").mkdir()
    (tmp_path / "identity.json").write_text("damaged")
    output = tmp_path / "support.tar.gz"
    command = ("debug", "--data", tmp_path, "--skip-doctor", "--json", "--output", output)
    result = json.loads(ringrift(*command).stdout)
    assert {"local/node.log", "local/identity.json", "cluster/"} <= set(result["missing"])
    assert ringrift(*command).returncode == 2
    assert output.stat().st_size == result["bytes"]


@pytest.mark.parametrize("option", [("--job", "nine"), ("--job", "../9"), ("--lines", "0")])
def test_invalid_option_is_rejected(tmp_path: Path, option: tuple[str, str]) -> None:
    done = ringrift("logs", "--data", tmp_path, *option)
    assert done.returncode != 0 and option[1] in done.stderr and not done.stdout
