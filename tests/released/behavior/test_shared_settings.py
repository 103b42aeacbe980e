"""Cluster settings in older state formats."""

import pytest

from ringrift.cluster.pipeline import shared
from ringrift.cluster.state.formats import REPLICA_TRACKING
from ringrift.node.api.setting_changes import build_setting_commands
from ringrift.node.net.access import RequestError
from tests.cluster.pipeline.test_shared_settings import FIRST
from tests.support.cluster.state.cluster import Ledger, join_command


def test_leader_profile_is_not_shared() -> None:
    older = Ledger.bootstrap(1)
    older.do(join_command("m"))
    assert shared.share_leader_profile(older.state, FIRST) == []


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"pipeline.network": '"scout"'}, "upgrade"),
        ({"pipeline.searches": '["hex8_2p=2"]'}, "simulation_factors: some nodes"),
        ({"pipeline.feedback_growth": "true"}, "feedback_growth: some nodes"),
    ],
)
def test_setting_that_some_nodes_lack_is_rejected(values: dict[str, str], message: str) -> None:
    with pytest.raises(RequestError, match=message) as caught:
        build_setting_commands(Ledger.bootstrap(REPLICA_TRACKING).state, FIRST, values, "n")
    assert caught.value.status == 409
