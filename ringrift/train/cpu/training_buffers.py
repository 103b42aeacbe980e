"""The arrays of `fused_training`: a network's padded weights, and the buffers for a batch.

Batch norms are numbered from the stem to the value head. Convolution k lies between batch norms k
and k + 1, so block b consists of convolutions 2 * b and 2 * b + 1.
"""

from collections.abc import Sequence
from typing import NamedTuple, cast

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor, nn

from ringrift.engine.compiler.by_address import pin
from ringrift.engine.compiler.vectors import CACHE_LINE_FLOATS, Floats, Integers
from ringrift.train.cpu.flat_state import FlatState
from ringrift.train.cpu.fused_weights import list_policy_terms
from ringrift.train.cpu.tile import (
    aligned_copy,
    aligned_zeros,
    fix_width,
    select_tile,
    tile_width,
)
from ringrift.train.cpu.winograd import (
    CHUNK_PATCHES,
    POINTS,
    build_patches,
    build_weight_transform,
)
from ringrift.train.network.layers import BoardConvolution, ResidualBlock
from ringrift.train.network.network import Network

Indices = NDArray[np.int32]
"""Indices into a `FlatState` tensor, or -1 for padding."""

_TAPS = 9


class Layers(NamedTuple):
    """Layers of one kind, stacked along the first axis and padded with zeros.

    Attributes:
        weight: [n, taps * inputs, outputs].
        mirrored: [n, taps * outputs, inputs], with the taps in reverse order.
        bias: [n, outputs].
        mirrored_grad: The gradient of `mirrored`.
        bias_grad: The gradient of `bias`.
    """

    weight: Floats
    mirrored: Floats
    bias: Floats
    mirrored_grad: Floats
    bias_grad: Floats


class Weights(NamedTuple):
    """A padded copy of a network's parameters, and their gradients.

    Attributes:
        stem: The transposed filter of a sparse stem, which is therefore in `mirrored`, or nothing.
        norms: The batch norms, as layers with one input.
        convolutions: The residual blocks' filters, then the value head's 1 x 1 filter.
        down: The first layer of each squeeze-and-excitation unit, if the blocks have them.
        up: The second layer of each.
        hidden: The value head's hidden layer.
        seats: The layer that outputs wins, then any ranks, then any eliminations.
        policy: The policy head.
        owner: The ownership head, if any.
        terms: The result of `fused_weights.list_policy_terms`.
        buffers: The network's running statistics, which are not copied.
        running: [norms, 2, width], the `Indices` of each running mean and variance in `buffers`.
    """

    stem: Layers
    norms: Layers
    convolutions: Layers
    down: Layers
    up: Layers
    hidden: Layers
    seats: Layers
    policy: Layers
    owner: Layers
    terms: Indices
    buffers: Floats
    running: Indices


class Workspace(NamedTuple):
    """Tables and buffers that all convolutions share, which keeps them in the cache.

    Attributes:
        patches: The result of `winograd.build_patches`.
        to_points: [points, taps], the Winograd transform of a filter.
        to_taps: [9, points], its transpose, padded to have at least as many rows as a tile.
        weights: [points, width, width], a transformed filter.
        weight_grads: Its gradient.
        at_points: [positions, patches, POINTS + 1, width], one chunk of transformed patches.
        inner_at_points: The same for their inner cells.
        scratch: [2, cells + 1, width], the gradients of one position's output and input.
    """

    patches: Integers
    to_points: Floats
    to_taps: Floats
    weights: Floats
    weight_grads: Floats
    at_points: Floats
    inner_at_points: Floats
    scratch: Floats


class Activations(NamedTuple):
    """The intermediate results for a batch of B positions.

    The inputs and outputs of linear layers have R >= B rows, to fill a register tile.

    Attributes:
        raw: [norms, B, cells + 1, width], each batch norm's input.
        active: [norms - 1, B, cells + 1, width], each convolution's input.
        grads: [2, B, cells + 1, width], the gradients of the even and odd batch norms' outputs.
        moments: [norms, B, 2, width], each position's sums of `raw` and of its square.
        totals: [B, 2, width], each position's sums of a gradient, and of its product with `raw`.
        sums: [2, width], the latest `moments` or `totals`, summed over the batch.
        counts: [norms], the cells in the batch, or 0 to use the running statistics.
        settings: [norms, 2], each batch norm's momentum and epsilon.
        statistics: [norms, 6, width], its values for each channel. See `norm_kernels`.
        factors: [norms, B, 3, width], the `training_kernels.Combination` that gives its output.
        grad_factors: [B, 3, width], the combination of a gradient and `raw` for the raw gradient.
        means: [blocks, R, width], the inputs of squeeze-and-excitation.
        squeezed: [blocks, R, any], its hidden layers.
        gates: [blocks, R, width], its outputs.
        pooled: [R, 2 * width], the value head's means and maxima.
        hidden: [R, any], its hidden layer.
        seats: [R, any], its outputs, which the losses replace with their gradient.
        row_grads: [3, R, any], the gradients of the linear layers' inputs and outputs.
        cell_share: The reciprocal of the number of cells.
    """

    raw: Floats
    active: Floats
    grads: Floats
    moments: Floats
    totals: Floats
    sums: NDArray[np.float64]
    counts: Integers
    settings: NDArray[np.float64]
    statistics: Floats
    factors: Floats
    grad_factors: Floats
    means: Floats
    squeezed: Floats
    gates: Floats
    pooled: Floats
    hidden: Floats
    seats: Floats
    row_grads: Floats
    cell_share: float


