"""Record events and game counts in a local SQLite database, for display only.

The database is disposable: it is rebuilt from the entries that remain in the Raft log. Recording is
idempotent because events are keyed by log index and ordinal. Local events, such as a failed
background loop, are stored without an index.
"""

import sqlite3
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import msgspec
import structlog
import trio

from ringrift.base.clock import BlockingRunner, Clock
from ringrift.cluster.state.results import Applied
from ringrift.cluster.state.shards import Shard
from ringrift.cluster.state.work import MAX_ITEMS_V15
from ringrift.node.data import attempts
from ringrift.node.raft.replica import EntryCursor, FeedBehindError, Replica
from ringrift.node.runtime.event_bus import EventBus
from ringrift.node.runtime.loops import LoopReporter
from ringrift.wire.decoding import json_decoder
from ringrift.wire.details import AttemptView
from ringrift.wire.events import (
    AnyEvent,
    ModelPromoted,
    ShardRegistered,
    WorkClaimed,
    WorkCompleted,
    WorkQueued,
    WorkReturned,
)
from ringrift.wire.views import EventView, MetricValue

MAX_EVENTS = 100_000
"""The number of recent events that are kept regardless of age.

Earlier events, except routine ones, are kept for `RETENTION_MS`, up to ten times this total.
"""
RETENTION_MS = 30 * 86_400_000
TRIM_EVERY = 1_000

SCHEMA = """
PRAGMA journal_mode = WAL;
PRAGMA synchronous = NORMAL;
CREATE TABLE IF NOT EXISTS events (
    seq INTEGER PRIMARY KEY AUTOINCREMENT,
    at_ms INTEGER NOT NULL,
    name TEXT NOT NULL,
    config TEXT,
    node TEXT,
    log_index INTEGER,
    ordinal INTEGER,
    text TEXT NOT NULL,
    fields TEXT NOT NULL,
    UNIQUE (log_index, ordinal)
);
CREATE TABLE IF NOT EXISTS games (
    shard TEXT PRIMARY KEY,
    at_ms INTEGER NOT NULL,
    config TEXT NOT NULL,
    games INTEGER NOT NULL
);
CREATE INDEX IF NOT EXISTS games_over_time ON games (config, at_ms);
CREATE TABLE IF NOT EXISTS means (
    step INTEGER, name TEXT, mean REAL, PRIMARY KEY (step, name)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS progress (one INTEGER PRIMARY KEY CHECK (one = 1), applied INTEGER);
INSERT OR IGNORE INTO progress VALUES (1, 0);
"""
_SEARCH_TEXT = "name || ' ' || ifnull(config, '') || ' ' || ifnull(node, '') || ' ' || text"
_ROUTINE_EVENTS = ", ".join(
    f"'{kind.__struct_config__.tag}'"
    for kind in (WorkQueued, WorkClaimed, WorkCompleted, WorkReturned, ShardRegistered)
)
"""Events that every work item produces. They are the vast majority and have no long-term value."""
PROMOTED = str(ModelPromoted.__struct_config__.tag)
"""The shortest span over which a rate is reported.

Jobs that start together also submit together, so a shorter span would overstate the rate.
"""

log: structlog.stdlib.BoundLogger = structlog.get_logger("history")
_fields_decoder: msgspec.json.Decoder[dict[str, MetricValue]] = json_decoder(dict[str, MetricValue])

MAX_CORRUPT_FILES = 3
"""The number of corrupt databases kept for inspection."""
CORRUPTION_CODES = (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB)
"""SQLite errors that indicate corruption, as opposed to a lock, a read-only file or a full disk."""


def _is_corruption(error: sqlite3.Error) -> bool:
    code: int | None = getattr(error, "sqlite_errorcode", None)
    if code is None:  # Python, not SQLite, reports text that is not valid UTF-8.
        return isinstance(error, sqlite3.OperationalError)
    return code & 0xFF in CORRUPTION_CODES


