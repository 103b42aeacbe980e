"""Each node's share of a candidate's uncertified match against the champion (format 15).

`Model.matches` holds only the sum. The tallies show whether the result depends on a single node,
and are removed once the candidate has a verdict or the champion is replaced. From format 16, the
tallies behind the most recent verdicts are kept, including those of panels.
"""

from operator import add

import msgspec
from msgspec.structs import replace

from ringrift.cluster.state.table import Table

MAX_DECIDED_TESTS = 100
"""The number of verdicts whose tallies are kept."""


class Tally(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The histogram that one node reported, or that the holders of one panel seat reported."""

    nodes: tuple[str, ...]
    histogram: tuple[int, ...]


class UncertifiedTest(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A candidate's test without a panel.

    Attributes:
        champion: The opponent, or None if the candidate plays only the baselines.
        is_fallback: Whether it continues the test of a panel that could not finish.
    """

    champion: str | None
    tallies: tuple[Tally, ...] = ()
    is_fallback: bool = False


class DecidedTest(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The tallies against `champion` behind the verdict at log index `index` (format 16)."""

    index: int
    champion: str | None
    tallies: tuple[Tally, ...]


class Tallies:
    """The tables of uncertified and of decided tests, keyed by the candidate's hash."""

    def __init__(self) -> None:
        self.rows: Table[str, UncertifiedTest] = Table("tallies")
        self.decided: Table[str, DecidedTest] = Table("decided_tallies")

    def list_tallies(self, candidate: str) -> tuple[Tally, ...]:
        test = self.rows.get(candidate)
        return () if test is None else test.tallies

    def add(self, candidate: str, champion: str, node: str, histogram: tuple[int, ...]) -> None:
        """Add a node's result to its tally."""
        test = self.rows.get(candidate, UncertifiedTest(champion))
        own = next((tally for tally in test.tallies if node in tally.nodes), None)
        if own is None:
            updated = Tally((node,), histogram)
        else:
            updated = replace(
                own, histogram=tuple(map(add, own.histogram, histogram, strict=False))
            )
        others = (tally for tally in test.tallies if tally is not own)
        self.rows[candidate] = replace(test, tallies=(*others, updated))

    def discard(self, candidate: str) -> None:
        if candidate in self.rows:
            del self.rows[candidate]

    def keep(self, candidate: str, test: DecidedTest) -> None:
        """Keep a decided test, and forget the oldest if the table is full."""
        self.decided[candidate] = test
        if len(self.decided) > MAX_DECIDED_TESTS:
            _, oldest = min((row.index, key) for key, row in self.decided.items())
            del self.decided[oldest]