class Packed:
    """Arrays in one `buffer`, whose elements correspond to `indices` in a flat tensor."""

    def __init__(self, parts: Sequence[Indices]) -> None:
        lines = [_pad(part.ravel(), part.size + -part.size % CACHE_LINE_FLOATS) for part in parts]
        self.indices = np.concatenate(lines)
        self.buffer = aligned_zeros(len(self.indices))
        pieces = np.split(self.buffer, np.cumsum([len(each) for each in lines[:-1]]))
        self.arrays = [
            piece[: part.size].reshape(part.shape)
            for piece, part in zip(pieces, parts, strict=True)
        ]


def _pad(indices: Indices, *shape: int) -> Indices:
    padding = [(0, size - used) for size, used in zip(shape, indices.shape, strict=True)]
    return np.pad(indices, padding, constant_values=-1)


def _locate(tensor: Tensor | None) -> Indices:
    """Return the index of each element in the flat tensor that `tensor` is a view of."""
    assert tensor is not None
    start = int(tensor.storage_offset())
    flat = torch.arange(start, start + tensor.numel(), dtype=torch.int32)
    return flat.as_strided(tensor.shape, tensor.stride()).numpy()


class _Layout(NamedTuple):
    """The `Indices` of `Layers`."""

    weight: Indices
    mirrored: Indices
    bias: Indices


def _stack_layers(
    layers: Sequence[tuple[Indices, Indices]], outputs: int, inputs: int, taps: int = 1
) -> _Layout:
    """Lay out each layer's weights [outputs, taps, inputs] and biases [outputs]."""
    weight = np.full((len(layers), taps, inputs, outputs), -1, np.int32)
    mirrored = np.full((len(layers), taps, outputs, inputs), -1, np.int32)
    bias = np.full((len(layers), outputs), -1, np.int32)
    for i, (own_weight, own_bias) in enumerate(layers):
        weight[i] = _pad(own_weight.transpose(1, 2, 0), *weight.shape[1:])
        mirrored[i] = _pad(own_weight.transpose(1, 0, 2)[::-1], *mirrored.shape[1:])
        bias[i] = _pad(own_bias, outputs)
    return _Layout(
        weight.reshape(len(layers), taps * inputs, outputs),
        mirrored.reshape(len(layers), taps * outputs, inputs),
        bias,
    )


def _locate_linear(*modules: nn.Linear | nn.BatchNorm2d) -> tuple[Indices, Indices]:
    """Locate layers that share an input, as one layer."""
    weight = np.concatenate([_locate(module.weight) for module in modules])
    bias = np.concatenate([_locate(module.bias) for module in modules])
    return weight.reshape(len(weight), 1, -1), bias


def _locate_filter(unit: BoardConvolution, inputs: int) -> tuple[Indices, Indices]:
    (weight,) = map(_locate, unit.filter.parameters())
    by_output = weight.transpose(0, 2, 3, 1) if weight.ndim == 4 else weight
    return by_output.reshape(len(weight), -1, inputs), np.zeros(0, np.int32)


