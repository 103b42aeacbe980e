"""What all agree on, shared settings, the sessions by which a command runs once, and the audit.

A session is opened by a command and named by its log index, so it is never reused. It keeps the
results of its newest 64 sequence numbers; a number that was run gets its first result again, a
number that fell out of the window is refused without running. A restarted owner's old sessions end
with its new one: nothing of an earlier boot can take effect any more.

The newest 10,000 lines of the audit are kept. An archive takes what it lacks by `after` before they
leave.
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
    """Who leads in `term` is to hand over: to that voter, or to any other that can."""

    term: int
    to: str | None


class ClusterParameters(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """What all nodes go by."""

    timing: Timing = "local"
    format: int = 1
    transfer: Transfer | None = None


class Charter:
    """One row, once anything was decided."""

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
        """Have the leader of a term hand over; nothing happens when another term has begun."""
        self.rows[_KEY] = msgspec.structs.replace(self.current, transfer=Transfer(term, to))
        event = TransferRequested(term=term, to=to or "another voter")
        if to is None:
            return Effect(Done.of("election_requested", term=term), (event,))
        return Effect(Done.of("transfer_requested", term=term, node=to), (event,))

    def raise_format(self, wanted: int) -> Effect:
        """Raise the format; the caller has made sure that all who must support it do."""
        if wanted <= self.current.format:
            return Effect(Refused.of("format_unchanged", format=self.current.format))
        self.rows[_KEY] = msgspec.structs.replace(self.current, format=wanted)
        return Effect(Done.of("format_raised", format=wanted), (FormatRaised(format=wanted),))

    def check(self) -> None:
        """Assert that the one row is understood."""
        assert set(self.rows) <= {_KEY}, self.rows
        assert 1 <= self.current.format <= formats.NEWEST, self.current


class SettingChange(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A JSON value that `by` assigned to a setting at log index `index`."""

    index: int
    at_ms: int
    by: str
    value: str


class SharedSetting(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A setting that every leader goes by: its value as JSON, that before it, and who gave it by
    which entry. `before` is None where each node's own profile held."""

    value: str
    before: str | None
    by: str
    index: int
    history: tuple[SettingChange, ...] | msgspec.UnsetType = msgspec.UNSET
    """The latest changes since format 11, oldest first, including the current value."""


MAX_SETTING_HISTORY = 50
MAX_CHANGES_LENGTH = 200
MAX_SETTINGS = 200
"""Most settings that may be shared."""


class SharedSettings:
    """Shared settings by `section.field`."""

    def __init__(self, charter: Charter) -> None:
        self._charter = charter
        self.rows: Table[str, SharedSetting] = Table("settings")

    def update(self, values: Iterable[tuple[str, str]], by: str, index: int, at_ms: int) -> Effect:
        """Have all leaders go by these values from now on."""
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
        """The value of a setting as JSON, None where it is not shared."""
        row = self.rows.get(name)
        return None if row is None else row.value


WINDOW = 64
"""Sequence numbers of a session that may be outstanding at once."""
MAX_SESSIONS = 2_000
"""Most sessions open at once."""


class CachedResult(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The first run of sequence number `seq`: its log index and result."""

    seq: int
    index: int
    result: Result


class Session(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One session.

    `last_index` is its newest entry, `kept` is sorted by number, `floor` is the highest number that
    was forgotten.
    """

    id: int
    owner: str
    boot: int
    last_index: int
    floor: int = 0
    kept: tuple[CachedResult, ...] = ()


class Sessions:
    """Sessions by number."""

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

    def expire(self, session: int, last_index: int) -> Effect:
        row = self.rows.get(session)
        if row is None:
            return Effect(Done.of("session_not_open", session=session))
        if row.last_index > last_index:
            return Effect(Refused.of("session_in_use", session=session, index=last_index))
        del self.rows[session]
        return Effect(Done.of("session_expired", session=session))

    def close_all(self, owner: str) -> None:
        """End every session of an owner."""
        for session in [row.id for row in self.rows.values() if row.owner == owner]:
            del self.rows[session]

    def lookup(self, session: int, seq: int) -> CachedResult | SessionLost | None:
        """The first run of (session, seq), why it may not run, or None when it is to run now."""
        row = self.rows.get(session)
        if row is None:
            return SessionLost(Message.of("session_unknown", session=session))
        kept = next((kept for kept in row.kept if kept.seq == seq), None)
        if kept is None and seq <= row.floor:
            return SessionLost(
                Message.of("sequence_too_old", seq=seq, session=session, window=WINDOW)
            )
        return kept

    def cache_result(self, session: int, seq: int, index: int, result: Result) -> None:
        """Remember the result of a first run; nothing when the command ended its own session."""
        row = self.rows.get(session)
        if row is None:
            return
        kept = tuple(sorted((*row.kept, CachedResult(seq, index, result)), key=lambda it: it.seq))
        floor = row.floor
        if len(kept) > WINDOW:
            floor, kept = kept[0].seq, kept[1:]
        assert len(kept) <= WINDOW and floor < kept[0].seq
        self.rows[session] = msgspec.structs.replace(row, kept=kept, floor=floor, last_index=index)


def check_session(row: Session, index: int) -> None:
    """Assert what must hold of a session in a state as of entry `index`."""
    numbers = [kept.seq for kept in row.kept]
    assert row.last_index <= index and len(numbers) <= WINDOW, row
    assert numbers == sorted(set(numbers)) and row.floor < min(numbers, default=row.floor + 1), row


MAX_LINES = 10_000
"""Most lines kept; the oldest leave."""
MAX_TEXT = 300
"""Longest action, and longest result, of a line."""


class AuditLine(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One operation. `at_ms` is its proposer's wall clock; what was refused was not done."""

    at_ms: int
    actor: str
    action: str
    result: Text
    refused: bool


class Audit:
    """Lines by the log index of their operation."""

    def __init__(self) -> None:
        self.rows: Table[int, AuditLine] = Table("audit")
        self._order: deque[int] = deque()

    def record(self, index: int, line: AuditLine) -> None:
        """Enter the newest line."""
        if len(self.rows) >= MAX_LINES:
            del self.rows[self._order.popleft()]
        action = line.action[:MAX_TEXT]
        result = line.result[:MAX_TEXT] if isinstance(line.result, str) else line.result
        self.rows[index] = msgspec.structs.replace(line, action=action, result=result)
        self.index_row(index)

    def index_row(self, index: int) -> None:
        """Take note of a row that came in, each with a higher index than the one before."""
        assert not self._order or index > self._order[-1], index
        self._order.append(index)

    def newest(self, count: int) -> list[tuple[int, AuditLine]]:
        """The last so many lines, oldest first."""
        last = list(islice(reversed(self._order), count))
        return [(index, self.rows[index]) for index in reversed(last)]

    def after(self, index: int) -> list[tuple[int, AuditLine]]:
        """The lines after an index, oldest first."""
        newer: list[tuple[int, AuditLine]] = []
        for number in reversed(self._order):
            if number <= index:
                break
            newer.append((number, self.rows[number]))
        return newer[::-1]

    def check(self) -> None:
        """Assert that the order is that of the rows."""
        assert list(self._order) == sorted(self.rows) and len(self.rows) <= MAX_LINES
