"""Detect a file's format from its content, and read the games of a supported format."""

import json
import re
from collections.abc import Generator
from pathlib import Path
from typing import Final, Literal

from ringrift.base.text import MAX_RECORD_BYTES
from ringrift.train.data.archive.database import read_database
from ringrift.train.data.archive.entries import Entry, open_decompressed
from ringrift.train.data.archive.errors import UnrelatedFileError
from ringrift.train.data.archive.json_lines import read_json_lines

Format = Literal["sqlite", "json", "npz", "pickle", "archive"]

_SNIFFED_BYTES: Final = 4096
# The first record may follow blank lines, and a title or the rest of a record that was cut.
_JSON_START: Final = re.compile(
    r"[\s\ufeff]*+(?:[^\r\n\0]*+[\r\n]\s*+)?(?:\[\s*)?(?:\{\s*[\"}]|\"\{\\\")"
)
_ARCHIVE_START: Final = re.compile(
    rb"\xfd7zXZ\0|BZh[1-9]1AY&SY|\x28\xb5\x2f\xfd|7z\xbc\xaf\x27\x1c|PK\x03\x04|.{257}ustar[\0 ]",
    re.DOTALL,
)
"""The signatures of xz, bzip2, Zstandard, 7z, ZIP and tar files."""
_PICKLE_START: Final = re.compile(rb"\x80[\x02-\x05]")
_ZIP_NAME_OFFSET: Final = 30
_EXPLANATIONS: Final[dict[Format, str]] = {
    "npz": "is a NumPy archive of training samples. It cannot be converted, because games cannot "
    "be rebuilt from input planes, which omit the order of rings in a stack. Import the databases, "
    "records or shards that it was exported from.",
    "pickle": "is a PyTorch checkpoint or another pickle. It cannot be converted, because old "
    "models use different inputs and a different policy layout. It was not loaded, because "
    "unpickling can run code. Import the games that it was trained on, and train a new model.",
    "archive": "is an archive, or is compressed with another program than gzip. Extract it, then "
    "import the result.",
}


def detect_format(path: Path) -> Format | None:
    """Return a file's format, or None for other files, including shards and models.

    Raises:
        SourceError: The file cannot be read.
    """
    with open_decompressed(path) as (content, _):
        start = content.read(_SNIFFED_BYTES)
        if not set(start) & set(b"\0\n"):  # The first line may be the long rest of a record.
            start += content.readline(MAX_RECORD_BYTES) + content.read(_SNIFFED_BYTES)
    if start.startswith(b"SQLite format 3\0"):
        return "sqlite"
    if start.startswith(b"PK\x03\x04"):
        length = int.from_bytes(start[26:28], "little")
        first_member = start[_ZIP_NAME_OFFSET : _ZIP_NAME_OFFSET + length]
        if first_member.endswith(b".npy"):
            return "npz"
        if first_member.endswith((b".pkl", b"/version")):
            return "pickle"
    if start.startswith((b"RRSHARD\n", b"RRCARRY\n")) or start[4:9] == b"\0\0\0\0{":
        return None  # A safetensors file starts with its header's length, which can be any bytes.
    if _ARCHIVE_START.match(start):
        return "archive"
    if _PICKLE_START.match(start):
        return "pickle"
    text = start.decode(json.detect_encoding(start), errors="replace")
    return "json" if _JSON_START.match(text) else None


def read_entries(path: Path, file_format: Format, after: int | None = None) -> Generator[Entry]:
    """Yield the records of a file that follow position `after`, or all records if it is None.

    Raises:
        SourceError: The file is damaged, or its format holds no games.
    """
    if file_format in _EXPLANATIONS:
        raise UnrelatedFileError(f"{path} {_EXPLANATIONS[file_format]}")
    yield from (read_database if file_format == "sqlite" else read_json_lines)(path, after)
