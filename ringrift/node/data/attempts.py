"""Record each work item's attempts in the history database. Every function blocks."""

import sqlite3

from ringrift.cluster.state.results import Applied
from ringrift.cluster.state.work import MAX_ITEMS_V15
from ringrift.wire.details import AttemptOutcome, AttemptView
from ringrift.wire.events import (
    AnyEvent,
    WorkCancelled,
    WorkClaimed,
    WorkCompleted,
    WorkFailed,
    WorkReturned,
)

MAX_ATTEMPTS = 50_000
MAX_ATTEMPTS_SHOWN = 100
SCHEMA = """
CREATE TABLE IF NOT EXISTS attempts (
    item INTEGER NOT NULL,
    claim INTEGER NOT NULL,
    node TEXT NOT NULL,
    started_ms INTEGER NOT NULL,
    ended_ms INTEGER,
    outcome TEXT NOT NULL DEFAULT 'running',
    reason TEXT NOT NULL DEFAULT '',
    UNIQUE (item, claim)
);
"""


def record_attempt(db: sqlite3.Connection, applied: Applied, event: AnyEvent) -> None:
    """Start or end an attempt, if the event does either."""
    outcome: AttemptOutcome
    match event:
        case WorkClaimed():
            # The end of an earlier attempt is missing if its log entry was compacted.
            db.execute("DELETE FROM attempts WHERE item = ? AND ended_ms IS NULL", (event.item,))
            db.execute(
                "INSERT OR IGNORE INTO attempts (item, claim, node, started_ms) VALUES (?,?,?,?)",
                (event.item, event.claim, event.node, applied.at_ms),
            )
            return
        case WorkCompleted():
            outcome, reason = "completed", ""
        case WorkFailed():
            outcome, reason = "failed", event.reason
        case WorkCancelled():
            outcome, reason = "released", "the item was cancelled"
        case WorkReturned():
            outcome, reason = event.outcome, event.reason
        case _:
            return
    db.execute(
        "UPDATE attempts SET ended_ms = ?, outcome = ?, reason = ?"
        " WHERE item = ? AND ended_ms IS NULL",
        (applied.at_ms, outcome, reason, event.item),
    )


def trim_attempts(db: sqlite3.Connection) -> None:
    """Delete all but the latest `MAX_ATTEMPTS` attempts."""
    query = "DELETE FROM attempts WHERE rowid <= (SELECT max(rowid) FROM attempts) - ?"
    db.execute(query, (MAX_ATTEMPTS,))


def list_attempts(db: sqlite3.Connection, item: int, now_ms: int) -> tuple[AttemptView, ...]:
    """Return an item's latest attempts, oldest first."""
    rows = db.execute(
        "SELECT node, started_ms, ifnull(ended_ms, ?), outcome, reason FROM attempts"
        " WHERE item = ? ORDER BY claim DESC LIMIT ?",
        (now_ms, item, MAX_ATTEMPTS_SHOWN),
    ).fetchall()
    return tuple(
        AttemptView(node, started_ms / 1000, max(0, ended_ms - started_ms) / 1000, outcome, reason)
        for node, started_ms, ended_ms, outcome, reason in reversed(rows)
    )


def list_last_nodes(db: sqlite3.Connection) -> dict[int, str]:
    """Return the node of each recent item's latest attempt, oldest first."""
    query = "SELECT item, node FROM attempts ORDER BY rowid DESC LIMIT ?"
    return dict(reversed(db.execute(query, (MAX_ITEMS_V15,)).fetchall()))
