"""Board-aware convolution, normalization and pooling, compared with PyTorch on the full grid."""

import pytest
import torch
from torch import Tensor
from torch.nn import functional

from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.train.network import Board, build_board, initial_network
from ringrift.train.network.layers import BoardConvolution, GridFilter, HexFilter, board_pool

HEX8 = Config.parse("hex8_2p")
SQUARE8 = Config.parse("square8_2p")
PLAIN = {"blocks": 2, "channels": 16}
KINDS = {
    "plain": PLAIN,
    "squeeze": {**PLAIN, "squeeze": 4},
    "pooling": {**PLAIN, "pooling_every": 1},
    "attention": {**PLAIN, "attention": 2, "attention_heads": 2, "stem": 5},
    "film": {**PLAIN, "scalars": 2},
}


def make_board(name: str) -> Board:
    return build_board(tables_for(Config.parse(name)))


def random_features(cells: int, channels: int, *, batch: int = 3) -> Tensor:
    generator = torch.Generator().manual_seed(0)
    return torch.randn(batch, cells, channels, generator=generator, dtype=torch.float64)


@pytest.mark.parametrize("name", ["hex8_2p", "hexagonal_2p"])
def test_hex_neighbors_match_the_engine(name: str):
    t, neighbors = tables_for(Config.parse(name)), make_board(name).neighbour_indices(3)
    for cell in range(t.cells):
        near = [t.cells if n < 0 else int(n) for n in t.nbr[cell][: t.directions]]
        assert sorted(neighbors[cell].tolist()) == sorted([cell, *near])


@pytest.mark.parametrize("size", [3, 5, 7])
def test_neighbor_order_is_symmetric(size: int):
    layout = make_board("hex8_2p")
    neighbors = layout.neighbour_indices(size)
    count = neighbors.shape[1]
    assert count == {3: 7, 5: 19, 7: 37}[size]
    for cell in range(layout.cells):
        assert neighbors[cell, count // 2] == cell
        for k, other in enumerate(neighbors[cell].tolist()):
            assert other == layout.cells or neighbors[other, count - 1 - k] == cell


@pytest.mark.parametrize("size", [3, 5])
def test_hex_filter_matches_a_masked_conv2d(size: int):
    """Compare both outputs and gradients."""
    layout = make_board("hex8_2p")
    layer = HexFilter(4, 6, size, layout).double()
    x = random_features(layout.cells, 4).requires_grad_()
    grid = torch.zeros(3, 81, 4, dtype=torch.float64).index_copy(1, layout.grid_indices, x)
    weight = torch.zeros(6, 4, size, size, dtype=torch.float64)
    reach, taps = size // 2, layer.product.weight.reshape(6, -1, 4)
    steps = range(size)
    corners = [(i, j) for i in steps for j in steps if abs(i + j - 2 * reach) <= reach]
    for k, (i, j) in enumerate(corners):
        weight[:, :, i, j] = taps[:, k]
    planes = grid.reshape(3, 9, 9, 4).permute(0, 3, 1, 2)
    filtered = functional.conv2d(planes, weight, padding=reach).flatten(2)
    expected = filtered[:, :, layout.grid_indices].transpose(1, 2)
    torch.testing.assert_close(layer(x), expected)
    for wanted in (x, layer.product.weight):
        one, other = (
            torch.autograd.grad(out.cos().sum(), wanted, retain_graph=True)[0]
            for out in (layer(x), expected)
        )
        torch.testing.assert_close(one, other)


def test_grid_filter_matches_conv2d():
    layer = GridFilter(4, 6, 3, make_board("square8_2p")).double()
    x = random_features(64, 4)
    planes = x.reshape(3, 8, 8, 4).permute(0, 3, 1, 2)
    expected = functional.conv2d(planes, layer.convolution.weight, padding=1)
    torch.testing.assert_close(layer(x), expected.permute(0, 2, 3, 1).reshape(3, 64, 6))


@pytest.mark.extended
@pytest.mark.parametrize("training", [False, True], ids=["eval", "train"])
@pytest.mark.parametrize("kind", KINDS)
def test_off_board_inputs_do_not_affect_outputs(kind: str, training: bool):
    network = initial_network(HEX8, 2, "tiny", **KINDS[kind], owner=True)
    network.train(training)
    a, on_board = network.architecture, torch.tensor(tables_for(HEX8).board).reshape(9, 9)
    generator = torch.Generator().manual_seed(1)
    batch = torch.rand(4, a.planes, a.height, a.width, generator=generator)
    scalars = torch.ones(4, a.scalars) if a.scalars else None
    clean = network(batch * on_board, scalars, auxiliary=True)
    dirty = network(batch * on_board + 1000 * (1 - on_board), scalars, auxiliary=True)
    for one, other in zip(clean, dirty, strict=True):
        assert one is None or torch.equal(one, other)


@pytest.mark.parametrize("config", [HEX8, SQUARE8], ids=["hex", "square"])
def test_input_cells_align_with_policy_cells(config: Config):
    """With only 1 x 1 layers, an input affects the policy only at the same grid position."""
    t = tables_for(config)
    network = initial_network(config, 1, blocks=0, channels=8, stem=1).eval()
    for cell in (0, 7, t.cells - 1):
        planes = torch.zeros(1, t.planes, t.height, t.width)
        planes[0, 3].view(-1)[int(t.grid[cell])] = 5.0
        with torch.no_grad():
            changed = network(planes).policy - network(torch.zeros_like(planes)).policy
        places = changed.reshape(-1, t.height * t.width).abs().sum(0).nonzero().flatten()
        assert places.tolist() == [int(t.grid[cell])]


def test_batch_norm_statistics_cover_only_board_cells():
    layer = BoardConvolution(3, 5, 3, make_board("hex8_2p"), relu=False).double()
    x = random_features(61, 3, batch=6)
    out = layer.train()(x)
    assert torch.allclose(out.mean((0, 1)), torch.zeros(5).double(), atol=1e-5)
    assert torch.allclose(out.var((0, 1), correction=0), torch.ones(5).double(), atol=1e-2)
    assert layer.norm.running_mean is not None
    filtered = layer.filter(x).mean((0, 1))
    assert torch.allclose(layer.norm.running_mean, 0.1 * filtered, atol=1e-6)


def test_board_pool_concatenates_mean_and_max():
    x = random_features(61, 3) - 5
    torch.testing.assert_close(board_pool(x), torch.cat([x.mean(1), x.amax(1)], 1))
