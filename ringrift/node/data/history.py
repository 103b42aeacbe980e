"""Records events and games over time in a local SQLite file: to be looked at, never to decide by.

Fed from the log, so that it can be lost: an entry is recorded once however often it comes (events
are known by log index and ordinal), and a missing file is filled again from what the log still has.
What only this node observed (a failed loop) is recorded beside it without an index.
"""

import sqlite3
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import TypeVar

import msgspec
import structlog
import trio

from ringrift.node.raft.replica import FeedBehindError, Replica
from ringrift.node.runtime.clock import BlockingRunner, Clock
from ringrift.node.runtime.loops import LoopReporter
from ringrift.node.runtime.reporting import EventBus
from ringrift.node.state.results import Applied
from ringrift.node.state.shards import Shard
from ringrift.wire.decoding import json_decoder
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
"""Events kept however old; of older ones those that do not come with every item of work stay for
`RETENTION_MS`, in all up to ten times as many."""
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
_TOLD = "name || ' ' || ifnull(config, '') || ' ' || ifnull(node, '') || ' ' || text"
_PASSING = ", ".join(
    f"'{kind.__struct_config__.tag}'"
    for kind in (WorkQueued, WorkClaimed, WorkCompleted, WorkReturned, ShardRegistered)
)
"""What comes with every item of work: by far most events, and nobody asks for them next month."""
PROMOTED = str(ModelPromoted.__struct_config__.tag)
RATE_WINDOW_MS = 300_000
MIN_RATE_SPAN_MS = 30_000
"""Shortest measurement of a rate: children that began together hand in together, and the first few
seconds would promise several times of what comes."""

log: structlog.stdlib.BoundLogger = structlog.get_logger("history")
_fields_decoder: msgspec.json.Decoder[dict[str, MetricValue]] = json_decoder(dict[str, MetricValue])
T = TypeVar("T")

MAX_CORRUPT_FILES = 3
"""So many files that were damaged are kept."""
CORRUPTION_CODES = (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB)
"""What SQLite says of a damaged file; it says other things of one that another program has locked,
that this user may not write, or for which there is no room."""


def _is_damage(error: sqlite3.Error) -> bool:
    code: int | None = getattr(error, "sqlite_errorcode", None)
    if code is None:  # a text that is none any more: Python says so, not SQLite
        return isinstance(error, sqlite3.OperationalError)
    return code & 0xFF in CORRUPTION_CODES


def open_history(path: Path) -> "History":
    """Open the history; a damaged one is set aside, since the log can fill a new one.

    One that cannot be used now stays as it is, and this boot keeps what happens in memory: the log
    fills the file at the next start.
    """
    try:
        return History(path)
    except sqlite3.Error as error:
        # Tables that are not as they should be are an error of the question, elsewhere a defect.
        if not _is_damage(error) and error.sqlite_errorcode & 0xFF != sqlite3.SQLITE_ERROR:
            log.error("the history cannot be written until the next start", reason=str(error))
            return History(Path(":memory:"))
        _set_aside(path, error)
        return History(path)


def _set_aside(path: Path, error: sqlite3.Error) -> None:
    """Keep a damaged file beside the new one, and of those before it the newest."""
    endings = (old.name.rpartition("-")[2] for old in path.parent.glob(f"{path.stem}.damaged-*"))
    kept = sorted(int(ending) for ending in endings if ending.isdigit())
    aside = path.with_suffix(f".damaged-{kept[-1] + 1 if kept else 1}")
    for number in kept[: -MAX_CORRUPT_FILES + 1]:
        for ending in ("-wal", "-shm", ""):
            Path(f"{path.with_suffix(f'.damaged-{number}')}{ending}").unlink(missing_ok=True)
    # What SQLite keeps beside a file would be taken for a part of the next one.
    for ending in ("-wal", "-shm", ""):
        with suppress(FileNotFoundError):
            Path(f"{path}{ending}").replace(f"{aside}{ending}")
    log.error("the history was damaged; another one is begun", kept=str(aside), reason=str(error))


