"""Cluster parameters, cluster settings, client sessions and the audit log.

Sessions make commands apply at most once. A session's ID is the log index that opened it, so IDs
are never reused. It caches the results of its latest 64 sequence numbers: a retry gets the cached
result, and anything older is rejected. Opening a session closes those from the owner's earlier
boots, which fences their commands.

The audit log keeps the latest 10,000 records. The archive copies them with `Audit.after` before
they are evicted.
"""

from collections import deque
from collections.abc import Iterable
from itertools import islice

import msgspec

from ringrift.node.state import formats, legacy_messages
from ringrift.node.state.messages import Message, Text
from ringrift.node.state.results import Done, Effect, Refused, Result, SessionLost, SessionOpened
from ringrift.node.state.table import Table
from ringrift.wire.events import FormatRaised, SettingsChanged, TimingChanged, TransferRequested
from ringrift.wire.join import Timing
from ringrift.wire.setting_text import describe_changes

_KEY = "cluster"


class Transfer(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A request for the leader of `term` to transfer leadership to `to`, or to any voter."""

    term: int
    to: str | None


class ClusterParameters(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """The timing profile, state format and latest leadership transfer request."""

    timing: Timing = "local"
    format: int = 1
    transfer: Transfer | None = None


class Charter:
    """The single-row table of cluster parameters, which is empty until one is set."""

    def __init__(self) -> None:
        self.rows: Table[str, ClusterParameters] = Table("charter")

    @property
    def current(self) -> ClusterParameters:
        return self.rows.get(_KEY, ClusterParameters())

    def store(self, text: Text) -> Text:
        """Return the representation of a message that the active state format stores."""
        if isinstance(text, Message) and self.current.format < formats.RESULT_CODES:
            return legacy_messages.render(text)
        return text

    def set_timing(self, timing: Timing) -> Effect:
        if self.current.timing == timing:
            return Effect(Done.of("timing_unchanged", timing=timing))
        self.rows[_KEY] = msgspec.structs.replace(self.current, timing=timing)
        return Effect(Done.of("timing_changed", timing=timing), (TimingChanged(timing=timing),))

    def transfer(self, term: int, to: str | None) -> Effect:
        """Request a leadership transfer. The request is ignored once `term` has ended."""
        self.rows[_KEY] = msgspec.structs.replace(self.current, transfer=Transfer(term, to))
        event = TransferRequested(term=term, to=to or "another voter")
        if to is None:
            return Effect(Done.of("election_requested", term=term), (event,))
        return Effect(Done.of("transfer_requested", term=term, node=to), (event,))

    def raise_format(self, target: int) -> Effect:
        """Upgrade the state format. The caller has checked that the members support it."""
        if target <= self.current.format:
            return Effect(Refused.of("format_unchanged", format=self.current.format))
        self.rows[_KEY] = msgspec.structs.replace(self.current, format=target)
        return Effect(Done.of("format_raised", format=target), (FormatRaised(format=target),))

    def check(self) -> None:
        """Assert that there is at most one row and that its format is supported."""
        assert set(self.rows) <= {_KEY}, self.rows
        assert 1 <= self.current.format <= formats.NEWEST, self.current


class SettingChange(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A JSON value that `by` assigned to a setting at log index `index`."""

    index: int
    at_ms: int
    by: str
    value: str


class SharedSetting(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A cluster setting's JSON value, assigned by `by` at log index `index`.

    `before` is the previous value, or None if each node used its own profile.
    """

    value: str
    before: str | None
    by: str
    index: int
    history: tuple[SettingChange, ...] | msgspec.UnsetType = msgspec.UNSET
    """The latest changes since format 11, oldest first, including the current value."""


MAX_SETTING_HISTORY = 50
MAX_CHANGES_LENGTH = 200
MAX_SETTINGS = 200


class SharedSettings:
    """Shared settings by `section.field`."""

    def __init__(self, charter: Charter) -> None:
        self._charter = charter
        self.rows: Table[str, SharedSetting] = Table("settings")

    def update(self, values: Iterable[tuple[str, str]], by: str, index: int, at_ms: int) -> Effect:
        """Store new JSON values and record the changes."""
        changed = [(name, value) for name, value in values if self.value(name) != value]
        if len({*self.rows, *(name for name, _ in changed)}) > MAX_SETTINGS:
            return Effect(Refused.of("too_many_settings", limit=MAX_SETTINGS))
        if not changed:
            return Effect(Done.of("settings_unchanged"))
        coded = self._charter.current.format >= formats.RESULT_CODES
        for name, value in changed:
            row = SharedSetting(value, self.value(name), by, index)
            if coded:
                earlier = self.rows[name].history or () if name in self.rows else ()
                history = (*earlier, SettingChange(index, at_ms, by, value))
                row = msgspec.structs.replace(row, history=history[-MAX_SETTING_HISTORY:])
            self.rows[name] = row
        separator = "=" if coded else legacy_messages.SETTING_SEPARATOR
        changes = ", ".join(separator.join(pair) for pair in changed)
        if len(changes) > MAX_CHANGES_LENGTH:
            changes = changes[:MAX_CHANGES_LENGTH] + ("…" if coded else "")
        event = SettingsChanged(names=describe_changes(changed), count=len(changed))
        return Effect(Done.of("settings_changed", changes=changes), (event,))

    def value(self, name: str) -> str | None:
        """Return a setting's JSON value, or None if it was never set."""
        row = self.rows.get(name)
        return None if row is None else row.value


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
            floor, cached = cached[0].seq, cached[1:]
        assert len(cached) <= WINDOW and floor < cached[0].seq
        self.rows[session] = msgspec.structs.replace(
            row, kept=cached, floor=floor, last_index=index
        )


def check_session(row: Session, index: int) -> None:
    """Assert a session's invariants at log index `index`."""
    numbers = [cached.seq for cached in row.kept]
    assert row.last_index <= index and len(numbers) <= WINDOW, row
    assert numbers == sorted(set(numbers)) and row.floor < min(numbers, default=row.floor + 1), row


MAX_LINES = 10_000
"""Maximum number of audit records. The oldest are evicted first."""
MAX_TEXT = 300
"""Maximum length of an audit record's action and of its result text."""


class AuditLine(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """An audit record. `at_ms` is the proposer's wall-clock time."""

    at_ms: int
    actor: str
    action: str
    result: Text
    refused: bool


class Audit:
    """Audit records by log index."""

    def __init__(self) -> None:
        self.rows: Table[int, AuditLine] = Table("audit")
        self._order: deque[int] = deque()

    def record(self, index: int, line: AuditLine) -> None:
        """Append a record, evicting the oldest if the table is full."""
        if len(self.rows) >= MAX_LINES:
            del self.rows[self._order.popleft()]
        action = line.action[:MAX_TEXT]
        result = line.result[:MAX_TEXT] if isinstance(line.result, str) else line.result
        self.rows[index] = msgspec.structs.replace(line, action=action, result=result)
        self.index_row(index)

    def index_row(self, index: int) -> None:
        """Index a newly inserted row. Rows must arrive in log order."""
        assert not self._order or index > self._order[-1], index
        self._order.append(index)

    def newest(self, count: int) -> list[tuple[int, AuditLine]]:
        """Return the latest `count` records, oldest first."""
        last = list(islice(reversed(self._order), count))
        return [(index, self.rows[index]) for index in reversed(last)]

    def after(self, index: int) -> list[tuple[int, AuditLine]]:
        """Return the records after a log index, oldest first."""
        newer: list[tuple[int, AuditLine]] = []
        for number in reversed(self._order):
            if number <= index:
                break
            newer.append((number, self.rows[number]))
        return newer[::-1]

    def check(self) -> None:
        """Assert that the index matches the rows."""
        assert list(self._order) == sorted(self.rows) and len(self.rows) <= MAX_LINES
