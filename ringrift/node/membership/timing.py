"""Gossip timeouts, timers, partition detection and local health.

A process that resumes from a pause (CPU starvation or system sleep) would find all its timers
overdue before reading the messages that arrived meanwhile. Timers therefore exclude paused time, so
that a node does not suspect its peers because of its own pause.
"""

import heapq
import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Literal

from ringrift.node.raft.timing import Timing

SyncMode = Literal["partitioned", "recovering", "stable"]

SYNC_INTERVALS_S: dict[SyncMode, float] = {"partitioned": 5.0, "recovering": 10.0, "stable": 30.0}
"""Interval between full state syncs (anti-entropy) with a random peer."""
PUBLISH_INTERVAL_S = 10.0
"""Interval at which a node publishes its soft state."""
CONFIRMATIONS = 3
"""Number of independent confirmations that reduce the suspicion timeout to its minimum."""
SUSPICION_MULTIPLIER = 2.5
"""Minimum suspicion timeout in a ten-node cluster, in probe intervals."""
MAX_SUSPICION_MULTIPLIER = 6.0
"""Ratio of the unconfirmed suspicion timeout to the minimum timeout."""
REDIAL_TIMEOUT_S = 1.0
"""Expected time to redial a closed connection and be refused, if the host is still up."""


@dataclass(frozen=True, slots=True)
class GossipTiming:
    """Gossip timing, in seconds.

    Attributes:
        probe_interval: Average time between probes of a member, across all its probers.
        ping_timeout: Timeout of a direct ping. Indirect pings get the rest of `probe_interval`.
        gossip_interval: Maximum delay between transmissions of a broadcast.
        disconnect_timeout: Suspicion timeout after a connection closes and redialing fails.
        pause_threshold: Timer delay above which the process is assumed to have been paused.
        max_health_score: Limit of the local health score. `probe_interval` and `ping_timeout` are
            multiplied by 1 + the score.
    """

    probe_interval: float
    ping_timeout: float
    gossip_interval: float
    disconnect_timeout: float
    pause_threshold: float
    max_health_score: int = 8

    def __post_init__(self) -> None:
        assert 0 < 2 * self.ping_timeout <= self.probe_interval, self
        assert 0 < self.gossip_interval <= self.ping_timeout < self.pause_threshold, self
        assert 0 < REDIAL_TIMEOUT_S + self.probe_interval + self.disconnect_timeout < 5.0, self
        assert all(
            10 * self.gossip_interval < interval for interval in SYNC_INTERVALS_S.values()
        ), self
        for members in (2, 50, 1_000):
            # A broadcast's reach triples each round, and a refutation must travel back as far.
            round_trip = 2 * self.gossip_interval * math.log(members, 3)
            assert round_trip < self.compute_suspicion_timeout(
                members, CONFIRMATIONS, CONFIRMATIONS
            ), self

    def compute_suspicion_timeout(self, members: int, confirmed: int, expected: int) -> float:
        """Return the suspicion timeout, given `confirmed` of `expected` confirmations."""
        minimum = SUSPICION_MULTIPLIER * max(1.0, math.log10(members)) * self.probe_interval
        if confirmed >= expected:
            return minimum
        fraction = math.log(confirmed + 1) / math.log(expected + 1)
        return minimum * (MAX_SUSPICION_MULTIPLIER - (MAX_SUSPICION_MULTIPLIER - 1.0) * fraction)


def derive_gossip_timing(timing: Timing) -> GossipTiming:
    """Derive gossip timing from the Raft timing profile."""
    # Even on a fast network, a node on a busy machine may wait this long for a CPU.
    ping_timeout = max(0.3, timing.heartbeat)
    probe = max(1.0, 2.5 * timing.heartbeat)
    return GossipTiming(
        probe_interval=probe,
        ping_timeout=ping_timeout,
        gossip_interval=probe / 5,
        disconnect_timeout=2 * probe,
        pause_threshold=2 * ping_timeout,
    )


EPSILON_S = 1e-6
"""Tolerance for floating-point error when comparing times."""


