"""Durability, locking and corruption handling of the journal."""

import time
import zlib
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.learn.events import Event, RunCreated
from ringrift.learn.journal import Journal, JournalError, encode_event, read_events
from tests.support.learn import SETTINGS, cpu_time_used, shard_added, training_finished
from tests.support.power_loss import PowerLoss

EVENTS: list[Event] = [
    RunCreated(SETTINGS, "0"),
    shard_added(0),
    training_finished(1),
    cpu_time_used("selfplay", 1.5),
]
CONTENT = b"".join(map(encode_event, EVENTS))


@given(st.integers(0, len(CONTENT)))
def test_truncation_preserves_complete_lines(length: int) -> None:
    events, intact_bytes = read_events(CONTENT[:length], "journal")
    assert events == EVENTS[: len(events)]
    assert intact_bytes == len(b"".join(map(encode_event, events)))
    assert CONTENT[:length].count(b"\n") == len(events)


@given(st.integers(0, len(CONTENT) - len(encode_event(EVENTS[-1])) - 1), st.integers(1, 255))
def test_corruption_before_last_line_is_detected(at: int, change: int) -> None:
    content = bytearray(CONTENT)
    content[at] ^= change
    try:
        events, _ = read_events(bytes(content), "journal")
    except JournalError as error:
        assert "damaged at line" in str(error)
    else:
        # Corrupting the newline before the last line is indistinguishable from a torn write.
        assert len(events) < len(EVENTS)


def test_reopening_truncates_torn_line(tmp_path: Path) -> None:
    journal = Journal(tmp_path / "run" / "journal", time.sleep)
    for event in EVENTS[:2]:
        journal.append(event)
    journal.close()
    with (tmp_path / "run" / "journal").open("ab") as file:
        file.write(encode_event(EVENTS[2])[:-3])
    journal = Journal(tmp_path / "run" / "journal", time.sleep)
    assert journal.events == EVENTS[:2]
    journal.append(EVENTS[3])
    journal.close()
    assert (tmp_path / "run" / "journal").read_bytes() == b"".join(
        map(encode_event, [*EVENTS[:2], EVENTS[3]])
    )


def test_appended_events_survive_power_loss(tmp_path: Path, power: PowerLoss) -> None:
    journal = Journal(tmp_path / "runs" / "one" / "journal", time.sleep)
    for number, event in enumerate(EVENTS, start=1):
        journal.append(event)
        recovered = power.copy_durable_state() / "runs" / "one" / "journal"
        assert recovered.read_bytes() == b"".join(map(encode_event, EVENTS[:number]))
    journal.close()


def test_journal_is_locked_exclusively(tmp_path: Path) -> None:
    first = Journal(tmp_path / "journal", time.sleep)
    waited: list[float] = []
    with pytest.raises(JournalError, match="in use"):
        Journal(tmp_path / "journal", waited.append)
    assert waited
    # Opening succeeds if the lock is released during the retries.
    Journal(tmp_path / "journal", lambda _seconds: first.close()).close()


def test_unwritable_path_is_reported(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(JournalError, match="Choose another --out"):
        Journal(tmp_path / "file" / "journal", time.sleep)


def test_unknown_event_is_reported_as_version_mismatch() -> None:
    body = b'{"type":"unknown","at_s":1.0}'
    content = CONTENT + b"%08x %s\n" % (zlib.crc32(body), body)
    with pytest.raises(JournalError, match=r"line 5, needs a newer version"):
        read_events(content, "journal")


def test_unrelated_file_is_rejected_and_left_intact(tmp_path: Path) -> None:
    path = tmp_path / "journal"
    path.write_text("my diary of one line")
    with pytest.raises(JournalError, match=r"is not a .* journal"):
        Journal(path, time.sleep)
    assert path.read_text() == "my diary of one line"
