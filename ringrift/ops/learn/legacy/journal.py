"""Read a journal, which has one checksummed event per line.

A torn last line was never acknowledged, and is skipped. Any other invalid line raises an error.
"""

import re
import zlib
from pathlib import Path

import msgspec

from ringrift.base.bounded import GIB, read_bounded
from ringrift.base.errors import UserError
from ringrift.base.versions import explain_unreadable
from ringrift.ops.learn.legacy.events import Event, RunCreated
from ringrift.ops.learn.legacy.progress import Progress
from ringrift.wire.decoding import json_decoder

MAX_JOURNAL_BYTES = GIB

# A partly written first line starts with checksum digits. Any other file is not a journal.
_CHECKSUM_DIGITS = 8
_TORN = re.compile(rb"[0-9a-f]{1,8}")

_decoder: msgspec.json.Decoder[Event] = json_decoder(Event)


class JournalError(UserError, ValueError):
    """A journal cannot be used. The message names the file and the fix."""


def read_journal(path: Path) -> Progress | None:
    """Return the run that a journal describes, or None if there is none. Raises `JournalError`."""
    try:
        events = read_events(read_bounded(path, MAX_JOURNAL_BYTES), str(path))
    except FileNotFoundError:
        return None
    except OSError as error:
        raise JournalError(
            f"Cannot read {path} ({error.strerror}). Choose another --out."
        ) from error
    if not events:
        return None
    if not isinstance(events[0], RunCreated):
        raise JournalError(f"{path} does not start with the run's creation. Choose another --out.")
    progress = Progress(events[0].settings)
    for event in events:
        progress.apply(event)
    return progress


def read_events(content: bytes, name: str) -> list[Event]:
    """Return a journal's events.

    Raises:
        JournalError: The file is not a journal, a line before the last is damaged, or an event is
            from an incompatible version.
    """
    events: list[Event] = []
    offset = 0
    while (end := content.find(b"\n", offset)) >= 0:
        checksum, _, body = content[offset:end].partition(b" ")
        if checksum != b"%08x" % zlib.crc32(body):
            if end < len(content) - 1:
                raise JournalError(
                    f"{name} is damaged at line {len(events) + 1}. Restore it from a backup, or "
                    "start a new run in another directory."
                )
            break
        try:
            events.append(_decoder.decode(body))
        except msgspec.DecodeError as error:
            where = f"{name}, line {len(events) + 1},"
            message = (
                f"{where} was written by another version of ringrift ({error}). Use that version, "
                "or start a new run in another directory."
            )
            raise JournalError(explain_unreadable(where, error, message)) from error
        offset = end + 1
    if not events and content and not _TORN.fullmatch(content[:_CHECKSUM_DIGITS]):
        raise JournalError(f"{name} is not a `ringrift learn` journal. Choose another --out.")
    return events
