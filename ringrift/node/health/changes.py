"""Finds what to tell between two looks at a node's status, for those who ask next morning. Pure."""

from collections.abc import Iterable

from ringrift.wire.events import (
    AnyEvent,
    CircuitClosed,
    CircuitOpened,
    LeaderElected,
    ProblemBegan,
    ProblemEnded,
    TierChanged,
)
from ringrift.wire.views import ProblemView, StatusView

MIN_REPORTED_FAILURES = 3
"""A circuit that opened is news after so many failures in a row: single ones pass."""


class StatusChangeDetector:
    """What to tell between two looks: who leads, what went wrong and is over, whose memory is under
    another pressure, and what rests here.

    So who asks next morning finds it among the events.
    """

    def __init__(self) -> None:
        self._leader: tuple[str, int] | None = None
        self._led_at: float | None = None
        self._problems: dict[tuple[str, str], ProblemView] = {}
        self._resting = set[str]()
        self._tiers = dict[str, str]()

    def detect(self, status: StatusView, active: Iterable[ProblemView]) -> list[AnyEvent]:
        """The events since the last call; `lasting` is each problem by itself (`ProblemTracker`)."""
        told: list[AnyEvent] = []
        if status.leader_id is not None:
            leads = (status.leader_id, status.term)
            if leads != self._leader and self._led_at is not None:
                names = {node.id: node.name for node in status.nodes}
                told.append(
                    LeaderElected(
                        node=names.get(status.leader_id, status.leader_id),
                        term=status.term,
                        without_s=status.at - self._led_at,
                    )
                )
            self._leader, self._led_at = leads, status.at
        now = {(each.kind, each.what): each for each in active}
        for key in now.keys() - self._problems.keys():
            begun = now[key]
            told.append(ProblemBegan(kind=begun.kind, what=begun.what, because=begun.because))
        for key in self._problems.keys() - now.keys():
            over = self._problems[key]
            told.append(ProblemEnded(kind=over.kind, what=over.what, seconds=over.since_s or 0.0))
        self._problems = now
        for node in status.nodes:
            tier = node.memory_pressure_tier
            before = None if tier is None else self._tiers.get(node.id)
            if tier is not None:
                self._tiers[node.id] = tier
                if before not in (None, tier):
                    told.append(TierChanged(node=node.name, tier=tier, before=before))
        failing = {each.name: each for each in status.circuits or () if each.state != "closed"}
        for name in sorted(self._resting - failing.keys()):
            self._resting.remove(name)
            told.append(CircuitClosed(circuit=name))
        may_be_down = [node.id for node in status.nodes if node.restarting]
        may_be_down += [member.id for member in status.members if member.ephemeral]
        quiet = self._resting | {f"link to {node}" for node in may_be_down}
        for name, each in failing.items():
            if name not in quiet and each.failures >= MIN_REPORTED_FAILURES:
                self._resting.add(name)
                told.append(CircuitOpened(circuit=name, failures=each.failures, reason=each.reason))
        return told
