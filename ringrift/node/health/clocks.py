"""Detect clock skew by comparing this node's clock with its peers' clocks. Performs no I/O.

A node with a wrong clock would sign certificates whose validity period other nodes reject.
"""

from statistics import median_low

from ringrift.base.format import format_duration

SKEW_TOLERANCE_S = 60.0
"""Smallest clock offset that counts as skew. Message delay can explain smaller offsets."""
MAX_SIGNING_SKEW_S = 3600.0
"""Clock skew at which a node stops signing certificates.

A smaller skew is safe because certificates are backdated by a day.
"""


class ClockSkew:
    """The latest offset of this node's clock from each peer's clock, in seconds."""

    def __init__(self) -> None:
        self._offsets: dict[str, float] = {}

    def record(self, peer: str, peer_ms: int, local_ms: int) -> None:
        """Record a peer's wall-clock time."""
        self._offsets[peer] = (local_ms - peer_ms) / 1000

    def forget(self, peer: str) -> None:
        """Forget a disconnected peer."""
        self._offsets.pop(peer, None)

    def offset_s(self) -> float:
        """Return this clock's offset (positive if ahead), or 0 if a majority of clocks agree.

        In a tie either side could be wrong, so both sides report an offset.
        """
        skewed = [offset for offset in self._offsets.values() if abs(offset) >= SKEW_TOLERANCE_S]
        return median_low(skewed) if 2 * len(skewed) > len(self._offsets) else 0.0

    def may_sign(self) -> bool:
        """Return whether a certificate signed now would be valid on at least half of the clocks.

        A single peer cannot prevent signing, because its wrong clock would then block all joins.
        """
        skewed_peers = sum(abs(offset) >= MAX_SIGNING_SKEW_S for offset in self._offsets.values())
        return 2 * skewed_peers <= len(self._offsets) + 1

    def describe_skew(self) -> str:
        """Describe the clock skew, or return an empty string if there is none."""
        offset = self.offset_s()
        if not offset:
            return ""
        direction = "ahead of" if offset > 0 else "behind"
        return (
            f"this machine's clock is {format_duration(abs(offset))} {direction} other nodes: "
            "synchronize the clocks"
        )
