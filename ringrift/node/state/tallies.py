"""Each node's share of a candidate's uncertified match against the champion (format 15).

`Model.matches` holds only the sum. The tallies show whether the result depends on a single node,
and are removed once the candidate has a verdict or the champion is replaced.
"""

from operator import add

import msgspec
from msgspec.structs import replace

from ringrift.node.state.table import Table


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


class Tallies:
    """The table of uncertified tests, keyed by the candidate's hash."""

    def __init__(self) -> None:
        self.rows: Table[str, UncertifiedTest] = Table("tallies")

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
            updated = replace(own, histogram=tuple(map(add, own.histogram, histogram)))
        others = (tally for tally in test.tallies if tally is not own)
        self.rows[candidate] = replace(test, tallies=(*others, updated))

    def discard(self, candidate: str) -> None:
        if candidate in self.rows:
            del self.rows[candidate]