def open_history(path: Path) -> History:
    """Open the history database, replacing it if it is corrupt.

    If the file is only temporarily unusable, leave it untouched and record in memory. The file
    catches up from the Raft log at the next start.
    """
    try:
        return History(path)
    except sqlite3.Error as error:
        # SQLITE_ERROR while opening means a wrong schema. Anywhere else it would be a bug.
        if not _is_corruption(error) and error.sqlite_errorcode & 0xFF != sqlite3.SQLITE_ERROR:
            log.error(
                "history file is unusable; recording in memory until restart", reason=str(error)
            )
            return History(Path(":memory:"))
        _quarantine_file(path, error)
        return History(path)


def _quarantine_file(path: Path, error: sqlite3.Error) -> None:
    """Rename a corrupt database, keeping only the most recent `MAX_CORRUPT_FILES` of them."""
    suffixes = (old.name.rpartition("-")[2] for old in path.parent.glob(f"{path.stem}.damaged-*"))
    kept = sorted(int(suffix) for suffix in suffixes if suffix.isdigit())
    target = path.with_suffix(f".damaged-{kept[-1] + 1 if kept else 1}")
    for number in kept[: -MAX_CORRUPT_FILES + 1]:
        for suffix in ("-wal", "-shm", ""):
            Path(f"{path.with_suffix(f'.damaged-{number}')}{suffix}").unlink(missing_ok=True)
    # Move the WAL files too, or SQLite would apply them to the new database.
    for suffix in ("-wal", "-shm", ""):
        with suppress(FileNotFoundError):
            Path(f"{path}{suffix}").replace(f"{target}{suffix}")
    log.error("history file was corrupt and has been replaced", kept=str(target), reason=str(error))


def _connect(path: Path) -> sqlite3.Connection:
    # Calls come from different threads, but never concurrently.
    db = sqlite3.connect(path, isolation_level="IMMEDIATE", check_same_thread=False)
    # SQLite's lower() handles only ASCII.
    db.create_function("lowered", 1, str.lower, deterministic=True)
    try:
        db.executescript(SCHEMA + attempts.SCHEMA)
    except sqlite3.Error:
        db.close()
        raise
    return db


