"""Built-in models in older state formats."""

import pytest

from ringrift import builtin
from ringrift.cluster.pipeline.models.initial_models import list_configs_awaiting_builtin
from ringrift.cluster.state.formats import FINE_TUNING, LOOKAHEAD_VERSION_2
from ringrift.engine.config import Config
from ringrift.node.net.access import RequestError
from ringrift.train.network import initial_network
from ringrift.wire.actions import SetChampion
from tests.node.services.test_builtin_models import SETTINGS, new_cluster
from tests.support.cluster.state.cluster import CONFIG
from tests.support.node.api.operator_actions import perform
from tests.support.train.damaged_models import save_model


def test_cluster_with_an_earlier_release_does_not_wait():
    assert list_configs_awaiting_builtin(new_cluster(FINE_TUNING - 1).state, SETTINGS) == []


def test_model_that_earlier_releases_cannot_load_waits_for_the_upgrade(monkeypatch, tmp_path):
    config = Config.parse(CONFIG)
    network = initial_network(config, 0, "scout", outlook=True, lookahead_version=2)
    monkeypatch.setattr(builtin, "DIRECTORY", tmp_path)
    save_model(tmp_path, config, network).path.rename(builtin.get_model_path(CONFIG))
    held = new_cluster(LOOKAHEAD_VERSION_2 - 1)
    with pytest.raises(RequestError, match=f"format {LOOKAHEAD_VERSION_2}"):
        perform(held, SetChampion(CONFIG, builtin.NAME))
    assert not held.state.models.rows
    upgraded = new_cluster()
    perform(upgraded, SetChampion(CONFIG, builtin.NAME))
    assert upgraded.state.configs.rows[CONFIG].champion
