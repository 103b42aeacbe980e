"""Write match results in the format of earlier releases."""

from pathlib import Path

import msgspec

from ringrift.base.writing import fsync_descriptor, fsync_path
from ringrift.stats.results import RawMatch, prepare_for_append


def append_raw(path: Path, match: RawMatch) -> None:
    """Durably append a match. See `prepare_for_append` for the possible errors."""
    prepare_for_append(path)
    with path.open("ab") as file:
        file.write(msgspec.json.encode(match) + b"\n")
        file.flush()
        fsync_descriptor(file.fileno())
    fsync_path(path.parent)
