"""Append-only journal with one checksummed event per line.

An event is durable once `append` returns. A torn last line was never acknowledged and is truncated.
Any other invalid line raises an error.
"""

import fcntl
import os
import re
import zlib
from collections.abc import Callable
from pathlib import Path

import msgspec

from ringrift.base.bounded import GIB, read_bounded
from ringrift.base.errors import UserError
from ringrift.base.versions import explain_unreadable
from ringrift.base.writing import create_directory, fsync_descriptor, fsync_path
from ringrift.learn.events import Event
from ringrift.wire.decoding import json_decoder

MAX_JOURNAL_BYTES = GIB
_LOCK_ATTEMPTS = 10
_LOCK_RETRY_INTERVAL_S = 0.1

# A partly written first line starts with checksum digits. Other files must not be truncated.
_CHECKSUM_DIGITS = 8
_TORN = re.compile(rb"[0-9a-f]{1,8}")

_decoder: msgspec.json.Decoder[Event] = json_decoder(Event)


class JournalError(UserError, ValueError):
    """A journal cannot be used. The message names the file and the fix."""


def read_events(content: bytes, name: str) -> tuple[list[Event], int]:
    """Return a journal's events and the length of its intact prefix in bytes.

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
    return events, offset


def encode_event(event: Event) -> bytes:
    """Encode an event as a journal line, including the newline."""
    body = msgspec.json.encode(event)
    return b"%08x %s\n" % (zlib.crc32(body), body)


def _try_lock(file: int) -> bool:
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


class Journal:
    """An open journal, locked exclusively by this process."""

    def __init__(self, path: Path, wait: Callable[[float], object]) -> None:
        """Open or create the journal. Raise JournalError if it is damaged or in use.

        `wait` sleeps between lock attempts. Retrying is necessary because a job that was being
        forked when its parent was killed holds the lock briefly.
        """
        try:
            create_directory(path.parent)
            self._file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o644)
            fsync_path(path.parent)
        except OSError as error:
            raise JournalError(
                f"{path} cannot be written ({error.strerror}). Choose another --out."
            ) from error
        for _ in range(_LOCK_ATTEMPTS):
            if _try_lock(self._file):
                break
            wait(_LOCK_RETRY_INTERVAL_S)
        else:
            os.close(self._file)
            raise JournalError(
                f"{path} is in use by another `ringrift learn` process. Stop it, or choose "
                "another --out."
            )
        try:
            content = read_bounded(path, MAX_JOURNAL_BYTES)
        except OSError as error:
            os.close(self._file)
            raise JournalError(
                f"Cannot read {path} ({error.strerror}). Choose another --out."
            ) from error
        self.events, intact_bytes = read_events(content, str(path))
        os.ftruncate(self._file, intact_bytes)

    def append(self, event: Event) -> None:
        """Durably append an event. On OSError, the journal is left unchanged."""
        line = encode_event(event)
        before = os.fstat(self._file).st_size
        try:
            written = 0
            while written < len(line):
                written += os.write(self._file, line[written:])
            fsync_descriptor(self._file)
        except OSError:
            os.ftruncate(self._file, before)
            raise
        self.events.append(event)

    def close(self) -> None:
        os.close(self._file)