class PaddedNetwork:
    """The `weights` of a network in the kernels' layout, and the `workspace` for its board.

    Attributes:
        tile: The register tile, with a fixed width.
        norms: The batch norm modules.
        counters: The `Indices` of their batch counters.
        values: The memory of the padded parameters.
        grads: The memory of their gradients.
    """

    def __init__(self, network: Network, state: FlatState) -> None:
        a = network.architecture
        # One width for all layers needs only one specialization of each kernel.
        channels = max(a.channels, a.value_channels)
        self.tile = select_tile(channels)
        self.width = self._round_up(channels)
        self.tile = fix_width(self.tile, self.width)
        self._cells = network.cells
        blocks = cast(list[ResidualBlock], network.trunk.blocks)
        units = [unit for block in blocks for unit in (block.first, block.second)]
        units.append(network.value.convolution)
        self.norms = [unit.norm for unit in (network.trunk.stem, *units)]
        self.counters = np.array([_locate(norm.num_batches_tracked) for norm in self.norms])
        layouts = self._lay_out(network, blocks, units)
        self.values = Packed([part for layout in layouts for part in layout])
        self.grads = Packed([part for layout in layouts for part in layout[1:]])
        layers = [
            Layers(*self.values.arrays[3 * i :][:3], *self.grads.arrays[2 * i :][:2])
            for i in range(len(layouts))
        ]
        running = [
            [_pad(_locate(each), self.width) for each in (norm.running_mean, norm.running_var)]
            for norm in self.norms
        ]
        tables = list_policy_terms(network), state.buffers.numpy(), np.array(running)
        self.weights = pin(Weights._make([*layers, *tables]))
        self.workspace = pin(self._allocate_workspace(network))

    def _round_up(self, channels: int) -> int:
        return channels + -channels % tile_width(self.tile)

    def _lay_out(
        self, network: Network, blocks: list[ResidualBlock], units: list[BoardConvolution]
    ) -> list[_Layout]:
        """Return the layouts in the order of `Weights`."""
        a, value, auxiliary = network.architecture, network.value, network.auxiliary
        width = self.width
        stems = list[tuple[Indices, Indices]]()
        if has_sparse_stem(network):
            weight, no_bias = _locate_filter(network.trunk.stem, 1)
            stems.append((weight.transpose(1, 2, 0), no_bias))
        squeezes = [block.squeeze for block in blocks if block.squeeze is not None]
        squeezed = self._round_up(squeezes[0].down.out_features if squeezes else 1)
        hidden = self._round_up(a.value_hidden)
        weight, bias = _locate_linear(value.hidden)
        halves = _pad(weight.reshape(len(bias), 2, -1), len(bias), 2, width)
        seat_heads = value.wins, value.ranks, auxiliary.eliminations
        seats = _locate_linear(*(head for head in seat_heads if head is not None))
        owners = [] if auxiliary.owner is None else [_locate_linear(auxiliary.owner)]
        return [
            _stack_layers(stems, len(stems[0][0]) if stems else 0, width),
            _stack_layers([_locate_linear(norm) for norm in self.norms], width, 1),
            _stack_layers(
                [_locate_filter(unit, a.channels) for unit in units], width, width, _TAPS
            ),
            _stack_layers([_locate_linear(each.down) for each in squeezes], squeezed, width),
            _stack_layers([_locate_linear(each.up) for each in squeezes], width, squeezed),
            _stack_layers([(halves.reshape(len(bias), 1, -1), bias)], hidden, 2 * width),
            _stack_layers([seats], self._round_up(len(seats[1])), hidden),
            _stack_layers([_locate_linear(network.policy)], network.policy.out_features, width),
            _stack_layers(owners, 1 + a.players, width),
        ]

    def _allocate_workspace(self, network: Network) -> Workspace:
        board, width = network.board, self.width
        patches = build_patches(board.xy.numpy(), board.hexagonal)
        transform = build_weight_transform(patches.shape[1])
        transform = transform[:, 1:-1] if board.hexagonal else transform
        points, taps = transform.shape
        at_points = max(1, CHUNK_PATCHES // len(patches)), len(patches), POINTS + 1, width
        return Workspace(
            patches,
            to_points=aligned_copy(transform),
            to_taps=aligned_copy(np.pad(transform.T, ((0, _TAPS - taps), (0, 0)))),
            weights=aligned_zeros(points, width, width),
            weight_grads=aligned_zeros(points, width, width),
            at_points=aligned_zeros(*at_points),
            inner_at_points=aligned_zeros(*at_points),
            scratch=aligned_zeros(2, self._cells + 1, width),
        )

    def allocate_activations(self, batch: int) -> Activations:
        """Allocate the buffers for a batch size."""
        weights, width, norms = self.weights, self.width, len(self.norms)
        rows = max(batch, len(self.tile[0]))
        cells = batch, self._cells + 1, width
        blocks, squeezed = weights.down.bias.shape
        hidden, seats = weights.hidden.bias.size, weights.seats.bias.size
        widest = max(2 * width, hidden)
        return Activations(
            raw=aligned_zeros(norms, *cells),
            active=aligned_zeros(norms - 1, *cells),
            grads=aligned_zeros(2, *cells),
            moments=aligned_zeros(norms, batch, 2, width),
            totals=aligned_zeros(batch, 2, width),
            sums=np.zeros((2, width)),
            counts=np.zeros(norms, np.int64),
            settings=np.array([(norm.momentum, norm.eps) for norm in self.norms], np.float64),
            statistics=aligned_zeros(norms, 6, width),
            factors=aligned_zeros(norms, batch, 3, width),
            grad_factors=aligned_zeros(batch, 3, width),
            means=aligned_zeros(blocks, rows, width),
            squeezed=aligned_zeros(blocks, rows, squeezed),
            gates=aligned_zeros(blocks, rows, width),
            pooled=aligned_zeros(rows, 2 * width),
            hidden=aligned_zeros(rows, hidden),
            seats=aligned_zeros(rows, seats),
            row_grads=aligned_zeros(3, rows, widest),
            cell_share=1 / self._cells,
        )


def has_sparse_stem(network: Network) -> bool:
    """Return whether `sparse_stem` supports a network's stem."""
    return network.architecture.outlook and network.architecture.stem == 1
