"""The index that `ringrift import` keeps of known games and of its progress through each file.

The index is a cache in the node's data directory. The cluster state decides which shards exist, and
a shard that is missing from the index is read again, so deleting the index is safe.
"""

import sqlite3
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final, NamedTuple

INDEX_NAME: Final = "imports.sqlite"
_SCHEMA: Final = """
    PRAGMA locking_mode = EXCLUSIVE;
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = NORMAL;
    BEGIN EXCLUSIVE;
    CREATE TABLE IF NOT EXISTS shards (
        id INTEGER PRIMARY KEY,
        sha256 TEXT NOT NULL UNIQUE,
        config TEXT NOT NULL,
        run_id TEXT NOT NULL,
        first_game INTEGER NOT NULL,
        indexed_ms INTEGER NOT NULL
    );
    CREATE TABLE IF NOT EXISTS games (
        fingerprint BLOB NOT NULL,
        shard INTEGER NOT NULL,
        PRIMARY KEY (fingerprint, shard)
    ) WITHOUT ROWID;
    CREATE TABLE IF NOT EXISTS progress (path BLOB PRIMARY KEY, value BLOB NOT NULL);
    COMMIT;
"""


class IndexedShard(NamedTuple):
    """A shard whose games were added to the index at `indexed_ms`."""

    sha256: str
    config: str
    run_id: str
    first_game: int
    indexed_ms: int


class ImportIndex:
    """An open index, which is locked against other imports. Methods raise `sqlite3.Error`.

    Args:
        path: The database file, or None for a temporary index.
    """

    def __init__(self, path: Path | None) -> None:
        self._connection = sqlite3.connect(path or "", timeout=0)
        try:
            self._connection.executescript(_SCHEMA)
        except sqlite3.Error:
            self.close()
            raise

    def close(self) -> None:
        self._connection.close()

    def has_game(self, fingerprint: bytes) -> bool:
        """Return whether an indexed shard holds the game."""
        query = "SELECT 1 FROM games WHERE fingerprint = ? LIMIT 1"
        return bool(self._connection.execute(query, (fingerprint,)).fetchall())

    def has_shard(self, sha256: str) -> bool:
        """Return whether a shard's games are in the index."""
        query = "SELECT 1 FROM shards WHERE sha256 = ?"
        return bool(self._connection.execute(query, (sha256,)).fetchall())

    def add_shard(self, shard: IndexedShard, fingerprints: Iterable[bytes]) -> None:
        """Add a shard and its games in one transaction."""
        with self._connection as connection:
            row = connection.execute("INSERT INTO shards VALUES (NULL, ?, ?, ?, ?, ?)", shard)
            games = ((fingerprint, row.lastrowid) for fingerprint in fingerprints)
            connection.executemany("INSERT OR IGNORE INTO games VALUES (?, ?)", games)

    def retain_shards(self, is_counted: Callable[[IndexedShard], bool]) -> None:
        """Remove the shards that the cluster no longer counts, so that they can be imported again.

        Any file may hold their games, so all progress is discarded with them.
        """
        with self._connection as connection:
            rows = connection.execute("SELECT * FROM shards")
            removed = [(row[0],) for row in rows if not is_counted(IndexedShard(*row[1:]))]
            if removed:
                connection.executemany("DELETE FROM shards WHERE id = ?", removed)
                connection.execute("DELETE FROM games WHERE shard NOT IN (SELECT id FROM shards)")
                connection.execute("DELETE FROM progress")

    def load_progress(self, path: Path) -> bytes | None:
        """Return the value last saved for a file."""
        query = "SELECT value FROM progress WHERE path = ?"
        rows = self._connection.execute(query, (bytes(path.resolve()),)).fetchall()
        return rows[0][0] if rows else None

    def save_progress(self, values: Iterable[tuple[Path, bytes]]) -> None:
        """Save a value for each file in one transaction."""
        with self._connection as connection:
            rows = ((bytes(path.resolve()), value) for path, value in values)
            connection.executemany("INSERT OR REPLACE INTO progress VALUES (?, ?)", rows)
