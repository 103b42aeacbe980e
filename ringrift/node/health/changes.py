"""Turn changes in a node's status into events that can be reviewed later. Performs no I/O."""

import math
from collections import deque
from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from ringrift.node.health.codes import fetch_circuit_name, link_circuit_name, upload_circuit_name
from ringrift.wire.events import (
    AnyEvent,
    CircuitClosed,
    CircuitOpened,
    CircuitTierChanged,
    LeaderElected,
    ProblemBegan,
    ProblemEnded,
    TierChanged,
)
from ringrift.wire.problems.model import ProblemId, identify
from ringrift.wire.views import ProblemView, StatusView

MIN_REPORTED_FAILURES = 3
"""Consecutive failures before an open circuit breaker is reported, to ignore transient errors."""
MAX_ELECTIONS = 100
"""The number of recent elections from which percentiles are computed."""
PERCENTILES = (50, 95, 99)


class StatusChangeDetector:
    """A source of events for changes in leader, problems, memory tiers and circuit breakers.

    `election_s` is the time without a leader before the latest election, or None before the first.
    """

    def __init__(self) -> None:
        self.election_s: float | None = None
        self._elections_s = deque[float](maxlen=MAX_ELECTIONS)
        self._leader: tuple[str, int] | None = None
        self._leader_seen_at: float | None = None
        self._problems: dict[ProblemId, ProblemView] = {}
        self._circuit_tiers: dict[str, int | None] = {}
        self._tiers = dict[str, str]()

    def compute_election_percentiles(self) -> dict[str, float] | None:
        """Return nearest-rank percentiles of recent `election_s` values, or None without any."""
        ordered = sorted(self._elections_s)
        if not ordered:
            return None
        return {f"p{p}": ordered[math.ceil(p * len(ordered) / 100) - 1] for p in PERCENTILES}

    def confirm_leader(self, at: float) -> None:
        """Record that the leader in the latest status was still the leader at Unix time `at`."""
        self._leader_seen_at = at

    def detect(self, status: StatusView, active: Iterable[ProblemView]) -> list[AnyEvent]:
        """Return the events since the previous call. `active` is `ProblemTracker.active`."""
        events: list[AnyEvent] = []
        if status.leader_id is not None:
            leader = (status.leader_id, status.term)
            if leader != self._leader and self._leader_seen_at is not None:
                names = {node.id: node.name for node in status.nodes}
                self.election_s = max(0.0, status.at - self._leader_seen_at)
                self._elections_s.append(self.election_s)
                events.append(
                    LeaderElected(
                        node=names.get(status.leader_id, status.leader_id),
                        term=status.term,
                        without_s=self.election_s,
                    )
                )
            self._leader = leader
            self._leader_seen_at = status.at
        current = {identify(each): each for each in active}
        for key in current.keys() - self._problems.keys():
            started = current[key]
            events.append(
                ProblemBegan(kind=started.kind, what=started.what, because=started.because)
            )
        for key in self._problems.keys() - current.keys():
            resolved = self._problems[key]
            events.append(
                ProblemEnded(
                    kind=resolved.kind, what=resolved.what, seconds=resolved.since_s or 0.0
                )
            )
        # Clients pair the two events by title, so the end repeats the title of the start.
        self._problems = {
            key: replace(problem, what=self._problems.get(key, problem).what)
            for key, problem in current.items()
        }
        for node in status.nodes:
            tier = node.memory_pressure_tier
            before = None if tier is None else self._tiers.get(node.id)
            if tier is not None:
                self._tiers[node.id] = tier
                if before not in (None, tier):
                    events.append(TierChanged(node=node.name, tier=tier, before=before))
        return [*events, *self._detect_circuit_changes(status)]

    def _detect_circuit_changes(self, status: StatusView) -> Iterator[AnyEvent]:
        failing = {each.name: each for each in status.circuits or () if each.state != "closed"}
        for name in sorted(self._circuit_tiers.keys() - failing.keys()):
            del self._circuit_tiers[name]
            yield CircuitClosed(circuit=name)
        may_be_down = [node.id for node in status.nodes if node.restarting]
        may_be_down += [member.id for member in status.members if member.ephemeral]
        namers = (link_circuit_name, fetch_circuit_name, upload_circuit_name)
        suppressed = {name(node) for name in namers for node in may_be_down}
        for name, each in failing.items():
            if name not in self._circuit_tiers:
                if name in suppressed or each.failures < MIN_REPORTED_FAILURES:
                    continue
                yield CircuitOpened(circuit=name, failures=each.failures, reason=each.reason)
            before = self._circuit_tiers.get(name)
            self._circuit_tiers[name] = each.tier
            if before and each.tier and each.max_tier and each.tier != before:
                yield CircuitTierChanged(
                    circuit=name,
                    tier=each.tier,
                    before=before,
                    max_tier=each.max_tier,
                    failures=each.failures,
                    reason=each.reason,
                )
