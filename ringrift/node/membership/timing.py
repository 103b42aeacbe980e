"""Every duration of gossip, what is due when, and how slowly this node itself observes.

A process that was stopped (starved of its processor, a laptop asleep) finds everything overdue when
it goes on, before it has read what came meanwhile. The time that it slept through counts for
nothing here, or it would blame others for its own silence.
"""

import heapq
import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Literal

from ringrift.node.raft.timing import Timing

SyncMode = Literal["partitioned", "recovering", "stable"]

SYNC_INTERVALS_S: dict[SyncMode, float] = {"partitioned": 5.0, "recovering": 10.0, "stable": 30.0}
"""Between two comparisons of all that is known with a random peer."""
PUBLISH_INTERVAL_S = 10.0
"""Between two looks at a node's own soft state."""
CONFIRMATIONS = 3
"""So many observers who confirm a suspicion leave it its shortest time."""
SUSPICION_MULTIPLIER = 2.5
"""The shortest time of a suspicion in a cluster of ten, in probing intervals."""
MAX_SUSPICION_MULTIPLIER = 6.0
"""An unconfirmed suspicion lasts so many times the shortest."""
REDIAL_TIMEOUT_S = 1.0
"""A stream that closed has been dialled again within this, and refused, where a host still runs."""


@dataclass(frozen=True, slots=True)
class GossipTiming:
    """Seconds. All observers of a member together probe it about once every `probe`.

    A direct ping has `answer`, the way through others the rest of `probe`. News waits at most
    `rumour` between two tellings. Both times of probing are multiplied by the observer's own
    ill health, from 1 to 1 + `worst`; who finds itself `late` by more was not running. A suspicion
    of a member whose stream closed and could not be dialled again lasts `cut`.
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
        assert all(10 * self.gossip_interval < every for every in SYNC_INTERVALS_S.values()), self
        for members in (2, 50, 1_000):
            # A rumour triples in each round; the denial travels as far as the suspicion did.
            there_and_back = 2 * self.gossip_interval * math.log(members, 3)
            assert there_and_back < self.suspicion_timeout(members, CONFIRMATIONS, CONFIRMATIONS), (
                self
            )

    def suspicion_timeout(self, members: int, confirmed: int, wanted: int) -> float:
        """How long a member may be suspect of which `confirmed` of `wanted` others are also."""
        shortest = SUSPICION_MULTIPLIER * max(1.0, math.log10(members)) * self.probe_interval
        if confirmed >= wanted:
            return shortest
        share = math.log(confirmed + 1) / math.log(wanted + 1)
        return shortest * (MAX_SUSPICION_MULTIPLIER - (MAX_SUSPICION_MULTIPLIER - 1.0) * share)


def gossip_timing(timing: Timing) -> GossipTiming:
    """The durations that go with those of consensus."""
    # On one machine or in one room a node that computes beside others may still have to wait for a
    # processor for this long.
    answer = max(0.3, timing.heartbeat)
    probe = max(1.0, 2.5 * timing.heartbeat)
    return GossipTiming(
        probe_interval=probe,
        ping_timeout=answer,
        gossip_interval=probe / 5,
        disconnect_timeout=2 * probe,
        pause_threshold=2 * answer,
    )


EPSILON_S = 1e-6
"""By so much two sums of the same times may differ."""


class Timers:
    """Actions by lived time (seconds), in order of entry at equal times."""

    def __init__(self, now: float, late: float, grace: float) -> None:
        self.active_time = now
        self.paused_time = 0.0
        self._late, self._grace = late, grace
        self._heap: list[tuple[float, int, Callable[..., object], tuple[Any, ...]]] = []
        self._entered = 0

    @property
    def next_at(self) -> float:
        """When there is something to do, on the caller's clock."""
        return self._heap[0][0] + self.paused_time if self._heap else float("inf")

    def advance(self, now: float) -> bool:
        """Take note of the time; True when this process has been stopped until just now.

        Nothing is due for a `grace` then, in which what came meanwhile can be read.
        """
        stopped = now - self.next_at > self._late
        if stopped:
            self.paused_time = now - self.active_time + self._grace
        self.active_time = max(self.active_time, now - self.paused_time)
        return stopped

    def call_later(self, seconds: float, action: Callable[..., object], *arguments: Any) -> float:
        """Have `action(*arguments)` happen some lived seconds from now; returns when that is."""
        self._entered += 1
        at = self.active_time + seconds
        heapq.heappush(self._heap, (at, self._entered, action, arguments))
        return at

    def run_due(self) -> None:
        """Do what is due."""
        heap = self._heap
        while heap and heap[0][0] <= self.active_time + EPSILON_S:
            _, _, action, arguments = heapq.heappop(heap)
            action(*arguments)


Partition = Literal["none", "minority", "isolated"]
"""More than half of the members are seen alive, more than a fifth, or fewer."""

RETIRE_AFTER_S = 300.0
"""A member that was not alive for so long counts no more."""
HEALTHY_ROUNDS = 5


def classify_partition(others: Iterable[tuple[bool, float]]) -> Partition:
    """How much is seen of the other members, each (alive, seconds since that began).

    This node counts as seen. With nobody left to see it is isolated, unless it is the cluster.
    """
    everyone = list(others)
    relevant = [alive for alive, since in everyone if alive or since <= RETIRE_AFTER_S]
    if not relevant:
        return "isolated" if everyone else "none"
    seen, all_of_them = 1 + sum(relevant), 1 + len(relevant)
    if 2 * seen > all_of_them:
        return "none"
    return "minority" if 5 * seen > all_of_them else "isolated"


class SyncSchedule:
    """Partitioned, recovering, or, after five healthy rounds of comparing, stable."""

    def __init__(self) -> None:
        self.mode: SyncMode = "partitioned"
        self._healthy = 0

    @property
    def interval(self) -> float:
        """Seconds between two comparisons."""
        return SYNC_INTERVALS_S[self.mode]

    def update(self, partition: Partition) -> None:
        """See how the cluster looks, also between two rounds."""
        if partition != "none":
            self.mode, self._healthy = "partitioned", 0
        elif self.mode == "partitioned":
            self.mode = "recovering"

    def finish_round(self, partition: Partition) -> None:
        """End a round."""
        self.update(partition)
        if self.mode != "partitioned":
            self._healthy += 1
            if self._healthy >= HEALTHY_ROUNDS:
                self.mode = "stable"


class LocalHealth:
    """Lifeguard's local health: 0 is well, `worst` is worst; durations are multiplied by it."""

    def __init__(self, worst: int) -> None:
        self.score = 0
        self._worst = worst

    @property
    def multiplier(self) -> int:
        """By how much this node's times of probing are stretched."""
        return 1 + self.score

    def record_success(self) -> None:
        """A probe was answered in time."""
        self.score = max(0, self.score - 1)

    def record_failure(self, by: int = 1) -> None:
        """Something failed that a node in good health would not have failed at."""
        self.score = min(self._worst, self.score + by)


@dataclass(slots=True)
class Counters:
    """Since the node's start.

    `failed` probes of `probes` were answered neither directly nor by the `indirect` way; each such
    failure made or confirmed a suspicion (`accused`), or told nothing new. `declared` deaths are
    this node's own judgement, `denied` accusations were of this node. `stopped` is how often it was
    not running for a while. `ignored` statements were of no member, or by none who may judge it;
    `dropped` messages found no room on their stream.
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
