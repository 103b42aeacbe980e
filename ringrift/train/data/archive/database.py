"""Read games from the SQLite databases of the RingRift AI service.

The service had 18 schema versions and several writers, so a layout is recognized by its columns.
Each query reads one game, so that a service that is still writing is never blocked for long.
"""

import shutil
import sqlite3
import tempfile
from collections.abc import Generator
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

from ringrift.base.bounded import MIB
from ringrift.base.text import MAX_RECORD_BYTES
from ringrift.engine.config import quote_truncated
from ringrift.train.data.archive.entries import Entry, open_decompressed
from ringrift.train.data.archive.errors import (
    RejectedGameError,
    SourceError,
    UnrelatedFileError,
    oversized_record_error,
)
from ringrift.train.data.archive.records import (
    MAX_MOVES,
    LegacyMove,
    Record,
    RecordedGame,
    decode,
    parse_record,
)

LOCK_TIMEOUT_S: Final = 5.0
MIN_FREE_BYTES: Final = 256 * MIB
"""Disk space to leave free when making a temporary copy."""
_HEADER_BYTES: Final = 100
_GAME_COLUMNS: Final = (
    "game_id",
    "board_type",
    "num_players",
    "winner",
    "engine_mode",
    "metadata_json",
    "moves",
)


def read_database(path: Path, after: int | None) -> Generator[Entry]:
    """Yield the games whose row ID is above `after`, or all games if it is None.

    Raises:
        SourceError: The database is damaged, locked or not a game database.
    """
    try:
        with _open_database(path) as connection:
            yield from _GameTables(path, connection).read(after)
    except sqlite3.Error as error:
        if _get_primary_code(error) in (sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED):
            raise SourceError(
                f"{path} is locked by another process. Stop that process or wait for it to finish, "
                "then import the file again."
            ) from error
        raise SourceError(
            f"{path} cannot be read as a SQLite database ({error}). Copy it again, or salvage its "
            "games with the `.recover` command of sqlite3."
        ) from error


def _get_primary_code(error: sqlite3.Error) -> int:
    return getattr(error, "sqlite_errorcode", 0) & 0xFF


@contextmanager
def _open_database(path: Path) -> Generator[sqlite3.Connection]:
    """Open a database without writing to it, using a temporary copy only if necessary."""
    with ExitStack() as stack:
        with open_decompressed(path) as (content, file):
            compressed = content is not file
        connection = None if compressed else _connect_in_place(path)
        if connection is None:
            directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="ringrift-import-"))
            connection = _connect(_copy_database(path, Path(directory)), "mode=rw")
        yield stack.enter_context(closing(connection))


def _connect_in_place(path: Path) -> sqlite3.Connection | None:
    """Return a read-only connection, or None if reading requires write access."""
    uses_wal, has_wal = _check_header(path, path), _get_side_file(path, "-wal").exists()
    # Without a -shm file, no process shares the database, and `mode=ro` would leave one behind.
    try:
        if not uses_wal or (has_wal and _get_side_file(path, "-shm").exists()):
            return _connect(path, "mode=ro")
        return _connect_without_shared_memory(path) if has_wal else _connect(path, "immutable=1")
    except sqlite3.Error as error:
        if _get_primary_code(error) in (sqlite3.SQLITE_CANTOPEN, sqlite3.SQLITE_READONLY):
            return None
        raise


def _connect_without_shared_memory(path: Path) -> sqlite3.Connection:
    """Read a write-ahead log in exclusive mode, in which SQLite keeps its index in memory."""
    exclusive = "PRAGMA locking_mode = EXCLUSIVE"
    try:
        return _connect(path, "mode=ro", exclusive)
    except sqlite3.Error as error:
        if _get_primary_code(error) != sqlite3.SQLITE_IOERR:
            raise
    # No other process holds the lock, but a read-only file cannot take it either.
    return _connect(path, "mode=ro&vfs=unix-none", exclusive)


def _connect(path: Path, option: str, *pragmas: str) -> sqlite3.Connection:
    uri = f"{path.resolve().as_uri()}?{option}"
    connection = sqlite3.connect(uri, timeout=LOCK_TIMEOUT_S, isolation_level=None, uri=True)
    try:
        connection.text_factory = partial(bytes.decode, errors="replace")
        connection.setlimit(sqlite3.SQLITE_LIMIT_LENGTH, MAX_RECORD_BYTES)
        for pragma in (*pragmas, "PRAGMA trusted_schema = OFF"):
            connection.execute(pragma)
        connection.execute("SELECT count(*) FROM sqlite_master").fetchall()
    except sqlite3.Error:
        connection.close()
        raise
    return connection


def _get_side_file(path: Path, suffix: str) -> Path:
    return Path(f"{path.resolve()}{suffix}")


def _check_header(database: Path, source: Path) -> bool:
    """Return whether a database uses a write-ahead log. Raise SourceError if it is truncated."""
    with open_decompressed(database) as (content, _):
        header, size = content.read(_HEADER_BYTES), database.stat().st_size
    page_size = int.from_bytes(header[16:18])
    expected = (65_536 if page_size == 1 else page_size) * int.from_bytes(header[28:32])
    # A journal or write-ahead log may hold the missing pages.
    logged = any(_get_side_file(database, suffix).exists() for suffix in ("-wal", "-journal"))
    if size < _HEADER_BYTES or (size < expected and not logged):
        raise SourceError(
            f"{source} is a truncated SQLite database: it has {size:,} bytes, expected "
            f"{max(expected, _HEADER_BYTES):,}. Copy it again."
        )
    return header[18] == 2


