"""Overdue training and evaluation are reported once, with a cause and without false alarms."""

import dataclasses

import pytest

from ringrift.cluster.pipeline.selfplay.allocation import Shares
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.models import Verdict
from ringrift.node.health.observed import Observation
from ringrift.node.health.problems import ProblemTracker, find_problems, merge_by_cause
from ringrift.node.health.scan import Scan
from ringrift.settings.schema import PipelineSettings
from ringrift.wire.peer import SoftState
from ringrift.wire.views import ProblemView
from tests.support.cluster.pipeline.toy_learner import ToyLearner
from tests.support.cluster.state.cluster import CONFIG, Ledger, sha, training
from tests.support.node.health.observations import cluster, observed

TRAINING_STALLED, EVALUATION_STALLED = (
    f"training is stalled for {CONFIG}",
    f"evaluation is stalled for {CONFIG}",
)
ALL = 10**6
"""A game count so high that a model trained on it leaves no new samples."""


def make_steady_cluster(every_s: int) -> Ledger:
    """Return a cluster that published and rejected ten models at regular intervals."""
    ledger = cluster("a", "b")
    for number in range(100, 110):
        ledger.clock_offset_ms += 1000 * every_s
        model = ledger.publish(number, games=ALL)
        verdict = Verdict("rejected", None, (), "not better")
        ledger.do(c.Reject(config=CONFIG, model=model, verdict=verdict))
    return ledger


def problems_after(
    ledger: Ledger, later_s: float, seen: Observation | None = None
) -> dict[str, ProblemView]:
    """Return the problems `later_s` after the last entry. Training needs ten new samples."""
    now_ms = int(ledger.clock_offset_ms + 1000 * later_s)
    due = Shares({}, {}, {}, required_samples={CONFIG: 10})
    seen = dataclasses.replace(seen or observed(), now_ms=now_ms, shares=due)
    scan = Scan(ledger.state, seen)
    return {each.what: each for each in merge_by_cause(scan, find_problems(scan))}


def test_training_deadline_follows_the_usual_interval() -> None:
    ledger = make_steady_cluster(600)
    assert problems_after(ledger, 9_000) == {}  # there is nothing new to learn from
    ledger.register(2)
    assert problems_after(ledger, 2_390) == {}
    found = problems_after(ledger, 2_410)[TRAINING_STALLED]
    assert (found.severity, found.about) == ("problem", CONFIG)
    assert found.because == "160 new samples are ready, but no training job is queued"
    ledger.add(training((sha(2),)))
    assert problems_after(ledger, 2_410) == {}


def test_overdue_training_is_not_reported_if_otherwise_explained() -> None:
    ledger = make_steady_cluster(600)
    ledger.register(2)
    # The training inputs are on an unreachable node.
    gone = ledger.do(c.ReportFiles(node="x", has=(sha(1), sha(2))))
    assert gone
    ledger.do(c.ReportFiles(node="n", lacks=(sha(1), sha(2))))
    assert problems_after(ledger, 9_000, observed(("x",))).keys() == {"x is unreachable"}
    ledger.do(c.ReportFiles(node="a", has=(sha(2), sha(109))))
    assert problems_after(ledger, 9_000, observed(("x",))).keys() == {
        "x is unreachable",
        TRAINING_STALLED,
    }
    failing = observed(soft={"n": SoftState(sick_loops=("training-trigger",))})
    assert [it.kind for it in problems_after(ledger, 9_000, failing).values()] == ["loop_fails"]
    ledger.do(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))
    assert problems_after(ledger, 9_000) == {}


def test_wait_after_an_import_is_not_a_stall() -> None:
    ledger = make_steady_cluster(600)
    ledger.register(2)
    model = sha(7)
    ledger.do(
        c.ImportNetwork(
            config=CONFIG, model=model, bytes=9, parent=None, state=None, source="S", by="n"
        )
    )
    ledger.do(c.SetChampion(config=CONFIG, model=model, reason="stronger", by="n"))
    shares = Shares({}, {}, {}, required_samples={CONFIG: 10}, settings=PipelineSettings())
    seen = dataclasses.replace(observed(), now_ms=ledger.clock_offset_ms + 9_000_000, shares=shares)
    assert list(find_problems(Scan(ledger.state, seen))) == []


def test_new_configuration_gets_a_warmup_period() -> None:
    ledger = make_steady_cluster(60)
    ledger.register(2)
    assert problems_after(ledger, 2_900) == {}
    assert problems_after(ledger, 3_100).keys() == {TRAINING_STALLED}
    ledger = cluster("a", "b")
    ledger.register(1)
    assert problems_after(ledger, 14_300) == {}
    assert problems_after(ledger, 14_500).keys() == {TRAINING_STALLED}


def test_evaluation_delay_is_measured_to_the_newest_games() -> None:
    ledger = make_steady_cluster(600)
    ledger.publish(110, games=ALL)
    assert (
        problems_after(ledger, 9_000) == {}
    )  # No games have arrived since the candidate was published.
    for minutes, late in ((30, False), (11, True)):
        ledger.clock_offset_ms += 60_000 * minutes
        ledger.register(minutes)
        assert (EVALUATION_STALLED in problems_after(ledger, 0)) == late
    assert "generation 11" in problems_after(ledger, 0)[EVALUATION_STALLED].because


def test_training_job_past_its_timeout_is_reported() -> None:
    ledger = make_steady_cluster(600)
    item = ledger.add(training((sha(1),)), priority=1000)
    ledger.claim()
    assert problems_after(ledger, 59) == {}
    found = problems_after(ledger, 65)[TRAINING_STALLED]
    assert found.because == f"training #{item} on n has exceeded its 1 min timeout"
    short = SoftState(memory_tier="CRITICAL", memory_percent=85.0)
    (found,) = problems_after(ledger, 65, observed(soft={"n": short})).values()
    assert found.kind == "memory_short"
    assert f"training #{item} on n" in found.so


class MonitoredLearner(ToyLearner):
    """A toy learner that checks health before and after each controller run."""

    tracker, checks = ProblemTracker(), 0

    def shares(self) -> Shares:
        return self.allocation.compute(self.ledger.state, self.settings, None, int(1000 * self.now))

    def run_controllers(self) -> None:
        self.assert_healthy(0.0)
        super().run_controllers()
        self.assert_healthy(1.0)

    def assert_healthy(self, later_s: float) -> None:
        now = self.now + later_s
        seen = dataclasses.replace(observed(now_ms=int(1000 * now)), shares=self.shares())
        assert self.tracker.update(self.ledger.state, seen, now) == ()
        self.checks += 1


@pytest.mark.extended
def test_working_pipeline_reports_no_problems() -> None:
    toy = MonitoredLearner(1)
    toy.run(12.0)
    assert toy.checks > 200
