"""Decide when a node may restart on new code without breaking quorum. This module does no I/O.

Voters that share an installation see it change at the same moment. They take turns by the wall
clock, and a voter skips its turn until the previous voter has reconnected.
"""

from collections.abc import Sequence
from collections.abc import Set as AbstractSet

TURN_MS = 15_000
WINDOW_MS = 3_000
"""The time in which a restart may begin. The rest of a turn allows for shutdown and clock skew."""
MIN_REDUNDANT_VOTERS = 3


def reason_to_wait(
    node: str, voters: Sequence[str], linked: AbstractSet[str], leader: str | None, wall_ms: int
) -> str | None:
    """Return why `node` must not restart automatically now, or None if it may."""
    if leader is None:  # A non-voter would lose its copy of the state, which may be the last.
        return "the node will restart when the cluster has a leader"
    if node not in voters or len(voters) == 1:
        return None
    if len(voters) < MIN_REDUNDANT_VOTERS:
        return "restarting one of two voters interrupts the quorum, so it is not done automatically"
    if missing := sorted(set(voters) - linked - {node}):
        return (
            f"the node will restart when all voters are connected (missing: {', '.join(missing)})"
        )
    turn, elapsed_ms = divmod(wall_ms, TURN_MS)
    if sorted(voters)[turn % len(voters)] != node or elapsed_ms >= WINDOW_MS:
        return "voters restart automatically, one at a time"
    return None
