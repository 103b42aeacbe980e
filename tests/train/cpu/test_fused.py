"""The fused CPU kernels match PyTorch."""

import numpy as np
import pytest
import torch

from ringrift.engine.config import BOARDS, Config
from ringrift.engine.state import tables_for
from ringrift.train.cpu.folding import fold_batch_norm
from ringrift.train.cpu.fused import FusedNetwork, can_fuse
from ringrift.train.cpu.tile import make_tile, select_tile
from ringrift.train.cpu.winograd import build_patches
from ringrift.train.inference.evaluator import Evaluator
from ringrift.train.inference.forward import utilities
from ringrift.train.network import architecture_for
from ringrift.train.network.layers import build_board
from tests.support.replacing import ObjectPatcher
from tests.support.train.networks import ALL_LAYER_TYPES, random_planes, randomized_network


@pytest.mark.extended
@pytest.mark.parametrize("config", ["hex8_2p", "square8_3p", "square19_2p", "hexagonal_4p"])
@pytest.mark.parametrize(
    "changes", [{}, {"squeeze": 0, "stem": 1, "channels": 20}, {"channels": 48}]
)
def test_fused_outputs_match_pytorch(config, changes):
    assert_outputs_match(randomized_network(Config.parse(config), **changes))


@pytest.mark.extended
@pytest.mark.parametrize(
    "size",
    [
        (4, 3, 8),
        (8, 3, 16),
        *(
            pytest.param(size, marks=pytest.mark.slow)
            for size in [(6, 2, 8), (6, 4, 16), (8, 2, 16)]
        ),
    ],
)
def test_every_tile_shape_matches_pytorch(instead, size):
    instead(select_tile, lambda _channels: make_tile(*size))
    assert_outputs_match(randomized_network(Config.parse("square8_2p"), channels=40))


def test_outputs_are_independent_of_other_batch_entries():
    network = randomized_network()
    fused, inputs = (
        FusedNetwork(fold_batch_norm(network)),
        torch.as_tensor(random_planes(network, 9)),
    )
    inputs[3] = torch.nan
    together = fused(inputs).policy
    assert together[3].isnan().any()
    for index in (0, 2, 7, 8):
        assert torch.equal(fused(inputs[index][None]).policy[0], together[index])


@pytest.mark.extended
@pytest.mark.parametrize("board", BOARDS)
def test_patches_cover_every_cell_once(board):
    layout = build_board(tables_for(Config(board, 2)))
    xy = layout.xy.numpy()
    covered = build_patches(xy, layout.hexagonal)[:, 1:-1, 1:-1]
    assert sorted(covered[covered < len(xy)]) == list(range(len(xy)))


def assert_outputs_match(network):
    fused = FusedNetwork(fold_batch_norm(network))
    for batch in (1, 7):
        inputs = torch.as_tensor(random_planes(network, batch))
        with torch.inference_mode():
            expected = network(inputs)
        found = fused(inputs)
        np.testing.assert_allclose(found.policy, expected.policy, atol=1e-4)
        np.testing.assert_allclose(found.wins, expected.wins, atol=1e-4)
        assert (found.ranks is None) == (expected.ranks is None)
        if expected.ranks is not None and found.ranks is not None:
            np.testing.assert_allclose(found.ranks, expected.ranks, atol=1e-4)


@pytest.mark.extended
def test_single_threaded_evaluator_uses_the_fused_network(
    monkeypatch: pytest.MonkeyPatch, instead: ObjectPatcher
) -> None:
    used: list[int] = []

    class RecordingNetwork(FusedNetwork):
        def evaluate(self, planes, wanted, win_share):
            used.append(len(planes))
            return super().evaluate(planes, wanted, win_share)

    instead(FusedNetwork, RecordingNetwork)
    monkeypatch.setattr(torch, "get_num_threads", lambda: 1)
    network = randomized_network(channels=48)
    batch = random_planes(network, 3)
    logits, values = Evaluator(network, "float32", "cpu").evaluate(batch)
    with torch.inference_mode():
        expected = network(torch.as_tensor(batch))
    np.testing.assert_allclose(logits, expected.policy, atol=1e-4)
    np.testing.assert_allclose(values, utilities(expected), atol=1e-4)
    assert used


def test_unsupported_architectures_are_not_fused() -> None:
    assert can_fuse(randomized_network().architecture)
    assert not can_fuse(randomized_network(**ALL_LAYER_TYPES).architecture)
    assert not can_fuse(randomized_network(scalars=3).architecture)
    assert not can_fuse(architecture_for(Config.parse("hex8_2p"), blocks=20, channels=256))