def _connect(path: Path) -> sqlite3.Connection:
    # Calls come from changing threads, one at a time.
    db = sqlite3.connect(path, isolation_level="IMMEDIATE", check_same_thread=False)
    # That of SQLite knows ASCII only.
    db.create_function("lowered", 1, str.lower, deterministic=True)
    try:
        db.executescript(SCHEMA)
    except sqlite3.Error:
        db.close()
        raise
    return db


class History:
    """The history file of one node; `is_behind` when another file was begun and nobody fills it."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._db = _connect(path)
        last = self._db.execute("SELECT seq FROM sqlite_sequence WHERE name = 'events'").fetchone()
        self._newest = int(last[0]) if last else 0
        self.is_behind = False

    def close(self) -> None:
        self._db.close()

    def run_with_recovery(self, work: Callable[[], T]) -> T:
        """Do something with this history, in another file if this one turns out to be damaged.

        Damage in the middle of a file shows only when something is looked for there.
        """
        try:
            return work()
        except sqlite3.DatabaseError as error:
            if not _is_damage(error):
                raise
            self._begin_another(error)
        return work()

    def _begin_another(self, error: sqlite3.Error) -> None:
        """Set the file aside and begin one whose numbers go on, for those who follow them."""
        self._db.close()
        self.is_behind = True
        try:
            _set_aside(self._path, error)
            self._db = _connect(self._path)
        except (sqlite3.Error, OSError) as reason:
            log.error("the history cannot be written until the next start", reason=str(reason))
            self._db = _connect(Path(":memory:"))
        with self._db:
            self._db.execute("INSERT INTO sqlite_sequence VALUES ('events', ?)", (self._newest,))

    @property
    def applied_index(self) -> int:
        """The newest log entry that is recorded here, 0 before the first."""
        (index,) = self._db.execute("SELECT applied FROM progress").fetchone()
        return int(index)

    def begin_replay(self) -> int:
        """Have it filled by whoever calls, from the entry after the one that is returned."""
        self.is_behind = False
        return self.applied_index

    def record(self, entries: Iterable[Applied]) -> list[EventView]:
        """Record what log entries did; returns the events that were new, in order."""
        if self.is_behind:
            return []  # they come again, after the older ones
        new: list[EventView] = []
        with self._db:
            for applied in entries:
                for ordinal, event in enumerate(applied.events):
                    view = self._insert(event, applied.at_ms, applied.index, ordinal)
                    new += [view] if view is not None else []
                    if isinstance(event, ShardRegistered):
                        self._insert_games(event.shard, applied.at_ms, event.config, event.games)
                self._advance(applied.index)
            self._trim(new)
        return new

    def record_local(self, event: AnyEvent, at_ms: int) -> EventView:
        """Record what only this node knows of."""
        with self._db:
            view = self._insert(event, at_ms, None, None)
            assert view is not None
            self._trim([view])
        return view

    def backfill(self, shards: Iterable[Shard], applied_index: int) -> None:
        """Take the games from the state, when the log no longer reaches back to what is missing."""
        with self._db:
            for shard in shards:
                facts = shard.facts
                self._insert_games(facts.sha256, shard.at_ms, facts.config, facts.games)
            self._advance(applied_index)

    def recent(self, limit: int, after: int | None, search: str = "") -> tuple[EventView, ...]:
        """Return at most `limit` events, oldest first: the first after `after`, or the newest.

        Only those in which every word of `wanted` occurs.
        """
        words = search.lower().split()
        matching = "".join(f" AND instr(lowered({_TOLD}), ?)" for _ in words)
        order = "DESC" if after is None else "ASC"
        query = f"SELECT * FROM events WHERE seq > ?{matching} ORDER BY seq {order} LIMIT ?"
        rows = self._db.execute(query, (after or 0, *words, limit)).fetchall()
        return tuple(_view(row) for row in (reversed(rows) if after is None else rows))

    def games_since(self, at_ms: int) -> list[tuple[str, int, int]]:
        """Return (config, at_ms, games) of the shards registered since `at_ms`, oldest first."""
        query = "SELECT config, at_ms, games FROM games WHERE at_ms >= ? ORDER BY at_ms"
        return self._db.execute(query, (at_ms,)).fetchall()

    def read_series(
        self, first: int, end: int, step_ms: int
    ) -> tuple[list[tuple[str, int, int]], list[tuple[str, int, float]]]:
        """Return (config, step, games) and (name, step, mean) of the steps `first` to `end`."""
        games = (
            "SELECT config, at_ms / :ms, sum(games) FROM games"
            " WHERE at_ms >= :first * :ms AND at_ms < :end * :ms GROUP BY 1, 2"
        )
        means = "SELECT name, step, mean FROM means WHERE step >= :first AND step < :end"
        asked = {"ms": step_ms, "first": first, "end": end}
        return self._db.execute(games, asked).fetchall(), self._db.execute(means, asked).fetchall()

    def store_means(self, step: int, means: Mapping[str, float], first: int, step_ms: int) -> None:
        """Keep the means of a step, and neither these nor games from before the `first` one."""
        rows = [(step, name, mean) for name, mean in means.items()]
        with self._db:
            self._db.executemany("INSERT OR REPLACE INTO means VALUES (?, ?, ?)", rows)
            self._db.execute("DELETE FROM means WHERE step < ?", (first,))
            self._db.execute("DELETE FROM games WHERE at_ms < ?", (first * step_ms,))

    def last_at_ms(self) -> dict[tuple[str, str | None], int]:
        """Return when an event of each name was last recorded: of each config, and under None of
        any."""
        query = "SELECT name, config, max(at_ms) FROM events GROUP BY name, config"
        found: dict[tuple[str, str | None], int] = {}
        for name, config, at_ms in self._db.execute(query):
            found[name, config] = at_ms
            found[name, None] = max(at_ms, found.get((name, None), 0))
        return found

    def promotions(self) -> list[tuple[str, int]]:
        """Return (model, at_ms) of every network that became champion, oldest first."""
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
        self._newest = cursor.lastrowid or self._newest
        found = self._db.execute("SELECT * FROM events WHERE seq = ?", (cursor.lastrowid,))
        return _view(found.fetchone())

    def _advance(self, index: int) -> None:
        self._db.execute("UPDATE progress SET applied = max(applied, ?)", (index,))

    def _insert_games(self, shard: str, at_ms: int, config: str, games: int) -> None:
        self._db.execute(
            "INSERT OR IGNORE INTO games VALUES (?, ?, ?, ?)", (shard, at_ms, config, games)
        )

    def _trim(self, new: list[EventView]) -> None:
        if any(view.seq % TRIM_EVERY == 0 for view in new):
            last, oldest_ms = new[-1].seq, int(new[-1].at * 1000) - RETENTION_MS
            self._db.execute(
                f"DELETE FROM events WHERE seq <= ? AND (at_ms < ? OR name IN ({_PASSING}))",
                (last - MAX_EVENTS, oldest_ms),
            )
            self._db.execute("DELETE FROM events WHERE seq <= ?", (last - 10 * MAX_EVENTS,))


def event_name(event: AnyEvent) -> str:
    """Return the name under which an event is known everywhere: its tag."""
    return str(event.__struct_config__.tag)


def _view(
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
    """Every event is recorded first and published to `recorded` then, with its number.

    `local` carries what this node observed itself; what the cluster decided comes from `replica`.
    `promoted` says of each network when it became champion, as far as the history goes back.
    """

    history: History
    replica: Replica
    local: EventBus[AnyEvent]
    recorded: EventBus[EventView]
    database_thread: BlockingRunner
    clock: Clock
    promoted: Mapping[str, tuple[int, ...]] = field(default_factory=dict[str, tuple[int, ...]])
    _order: trio.Lock = field(default_factory=trio.Lock)
    _games: dict[str, deque[tuple[int, int]]] = field(
        default_factory=dict[str, deque[tuple[int, int]]]
    )
    _last_at_ms: dict[tuple[str, str | None], int] = field(
        default_factory=dict[tuple[str, str | None], int]
    )
    _filling: trio.CancelScope = field(default_factory=trio.CancelScope)
    _published: int = 0

    def games_per_s(self, config: str) -> float | None:
        """Games a second by the shards of the last five minutes.

        None while fewer than two came, or the first of them less than half a minute ago, which
        only starts the measurement: its own games began earlier.
        """
        shards = self._games.get(config, deque())
        now_ms = self.clock.wall_ms()
        while shards and shards[0][0] < now_ms - RATE_WINDOW_MS:
            shards.popleft()
        if len(shards) < 2:
            return None
        elapsed_ms = now_ms - shards[0][0]
        games = sum(games for _, games in shards) - shards[0][1]
        return 1000 * games / elapsed_ms if elapsed_ms >= MIN_RATE_SPAN_MS else None

    def last_at_ms(self, event: str, config: str | None = None) -> int | None:
        """When an event of this name was last recorded, of one config or of any; None if it never
        was."""
        return self._last_at_ms.get((event, config))

    async def recent(
        self, limit: int, after: int | None, search: str = ""
    ) -> tuple[EventView, ...]:
        return await self.execute(lambda: self.history.recent(limit, after, search))

    async def execute(self, question: Callable[[], T]) -> T:
        """Ask the history something in its thread; a damaged file is begun anew, and filled."""
        answer = await self.database_thread(lambda: self.history.run_with_recovery(question))
        if self.history.is_behind:
            self._filling.cancel()  # and begun again, from the first entry that there is
        return answer

    async def run_feed(self, pulse: LoopReporter) -> None:
        """Record what the log says, from where the file ends, until cancelled."""
        while True:
            with trio.CancelScope() as self._filling:
                await self._fill(pulse)

    async def _fill(self, pulse: LoopReporter) -> None:
        """Record what the log says, from where the file ends, until that is damaged."""
        # First, so that damage which the next questions find begins this again, and only once.
        index = await self.execute(self.history.begin_replay)
        since_ms = self.clock.wall_ms() - RATE_WINDOW_MS
        recorded = await self.execute(lambda: self.history.games_since(since_ms))
        self._games.clear()  # after a restart all of them are among those recorded
        for config, at_ms, games in recorded:
            self._count_games(config, at_ms, games)
        self._last_at_ms |= await self.execute(self.history.last_at_ms)
        self.promoted = {}
        for model, at_ms in await self.execute(self.history.promotions):
            self._count_promotion(model, at_ms)
        pulse.ready("following the log")
        try:
            await self._follow(self.replica.feed(index), pulse)
        except FeedBehindError as behind:
            shards = list(self.replica.state.shards.rows.values())
            oldest = behind.oldest
            await self.execute(lambda: self.history.backfill(shards, oldest))
            await self._follow(self.replica.feed(oldest), pulse)

    async def _follow(self, feed: AsyncIterator[Applied], pulse: LoopReporter) -> None:
        async for applied in feed:
            await self._record(applied)
            pulse.report(
                {
                    "index": applied.index,
                    "events": self.recorded.published,
                    "watchers": self.recorded.readers,
                    "dropped": self.recorded.dropped,
                }
            )

    async def _record(self, applied: Applied) -> None:
        if not applied.events:
            return  # recorded with the next entry that says something; a feed may repeat itself
        async with self._order:
            events = await self.execute(lambda: self.history.record([applied]))
            is_news = applied.index > self._published
            self._published = max(self._published, applied.index if events else 0)
            for event in events:
                if is_news:
                    self.recorded.publish(event)
                for config in (event.config, None):
                    self._last_at_ms[event.name, config] = applied.at_ms
                if event.name == PROMOTED:
                    self._count_promotion(str(event.fields["model"]), applied.at_ms)
        for event in applied.events:
            if isinstance(event, ShardRegistered):
                self._count_games(event.config, applied.at_ms, event.games)

    async def run_local(self, pulse: LoopReporter) -> None:
        """Record what this node observes itself, until cancelled."""
        with self.local.subscribe() as events:
            pulse.ready("waiting for events")
            async for event in events:
                at_ms = self.clock.wall_ms()
                async with self._order:
                    record = partial(self.history.record_local, event, at_ms)
                    self.recorded.publish(await self.execute(record))
                pulse.report({"events": self.local.published, "dropped": self.local.dropped})

    def _count_games(self, config: str, at_ms: int, games: int) -> None:
        self._games.setdefault(config, deque(maxlen=10_000)).append((at_ms, games))

    def _count_promotion(self, model: str, at_ms: int) -> None:
        # Another mapping each time: who holds the last one may compare the two.
        self.promoted = {**self.promoted, model: (*self.promoted.get(model, ()), at_ms)}