class History:
    """A node's history database.

    Attributes:
        is_behind: Whether the file was replaced and log replay has not yet restarted.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._db = _connect(path)
        last = self._db.execute("SELECT seq FROM sqlite_sequence WHERE name = 'events'").fetchone()
        self._last_seq = int(last[0]) if last else 0
        self.is_behind = False

    def close(self) -> None:
        self._db.close()

    def run_with_recovery[T](self, work: Callable[[], T]) -> T:
        """Run a database operation. If it detects corruption, replace the file and retry once.

        Corruption in the middle of a file is detected only when a query reads that page.
        """
        try:
            return work()
        except sqlite3.DatabaseError as error:
            if not _is_corruption(error):
                raise
            self._replace_database(error)
        return work()

    def _replace_database(self, error: sqlite3.Error) -> None:
        """Replace the database, continuing its sequence numbers so that cursors stay valid."""
        self._db.close()
        self.is_behind = True
        try:
            _quarantine_file(self._path, error)
            self._db = _connect(self._path)
        except (sqlite3.Error, OSError) as reason:
            log.error(
                "history file is unusable; recording in memory until restart", reason=str(reason)
            )
            self._db = _connect(Path(":memory:"))
        with self._db:
            self._db.execute("INSERT INTO sqlite_sequence VALUES ('events', ?)", (self._last_seq,))

    @property
    def applied_index(self) -> int:
        """The index of the last recorded log entry, or 0 if there is none."""
        (index,) = self._db.execute("SELECT applied FROM progress").fetchone()
        return int(index)

    def begin_replay(self) -> int:
        """Resume recording, and return the log index after which the caller must replay."""
        self.is_behind = False
        return self.applied_index

    def record(self, entries: Iterable[Applied]) -> list[EventView]:
        """Record the events of applied log entries and return the new events in order."""
        if self.is_behind:
            return []  # These entries will be replayed after the earlier ones.
        new: list[EventView] = []
        with self._db:
            for applied in entries:
                for ordinal, event in enumerate(applied.events):
                    view = self._insert(event, applied.at_ms, applied.index, ordinal)
                    if view is not None:
                        new.append(view)
                        attempts.record_attempt(self._db, applied, event)
                    if isinstance(event, ShardRegistered):
                        self._insert_games(event.shard, applied.at_ms, event.config, event.games)
                self._advance_index(applied.index)
            self._trim(new)
        return new

    def record_local(self, event: AnyEvent, at_ms: int) -> EventView:
        """Record an event that does not come from the Raft log."""
        with self._db:
            view = self._insert(event, at_ms, None, None)
            assert view is not None
            self._trim([view])
        return view

    def backfill(self, shards: Iterable[Shard], applied_index: int) -> None:
        """Restore game counts from the shard index when the missing log entries were compacted."""
        with self._db:
            for shard in shards:
                facts = shard.facts
                self._insert_games(facts.sha256, shard.at_ms, facts.config, facts.games)
            self._advance_index(applied_index)

    def recent(
        self, limit: int, after: int | None, search: str = "", names: Sequence[str] = ()
    ) -> tuple[EventView, ...]:
        """Return matching events, oldest first.

        Args:
            limit: The maximum number of events.
            after: The sequence number to continue after, or None for the most recent events.
            search: Words that must all occur in an event, ignoring case.
            names: The event names to return. Empty means all.
        """
        words = search.lower().split()
        matching = "".join(f" AND instr(lowered({_SEARCH_TEXT}), ?)" for _ in words)
        matching += f" AND name IN ({', '.join('?' * len(names))})" if names else ""
        order = "DESC" if after is None else "ASC"
        query = f"SELECT * FROM events WHERE seq > ?{matching} ORDER BY seq {order} LIMIT ?"
        rows = self._db.execute(query, (after or 0, *words, *names, limit)).fetchall()
        return tuple(_row_to_view(row) for row in (reversed(rows) if after is None else rows))

    def list_attempts(self, item: int, now_ms: int) -> tuple[AttemptView, ...]:
        """Return a work item's recorded attempts, oldest first."""
        return attempts.list_attempts(self._db, item, now_ms)

    def list_last_nodes(self) -> dict[int, str]:
        """Return the node of each recent work item's latest attempt, oldest first."""
        return attempts.list_last_nodes(self._db)

    def list_games_since(self, at_ms: int) -> list[tuple[str, int, int]]:
        """Return (config, at_ms, games) of the shards registered since `at_ms`, oldest first."""
        query = "SELECT config, at_ms, games FROM games WHERE at_ms >= ? ORDER BY at_ms"
        return self._db.execute(query, (at_ms,)).fetchall()

    def read_series(
        self, first: int, end: int, step_ms: int
    ) -> tuple[list[tuple[str, int, int]], list[tuple[str, int, float]]]:
        """Return (config, step, games) and (name, step, mean) rows for steps in [first, end)."""
        games = (
            "SELECT config, at_ms / :ms, sum(games) FROM games"
            " WHERE at_ms >= :first * :ms AND at_ms < :end * :ms GROUP BY 1, 2"
        )
        means = "SELECT name, step, mean FROM means WHERE step >= :first AND step < :end"
        parameters = {"ms": step_ms, "first": first, "end": end}
        return self._db.execute(games, parameters).fetchall(), self._db.execute(
            means, parameters
        ).fetchall()

    def store_means(self, step: int, means: Mapping[str, float], first: int, step_ms: int) -> None:
        """Store a step's means, and delete means and game counts from before step `first`."""
        rows = [(step, name, mean) for name, mean in means.items()]
        with self._db:
            self._db.executemany("INSERT OR REPLACE INTO means VALUES (?, ?, ?)", rows)
            self._db.execute("DELETE FROM means WHERE step < ?", (first,))
            self._db.execute("DELETE FROM games WHERE at_ms < ?", (first * step_ms,))

    def last_at_ms(self) -> dict[tuple[str, str | None], int]:
        """Return the latest time of each (event name, config) pair. None means any config."""
        query = "SELECT name, config, max(at_ms) FROM events GROUP BY name, config"
        found: dict[tuple[str, str | None], int] = {}
        for name, config, at_ms in self._db.execute(query):
            found[name, config] = at_ms
            found[name, None] = max(at_ms, found.get((name, None), 0))
        return found

    def list_promotions(self) -> list[tuple[str, int]]:
        """Return (model, at_ms) for each promotion to champion, oldest first."""
        query = "SELECT fields, at_ms FROM events WHERE name = ? ORDER BY at_ms"
        found = self._db.execute(query, (PROMOTED,))
        return [(str(_fields_decoder.decode(fields)["model"]), at_ms) for fields, at_ms in found]

    def _insert(
        self, event: AnyEvent, at_ms: int, index: int | None, ordinal: int | None
    ) -> EventView | None:
        fields: dict[str, MetricValue] = msgspec.structs.asdict(event)
        config, node = fields.pop("config", None), fields.pop("node", None)
        row = (at_ms, event_name(event), config, node, index, ordinal, event.summary())
        cursor = self._db.execute(
            "INSERT OR IGNORE INTO events (at_ms, name, config, node, log_index, ordinal, text,"
            " fields) VALUES (?, ?, ?, ?, ?, ?, ?, ?)",
            (*row, msgspec.json.encode(fields).decode()),
        )
        if cursor.rowcount == 0:
            return None
        self._last_seq = cursor.lastrowid or self._last_seq
        found = self._db.execute("SELECT * FROM events WHERE seq = ?", (cursor.lastrowid,))
        return _row_to_view(found.fetchone())

    def _advance_index(self, index: int) -> None:
        self._db.execute("UPDATE progress SET applied = max(applied, ?)", (index,))

    def _insert_games(self, shard: str, at_ms: int, config: str, games: int) -> None:
        self._db.execute(
            "INSERT OR IGNORE INTO games VALUES (?, ?, ?, ?)", (shard, at_ms, config, games)
        )

    def _trim(self, new: list[EventView]) -> None:
        if any(view.seq % TRIM_EVERY == 0 for view in new):
            last, oldest_ms = new[-1].seq, int(new[-1].at * 1000) - RETENTION_MS
            self._db.execute(
                f"DELETE FROM events WHERE seq <= ? AND (at_ms < ? OR name IN ({_ROUTINE_EVENTS}))",
                (last - MAX_EVENTS, oldest_ms),
            )
            self._db.execute("DELETE FROM events WHERE seq <= ?", (last - 10 * MAX_EVENTS,))
            attempts.trim_attempts(self._db)


