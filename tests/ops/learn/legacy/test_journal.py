"""Corruption handling of the journals of earlier releases."""

import zlib
from pathlib import Path

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.ops.learn.legacy.events import Event, RunCreated
from ringrift.ops.learn.legacy.journal import JournalError, read_events, read_journal
from tests.support.learn import SETTINGS, cpu_time_used, shard_added, training_finished


def encode_event(event: Event) -> bytes:
    body = msgspec.json.encode(event)
    return b"%08x %s\n" % (zlib.crc32(body), body)


EVENTS: list[Event] = [
    RunCreated(SETTINGS, "0"),
    shard_added(0),
    training_finished(1),
    cpu_time_used("selfplay", 1.5),
]
CONTENT = b"".join(map(encode_event, EVENTS))


@given(st.integers(0, len(CONTENT)))
def test_truncation_preserves_complete_lines(length: int) -> None:
    events = read_events(CONTENT[:length], "journal")
    assert events == EVENTS[: len(events)]
    assert CONTENT[:length].count(b"\n") == len(events)


@given(st.integers(0, len(CONTENT) - len(encode_event(EVENTS[-1])) - 1), st.integers(1, 255))
def test_corruption_before_last_line_is_detected(at: int, change: int) -> None:
    content = bytearray(CONTENT)
    content[at] ^= change
    try:
        events = read_events(bytes(content), "journal")
    except JournalError as error:
        assert "damaged at line" in str(error)
    else:
        # Corrupting the newline before the last line is indistinguishable from a torn write.
        assert len(events) < len(EVENTS)


def test_unknown_event_is_reported_as_version_mismatch() -> None:
    body = b'{"type":"unknown","at_s":1.0}'
    content = CONTENT + b"%08x %s\n" % (zlib.crc32(body), body)
    with pytest.raises(JournalError, match=r"line 5, needs a newer version"):
        read_events(content, "journal")


def test_unrelated_file_is_rejected_and_left_intact(tmp_path: Path) -> None:
    path = tmp_path / "journal"
    path.write_text("my diary of one line")
    with pytest.raises(JournalError, match=r"is not a .* journal"):
        read_journal(path)
    assert path.read_text() == "my diary of one line"
