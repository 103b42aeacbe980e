"""Promotion matches in older state formats."""

import msgspec
import pytest
from msgspec import UNSET

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import LOOKAHEAD_MODELS
from ringrift.cluster.state.work import EvaluationWork
from ringrift.stats.promotion import HEURISTIC, RANDOM
from tests.cluster.pipeline.evaluation.test_evaluation import (
    PIPELINE,
    PROMOTION,
    STRONG,
    WEAK,
    apply_all,
    opponents,
    verdicts,
)
from tests.support.cluster.pipeline.evaluation import decide_promotions, schedule_evaluations
from tests.support.cluster.state.cluster import (
    CONFIG,
    Ledger,
    sha,
    win_promotion,
)


def test_format_1_runs_the_champion_test_as_one_match() -> None:
    ledger = Ledger.bootstrap(1)
    champion = ledger.publish(5)
    win_promotion(ledger, champion)
    ledger.publish(6)
    (planned,) = schedule_evaluations(ledger.state, PIPELINE)
    assert isinstance(planned, c.AddWork) and isinstance(planned.payload, EvaluationWork)
    assert (planned.payload.openings, planned.payload.first_opening) == (160, UNSET)
    ledger.record(sha(6), champion, *WEAK)
    apply_all(ledger, decide_promotions(ledger.state, PROMOTION))
    assert verdicts(ledger)[-1] == "rejected"


def test_candidate_plays_the_champion_before_the_baselines() -> None:
    ledger = Ledger.bootstrap(LOOKAHEAD_MODELS)
    assert schedule_evaluations(ledger.state, PIPELINE) == []
    first = ledger.publish(5)
    planned = schedule_evaluations(ledger.state, PIPELINE)
    assert opponents(planned) == [(first, RANDOM), (first, HEURISTIC)]
    apply_all(ledger, planned)
    assert schedule_evaluations(ledger.state, PIPELINE) == []
    win_promotion(ledger, first)
    second = ledger.publish(6)
    assert opponents(schedule_evaluations(ledger.state, PIPELINE)) == [(second, first)]
    ledger.record(second, first, *STRONG)
    assert opponents(schedule_evaluations(ledger.state, PIPELINE)) == [
        (second, RANDOM),
        (second, HEURISTIC),
    ]
    ledger.do(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))
    assert schedule_evaluations(ledger.state, PIPELINE) == []


@pytest.mark.parametrize("how", ["fail", "cancel"])
def test_failed_or_cancelled_match_leaves_the_candidate_undecided(how: str) -> None:
    ledger = Ledger.bootstrap(LOOKAHEAD_MODELS)
    model = ledger.publish(5)
    once = msgspec.structs.replace(PIPELINE, max_attempts=1)
    apply_all(ledger, schedule_evaluations(ledger.state, once))
    claimed = ledger.claim()
    if how == "fail":
        ledger.do(c.FailWork(item=claimed.items[0], claim=claimed.claim, reason="no weights"))
    else:
        ledger.do(c.CancelWork(item=claimed.items[0], by="n"))
    assert schedule_evaluations(ledger.state, once) == []
    planned = decide_promotions(ledger.state, PROMOTION)
    assert [type(command) for command in planned] == [c.CancelWork, c.Reject]
    apply_all(ledger, planned)
    verdict = ledger.state.models.rows[model].verdict
    assert verdict is not None and "random-1" in verdict.reason
    assert ("no weights" in verdict.reason) == (how == "fail")
    assert schedule_evaluations(ledger.state, once) == []
