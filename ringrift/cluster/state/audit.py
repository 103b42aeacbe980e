"""The audit log, which keeps the latest 10,000 records.

The archive copies them with `Audit.after` before they are evicted.
"""

from collections import deque
from itertools import islice

import msgspec

from ringrift.cluster.state.messages import Text
from ringrift.cluster.state.table import Table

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
