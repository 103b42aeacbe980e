"""Repeated regressions are reported, and training does not continue from them."""

import pytest

from ringrift.node.health.detectors.regressions import detect
from ringrift.node.health.scan import Scan
from ringrift.stats.feedback.regression import rollback_reason
from tests.support.cluster.pipeline.feedback import EVEN_MATCH, LOST_MATCH, FeedbackCluster
from tests.support.node.api.views import make_observation


def challenge(cluster: FeedbackCluster, results: str):
    for result in results:
        cluster.challenge(LOST_MATCH if result == "L" else EVEN_MATCH)
    return list(detect(Scan(cluster.state, make_observation())))


@pytest.mark.parametrize(
    ("results", "count"), [("LL", 0), ("LLL", 1), ("LLELE", 1), ("LLLEEE", 0), ("EEEEE", 0)]
)
def test_three_of_five_regressions_are_a_problem(results, count):
    assert len(challenge(FeedbackCluster(), results)) == count


def test_only_changes_before_the_regressions_are_suspected():
    cluster = FeedbackCluster()
    cluster.configure(evaluation_share=0.2)
    challenge(cluster, "LL")
    cluster.configure(rating_precision=10)
    (problem,) = challenge(cluster, "L")
    assert problem.because.endswith("Since that generation, pipeline.evaluation_share changed")


def test_promotion_clears_the_problem():
    cluster = FeedbackCluster()
    assert challenge(cluster, "LLL")
    cluster.promote(cluster.train())
    assert not challenge(cluster, "")


def test_daily_limit_does_not_keep_a_much_weaker_parent():
    earlier = (0.0, 4_000.0, 8_000.0)
    assert rollback_reason([LOST_MATCH] * 3, earlier, 12_000)
    assert not rollback_reason([LOST_MATCH] * 3, earlier, 9_000)
    shallow = [(320, 500, 180)] * 3
    assert rollback_reason(shallow, (), 12_000)
    assert not rollback_reason(shallow, earlier, 12_000)
