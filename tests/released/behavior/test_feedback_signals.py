"""Feedback loops in older state formats."""

import pytest
from msgspec import UNSET

from ringrift.cluster.state.formats import RESULT_CODES
from ringrift.node.api.setting_changes import build_setting_commands
from ringrift.node.net.access import RequestError
from tests.support.cluster.pipeline.feedback import (
    LOST_MATCH,
    REPETITIVE,
    FeedbackCluster,
)
from tests.support.cluster.state.cluster import join_command


def test_older_state_format_gets_no_new_job_options() -> None:
    cluster = FeedbackCluster(state_format=RESULT_CODES)
    cluster.configure(temperature=2, weighting="late_game")
    cluster.challenge(LOST_MATCH)
    cluster.play(REPETITIVE, REPETITIVE)
    items = cluster.run_controller("populator") + cluster.run_controller("training-trigger")
    *selfplay, training = (cluster.state.work.rows[item].payload for item in items)
    assert {work.options for work in selfplay} == {UNSET}
    assert (training.weighting, training.learning_rate, training.batch_size) == (UNSET, 3e-3, 128)
    assert cluster.loop("exploration").adjustments == cluster.loop("regression").adjustments == {}
    with pytest.raises(RequestError, match="upgrade"):
        build_setting_commands(cluster.state, cluster.profile, {"pipeline.temperature": "3"}, "n")


def test_selfplay_with_options_waits_for_an_imminent_format_upgrade() -> None:
    cluster = FeedbackCluster(state_format=RESULT_CODES)
    cluster.ledger.do(join_command("n", 2))
    cluster.configure(temperature=2)
    assert cluster.run_controller("populator") == []
    cluster.configure(temperature=1)
    assert cluster.run_controller("populator")
