"""Client sessions, which make commands apply at most once.

A session's ID is the log index that opened it, so IDs are never reused. It caches the results of
its latest 64 sequence numbers: a retry gets the cached result, and anything older is rejected.
Opening a session closes those from the owner's earlier boots, which fences their commands.
"""

import msgspec

from ringrift.cluster.state.messages import Message
from ringrift.cluster.state.results import Done, Effect, Refused, Result, SessionLost, SessionOpened
from ringrift.cluster.state.table import Table

WINDOW = 64
"""Maximum number of outstanding requests per session."""
MAX_SESSIONS = 2_000
MAX_SESSIONS_PER_OWNER = 16
"""Limit from format 15. A node uses one session, and each retry to open it can leave another."""


class CachedResult(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The log index and result of the first execution of sequence number `seq`."""

    seq: int
    index: int
    result: Result


class Session(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """A client session.

    Attributes:
        last_index: Log index of the session's latest command.
        floor: Highest sequence number evicted from the cache.
        kept: Cached results, sorted by sequence number.
    """

    id: int
    owner: str
    boot: int
    last_index: int
    floor: int = 0
    kept: tuple[CachedResult, ...] = ()


class Sessions:
    """Open sessions by ID."""

    def __init__(self) -> None:
        self.rows: Table[int, Session] = Table("sessions")

    def open(self, index: int, owner: str, boot: int) -> Effect:
        if any(row.owner == owner and row.boot > boot for row in self.rows.values()):
            return Effect(Refused.of("session_boot_outdated", node=owner, boot=boot))
        for earlier in [r.id for r in self.rows.values() if r.owner == owner and r.boot < boot]:
            del self.rows[earlier]
        if len(self.rows) >= MAX_SESSIONS:
            return Effect(Refused.of("too_many_sessions", limit=MAX_SESSIONS))
        self.rows[index] = Session(id=index, owner=owner, boot=boot, last_index=index)
        return Effect(SessionOpened(index))

    def close_surplus(self, owner: str) -> int:
        """Close an owner's least recently used sessions above its limit, and return how many."""
        owned = sorted((row.last_index, row.id) for row in self.rows.values() if row.owner == owner)
        surplus = owned[:-MAX_SESSIONS_PER_OWNER]
        for _, session in surplus:
            del self.rows[session]
        return len(surplus)

    def expire(self, session: int, last_index: int) -> Effect:
        row = self.rows.get(session)
        if row is None:
            return Effect(Done.of("session_not_open", session=session))
        if row.last_index > last_index:
            return Effect(Refused.of("session_in_use", session=session, index=last_index))
        del self.rows[session]
        return Effect(Done.of("session_expired", session=session))

    def close_all(self, owner: str) -> None:
        """Close all sessions that belong to `owner`."""
        for session in [row.id for row in self.rows.values() if row.owner == owner]:
            del self.rows[session]

    def lookup(self, session: int, seq: int) -> CachedResult | SessionLost | None:
        """Return a request's cached result, None if it is new, or `SessionLost` if it is stale."""
        row = self.rows.get(session)
        if row is None:
            return SessionLost(Message.of("session_unknown", session=session))
        cached = next((cached for cached in row.kept if cached.seq == seq), None)
        if cached is None and seq <= row.floor:
            return SessionLost(
                Message.of("sequence_too_old", seq=seq, session=session, window=WINDOW)
            )
        return cached

    def cache_result(self, session: int, seq: int, index: int, result: Result) -> None:
        """Cache a command's result, unless the command closed its own session."""
        row = self.rows.get(session)
        if row is None:
            return
        cached = tuple(
            sorted((*row.kept, CachedResult(seq, index, result)), key=lambda entry: entry.seq)
        )
        floor = row.floor
        if len(cached) > WINDOW:
            floor = cached[0].seq
            cached = cached[1:]
        assert len(cached) <= WINDOW and floor < cached[0].seq
        self.rows[session] = msgspec.structs.replace(
            row, kept=cached, floor=floor, last_index=index
        )


def check_session(row: Session, index: int) -> None:
    """Assert a session's invariants at log index `index`."""
    numbers = [cached.seq for cached in row.kept]
    assert row.last_index <= index and len(numbers) <= WINDOW, row
    assert numbers == sorted(set(numbers)) and row.floor < min(numbers, default=row.floor + 1), row
