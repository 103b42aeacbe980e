"""Cluster settings are independent of which node is the leader."""

import pytest
from msgspec.structs import replace

from ringrift.cluster.pipeline import shared
from ringrift.cluster.pipeline.shared import effective_section
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.results import Done
from ringrift.node.api.setting_changes import build_setting_commands
from ringrift.settings.schema import PipelineSettings, PromotionSettings, Settings
from ringrift.wire.http.requests import RequestError
from tests.support.cluster.state.cluster import Ledger, join_command

FIRST = Settings(profile="first", pipeline=PipelineSettings(configs=("hex8_2p", "hex8_3p")))
SECOND = Settings(profile="second", pipeline=PipelineSettings(batch_size=128))


def share(ledger: Ledger, **values: str) -> object:
    pairs = tuple((name.replace("__", "."), value) for name, value in values.items())
    return ledger.do(c.ShareSettings(values=pairs, by="n"))


def test_leader_profile_becomes_cluster_settings_when_a_second_node_joins() -> None:
    ledger = Ledger.bootstrap()
    assert shared.share_leader_profile(ledger.state, FIRST) == []
    assert effective_section(ledger.state, SECOND.pipeline) is SECOND.pipeline
    ledger.do(join_command("m"))
    (command,) = shared.share_leader_profile(ledger.state, FIRST)
    ledger.do(command)
    assert shared.share_leader_profile(ledger.state, SECOND) == []
    assert effective_section(ledger.state, SECOND.pipeline) == FIRST.pipeline
    assert effective_section(ledger.state, SECOND.promotion) == PromotionSettings()


def test_change_overrides_every_profile_and_records_the_previous_value() -> None:
    ledger = Ledger.bootstrap()
    assert share(ledger, pipeline__batch_size="32") == Done.of(
        "settings_changed", changes="pipeline.batch_size=32"
    )
    share(ledger, pipeline__batch_size="256", promotion__minimum_games="80")
    for profile in (FIRST, SECOND):
        wanted = replace(profile.pipeline, batch_size=256)
        assert effective_section(ledger.state, profile.pipeline) == wanted
        assert effective_section(ledger.state, profile.promotion).minimum_games == 80
    row = ledger.state.settings.rows["pipeline.batch_size"]
    assert (row.value, row.before, row.by) == ("256", "32", "n")
    same = Done.of("settings_unchanged")
    assert share(ledger, pipeline__batch_size="256") == same


def test_unsupported_settings_are_ignored() -> None:
    ledger = Ledger.bootstrap()
    share(ledger, pipeline__of_tomorrow="1", pipeline__batch_size="32")
    share(ledger, pipeline__configs='["a_board_of_tomorrow"]')
    assert effective_section(ledger.state, FIRST.pipeline) == replace(FIRST.pipeline, batch_size=32)


@pytest.mark.parametrize(
    ("values", "status", "message"),
    [
        ({"pipeline.batchsize": "1"}, 404, "expected one of pipeline.configs"),
        ({"node.name": '"x"'}, 404, "Unknown cluster setting"),
        ({"pipeline.batch_size": "0"}, 400, "pipeline.batch_size cannot be 0: Expected"),
        ({"pipeline.batch_size": "many"}, 400, "cannot be many"),
        ({"pipeline.configs": '["hex9_2p"]'}, 400, "cannot be"),
        ({"pipeline.full_root_moves": "64"}, 400, "must not exceed full_simulations"),
        ({"pipeline.priorities": '["hex9_2p=2"]'}, 400, "'hex9_2p' is unknown"),
        ({"pipeline.priorities": '["hex8_2p=5"]'}, 400, "'hex8_2p=5' needs a number from 0.25 to"),
        ({"pipeline.simulation_factors": '["hex8_2p=64"]'}, 400, "'hex8_2p=64' needs a number"),
        ({"pipeline.priorities": '["hex8_2p"]'}, 400, "needs a number .*, as in hex8_2p=2"),
        ({"pipeline.priorities": '["hex8_2p=nan"]'}, 400, "needs a number from 0.25 to 4"),
        ({"pipeline.priorities": '["hex8_2p=2","hex8_2p=3"]'}, 400, "hex8_2p more than"),
    ],
)
def test_invalid_setting_is_rejected_with_a_reason(
    values: dict[str, str], status: int, message: str
) -> None:
    with pytest.raises(RequestError, match=message) as caught:
        build_setting_commands(Ledger.bootstrap().state, FIRST, values, "n")
    assert caught.value.status == status


def test_related_settings_are_validated_together() -> None:
    ledger = Ledger.bootstrap()
    ledger.do(join_command("m"))
    ledger.do(shared.share_leader_profile(ledger.state, FIRST)[0])
    together = {"pipeline.full_root_moves": "64", "pipeline.full_simulations": "128"}
    build_setting_commands(ledger.state, SECOND, together, "n")
    with pytest.raises(RequestError, match="must not exceed"):
        build_setting_commands(ledger.state, SECOND, {"pipeline.full_root_moves": "64"}, "n")


def test_leader_profile_fills_only_unset_settings() -> None:
    ledger = Ledger.bootstrap()
    share(ledger, pipeline__batch_size="32")
    ledger.do(join_command("m"))
    (command,) = shared.share_leader_profile(ledger.state, FIRST)
    ledger.do(command)
    assert effective_section(ledger.state, SECOND.pipeline) == replace(
        FIRST.pipeline, batch_size=32
    )
