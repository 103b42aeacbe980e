"""Converting a model between game configurations."""

from pathlib import Path

import numpy as np
import pytest
import torch

from ringrift.engine.config import CONFIGS, Config
from ringrift.engine.game import Game
from ringrift.engine.kernels import new_scratch, write_planes
from ringrift.train.network import initial_network
from ringrift.train.network.weights import WeightsInfo, load_weights, save_weights
from ringrift.train.training.transfer import TransferError, run_transfer, transfer_network
from ringrift.wire.job import TransferJob, Weights

SOURCE = Config.parse("hex8_2p")


def random_scout(config):
    network = initial_network(config, 1, "scout", owner=True, eliminations=True)
    with torch.no_grad():
        network.value.wins.weight.normal_(std=0.1, generator=torch.Generator().manual_seed(2))
    return network.eval()


def evaluate_start(network, config):
    game = Game.new(config.name)
    t = game.tables
    planes = np.zeros((1, t.planes, t.height, t.width), np.float32)
    write_planes(t, game.row, planes[0], new_scratch(t))
    with torch.inference_mode():
        return network.eval()(torch.from_numpy(planes), auxiliary=True)


@pytest.mark.extended
@pytest.mark.parametrize("source", ["hex8_2p", "square8_4p"])
def test_every_configuration_can_be_reached(source):
    source = Config.parse(source)
    network = random_scout(source)
    for target in CONFIGS:
        outputs = evaluate_start(transfer_network(network, source, target), target)
        assert outputs.wins.shape == (1, target.players)
        assert all(torch.isfinite(each).all() for each in outputs if each is not None)


def test_opponents_of_a_two_player_model_are_treated_alike():
    target = Config.parse("hex8_4p")
    outputs = evaluate_start(transfer_network(random_scout(SOURCE), SOURCE, target), target)
    mover, *opponents = outputs.wins[0].tolist()
    assert opponents == pytest.approx([opponents[0]] * 3)
    best_place = outputs.ranks[0, :, 0]
    assert (best_place[0] > best_place[1]) == (mover > opponents[0])


@pytest.mark.parametrize("via", ["hex8_2p", "hex8_4p", "hexagonal_3p"])
def test_round_trip_on_hexagonal_boards_restores_the_weights(via):
    network, via = random_scout(SOURCE), Config.parse(via)
    restored = transfer_network(transfer_network(network, SOURCE, via), via, SOURCE)
    torch.testing.assert_close(restored.state_dict(), network.state_dict())


def test_filters_keep_their_response_to_a_uniform_board():
    network, square = random_scout(SOURCE), Config.parse("square8_2p")
    converted = transfer_network(network, SOURCE, square)
    restored = transfer_network(converted, square, SOURCE)
    before, middle, after = (
        each.trunk.blocks[0].first.filter(torch.ones(1, each.cells, 32))[0, center]
        for each, center in ((network, 30), (converted, 27), (restored, 30))
    )
    torch.testing.assert_close(middle, before)
    torch.testing.assert_close(after, before)


def test_board_dependent_architecture_is_rejected():
    with pytest.raises(TransferError):
        transfer_network(initial_network(SOURCE, 1, "tiny"), SOURCE, Config.parse("hex8_3p"))


@pytest.mark.extended
def test_job_writes_the_same_model_on_every_attempt(tmp_path):
    network = random_scout(SOURCE)
    info = WeightsInfo(config="hex8_2p", architecture=network.architecture, parent=None, run_id="")
    saved = save_weights(tmp_path, network, info)
    source = Weights(saved.sha256, str(saved.path))
    first, second = (
        run_transfer(TransferJob("square8_3p", digit * 32, source, "hex8_2p", str(tmp_path)))
        for digit in "12"
    )
    assert first == second
    loaded, _ = load_weights(Path(first.path), Config.parse("square8_3p"), first.sha256)
    assert loaded.parent == saved.sha256
