"""Audit lines in older state formats."""

from ringrift.node.api.routes import mark_truncation
from ringrift.node.state.formats import LOOKAHEAD_MODELS
from ringrift.node.state.legacy_messages import render
from ringrift.node.state.results import format_result_message
from tests.support.node.state.cluster import Ledger


def test_truncated_audit_line_ends_at_a_whole_setting() -> None:
    values = [(f"pipeline.setting_{number}", "128") for number in range(20)]
    assert "128, …" in mark_truncation(
        render(
            format_result_message(
                Ledger.bootstrap(LOOKAHEAD_MODELS).state.settings.update(values, "n", 1, 0).result
            )
        )
    )
