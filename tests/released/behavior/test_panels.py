"""Evaluation panels in older state formats."""

import pytest

from ringrift.cluster.state.formats import INDEXED_OPENINGS, NEWEST, PANELS
from ringrift.stats.panel.verdict import assess_evidence
from ringrift.stats.sequential import (
    LARGE_GAIN_TEST,
)
from ringrift.wire.job import INDEXED_SEED_PREFIX, SERVED_SEED_PREFIX, UNDECIDED_SEED_PREFIX
from tests.support.cluster.pipeline.panels import PanelCluster


def test_panel_of_an_older_format_keeps_the_test_that_all_members_know() -> None:
    cluster = PanelCluster(state_format=PANELS)
    cluster.crown()
    verdict = cluster.evaluate(cluster.publish(0.7))
    assert verdict.evidence.terms.simulations == 32
    assert assess_evidence(verdict.evidence, LARGE_GAIN_TEST).summarize() == verdict.reason


@pytest.mark.parametrize(
    ("state_format", "prefix"),
    [
        (INDEXED_OPENINGS, INDEXED_SEED_PREFIX),
        (18, UNDECIDED_SEED_PREFIX),
        (NEWEST, SERVED_SEED_PREFIX),
    ],
)
def test_panel_uses_openings_that_all_members_can_derive(state_format: int, prefix: str) -> None:
    cluster = PanelCluster(state_format=state_format)
    cluster.crown()
    assert cluster.evaluate(cluster.publish(0.7)).evidence.terms.seed.startswith(prefix)
