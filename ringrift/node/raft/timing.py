"""Timing profiles from which all Raft timeouts are derived."""

from dataclasses import dataclass

from ringrift.wire.join import Timing as Profile


@dataclass(frozen=True, slots=True)
class Timing:
    """Raft timing, in seconds.

    Attributes:
        heartbeat: Interval between leader heartbeats.
        election: Minimum election timeout; the actual timeout is random, up to twice this value. It
            is also the leadership transfer timeout, and how long a voter rejects candidates after
            contact with a leader.
    """

    heartbeat: float
    election: float

    def __post_init__(self) -> None:
        assert 0 < self.heartbeat <= self.idle_heartbeat, self

    @property
    def idle_heartbeat(self) -> float:
        """Interval between an idle cluster's heartbeats: five fit into an election timeout."""
        return self.election / 5

    @property
    def leader_timeout(self) -> float:
        """Time after which a leader steps down if the quorum or its own disk is unresponsive."""
        return 2 * self.election

    @property
    def chunk_retry_interval(self) -> float:
        """Time after which an unacknowledged snapshot chunk is resent."""
        return self.election / 2


TIMINGS: dict[Profile, Timing] = {
    "local": Timing(heartbeat=0.05, election=0.3),
    "lan": Timing(heartbeat=0.15, election=1.2),
    "wan": Timing(heartbeat=0.5, election=4.0),
}
