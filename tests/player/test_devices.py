"""Where a model runs, and the warning if a CPU is too slow for it."""

import pytest

from ringrift import Config, Game, initial_network, load_model
from ringrift.builtin import get_model_path
from ringrift.engine.config import CONFIGS
from ringrift.player.speed import MAX_MOVE_S, describe_slow_levels, estimate_simulation_s
from ringrift.train.inference.evaluator import DeviceError
from ringrift.train.network.weights import WeightsInfo, save_weights
from tests.support.simulated_gpu.device import simulate_cuda


def save_preset(directory, config, preset):
    network = initial_network(Config.parse(config), 0, preset, outlook=True)
    info = WeightsInfo(
        config=config, architecture=network.architecture, parent=None, run_id="0" * 32, budget=""
    )
    return save_weights(directory, network, info).path


def describe(path, config):
    return describe_slow_levels(estimate_simulation_s(path, config), config, MAX_MOVE_S)


@pytest.mark.extended
def test_only_large_models_are_too_slow(tmp_path):
    assert not any(describe(get_model_path(it.name), it.name) for it in CONFIGS)
    assert "levels 7 to 10" in describe(save_preset(tmp_path, "hexagonal_2p", "v3"), "hexagonal_2p")


def test_missing_gpu_is_an_error():
    with pytest.raises(DeviceError):
        load_model("builtin", device="cuda")


@pytest.mark.extended
def test_large_model_computes_the_same_on_a_gpu(tmp_path):
    path = save_preset(tmp_path, "hex8_2p", "v2")
    game = Game.new("hex8_2p")
    expected = load_model(path).analyze(game, simulations=2)
    with simulate_cuda():
        model = load_model(path, device="cuda")
        assert next(model.analyzers._network.parameters()).device.type == "cuda"
        actual = model.analyze(game, simulations=2)
    assert actual.win_probabilities == pytest.approx(expected.win_probabilities, abs=0.02)
