"""The alternative hexagonal convolutions compute the same function."""

import pytest
import torch

from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.train.cpu.folding import fold_batch_norm
from ringrift.train.cpu.hex_winograd import WinogradHexConvolution, use_winograd
from ringrift.train.network.layers import build_board, gather_cells, gather_rows
from tests.support.threads import single_thread
from tests.support.train.networks import random_planes, randomized_network

__all__ = ["single_thread"]


@pytest.mark.parametrize("size", [3, 5])
def test_both_gathers_agree(size):
    board = build_board(tables_for(Config("hex8", 2)))
    x = torch.randn(3, board.cells, 5, generator=torch.Generator().manual_seed(0))
    near = board.neighbour_indices(size)
    assert torch.equal(gather_rows(x, near), gather_cells(x, near))


@pytest.mark.extended
@pytest.mark.parametrize(
    ("config", "batch", "channels"),
    [("hex8_2p", 1, 64), ("hex8_2p", 33, 64), ("hex8_3p", 12, 70), ("hexagonal_2p", 5, 64)],
)
def test_winograd_matches_pytorch(config, batch, channels):
    network = randomized_network(Config.parse(config), channels=channels, pooling_every=1)
    planes = torch.as_tensor(random_planes(network, batch))
    fast = use_winograd(fold_batch_norm(network))
    assert isinstance(fast.trunk.blocks[0].first, WinogradHexConvolution)
    with torch.inference_mode():
        actual, expected = fast(planes), network.eval()(planes)
    assert ("_taps" in vars(fast.trunk.blocks[0].first)) == (batch > 1)
    torch.testing.assert_close(actual.policy, expected.policy, atol=2e-3, rtol=1e-3)
    torch.testing.assert_close(actual.wins, expected.wins, atol=2e-3, rtol=1e-3)
