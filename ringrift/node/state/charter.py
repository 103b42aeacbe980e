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

from ringrift.node.state import formats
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


class Agreed(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """What all nodes go by."""

    timing: Timing = "local"
    format: int = 1
    transfer: Transfer | None = None


class Charter:
    """One row, once anything was decided."""

    def __init__(self) -> None:
        self.rows: Table[str, Agreed] = Table("charter")

    @property
    def agreed(self) -> Agreed:
        return self.rows.get(_KEY, Agreed())

    def set_timing(self, timing: Timing) -> Effect:
        if self.agreed.timing == timing:
            return Effect(Done(f"the timing is {timing} already"))
        self.rows[_KEY] = msgspec.structs.replace(self.agreed, timing=timing)
        return Effect(Done(f"the timing is now {timing}"), (TimingChanged(timing=timing),))

    def transfer(self, term: int, to: str | None) -> Effect:
        """Have the leader of a term hand over; nothing happens when another term has begun."""
        self.rows[_KEY] = msgspec.structs.replace(self.agreed, transfer=Transfer(term, to))
        heir = to or "another voter"
        event = TransferRequested(term=term, to=heir)
        return Effect(Done(f"the leader of term {term} hands over to {heir}"), (event,))

    def raise_format(self, wanted: int) -> Effect:
        """Raise the format; the caller has made sure that all who must support it do."""
        if wanted <= self.agreed.format:
            return Effect(Refused(f"The state has format {self.agreed.format} already."))
        self.rows[_KEY] = msgspec.structs.replace(self.agreed, format=wanted)
        return Effect(Done(f"the state has format {wanted}"), (FormatRaised(format=wanted),))

    def check(self) -> None:
        """Assert that the one row is understood."""
        assert set(self.rows) <= {_KEY}, self.rows
        assert 1 <= self.agreed.format <= formats.NEWEST, self.agreed


class SharedSetting(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A setting that every leader goes by: its value as JSON, that before it, and who gave it by
    which entry. `before` is None where each node's own profile held."""

    value: str
    before: str | None
    by: str
    index: int


MAX_SETTINGS = 200
"""Most settings that may be shared."""


class SharedSettings:
    """Shared settings by `section.field`."""

    def __init__(self) -> None:
        self.rows: Table[str, SharedSetting] = Table("settings")

    def give(self, values: Iterable[tuple[str, str]], by: str, index: int) -> Effect:
        """Have all leaders go by these values from now on."""
        changed = [(name, value) for name, value in values if self.value(name) != value]
        if len({*self.rows, *(name for name, _ in changed)}) > MAX_SETTINGS:
            return Effect(Refused(f"{MAX_SETTINGS} settings are shared, the most there may be."))
        if not changed:
            return Effect(Done("these are the cluster's settings already"))
        for name, value in changed:
            self.rows[name] = SharedSetting(value, self.value(name), by, index)
        said = ", ".join(f"{name} is now {value}" for name, value in changed)[:200]
        event = SettingsChanged(names=describe_changes(changed), count=len(changed))
        return Effect(Done(f"{said} for the whole cluster"), (event,))

    def value(self, name: str) -> str | None:
        """The value of a setting as JSON, None where it is not shared."""
        row = self.rows.get(name)
        return None if row is None else row.value


WINDOW = 64
"""Sequence numbers of a session that may be outstanding at once."""
MAX_SESSIONS = 2_000
"""Most sessions open at once."""


class Kept(msgspec.Struct, frozen=True, array_like=True, gc=False):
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
    kept: tuple[Kept, ...] = ()


class Sessions:
    """Sessions by number."""

    def __init__(self) -> None:
        self.rows: Table[int, Session] = Table("sessions")

    def open(self, index: int, owner: str, boot: int) -> Effect:
        if any(row.owner == owner and row.boot > boot for row in self.rows.values()):
            return Effect(Refused(f"{owner} has a session of a later life than {boot}."))
        for earlier in [r.id for r in self.rows.values() if r.owner == owner and r.boot < boot]:
            del self.rows[earlier]
        if len(self.rows) >= MAX_SESSIONS:
            return Effect(Refused(f"{MAX_SESSIONS} sessions are open, the most there may be."))
        self.rows[index] = Session(id=index, owner=owner, boot=boot, last_index=index)
        return Effect(SessionOpened(index))

    def expire(self, session: int, last_index: int) -> Effect:
        row = self.rows.get(session)
        if row is None:
            return Effect(Done(f"session {session} is not open"))
        if row.last_index > last_index:
            return Effect(Refused(f"Session {session} was used after entry {last_index}."))
        del self.rows[session]
        return Effect(Done(f"session {session} expired"))

    def end_of(self, owner: str) -> None:
        """End every session of an owner."""
        for session in [row.id for row in self.rows.values() if row.owner == owner]:
            del self.rows[session]

    def earlier(self, session: int, seq: int) -> Kept | SessionLost | None:
        """The first run of (session, seq), why it may not run, or None when it is to run now."""
        row = self.rows.get(session)
        if row is None:
            return SessionLost(f"Session {session} has expired or was never open; open a new one.")
        kept = next((kept for kept in row.kept if kept.seq == seq), None)
        if kept is None and seq <= row.floor:
            return SessionLost(f"Number {seq} of session {session} is older than {WINDOW} others.")
        return kept

    def keep(self, session: int, seq: int, index: int, result: Result) -> None:
        """Remember the result of a first run; nothing when the command ended its own session."""
        row = self.rows.get(session)
        if row is None:
            return
        kept = tuple(sorted((*row.kept, Kept(seq, index, result)), key=lambda it: it.seq))
        floor = row.floor
        if len(kept) > WINDOW:
            floor, kept = kept[0].seq, kept[1:]
        assert len(kept) <= WINDOW and floor < kept[0].seq
        self.rows[session] = msgspec.structs.replace(row, kept=kept, floor=floor, last_index=index)


def check(row: Session, index: int) -> None:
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
    result: str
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
        action, result = line.action[:MAX_TEXT], line.result[:MAX_TEXT]
        self.rows[index] = msgspec.structs.replace(line, action=action, result=result)
        self.entered(index)

    def entered(self, index: int) -> None:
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
