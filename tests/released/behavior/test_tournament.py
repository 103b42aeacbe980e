"""Rating matches in older state formats."""

import pytest

from benchmarks.experiments.ratings import (
    Run,
    Scenario,
    measure_accuracy,
    rate_before,
)
from ringrift.cluster.state.formats import LOOKAHEAD_MODELS, RATING_ANCHORS, RESULT_CODES
from ringrift.cluster.state.reports import ANCHORS
from ringrift.node.api.manual_work import build_manual_work
from ringrift.node.net.access import RequestError
from ringrift.stats.promotion import HEURISTIC
from ringrift.wire.actions import AddEvaluation
from tests.cluster.pipeline.evaluation.test_tournament import (
    SETTINGS,
    get_view,
    ledger_with_champions,
    play,
    schedule,
)
from tests.support.cluster.state.cluster import (
    CONFIG,
)


def test_anchors_wait_until_every_node_can_play_them() -> None:
    ledger = ledger_with_champions(3, state_format=RATING_ANCHORS - 1)
    while schedule(ledger):
        play(ledger)
    opponents = {match.opponent for match in get_view(ledger, 12).rating_matches}
    assert HEURISTIC in opponents and not opponents & {*ANCHORS}
    request = AddEvaluation(config=CONFIG, opponent="anchor-8")
    with pytest.raises(RequestError) as refusal:
        build_manual_work(ledger.state, request, SETTINGS, frozenset(), "n")
    assert refusal.value.status == 403


@pytest.mark.extended
def test_uncorrected_intervals_miss_the_true_ratings() -> None:
    run = Run(Scenario(2, "large"), 0, RESULT_CODES).run()
    assert measure_accuracy(run, rate_before(run)).covered < 0.5


def test_no_rating_match_is_queued() -> None:
    assert schedule(ledger_with_champions(state_format=LOOKAHEAD_MODELS)) == []