class Timers:
    """A timer queue that excludes process pauses. Ties run in the order they were scheduled."""

    def __init__(self, now: float, pause_threshold: float, grace: float) -> None:
        self.active_time = now
        self.paused_time = 0.0
        self._pause_threshold, self._grace = pause_threshold, grace
        self._heap: list[tuple[float, int, Callable[..., object], tuple[Any, ...]]] = []
        self._sequence = 0

    @property
    def next_at(self) -> float:
        """The time of the next timer, on the caller's clock."""
        return self._heap[0][0] + self.paused_time if self._heap else float("inf")

    def advance(self, now: float) -> bool:
        """Advance the clock and return whether the process has just resumed from a pause.

        After a pause, timers are delayed by `grace` seconds so that queued messages can be read.
        """
        paused = now - self.next_at > self._pause_threshold
        if paused:
            self.paused_time = now - self.active_time + self._grace
        self.active_time = max(self.active_time, now - self.paused_time)
        return paused

    def call_later(self, seconds: float, action: Callable[..., object], *arguments: Any) -> float:
        """Schedule `action(*arguments)` after `seconds` of active time and return its deadline."""
        self._sequence += 1
        at = self.active_time + seconds
        heapq.heappush(self._heap, (at, self._sequence, action, arguments))
        return at

    def run_due(self) -> None:
        """Run all timers that are due."""
        heap = self._heap
        while heap and heap[0][0] <= self.active_time + EPSILON_S:
            _, _, action, arguments = heapq.heappop(heap)
            action(*arguments)


Partition = Literal["none", "minority", "isolated"]
"""Partition severity, based on the fraction of members that are alive.

The value is "none" above one half, "minority" above one fifth, and "isolated" otherwise.
"""

RETIRE_AFTER_S = 300.0
"""Time after which a member that is not alive is excluded from partition detection."""
HEALTHY_ROUNDS = 5


def classify_partition(others: Iterable[tuple[bool, float]]) -> Partition:
    """Return the severity of the network partition that this node is in, if any.

    `others` has an (alive, seconds in that state) pair for each other member. This node counts as
    alive. It is isolated if it has peers and all have been down for longer than `RETIRE_AFTER_S`.
    """
    members = list(others)
    relevant = [alive for alive, since in members if alive or since <= RETIRE_AFTER_S]
    if not relevant:
        return "isolated" if members else "none"
    reachable, total = 1 + sum(relevant), 1 + len(relevant)
    if 2 * reachable > total:
        return "none"
    return "minority" if 5 * reachable > total else "isolated"


class SyncSchedule:
    """The schedule for anti-entropy syncs, which are most frequent during a partition.

    When a partition heals, the mode becomes "recovering", then "stable" after five healthy rounds.
    """

    def __init__(self) -> None:
        self.mode: SyncMode = "partitioned"
        self._healthy_rounds = 0

    @property
    def interval(self) -> float:
        """Seconds between full state syncs."""
        return SYNC_INTERVALS_S[self.mode]

    def update(self, partition: Partition) -> None:
        """Update the mode from the current partition state. Can be called between rounds."""
        if partition != "none":
            self.mode, self._healthy_rounds = "partitioned", 0
        elif self.mode == "partitioned":
            self.mode = "recovering"

    def finish_round(self, partition: Partition) -> None:
        """Record a completed sync round."""
        self.update(partition)
        if self.mode != "partitioned":
            self._healthy_rounds += 1
            if self._healthy_rounds >= HEALTHY_ROUNDS:
                self.mode = "stable"


class LocalHealth:
    """Lifeguard's local health score, from 0 (healthy) to `max_score`."""

    def __init__(self, max_score: int) -> None:
        self.score = 0
        self._max_score = max_score

    @property
    def multiplier(self) -> int:
        """The factor applied to this node's probe interval and timeouts."""
        return 1 + self.score

    def record_success(self) -> None:
        """Lower the score after a successful probe."""
        self.score = max(0, self.score - 1)

    def record_failure(self, by: int = 1) -> None:
        """Raise the score after an event that suggests a local problem."""
        self.score = min(self._max_score, self.score + by)


@dataclass(slots=True)
class Counters:
    """Gossip metrics since the node started.

    Attributes:
        probes: Probes started.
        indirect: Probes that fell back to indirect pings.
        failed: Probes that received no ack.
        accused: Suspicions that this node started or confirmed.
        declared: Members that this node declared dead.
        denied: Refutations of updates that marked this node as suspect or dead.
        compared: Full state syncs started.
        stopped: Process pauses detected.
        ignored: Updates about unknown members or from unauthorized nodes.
        dropped: Messages dropped because a send queue was full.
    """

    probes: int = 0
    indirect: int = 0
    failed: int = 0
    accused: int = 0
    declared: int = 0
    denied: int = 0
    compared: int = 0
    stopped: int = 0
    ignored: int = 0
    dropped: int = 0
