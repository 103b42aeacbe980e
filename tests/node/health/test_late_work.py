"""Fits and matches that come late: told once, with their cause, and never where all is well."""

import dataclasses

from cluster_support import CONFIG, Ledger, sha, training

from ringrift.node.health.observed import Observation
from ringrift.node.health.problems import ProblemTracker, find_problems, merge_by_cause
from ringrift.node.pipeline.allocation import Shares
from ringrift.node.state import commands as c
from ringrift.node.state.models import Verdict
from ringrift.wire.peer import SoftState
from ringrift.wire.views import ProblemView
from tests.node.health.test_problems import cluster, observed
from tests.node.pipeline.toy_learner import ToyLearner

FITS, MATCHES = f"{CONFIG} is not trained", f"networks of {CONFIG} are not measured"
ALL = 10**6
"""More games than there are: a fit that saw so many leaves none for the next."""


def paced(every_s: int) -> Ledger:
    """A cluster that made ten networks, one after the other, and has decided on each."""
    ledger = cluster("a", "b")
    for number in range(100, 110):
        ledger.clock_offset_ms += 1000 * every_s
        model = ledger.publish(number, games=ALL)
        verdict = Verdict("rejected", None, (), "not better")
        ledger.do(c.Reject(config=CONFIG, model=model, verdict=verdict))
    return ledger


def told(ledger: Ledger, later_s: float, seen: Observation | None = None) -> dict[str, ProblemView]:
    """What is wrong so long after the newest entry, where ten new rows are enough for a fit."""
    now_ms = int(ledger.clock_offset_ms + 1000 * later_s)
    due = Shares({}, {}, {}, required_samples={CONFIG: 10})
    seen = dataclasses.replace(seen or observed(), now_ms=now_ms, shares=due)
    return {
        each.what: each
        for each in merge_by_cause(ledger.state, find_problems(ledger.state, seen, {}))
    }


def test_a_fit_that_is_due_and_not_queued_is_late_by_the_usual_pace() -> None:
    ledger = paced(600)
    assert told(ledger, 9_000) == {}  # there is nothing new to learn from
    ledger.register(2)
    assert told(ledger, 2_390) == {}
    found = told(ledger, 2_410)[FITS]
    assert (found.severity, found.about) == ("problem", CONFIG)
    assert found.because == "160 new rows are enough for a fit, and none is queued"
    ledger.add(training((sha(2),)))
    assert told(ledger, 2_410) == {}


def test_what_explains_that_no_fit_is_queued_is_told_alone() -> None:
    ledger = paced(600)
    ledger.register(2)
    # Files that it needs are on a machine that is away.
    gone = ledger.do(c.ReportFiles(node="x", has=(sha(1), sha(2))))
    assert gone
    ledger.do(c.ReportFiles(node="n", lacks=(sha(1), sha(2))))
    assert told(ledger, 9_000, observed(("x",))).keys() == {"x is unreachable"}
    ledger.do(c.ReportFiles(node="a", has=(sha(2), sha(109))))
    assert told(ledger, 9_000, observed(("x",))).keys() == {"x is unreachable", FITS}
    sick = observed(soft={"n": SoftState(sick_loops=("training-trigger",))})
    assert told(ledger, 9_000, sick).keys() == {"a background loop is failing on n"}
    ledger.do(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))
    assert told(ledger, 9_000) == {}


def test_a_young_configuration_is_not_late() -> None:
    ledger = paced(60)
    ledger.register(2)
    assert told(ledger, 2_900) == {}
    assert told(ledger, 3_100).keys() == {FITS}
    ledger = cluster("a", "b")
    ledger.register(1)
    assert told(ledger, 14_300) == {}
    assert told(ledger, 14_500).keys() == {FITS}


def test_a_match_is_late_by_the_newest_games() -> None:
    ledger = paced(600)
    ledger.publish(110, games=ALL)
    assert told(ledger, 9_000) == {}  # it may wait for its share, and no games came since
    for minutes, late in ((30, False), (11, True)):
        ledger.clock_offset_ms += 60_000 * minutes
        ledger.register(minutes)
        assert (MATCHES in told(ledger, 0)) == late
    assert "generation 11 waits for a match" in told(ledger, 0)[MATCHES].because


def test_a_fit_that_runs_for_longer_than_it_may_is_late() -> None:
    ledger = paced(600)
    item = ledger.add(training((sha(1),)), priority=1000)
    ledger.claim()
    assert told(ledger, 59) == {}
    found = told(ledger, 65)[FITS]
    assert found.because == f"training #{item} runs on n for longer than the 1 min that it may"
    short = SoftState(memory_tier="CRITICAL", memory_percent=85.0)
    (found,) = told(ledger, 65, observed(soft={"n": short})).values()
    assert found.kind == "memory_short"
    assert f"training #{item} runs on n" in found.so


class Watched(ToyLearner):
    """The toy learner, whose health is looked at whenever something ended, and a moment later."""

    known, looks = ProblemTracker(), 0

    def shares(self) -> Shares:
        return self.allocation.compute(self.ledger.state, self.settings, None, int(1000 * self.now))

    def lead(self) -> None:
        self.look(0.0)
        super().run_controllers()
        self.look(1.0)

    def look(self, later_s: float) -> None:
        now = self.now + later_s
        seen = dataclasses.replace(observed(now_ms=int(1000 * now)), shares=self.shares())
        assert self.known.update(self.ledger.state, seen, now) == ()
        self.looks += 1


def test_nothing_is_late_where_the_pipeline_works() -> None:
    toy = Watched(1)
    toy.run(12.0)
    assert toy.looks > 200
