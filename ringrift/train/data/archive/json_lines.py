"""Read games from JSON Lines files, or from JSON files that hold one game."""

import os
from collections.abc import Generator, Iterator
from pathlib import Path
from typing import Final, TextIO

from ringrift.base.text import MAX_RECORD_BYTES, decode_stream, json_lines
from ringrift.train.data.archive.entries import Entry, open_decompressed
from ringrift.train.data.archive.errors import (
    RejectedGameError,
    SourceError,
    UnrelatedFileError,
    oversized_record_error,
)
from ringrift.train.data.archive.records import Record, decode, parse_record

MAX_MALFORMED_RECORDS: Final = 1_000
"""Number of consecutive malformed records after which the rest of a file is not read."""
_OVERSIZED: Final = "{oversized}"
"""Stands for a line that is too long to read, which keeps the numbers of the other lines."""


def read_json_lines(path: Path, after: int | None) -> Generator[Entry]:
    """Yield the records that start after line `after`, or all records if it is None.

    Raises:
        SourceError: The file is damaged or holds no games.
    """
    # Malformed records are held back until a game shows that this is a file of games.
    malformed: list[Entry] = []
    has_games = after is not None
    for entry in _read_entries(path, after or 0):
        if isinstance(entry.game, RejectedGameError) and entry.game.reason == "malformed":
            malformed.append(entry)
            if len(malformed) >= MAX_MALFORMED_RECORDS:
                break
        else:
            yield from malformed
            yield entry
            malformed, has_games = [], True
    if not has_games:
        first = f" ({malformed[0].location}: {malformed[0].game})" if malformed else ""
        raise UnrelatedFileError(
            f"{path} holds no recorded games{first}. Expected one JSON object per game; convert a "
            "JSON array with `jq -c '.[]'`."
        )
    if len(malformed) >= MAX_MALFORMED_RECORDS:
        raise SourceError(
            f"{path} has {len(malformed):,} malformed records in a row from "
            f"{malformed[0].location} ({malformed[0].game}). Remove them and import it again."
        )
    yield from malformed


def _read_entries(path: Path, after: int) -> Generator[Entry]:
    with open_decompressed(path) as (content, file), decode_stream(content) as text:
        size = max(1, os.fstat(file.fileno()).st_size)
        for line, record in json_lines(_replace_oversized_lines(text)):
            if line <= after:
                continue
            try:
                if record == _OVERSIZED:
                    raise oversized_record_error()
                # The web game stores some final states as a JSON string that holds the object.
                unquoted = decode(record, str) if record.startswith('"{') else record
                game = parse_record(decode(unquoted, Record))
            except RejectedGameError as error:
                game = error
            yield Entry(line, f"line {line}", min(1.0, file.tell() / size), game)


def _replace_oversized_lines(text: TextIO) -> Iterator[str]:
    while line := text.readline(MAX_RECORD_BYTES + 1):
        if len(line) <= MAX_RECORD_BYTES:
            yield line
            continue
        while line and not line.endswith("\n"):
            line = text.readline(MAX_RECORD_BYTES)
        yield _OVERSIZED
