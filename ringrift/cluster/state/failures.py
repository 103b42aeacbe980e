"""Each node's consecutive job failures, by kind of work (format 15).

The leader uses them to choose evaluators, and every node uses them to name a failing worker. A
streak ends when the node delivers a result, restarts or leaves, or its circuit breakers are reset.
"""

from collections.abc import Mapping
from typing import Final

import msgspec
from msgspec.structs import replace

from ringrift.cluster.state import formats
from ringrift.cluster.state.messages import Text
from ringrift.cluster.state.parameters import ParameterTable
from ringrift.cluster.state.table import Table
from ringrift.wire.work_kinds import Kind

MIN_FAILING_STREAK: Final = 2
"""One failure is routine on a rented machine. A second in a row points to the node."""


class FailureStreak(msgspec.Struct, frozen=True, kw_only=True, gc=False, array_like=True):
    """Consecutive failed attempts of one kind of work on one node.

    Attributes:
        index: The log index of the latest failure.
        since_ms: The proposer's wall-clock time at the first failure.
        error: The most recent reason.
    """

    count: int
    index: int
    since_ms: int
    error: Text

    @property
    def is_failing(self) -> bool:
        return self.count >= MIN_FAILING_STREAK


class Failures:
    """The table of failure streaks, keyed by node ID. It is empty before format 15."""

    def __init__(self, parameters: ParameterTable) -> None:
        self._parameters = parameters
        self.rows: Table[str, dict[Kind, FailureStreak]] = Table("failures")

    def list_failing(self, node: str) -> Mapping[Kind, FailureStreak]:
        """Return the kinds of work that keep failing on a node."""
        return {kind: it for kind, it in self.rows.get(node, {}).items() if it.is_failing}

    def find(self, node: str, kind: Kind) -> FailureStreak | None:
        return self.rows.get(node, {}).get(kind)

    def record(self, node: str, kind: Kind, error: Text, index: int, at_ms: int) -> None:
        """Start or extend a streak."""
        if self._parameters.current.format < formats.PANEL_REFILLS:
            return
        streak = self.find(node, kind)
        if streak is None:
            streak = FailureStreak(count=1, index=index, since_ms=at_ms, error=error)
        else:
            streak = replace(streak, count=streak.count + 1, index=index, error=error)
        self.rows[node] = {**self.rows.get(node, {}), kind: streak}

    def clear(self, node: str, kind: Kind | None = None) -> None:
        """End a node's streak for one kind of work, or for all kinds."""
        streaks = self.rows.get(node, {})
        kept: dict[Kind, FailureStreak] = {
            other: it for other, it in streaks.items() if kind not in (None, other)
        }
        if kept:
            self.rows[node] = kept
        elif streaks:
            del self.rows[node]
