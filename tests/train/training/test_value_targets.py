"""The value target depends on how long a model has been trained."""

import pytest

from ringrift.builtin import get_model_path
from ringrift.engine.config import CONFIGS, Config
from ringrift.train.inference.conversion import transfer_network
from ringrift.train.network import initial_network
from ringrift.train.network.weights import load_weights
from ringrift.train.training.value_targets import MATURE_LOSS_WEIGHT, choose_value_recipe

HEX8 = Config.parse("hex8_2p")


@pytest.mark.parametrize(("steps", "recipe"), [(0, (0.1, 1)), (4_000, (0.55, 2.5))])
def test_young_model_moves_from_outcomes_to_search_values(steps, recipe):
    network = initial_network(HEX8, 1, "tiny")
    network.trunk.stem.norm.num_batches_tracked += steps
    assert choose_value_recipe(network) == pytest.approx(recipe)


@pytest.mark.extended
@pytest.mark.parametrize("config", CONFIGS, ids=lambda config: config.name)
def test_builtin_model_and_its_transfer_are_mature(config):
    _, network = load_weights(get_model_path(config.name), config)
    for each in (network, transfer_network(network, config, HEX8)):
        assert choose_value_recipe(each) == (1, MATURE_LOSS_WEIGHT)
