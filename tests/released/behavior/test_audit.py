"""Audit lines in older state formats."""

from ringrift.cluster.state.formats import LOOKAHEAD_MODELS
from ringrift.cluster.state.legacy_messages import render
from ringrift.cluster.state.results import format_result_message
from ringrift.node.api.routes import mark_truncation
from tests.support.cluster.state.cluster import Ledger


def test_truncated_audit_line_ends_at_a_whole_setting() -> None:
    values = [(f"pipeline.setting_{number}", "128") for number in range(20)]
    assert "128, …" in mark_truncation(
        render(
            format_result_message(
                Ledger.bootstrap(LOOKAHEAD_MODELS).state.settings.update(values, "n", 1, 0).result
            )
        )
    )
