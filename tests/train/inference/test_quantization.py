"""Models run in 8 bits on the CPU unless that is inaccurate, and search skips flagged wins."""

from types import SimpleNamespace

import numpy as np
import pytest
import torch

from ringrift import Game
from ringrift.builtin import get_model_path
from ringrift.engine.config import CONFIGS, Config
from ringrift.engine.kernels import new_scratch
from ringrift.engine.kernels.encoding import write_batch
from ringrift.engine.rng import seed_rng
from ringrift.engine.state import new_state, tables_for
from ringrift.player.search import WinEvaluator
from ringrift.train.cpu.folding import fold_batch_norm
from ringrift.train.cpu.fused import FLAGGED_WIN_PROBABILITY, FusedNetwork
from ringrift.train.data.positions import generate_positions
from ringrift.train.data.replay import Referee, play_random_turns
from ringrift.train.inference.evaluator import Evaluator, EvaluatorError, load_evaluator
from ringrift.train.inference.quantization import MAX_VALUE_ERROR, measure_int8_errors
from ringrift.train.lookahead.features import compute_features
from ringrift.train.lookahead.turns import WINS
from ringrift.train.network import initial_network
from ringrift.train.network.weights import load_weights
from ringrift.train.search.search import Budget, Search
from tests.support.train.networks import ALL_LAYER_TYPES, HEX8, randomized_network

pytestmark = pytest.mark.extended

SQUARE8 = Config("square8", 2)


def load_builtin(config):
    return load_weights(get_model_path(config.name), config)[1].eval()


@pytest.mark.parametrize("config", CONFIGS, ids=lambda config: config.name)
def test_builtin_model_runs_in_8_bits(config):
    assert load_evaluator(config, get_model_path(config.name), seed=0).precision == "int8"


def test_served_moves_use_8_bits():
    network, planes = load_builtin(HEX8), generate_positions(HEX8, 4).numpy()
    served = WinEvaluator(network, Game.new("hex8_2p").tables).evaluate(planes)[1]
    assert np.array_equal(served, Evaluator(network, "int8").evaluate(planes)[1])
    assert not np.array_equal(served, Evaluator(network, "float32").evaluate(planes)[1])


def hide_channels_behind_an_outlier(network):
    """Scale one channel up and its weights down, which changes nothing in float32."""
    block = network.trunk.blocks[0]
    block.first.norm.weight[0] *= 1000
    block.first.norm.bias[0] *= 1000
    block.second.filter.product.weight.view(32, 7, 32)[:, :, 0] /= 1000


def sharpen_the_policy(network):
    network.policy.weight *= 50


def hide_value_channels(network):
    """Scale up one input of the value head, which the policy does not use."""
    network.trunk.blocks[-1].second.norm.bias[0] += 1000
    network.value.convolution.filter.weight[:, 0] = 0
    network.policy.weight[:] = 0


@pytest.mark.parametrize(
    "spoil", [hide_channels_behind_an_outlier, sharpen_the_policy, hide_value_channels]
)
def test_model_that_quantizes_badly_runs_in_float32_and_says_so(spoil, caplog):
    network = load_builtin(HEX8)
    with torch.no_grad():
        spoil(network)
    assert Evaluator(network).precision == "float32"
    assert "float32" in caplog.text


def test_rounding_that_costs_less_than_float32_stays_in_8_bits():
    network = load_builtin(SQUARE8)
    with torch.no_grad():
        for block in network.trunk.blocks:  # The logits' error becomes about 0.33.
            block.first.norm.weight[0] *= 20
            block.first.norm.bias[0] *= 20
            block.second.filter.convolution.weight[:, 0] /= 20
    assert Evaluator(network).precision == "int8"


def test_one_inaccurate_position_does_not_reject_a_model():
    exact = FusedNetwork(fold_batch_norm(load_builtin(HEX8)))
    positions = generate_positions(HEX8, 32)

    def round_badly(planes, wanted):
        outputs = exact(planes, wanted)
        if planes.data_ptr() != positions.data_ptr():
            return outputs
        wins = outputs.wins.clone()
        wins[0] = torch.log(0.8 * wins[0].softmax(0) + torch.tensor([0.2, 0.0]))
        return SimpleNamespace(wins=wins, policy=outputs.policy)

    value_error, _ = measure_int8_errors(exact, round_badly, positions)
    assert 0.1 / 32 < value_error < MAX_VALUE_ERROR


def test_8_bits_are_refused_for_a_network_without_kernels():
    with pytest.raises(EvaluatorError, match="8-bit"):
        Evaluator(randomized_network(**ALL_LAYER_TYPES), "int8")


def search_random_positions(network, config):
    """Yield the forest of each search, and whether the lookahead flags a win in each node."""
    t = tables_for(config)
    search = Search(t, Evaluator(network, "int8"), slots=1, simulations=48)
    for seed in range(8):
        row = new_state(t)
        if len(play_random_turns(Referee(t), row, 6, seed_rng(seed))[0]) == 0:
            continue
        search.begin(0, row, Budget(48, 48, "best-first"), None)
        while not search.step():
            pass
        search.result(0)
        f = search._forest
        planes = np.zeros((f.nodes[0], t.planes, t.height, t.width), np.float32)
        write_batch(t, f.state[0, : f.nodes[0]], planes, new_scratch(t))
        is_flagged = compute_features(network.lookahead.new_scratch(), planes)[1][:, WINS] > 0
        yield f, np.flatnonzero(is_flagged & (f.choices[0, : f.nodes[0]] > 0))


def test_flagged_win_skips_the_network_and_proves_nothing():
    skipped = continued = 0
    for f, flagged in search_random_positions(load_builtin(SQUARE8), SQUARE8):
        assert np.allclose(f.own[0, flagged, f.seat[0, flagged]], FLAGGED_WIN_PROBABILITY)
        leaves = flagged[f.children[0, flagged] == 0]
        assert np.all(f.proof[0, leaves] == -1)
        skipped += np.sum(~f.has_priors[0, leaves])
        continued += len(flagged) - len(leaves)
    assert skipped > 0 and continued > 0


def test_flagged_win_has_the_utilities_of_a_game_with_more_players():
    config = Config("square8", 4)
    checked = 0
    for f, flagged in search_random_positions(initial_network(config, 0, "scout").eval(), config):
        assert np.allclose(f.own[0, flagged].sum(axis=1), 0.8 + 0.2 * config.players / 2)
        checked += len(flagged)
    assert checked > 0
