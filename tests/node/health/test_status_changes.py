"""What a node tells of its status between two looks."""

from types import SimpleNamespace

from ringrift.node.health.changes import StatusChangeDetector
from ringrift.node.health.problems import ProblemTracker
from ringrift.wire.events import (
    AnyEvent,
    CircuitClosed,
    CircuitOpened,
    LeaderElected,
    ProblemBegan,
    ProblemEnded,
)
from ringrift.wire.views import CircuitView, ProblemView, StatusView
from tests.node.health.test_problems import cluster, observed


def test_what_changed_between_two_looks_is_told_as_events() -> None:
    def look(at: float, leader: str | None, *kinds: str) -> StatusView:
        found = tuple(
            ProblemView(kind=kind, severity="problem", what=kind, because="of it", since_s=9.0)
            for kind in kinds
        )
        return SimpleNamespace(
            at=at, leader_id=leader, term=int(at), members=(), nodes=(), problems=found, circuits=()
        )  # type: ignore[return-value]

    news = StatusChangeDetector()

    def tell(status: StatusView) -> list[AnyEvent]:
        return news.detect(status, status.problems or ())

    assert tell(look(1.0, "a")) == []
    assert tell(look(2.0, None, "no_leader")) == [
        ProblemBegan(kind="no_leader", what="no_leader", because="of it")
    ]
    assert tell(look(4.5, "b")) == [
        LeaderElected(node="b", term=4, without_s=3.5),
        ProblemEnded(kind="no_leader", what="no_leader", seconds=9.0),
    ]


def test_a_night_with_a_lost_quorum_reads_as_it_was() -> None:
    state, known, news = cluster("a", "b").state, ProblemTracker(), StatusChangeDetector()
    told = list[tuple[int, str]]()
    for at in range(400):
        away = {"a": at >= 10, "b": 100 <= at < 300}
        names = tuple(name for name, gone in away.items() if gone)
        # It takes a moment until a leader notices, and until there is another.
        leader = None if 102 <= at < 302 else "n"
        seen = observed(names, leader=leader)
        status = SimpleNamespace(
            at=float(at), leader_id=leader, term=1, members=(), nodes=(), circuits=(),
            problems=known.update(state, seen, float(at)),
        )  # fmt: skip
        told += [(at, event.summary()) for event in news.detect(status, known.active)]  # type: ignore[arg-type]
    assert [(at, said.partition(",")[0]) for at, said in told] == [
        (10, "a is unreachable: it does not respond"),
        (100, "no quorum: a and b are unreachable; quorum is 2 of 3 voters"),
        (302, "over after 201 s: no quorum"),
    ]


def test_another_pressure_on_the_memory_of_a_node_is_news() -> None:
    def look(tier: str | None) -> StatusView:
        node = SimpleNamespace(id="a-1", name="a", restarting=False, memory_pressure_tier=tier)
        return SimpleNamespace(
            at=1.0, leader_id=None, members=(), nodes=(node,), problems=(), circuits=()
        )  # type: ignore[return-value]

    news = StatusChangeDetector()
    assert news.detect(look("NORMAL"), ()) == news.detect(look("NORMAL"), ()) == []
    assert news.detect(look(None), ()) == []
    (told,) = news.detect(look("EMERGENCY"), ())
    assert told.summary() == "memory of a: EMERGENCY, before NORMAL"


def test_a_circuit_is_news_once_it_failed_again_and_again_and_when_it_is_closed() -> None:
    def look(state: str, failures: int) -> StatusView:
        circuit = CircuitView(
            name="training", state=state, failures=failures, since_s=1.0, retry_in_s=None,
            reason="no memory",
        )  # fmt: skip
        return SimpleNamespace(  # type: ignore[return-value]
            at=1.0, leader_id=None, members=(), nodes=(), problems=(), circuits=(circuit,)
        )

    news = StatusChangeDetector()
    assert news.detect(look("open", 2), ()) == []
    opened = CircuitOpened(circuit="training", failures=3, reason="no memory")
    assert news.detect(look("open", 3), ()) == [opened]
    assert news.detect(look("half open", 3), ()) == news.detect(look("open", 4), ()) == []
    assert news.detect(look("closed", 0), ()) == [CircuitClosed(circuit="training")]
    assert news.detect(look("closed", 0), ()) == []
