"""A new server profile trains all twelve game configurations, unless an operator chose some."""

import pytest
from msgspec.structs import replace

from ringrift.cluster.pipeline.shared import (
    awaits_initial_configs,
    effective_section,
    share_leader_profile,
)
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST
from ringrift.node.api.setting_changes import build_setting_commands
from ringrift.settings.directory import NodePaths, note_profile_change, save_profile_name
from ringrift.settings.profile import load_settings
from ringrift.wire.views import FROM_PROFILE
from tests.support.cluster.state.cluster import CONFIG, Ledger, join_command


def create_empty_ledger():
    ledger = Ledger()
    ledger.submit(0, 0, c.OpenSession(owner="n", boot=1))
    ledger.do(join_command("n"))
    ledger.do(c.RaiseFormat(format=NEWEST, by="n"))
    return ledger


def list_configs(ledger, profile, is_changed=False, **env):
    settings = replace(load_settings(profile, env), replaces_profile=is_changed)
    while commands := share_leader_profile(ledger.state, settings):
        ledger.do(commands[0])
    assert not awaits_initial_configs(ledger.state, settings)
    return effective_section(ledger.state, settings.pipeline).configs


@pytest.mark.parametrize(("profile", "count"), [("h100", 12), ("voter", 12), ("laptop", 1)])
def test_new_cluster_keeps_its_default_when_a_second_node_joins(profile, count):
    ledger = create_empty_ledger()
    assert len(list_configs(ledger, profile)) == count
    ledger.do(c.SetConfigMode(config=CONFIG, mode="active", by="n"))
    ledger.do(join_command("m"))
    assert len(list_configs(ledger, profile)) == count
    assert len(list_configs(ledger, "laptop")) == count


def test_existing_cluster_keeps_its_configuration():
    ledger = Ledger.bootstrap()
    assert list_configs(ledger, "h100") == (CONFIG,)
    ledger.do(join_command("m"))
    assert list_configs(ledger, "h100") == (CONFIG,)


def test_standalone_node_follows_an_explicit_setting_at_any_time():
    ledger = create_empty_ledger()
    chosen = {"RINGRIFT_PIPELINE_CONFIGS": "square8_2p"}
    assert list_configs(create_empty_ledger(), "cpu", **chosen) == ("square8_2p",)
    assert len(list_configs(ledger, "cpu")) == 12
    assert list_configs(ledger, "cpu", **chosen) == ("square8_2p",)


def set_configs(ledger, profile, value):
    values = {"pipeline.configs": value}
    for command in build_setting_commands(ledger.state, load_settings(profile, {}), values, "n"):
        ledger.do(command)


@pytest.mark.parametrize("value", ['"all"', '["all"]'])
def test_all_is_stored_as_the_list_of_configurations(value):
    ledger = Ledger.bootstrap()
    set_configs(ledger, "laptop", value)
    assert "all" not in ledger.state.settings.value("pipeline.configs")
    assert len(list_configs(ledger, "laptop")) == 12


def test_profile_accepts_all():
    assert len(load_settings("laptop", {"RINGRIFT_PIPELINE_CONFIGS": "ALL"}).pipeline.configs) == 12


def test_unsetting_the_configurations_of_a_server_cluster_restores_all():
    ledger = create_empty_ledger()
    list_configs(ledger, "cpu")
    ledger.do(join_command("m"))
    set_configs(ledger, "cpu", f'["{CONFIG}"]')
    assert list_configs(ledger, "cpu") == (CONFIG,)
    set_configs(ledger, "cpu", FROM_PROFILE)
    assert len(list_configs(ledger, "cpu")) == 12


@pytest.mark.parametrize(("history", "count"), [("trial", 12), ("chosen", 1), ("cluster", 1)])
def test_only_a_single_node_without_a_choice_follows_its_new_profile(history, count):
    ledger = Ledger.bootstrap()
    if history == "chosen":
        set_configs(ledger, "laptop", f'["{CONFIG}"]')
    if history == "cluster":
        ledger.do(join_command("m"))
    assert len(list_configs(ledger, "h100", is_changed=True)) == count
    ledger.do(join_command("other"))
    assert len(list_configs(ledger, "h100", is_changed=True)) == count
    assert len(list_configs(ledger, "laptop")) == count


def test_change_of_profile_is_remembered_across_restarts(tmp_path):
    paths = NodePaths(tmp_path)
    changes = []
    for profile in ("/old/laptop.toml", "laptop", "h100", "h100"):
        save_profile_name(paths, profile)
        changes.append(note_profile_change(paths, load_settings("cpu", {})).replaces_profile)
    assert changes == [False, False, True, True]
