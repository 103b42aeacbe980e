"""Test the events generated from changes in a node's status."""

from types import SimpleNamespace

from ringrift.node.health.changes import StatusChangeDetector
from ringrift.node.health.problems import ProblemTracker
from ringrift.wire.events import (
    AnyEvent,
    CircuitClosed,
    CircuitOpened,
    CircuitTierChanged,
    LeaderElected,
    ProblemBegan,
    ProblemEnded,
)
from ringrift.wire.views import CircuitView, ProblemView, StatusView
from tests.support.node.health.observations import cluster, observed


def test_leader_and_problem_changes_become_events() -> None:
    def make_status(at: float, leader: str | None, *kinds: str) -> StatusView:
        found = tuple(
            ProblemView(kind=kind, severity="problem", what=kind, because="a cause", since_s=9.0)
            for kind in kinds
        )
        return SimpleNamespace(
            at=at, leader_id=leader, term=int(at), members=(), nodes=(), problems=found, circuits=()
        )  # type: ignore[return-value]

    detector = StatusChangeDetector()

    def detect(status: StatusView) -> list[AnyEvent]:
        return detector.detect(status, status.problems or ())

    assert detect(make_status(1.0, "a")) == []
    assert detect(make_status(2.0, None, "no_leader")) == [
        ProblemBegan(kind="no_leader", what="no_leader", because="a cause")
    ]
    assert detect(make_status(4.5, "b")) == [
        LeaderElected(node="b", term=4, without_s=3.5),
        ProblemEnded(kind="no_leader", what="no_leader", seconds=9.0),
    ]


def test_quorum_loss_does_not_repeat_other_problem_events() -> None:
    state, tracker, detector = cluster("a", "b").state, ProblemTracker(), StatusChangeDetector()
    events = list[tuple[int, AnyEvent]]()
    for at in range(400):
        down = {"a": at >= 10, "b": 100 <= at < 300}
        names = tuple(name for name, gone in down.items() if gone)
        # Stepping down and electing a new leader each take a moment.
        leader = None if 102 <= at < 302 else "n"
        seen = observed(names, leader=leader)
        status = SimpleNamespace(
            at=float(at), leader_id=leader, term=1, members=(), nodes=(), circuits=(),
            problems=tracker.update(state, seen, float(at)),
        )  # fmt: skip
        events += [(at, event) for event in detector.detect(status, tracker.active)]  # type: ignore[arg-type]
    assert [(at, type(event), event.kind) for at, event in events] == [
        (10, ProblemBegan, "node_away"),
        (100, ProblemBegan, "quorum_lost"),
        (302, ProblemEnded, "quorum_lost"),
    ]
    assert events[-1][1].seconds == 201


def test_memory_tier_change_becomes_an_event() -> None:
    def make_status(tier: str | None) -> StatusView:
        node = SimpleNamespace(id="a-1", name="a", restarting=False, memory_pressure_tier=tier)
        return SimpleNamespace(
            at=1.0, leader_id=None, members=(), nodes=(node,), problems=(), circuits=()
        )  # type: ignore[return-value]

    detector = StatusChangeDetector()
    assert (
        detector.detect(make_status("NORMAL"), ())
        == detector.detect(make_status("NORMAL"), ())
        == []
    )
    assert detector.detect(make_status(None), ()) == []
    (event,) = detector.detect(make_status("EMERGENCY"), ())
    assert (event.node, event.tier, event.before) == ("a", "EMERGENCY", "NORMAL")


def test_circuit_events_follow_repeated_failures_and_recovery() -> None:
    def make_status(state: str, failures: int, tier: int = 1) -> StatusView:
        circuit = CircuitView(
            name="training", state=state, failures=failures, since_s=1.0, retry_in_s=None,
            reason="no memory", tier=tier, max_tier=4,
        )  # fmt: skip
        return SimpleNamespace(  # type: ignore[return-value]
            at=1.0, leader_id=None, members=(), nodes=(), problems=(), circuits=(circuit,)
        )

    detector = StatusChangeDetector()
    assert detector.detect(make_status("open", 2), ()) == []
    opened = CircuitOpened(circuit="training", failures=3, reason="no memory")
    assert detector.detect(make_status("open", 3), ()) == [opened]
    assert (
        detector.detect(make_status("half open", 3), ())
        == detector.detect(make_status("open", 4), ())
        == []
    )
    (escalated,) = detector.detect(make_status("open", 6, tier=2), ())
    assert isinstance(escalated, CircuitTierChanged)
    assert (escalated.circuit, escalated.before, escalated.tier) == ("training", 1, 2)
    assert detector.detect(make_status("open", 7, tier=2), ()) == []
    assert detector.detect(make_status("closed", 0), ()) == [CircuitClosed(circuit="training")]
    assert detector.detect(make_status("closed", 0), ()) == []


def test_election_percentiles_cover_recent_elections() -> None:
    detector, at = StatusChangeDetector(), 0.0
    assert detector.compute_election_percentiles() is None
    for term, duration_s in enumerate([0, 999, *range(100, 0, -1)]):
        at += duration_s
        status = SimpleNamespace(at=at, leader_id="a", term=term, nodes=(), members=(), circuits=())
        detector.detect(status, ())  # type: ignore[arg-type]
    assert detector.compute_election_percentiles() == {"p50": 50, "p95": 95, "p99": 99}
