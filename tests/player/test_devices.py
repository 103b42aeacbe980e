"""Where a model runs, and the warning if a CPU is too slow for it."""

import pytest

from ringrift import Config, Game, Model, initial_network, load_model
from ringrift.builtin import get_model_path
from ringrift.engine.config import CONFIGS
from ringrift.player.analyzer import Analyzer
from ringrift.player.speed import MAX_MOVE_S, describe_slow_levels, estimate_simulation_s
from ringrift.train.inference.evaluator import DeviceError
from ringrift.train.network.weights import WeightsInfo, save_weights
from ringrift.wire.presets import SERVING_COSTS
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
    assert not describe(save_preset(tmp_path, "hex8_2p", "scout64"), "hex8_2p")
    assert "levels 7 to 10" in describe(save_preset(tmp_path, "hexagonal_2p", "v3"), "hexagonal_2p")


@pytest.mark.parametrize(
    ("preset", "is_grown"), [("scout", False), ("scout48", True), ("v2", False)]
)
def test_grown_network_searches_less_only_at_the_levels_that_are_limited_by_time(
    monkeypatch, preset, is_grown
):
    budgets = []
    monkeypatch.setattr(Analyzer, "__init__", lambda *_: None)
    monkeypatch.setattr(
        Analyzer, "analyze", lambda _, row, it, codes: budgets.append(it.simulations)
    )
    model = Model(initial_network(Config.parse("hex8_2p"), 0, preset), "hex8_2p", "0" * 64)
    for level in (6, 7, 8, 10):
        model.analyze(model.new_game(), level=level)
    model.analyze(model.new_game(), simulations=1_000)
    cost = SERVING_COSTS["hex8"][preset] if is_grown else 1
    assert budgets == [4, 28, round(176 / cost), round(10_240 / cost), 1_000]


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