def event_name(event: AnyEvent) -> str:
    """Return an event's public name, which is its serialization tag."""
    return str(event.__struct_config__.tag)


def _row_to_view(
    row: tuple[int, int, str, str | None, str | None, int | None, int, str, str],
) -> EventView:
    seq, at_ms, name, config, node, index, _ordinal, text, fields = row
    return EventView(
        seq=seq,
        at=at_ms / 1000,
        name=name,
        config=config,
        node=node,
        index=index,
        text=text,
        fields=_fields_decoder.decode(fields),
    )


@dataclass(slots=True)
class Recorder:
    """The background loops that store events and then publish them.

    Attributes:
        replica: The source of committed cluster events.
        local: The source of events that only this node observes.
        recorded: Receives each stored event with its sequence number.
        database_thread: Runs database calls one at a time, outside the event loop.
        promoted: The recorded times at which each model became champion.
        last_nodes: The node that ran each recent work item's latest attempt.
    """

    history: History
    replica: Replica
    local: EventBus[AnyEvent]
    recorded: EventBus[EventView]
    database_thread: BlockingRunner
    clock: Clock
    promoted: Mapping[str, tuple[int, ...]] = field(default_factory=dict[str, tuple[int, ...]])
    last_nodes: dict[int, str] = field(default_factory=dict[int, str])
    _publish_lock: trio.Lock = field(default_factory=trio.Lock)
    _last_at_ms: dict[tuple[str, str | None], int] = field(
        default_factory=dict[tuple[str, str | None], int]
    )
    _replay_scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    _published: int = 0

    def last_at_ms(self, event: str, config: str | None = None) -> int | None:
        """Return when an event last occurred for `config` (default: any), or None if never."""
        return self._last_at_ms.get((event, config))

    async def recent(
        self, limit: int, after: int | None, search: str = "", names: Sequence[str] = ()
    ) -> tuple[EventView, ...]:
        return await self.execute(lambda: self.history.recent(limit, after, search, names))

    async def list_attempts(self, item: int) -> tuple[AttemptView, ...]:
        """Return a work item's recorded attempts, oldest first."""
        return await self.execute(partial(self.history.list_attempts, item, self.clock.wall_ms()))

    async def execute[T](self, operation: Callable[[], T]) -> T:
        """Run an operation in the database thread, and rebuild the database if it is corrupt."""
        result = await self.database_thread(lambda: self.history.run_with_recovery(operation))
        if self.history.is_behind:
            self._replay_scope.cancel()  # Restart replay from the oldest available entry.
        return result

    async def run_feed(self, reporter: LoopReporter) -> None:
        """Record events from the Raft log until cancelled."""
        while True:
            with trio.CancelScope() as self._replay_scope:
                await self._replay(reporter)

    async def _replay(self, reporter: LoopReporter) -> None:
        """Reload the cached statistics, then follow the Raft log from the last recorded entry."""
        # Do this first, so that corruption found by the queries below causes exactly one restart.
        index = await self.execute(self.history.begin_replay)
        self._last_at_ms |= await self.execute(self.history.last_at_ms)
        self.last_nodes = await self.execute(self.history.list_last_nodes)
        self.promoted = {}
        for model, at_ms in await self.execute(self.history.list_promotions):
            self._count_promotion(model, at_ms)
        reporter.ready("following the Raft log")
        try:
            await self._follow(self.replica.feed(index), reporter)
        except FeedBehindError as behind:
            shards = list(self.replica.state.shards.rows.values())
            oldest = behind.oldest
            await self.execute(lambda: self.history.backfill(shards, oldest))
            await self._follow(self.replica.feed(oldest), reporter)

    async def _follow(self, feed: EntryCursor, reporter: LoopReporter) -> None:
        while True:
            batch = await feed.next_batch()
            # An index is saved with the next event. Replaying an entry without events is harmless.
            if eventful := [applied for applied in batch if applied.events]:
                await self._record(eventful)
            reporter.report(
                {
                    "index": batch[-1].index,
                    "events": self.recorded.published,
                    "watchers": self.recorded.readers,
                    "dropped": self.recorded.dropped,
                }
            )

    async def _record(self, batch: list[Applied]) -> None:
        """Store the events of several entries in one transaction, and publish them."""
        times_ms = {applied.index: applied.at_ms for applied in batch}
        async with self._publish_lock:
            published = self._published
            for event in await self.execute(lambda: self.history.record(batch)):
                assert event.index is not None, event
                if event.index > published:
                    self._published = event.index
                    self.recorded.publish(event)
                for config in (event.config, None):
                    self._last_at_ms[event.name, config] = times_ms[event.index]
                if event.name == PROMOTED:
                    self._count_promotion(str(event.fields["model"]), times_ms[event.index])
        for applied in batch:
            self._update_statistics(applied)

    def _update_statistics(self, applied: Applied) -> None:
        for event in applied.events:
            if isinstance(event, WorkClaimed):
                self.last_nodes[event.item] = event.node
                if len(self.last_nodes) > MAX_ITEMS_V15:
                    del self.last_nodes[next(iter(self.last_nodes))]

    async def run_local(self, reporter: LoopReporter) -> None:
        """Record local events until cancelled."""
        with self.local.subscribe() as events:
            reporter.ready("waiting for events")
            async for event in events:
                at_ms = self.clock.wall_ms()
                async with self._publish_lock:
                    record = partial(self.history.record_local, event, at_ms)
                    self.recorded.publish(await self.execute(record))
                reporter.report({"events": self.local.published, "dropped": self.local.dropped})

    def _count_promotion(self, model: str, at_ms: int) -> None:
        # Copy on write, so that readers can detect changes by comparing with their old mapping.
        self.promoted = {**self.promoted, model: (*self.promoted.get(model, ()), at_ms)}
