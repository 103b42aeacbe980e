"""Convert a folded network's weights to the layouts of the fused inference kernels."""

from collections.abc import Sequence
from typing import NamedTuple, cast

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor, nn

from ringrift.engine.compiler.vectors import Floats, Tile
from ringrift.train.cpu.folding import FoldedConvolution, FoldedLinear
from ringrift.train.cpu.int8_convolution import Bytes, align_bytes, list_taps, quantize_weights
from ringrift.train.cpu.tile import aligned_copy, pad_outputs, split_into_strips, tile_width
from ringrift.train.cpu.winograd import transform_weights
from ringrift.train.network.layers import ResidualBlock
from ringrift.train.network.network import Network


class Convolutions(NamedTuple):
    """Convolutions of one shape, padded to a multiple of the tile width.

    Each array has a leading axis over the convolutions.

    Attributes:
        weight: Float weights, split into strips for each Winograd point. A 1 x 1 convolution has
            one point. Empty in 8 bits.
        quantized: The weights from `quantize_weights`. Empty in float32.
        steps: Their scales.
        bias: The biases.
    """

    weight: Floats
    quantized: Bytes
    steps: Floats
    bias: Floats


class LinearWeights(NamedTuple):
    """Weights [inputs, outputs] and biases, whose outputs are padded to the tile width."""

    weight: Floats
    bias: Floats


class PolicyWeights(NamedTuple):
    """The per-cell policy head, with weights of shape [outputs, channels].

    `terms` [actions, 2, 2] lists the (cell, output) pairs that are summed for each logit.
    Off-board cells contribute nothing.
    """

    weight: Floats
    bias: Floats
    terms: NDArray[np.int32]


class FusedLayers(NamedTuple):
    """Trunk and value head weights. `down` and `up` have an extra leading axis over blocks."""

    stem: Convolutions
    blocks: Convolutions
    down: LinearWeights
    up: LinearWeights
    value: Convolutions
    hidden: LinearWeights
    seats: LinearWeights


def convert_layers(network: Network, tile: Tile, side: int, quantized: bool) -> FusedLayers:
    """Convert all layers but the policy head. `side` is that of the Winograd patches.

    The stem stays in float32, because its inputs have very different scales.
    """
    trunk, value = network.trunk, network.value
    blocks = [cast(ResidualBlock, block) for block in trunk.blocks]
    units = [unit for block in blocks for unit in (block.first, block.second)]
    squeezes = [block.squeeze for block in blocks if block.squeeze is not None]

    def convert(units: Sequence[nn.Module]) -> Convolutions:
        if quantized:
            return _quantize_convolutions(units, tile, network.board.hexagonal)
        return _transform_convolutions(units, tile, side)

    heads = [value.wins, *([] if value.ranks is None else [value.ranks])]
    return FusedLayers(
        stem=_transform_convolutions([trunk.stem], tile, side),
        blocks=convert(units),
        down=_stack_linear([each.down for each in squeezes], tile),
        up=_stack_linear([each.up for each in squeezes], tile),
        value=convert([value.convolution]),
        hidden=_concatenate_linear([value.hidden], tile),
        seats=_concatenate_linear(heads, tile),
    )


def convert_policy_head(network: Network, width: int) -> PolicyWeights:
    """Convert the policy head for trunk features that are padded to `width` channels."""
    head = network.policy
    weight = aligned_copy(np.pad(head.weight.numpy(), ((0, 0), (0, width - head.in_features))))
    return PolicyWeights(weight, head.bias.numpy(), list_policy_terms(network))


def list_policy_terms(network: Network) -> NDArray[np.int32]:
    """Return the (cell, output) pairs that each logit sums, as [actions, 2, 2].

    Pairs whose cell is `network.cells` are off the board.
    """
    a, outputs, cells = network.architecture, network.policy.out_features, network.cells
    if network.lookahead is None:
        terms = np.full((outputs, a.height * a.width), cells * outputs)
        on_board = np.arange(cells) * outputs + np.arange(outputs)[:, None]
        terms[:, network.board.grid_indices.numpy()] = on_board
        terms = np.stack([terms.ravel(), np.full(terms.size, cells * outputs)])
    else:
        terms = network.lookahead.terms.numpy()
    return np.ascontiguousarray(np.stack(np.divmod(terms.T, outputs), axis=2), np.int32)


def extract_weights(unit: nn.Module) -> tuple[Floats, Floats]:
    """Return a folded convolution's weights [rows, columns, inputs, outputs] and biases."""
    if isinstance(unit, FoldedConvolution):
        weight, bias = unit.convolution.weight, cast(Tensor, unit.convolution.bias)
        return weight.permute(2, 3, 1, 0).numpy(), bias.numpy()
    assert isinstance(unit, FoldedLinear), unit
    weight, bias = unit.product.weight.T.numpy(), unit.product.bias.numpy()
    if unit.near is None:
        return weight[None, None], bias
    # On the skewed hex grid, the first and last of the nine taps are not neighbors.
    taps = np.pad(weight.reshape(7, -1), ((1, 1), (0, 0)))
    return taps.reshape(3, 3, -1, len(bias)), bias


def _transform_convolutions(units: Sequence[nn.Module], tile: Tile, side: int) -> Convolutions:
    weights, biases = zip(*map(extract_weights, units), strict=True)
    by_point = [each[0] if len(each) == 1 else transform_weights(each, side) for each in weights]
    return Convolutions(
        weight=aligned_copy(np.stack([split_into_strips(each, tile) for each in by_point])),
        quantized=np.zeros((0,) * 7, np.int8),
        steps=np.zeros((0, 0), np.float32),
        bias=pad_outputs(np.stack(biases), tile),
    )


def _quantize_convolutions(units: Sequence[nn.Module], tile: Tile, hexagonal: bool) -> Convolutions:
    weights, biases = zip(*map(extract_weights, units), strict=True)
    size, _, inputs, _ = weights[0].shape
    rows, columns = size // 2 + np.array(list_taps(hexagonal) if size > 1 else [(0, 0)]).T
    channels = inputs + -inputs % tile_width(tile)
    rounded = [quantize_weights(each[rows, columns], channels, tile) for each in weights]
    return Convolutions(
        weight=np.zeros((0,) * 5, np.float32),
        quantized=align_bytes(np.stack([weight for weight, _ in rounded])),
        steps=aligned_copy(np.stack([steps for _, steps in rounded])),
        bias=pad_outputs(np.stack(biases), tile),
    )


def _concatenate_linear(layers: Sequence[nn.Linear], tile: Tile) -> LinearWeights:
    """Merge linear layers that share an input into one layer."""
    weight = torch.cat([layer.weight for layer in layers]).T
    bias = torch.cat([layer.bias for layer in layers])
    return LinearWeights(pad_outputs(weight.numpy(), tile), pad_outputs(bias.numpy(), tile))


def _stack_linear(layers: Sequence[nn.Linear], tile: Tile) -> LinearWeights:
    """Stack one linear layer per block, or return empty weights if there are none."""
    if not layers:
        return LinearWeights(np.zeros((0, 0, 0), np.float32), np.zeros((0, 0), np.float32))
    weights, biases = zip(*(_concatenate_linear([layer], tile) for layer in layers), strict=True)
    return LinearWeights(aligned_copy(np.stack(weights)), aligned_copy(np.stack(biases)))