def _copy_database(path: Path, directory: Path) -> Path:
    for suffix in ("", "-wal", "-journal"):
        source = _get_side_file(path, suffix) if suffix else path
        if source.exists():
            _copy_decompressed(source, directory / f"games.db{suffix}")
    _check_header(directory / "games.db", path)
    return directory / "games.db"


def _copy_decompressed(source: Path, target: Path) -> None:
    with open_decompressed(source) as (content, _), target.open("wb") as out:
        while block := content.read(4 * MIB):
            if shutil.disk_usage(target.parent).free < MIN_FREE_BYTES:
                raise SourceError(
                    f"{source} needs a temporary copy, but {target.parent.parent} has too little "
                    "free space. Set TMPDIR to a directory on a larger disk."
                )
            out.write(block)


class _GameTables:
    """The tables of an open game database."""

    def __init__(self, path: Path, connection: sqlite3.Connection) -> None:
        self._connection = connection
        games, moves = self._list_columns("games"), self._list_columns("game_moves")
        if not {"board_type", "num_players"} <= games:
            raise UnrelatedFileError(
                f"{path} is a SQLite database without games: expected a table `games` with the "
                "columns `board_type` and `num_players`."
            )
        self._columns = ", ".join(name if name in games else "NULL" for name in _GAME_COLUMNS)
        self._moves_query = None
        if {"game_id", "move_number", "move_json"} <= moves:
            self._moves_query = self._build_moves_query()
        elif "moves" not in games and (moves or "metadata_json" not in games):
            raise SourceError(
                f"{path} does not store complete moves: expected `game_moves.move_json` or "
                "`games.moves`. If it was consolidated or synchronized from other databases, "
                "import those instead."
            )

    def _list_columns(self, table: str) -> set[str]:
        query = (
            "SELECT c.name FROM sqlite_master t, pragma_table_info(t.name) c "
            "WHERE t.type = 'table' AND t.name = ?"
        )
        return {name for (name,) in self._connection.execute(query, (table,))}

    def _build_moves_query(self) -> str:
        """Return the query for one game's moves, indexing them first if the database does not."""
        indexed = self._connection.execute(
            "SELECT 1 FROM pragma_index_list('game_moves') i, pragma_index_info(i.name) c "
            "WHERE c.seqno = 0 AND c.name = 'game_id' AND NOT i.partial"
        ).fetchall()
        select = "SELECT CAST(move_json AS BLOB) FROM game_moves"
        if indexed:
            return f"{select} WHERE game_id = ? ORDER BY move_number"
        self._connection.executescript(
            "CREATE TEMP TABLE move_rows AS SELECT game_id AS game, rowid AS id FROM game_moves;"
            "CREATE INDEX temp.move_rows_by_game ON move_rows (game, id)"
        )
        rows = "SELECT id FROM move_rows WHERE game = ?"
        return f"{select} WHERE rowid IN ({rows}) ORDER BY move_number"

    def read(self, after: int | None) -> Generator[Entry]:
        """Yield the games after the given row ID."""
        execute = self._connection.execute
        (last,) = execute("SELECT max(rowid) FROM games").fetchone()
        position = -(2**63) if after is None else after
        query = "SELECT rowid FROM games WHERE rowid > ? ORDER BY rowid LIMIT 1"
        while rows := execute(query, (position,)).fetchall():
            (position,) = rows[0]
            location = f"row {position}"
            try:
                row = self._read_row(position)
                if row["game_id"] is not None:
                    location = f"game {quote_truncated(str(row['game_id']), 64)}"
                game = self._parse_game(row)
            except RejectedGameError as error:
                game = error
            except sqlite3.DataError:  # A value exceeds the connection's limit.
                game = oversized_record_error()
            fraction = min(1.0, max(0, position) / max(1, last or 0))
            yield Entry(position, location, fraction, game)

    def _read_row(self, position: int) -> dict[str, Any]:
        query = f"SELECT {self._columns} FROM games WHERE rowid = ?"
        rows = self._connection.execute(query, (position,)).fetchall()
        if not rows:
            raise RejectedGameError("no_moves", "it was deleted during the import")
        return dict(zip(_GAME_COLUMNS, rows[0], strict=True))

    def _parse_game(self, row: dict[str, Any]) -> RecordedGame:
        moves = self._read_moves(row["game_id"])
        if not moves and row["moves"]:
            moves = decode(row["moves"], list[LegacyMove | str])
        record = Record()
        if row["metadata_json"] and moves:
            with suppress(RejectedGameError):  # Here the metadata only names the players.
                record = decode(row["metadata_json"], Record)
        elif row["metadata_json"]:
            record = decode(row["metadata_json"], Record)
        record.moves = moves or record.moves
        if len(record.moves or ()) > MAX_MOVES:
            raise RejectedGameError("malformed", f"the game has more than {MAX_MOVES:,} moves")
        record.board_type, record.num_players = str(row["board_type"]), row["num_players"]
        record.winner = row["winner"] if isinstance(row["winner"], int) else None
        record.engine_mode = row["engine_mode"] or record.engine_mode
        return parse_record(record)

    def _read_moves(self, game_id: object) -> list[LegacyMove | str]:
        if self._moves_query is None:
            return []
        texts: list[bytes] = []
        size = 0
        with closing(self._connection.execute(self._moves_query, (game_id,))) as cursor:
            for (text,) in cursor:
                texts.append(text or b"null")
                size += len(texts[-1])
                if size > MAX_RECORD_BYTES:
                    raise oversized_record_error()
        return decode(b"[%b]" % b",".join(texts), list[LegacyMove | str])
