"""Identify archive shards: imported games that have moves and outcomes, but no search results.

The marker is part of the run ID, so it needs no support from the replicated state, and it survives
backups and imports into another cluster.
"""

from typing import Final

ARCHIVE_RUN_SUFFIX: Final = b"archive\0".hex()
"""The last 16 digits of an archive shard's run ID."""


def is_archive_run(run_id: str) -> bool:
    """Return whether a run ID belongs to an archive shard."""
    return run_id.endswith(ARCHIVE_RUN_SUFFIX)
