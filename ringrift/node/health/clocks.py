"""Tells whether this machine's clock is wrong, by what the clocks of its peers show. Pure.

Certificates begin and end by the clock, so a wrong one makes some that nobody accepts.
"""

from statistics import median_low

SKEW_TOLERANCE_S = 60.0
"""Clocks that differ by less count as equal: a message may have been under way as long."""
MAX_SIGNING_SKEW_S = 3600.0
"""By how much a clock may be wrong and sign: certificates begin a day before they are made."""


class ClockSkew:
    """By how many seconds this node's clock is ahead of each peer's, as last heard."""

    def __init__(self) -> None:
        self._ahead: dict[str, float] = {}

    def record(self, peer: str, peer_ms: int, local_ms: int) -> None:
        """Take in what a peer's clock shows."""
        self._ahead[peer] = (local_ms - peer_ms) / 1000

    def forget(self, peer: str) -> None:
        """Forget a peer that this node has no stream to."""
        self._ahead.pop(peer, None)

    def offset_s(self) -> float:
        """By how much this clock is ahead of the others (behind them: below 0), 0 unless it is the
        wrong one.

        That is decided by most of all clocks. Where there are as many on one side as on the other,
        either may be wrong, so both sides are.
        """
        apart = [ahead for ahead in self._ahead.values() if abs(ahead) >= SKEW_TOLERANCE_S]
        return median_low(apart) if 2 * len(apart) > len(self._ahead) else 0.0

    def may_sign(self) -> bool:
        """Whether certificates that this node makes now will be good by most clocks.

        One peer alone cannot forbid it: nobody could join until its clock is set.
        """
        far = sum(abs(ahead) >= MAX_SIGNING_SKEW_S for ahead in self._ahead.values())
        return 2 * far <= len(self._ahead) + 1

    def describe_skew(self) -> str:
        """A sentence on a clock that is wrong, empty while it is right."""
        ahead = self.offset_s()
        if not ahead:
            return ""
        way = "ahead of" if ahead > 0 else "behind"
        return (
            f"this machine's clock is {_lasting(abs(ahead))} {way} those of other nodes: "
            "set the one that is wrong"
        )


def _lasting(seconds: float) -> str:
    for unit, length in (("days", 86_400), ("hours", 3600), ("minutes", 60)):
        if seconds >= 2 * length:
            return f"{seconds / length:.0f} {unit}"
    return f"{seconds:.0f} seconds"
