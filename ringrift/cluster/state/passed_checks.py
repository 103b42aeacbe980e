"""Each node's latest pass of the known-answer check (format 16).

A pass vouches for the results that the node delivered before it. When a node fails the check, only
its later results are withdrawn.
"""

import msgspec

from ringrift.cluster.state.table import Table


class PassedCheck(msgspec.Struct, frozen=True, kw_only=True, gc=False, array_like=True):
    """A pass of the known-answer check.

    Attributes:
        index: The log index that recorded it.
        oldest_claim: The oldest claim that the node held then, or else `index`. The pass does not
            vouch for a job that was still running.
        at_ms: The proposer's wall-clock time.
    """

    index: int
    oldest_claim: int
    at_ms: int


class PassedChecks:
    """The table of latest passes, keyed by node ID."""

    def __init__(self) -> None:
        self.rows: Table[str, PassedCheck] = Table("passed_checks")

    def discard(self, node: str) -> None:
        if node in self.rows:
            del self.rows[node]
