"""The fix of a failed known-answer check."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from ringrift.base.format import format_duration
from ringrift.cluster.pipeline.training.retirement import retire
from ringrift.cluster.state.commands import FailCheck
from ringrift.node.health.detectors.wrong_answers import detect
from ringrift.settings.schema import PipelineSettings
from tests.support.node.health.observations import cluster, observed

KEPT_H = 14 * 24


@pytest.mark.parametrize("left_h", [5, -1])
def test_games_are_offered_with_their_deadline_until_it_passes(left_h: int) -> None:
    ledger = cluster()
    ledger.register(1)
    ledger.do(FailCheck(node="n", boot=1, started_at_index=0, error="noise"))
    failed_at_ms = ledger.state.members.rows["n"].failed_check.at_ms
    view = replace(observed(), now_ms=failed_at_ms + (KEPT_H - left_h) * 3_600_000)
    [problem] = detect(SimpleNamespace(state=ledger.state, observed=view, names={"n": "n"}))
    offer = "".join(step.text for step in problem.fix if "undrop" in (step.command or ()))
    assert format_duration(3600 * left_h) in offer if left_h > 0 else not offer
    assert bool(retire(ledger.state, PipelineSettings(), 0, view.now_ms)) == (left_h < 0)
