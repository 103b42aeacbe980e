"""Evaluation panels in older state formats."""

from ringrift.node.state.formats import PANELS
from ringrift.train.stats.panel.verdict import assess_evidence
from ringrift.train.stats.promotion import (
    LARGE_GAIN_TEST,
)
from tests.support.node.pipeline.panels import PanelCluster


def test_panel_of_an_older_format_keeps_the_test_that_all_members_know() -> None:
    cluster = PanelCluster(state_format=PANELS)
    cluster.crown()
    verdict = cluster.evaluate(cluster.publish(0.7))
    assert verdict.evidence.terms.simulations == 32
    assert assess_evidence(verdict.evidence, LARGE_GAIN_TEST).summarize() == verdict.reason
