"""Cache-blocked CPU inference for small networks.

PyTorch runs the whole batch through each layer in turn, writing every activation to memory. These
kernels run a few positions through the whole network at a time, so activations stay in the core's
cache. See docs/reference/networks.md.
"""

import math
from collections.abc import Sequence
from threading import Lock
from typing import NamedTuple, cast

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor, nn

from ringrift.engine.by_address import pin
from ringrift.engine.jit import kernel
from ringrift.train.network.architecture import Architecture
from ringrift.train.network.features import (
    CELL_FEATURES,
    LookaheadScratch,
    compute_features,
    lookahead_size,
    write_features,
    write_lookahead_features,
)
from ringrift.train.network.folding import FoldedConvolution, FoldedLinear
from ringrift.train.network.layers import ResidualBlock
from ringrift.train.network.network import Network, Outputs
from ringrift.train.network.sparse_stem import SparseStem, apply_sparse_stem, build_sparse_stem
from ringrift.train.network.tile import (
    MAX_LANES,
    add_dot,
    add_scaled,
    aligned_copy,
    aligned_empty,
    multiply,
    select_tile,
    split_into_strips,
    sum_rows,
)
from ringrift.train.network.vectors import Array, Emitter, Floats, Integers, Tile, simd_intrinsic
from ringrift.train.network.winograd import (
    POINTS,
    build_patches,
    choose_chunk_size,
    finish_convolution,
    transform_inputs,
    transform_weights,
)
from ringrift.wire.presets import LARGE_MODEL_BYTES

_RELU, _LINEAR = 0.0, -np.inf
"""Activation functions, expressed as a lower bound on the output."""
_MAX_WEIGHTS = 1 << 24
"""Limit on Winograd-transformed trunk weights: 64 MB per process, three times what `v2` needs."""


class _ConvWeights(NamedTuple):
    """Convolution weights and biases, padded to a multiple of the tile width.

    The weights are split into strips for each Winograd point. A 1 x 1 convolution has one point.
    """

    weight: Floats
    bias: Floats


class _LinearWeights(NamedTuple):
    weight: Floats
    bias: Floats


class _PolicyWeights(NamedTuple):
    """The per-cell policy head, with weights of shape [outputs, channels].

    `terms` [actions, summands, 2] lists the (cell, output) pairs that are summed for each logit.
    Off-board cells contribute nothing.
    """

    weight: Floats
    bias: Floats
    terms: NDArray[np.int32]


class _Layers(NamedTuple):
    """Trunk and value head weights. `blocks` has an extra leading axis over convolutions."""

    stem: _ConvWeights
    blocks: _ConvWeights
    down: _LinearWeights
    up: _LinearWeights
    value: _ConvWeights
    hidden: _LinearWeights
    seats: _LinearWeights


class _Workspace(NamedTuple):
    """Activation buffers for one chunk of positions, and the board's Winograd patches.

    In every feature array, the last cell is off-board padding and stays 0.
    """

    inner: Floats
    value: Floats
    patches: Integers
    at_points: Floats
    vectors: Floats  # [3, width] inputs and outputs of the linear layers


class CompiledPass(NamedTuple):
    """A network with lookahead features and a 1 x 1 stem, and its buffers for up to B positions."""

    stem: SparseStem
    layers: _Layers
    policy: _PolicyWeights
    workspace: _Workspace
    by_cell: Floats
    overall: Floats
    features: Floats
    logits: Floats  # [B, actions]
    seats: Floats  # [B, outputs] the win probabilities, followed by any rank probabilities
    utilities: Floats  # [B, players]


def is_small(network: Network) -> bool:
    """Return whether PyTorch's overhead outweighs its threads and bfloat16 for a network."""
    return 4 * sum(tensor.numel() for tensor in network.parameters()) < LARGE_MODEL_BYTES


def can_fuse(a: Architecture) -> bool:
    """Return whether the fused kernels support an architecture.

    The network must be small, use only convolutions and squeeze-and-excitation, and have enough
    input planes to fill a SIMD vector.
    """
    plain = not (a.pooling_every or a.attention or a.scalars) and a.stem <= 3
    weights = 2 * a.blocks * POINTS * a.channels**2
    return plain and 0 < weights <= _MAX_WEIGHTS and a.planes >= MAX_LANES


class FusedNetwork:
    """A folded float32 network that runs inference on the calling thread."""

    def __init__(self, folded: Network) -> None:
        a = self._architecture = folded.architecture
        assert can_fuse(a), a
        self._tile = select_tile(a.channels)
        self._grid_indices = (
            np.arange(folded.cells) if folded.places is None else folded.places.numpy()
        )
        patches = build_patches(folded.board.xy.numpy(), folded.board.hexagonal)
        self._layers = layers = pin(_convert_layers(folded, self._tile, patches.shape[1]))
        self._policy = pin(_convert_policy_head(folded, layers.stem.bias.size))
        self._outlook = folded.outlook
        self._lookahead = None if folded.outlook is None else pin(folded.outlook.new_scratch())
        self._sparse_stem = None
        if self._lookahead is not None and a.stem == 1:
            weight = _extract_weights(folded.trunk.stem)[0][0, 0]
            self._sparse_stem = pin(
                build_sparse_stem(self._lookahead.tables, weight, layers.stem.bias)
            )
        self._lock = Lock()
        self._workspace = pin(_allocate_workspace(layers, self._tile, patches, folded.cells))
        # A served move evaluates one position at a time, where allocation would be a visible cost.
        self._single_features = self._allocate_features(1)

    def create_pass(self, positions: int) -> tuple[CompiledPass, LookaheadScratch, Tile] | None:
        """Return what `evaluate_pass` needs, or None if the architecture is unsuited.

        The result shares only the weights with this object, so another thread may use it.
        """
        if self._outlook is None or self._sparse_stem is None:
            return None
        lookahead, layers = self._outlook.new_scratch(), self._layers
        t = lookahead.tables
        compiled = CompiledPass(
            stem=build_sparse_stem(t, self._sparse_stem.weight, layers.stem.bias),
            layers=layers,
            policy=self._policy,
            workspace=_allocate_workspace(layers, self._tile, self._workspace.patches, t.cells),
            by_cell=np.zeros((positions, t.cells, CELL_FEATURES), np.float32),
            overall=np.zeros((positions, lookahead_size(t.players) - CELL_FEATURES), np.float32),
            features=self._allocate_features(positions),
            logits=np.zeros((positions, t.actions), np.float32),
            seats=np.zeros((positions, len(layers.seats.bias)), np.float32),
            utilities=np.zeros((positions, t.players), np.float32),
        )
        return pin(compiled), pin(lookahead), self._tile

    def __call__(self, planes: Tensor, wanted: Integers | None = None) -> Outputs:
        """Run inference. The outputs match the PyTorch network up to rounding.

        If `wanted` lists indices into the flattened policy, all other logits are undefined.
        """
        logits, seats = self._run(planes.numpy(), wanted)
        n = self._architecture.players
        ranks = torch.as_tensor(seats[:, n:].reshape(-1, n, n)) if n > 2 else None
        return Outputs(torch.as_tensor(logits), torch.as_tensor(seats[:, :n]), ranks)

    def evaluate(
        self, planes: Floats, wanted: Integers | None, win_share: float
    ) -> tuple[Floats, Floats]:
        """Return policy logits and utilities. This avoids PyTorch's overhead on small batches.

        With more than two players, `win_share` weights the win probability against the rank.
        """
        return self.evaluate_with_wins(planes, wanted, win_share)[:2]

    def evaluate_with_wins(
        self, planes: Floats, wanted: Integers | None, win_share: float
    ) -> tuple[Floats, Floats, Floats]:
        """Like `evaluate`, but also return the win probabilities [B, players]."""
        players = self._architecture.players
        logits, seats = self._run(planes, wanted)
        utilities = np.empty((len(planes), players), np.float32)
        _write_utilities(seats, win_share, utilities)
        return logits, utilities, seats[:, :players]

    def _run(self, planes: Floats, wanted: Integers | None) -> tuple[Floats, Floats]:
        """Return the policy logits, and the win logits followed by any rank logits."""
        a, layers, batch = self._architecture, self._layers, len(planes)
        assert planes.shape[1:] == (a.planes, a.height, a.width), planes.shape
        x = self._single_features if batch == 1 else self._allocate_features(batch)
        seats = np.empty((batch, len(layers.seats.bias)), np.float32)
        logits = np.empty((batch, len(self._policy.terms)), np.float32)
        wanted = np.arange(logits.size) if wanted is None else wanted
        with self._lock:
            self._apply_stem(np.ascontiguousarray(planes), x)
            _forward(layers, self._tile, self._workspace, x, seats)
            _compute_logits(self._policy, self._tile, x, wanted, logits)
        return logits, seats

    def _allocate_features(self, batch: int) -> Floats:
        x = aligned_empty(batch, len(self._grid_indices) + 1, self._layers.stem.bias.size)
        x[:, -1] = 0
        return x

    def _apply_stem(self, planes: Floats, x: Floats) -> None:
        """Compute the input features and write the stem's activations to `x`."""
        stem, flat = self._layers.stem, planes.reshape(*planes.shape[:2], -1)
        if self._lookahead is not None and self._sparse_stem is not None:
            by_cell, overall = compute_features(self._lookahead, planes)
            apply_sparse_stem(self._sparse_stem, self._tile, flat, by_cell, overall, x, _RELU)
            return
        rows = aligned_empty(*x.shape[:2], stem.weight.shape[2])
        rows[:, -1] = 0
        _gather_cell_features(flat, self._grid_indices, rows)
        if self._lookahead is not None:
            write_lookahead_features(self._lookahead, rows)
        _apply_dense_stem(self._layers, self._tile, self._workspace, rows, x)


@kernel
def evaluate_pass(
    p: CompiledPass,
    look: LookaheadScratch,
    tile: Tile,
    planes: Floats,
    wanted: Integers,
    win_share: float,
) -> None:
    """Like `FusedNetwork.evaluate_with_wins` for `planes` [B, P, grid], with the results in `p`."""
    count = len(planes)
    by_cell, x = p.by_cell[:count], p.features[:count]
    by_cell.fill(0)
    write_features(look, planes, by_cell, p.overall)
    apply_sparse_stem(p.stem, tile, planes, by_cell, p.overall, x, _RELU)
    _forward(p.layers, tile, p.workspace, x, p.seats)
    _compute_logits(p.policy, tile, x, wanted, p.logits)
    _write_utilities(p.seats, win_share, p.utilities[:count])


@kernel
def _gather_cell_features(planes: Floats, grid_indices: Integers, rows: Floats) -> None:
    """Copy `planes` [B, P, grid] into the first P channels of `rows` [B, cells, channels]."""
    for position in range(len(planes)):
        for cell in range(len(grid_indices)):
            index = grid_indices[cell]
            for plane in range(planes.shape[1]):
                rows[position, cell, plane] = planes[position, plane, index]


@kernel
def _compute_logits(
    policy: _PolicyWeights, tile: Tile, x: Floats, wanted: Integers, logits: Floats
) -> None:
    """Compute only the `wanted` logits from trunk features `x`. About 1% of actions are legal."""
    position = first = 0
    for index in wanted:
        if not first <= index < first + logits.shape[1]:  # division would dominate this loop
            assert 0 <= index < logits.size
            position = index // logits.shape[1]
            first = position * logits.shape[1]
        action = index - first
        logits[position, action] = 0
        for term in range(policy.terms.shape[1]):
            cell, output = policy.terms[action, term, 0], policy.terms[action, term, 1]
            if cell < x.shape[1] - 1:
                logits[position, action] += policy.bias[output]
                add_dot(tile, x[position, cell], policy.weight[output], logits[position, action:])


@kernel
def _apply_dense_stem(
    layers: _Layers, tile: Tile, workspace: _Workspace, rows: Floats, x: Floats
) -> None:
    stem = layers.stem
    for first in range(0, len(rows), len(workspace.inner)):
        chunk = slice(first, first + len(workspace.inner))
        _convolve(tile, workspace, rows[chunk], stem.weight, x[chunk], stem.bias, _RELU)


@kernel
def _forward(
    layers: _Layers, tile: Tile, workspace: _Workspace, features: Floats, seats: Floats
) -> None:
    """Apply the blocks to `features` [B, cells + 1, channels] and write `seats` [B, n + n * n]."""
    blocks, value = layers.blocks, layers.value
    for first in range(0, len(features), len(workspace.inner)):
        x = features[first : first + len(workspace.inner)]
        inner = workspace.inner[: len(x)]
        for block in range(len(layers.up.bias)):
            conv1, conv2 = 2 * block, 2 * block + 1
            _convolve(tile, workspace, x, blocks.weight[conv1], inner, blocks.bias[conv1], _RELU)
            _convolve(
                tile, workspace, inner, blocks.weight[conv2], inner, blocks.bias[conv2], _LINEAR
            )
            for position in range(len(x)):
                _add_residual(layers, tile, workspace, block, inner[position], x[position])
        _convolve(tile, workspace, x, value.weight, workspace.value, value.bias, _RELU)
        for position in range(len(x)):
            _compute_value(layers, tile, workspace, position, seats[first + position])


@kernel
def _convolve(
    tile: Tile,
    workspace: _Workspace,
    x: Floats,
    weight: Floats,
    out: Floats,
    bias: Floats,
    floor: float,
) -> None:
    """Apply a convolution to each position in `x` and write the result to `out`."""
    if len(weight) > 1:
        transform_inputs(tile, workspace.patches, x, workspace.at_points)
        finish_convolution(tile, workspace.patches, workspace.at_points, weight, out, bias, floor)
    else:
        for position in range(len(x)):
            multiply(tile, x[position, :-1], weight[0], out[position], bias, floor)


@kernel
def _add_residual(
    layers: _Layers, tile: Tile, workspace: _Workspace, block: int, branch: Floats, x: Floats
) -> None:
    """Add a block's output to `x`, scaled by squeeze-and-excitation if the block uses it."""
    down, up = layers.down, layers.up
    mean, squeezed, scale = workspace.vectors[0], workspace.vectors[1], workspace.vectors[2]
    scale[:] = 1
    if down.bias.shape[1] > 0:
        sum_rows(tile, branch, 1 / (len(x) - 1), mean)
        _linear(mean, down.weight[block], down.bias[block], squeezed, _RELU)
        _linear(squeezed, up.weight[block], up.bias[block], scale, _LINEAR)
        for channel in range(up.bias.shape[1]):
            scale[channel] = 1 / (1 + math.exp(-scale[channel]))
    add_scaled(tile, branch[:-1], scale, x)


@kernel
def _compute_value(
    layers: _Layers, tile: Tile, workspace: _Workspace, position: int, seats: Floats
) -> None:
    """Compute one position's value logits from its mean- and max-pooled channels."""
    value, pooled, hidden = workspace.value[position], workspace.vectors[0], workspace.vectors[1]
    sum_rows(tile, value, 1 / (len(value) - 1), pooled)
    # The maxima overwrite the padding of the means.
    _max_rows(tile, value, pooled[len(layers.hidden.weight) // 2 :])
    _linear(pooled, layers.hidden.weight, layers.hidden.bias, hidden, _RELU)
    _linear(hidden, layers.seats.weight, layers.seats.bias, seats, _LINEAR)


@simd_intrinsic
def _max_rows(code: Emitter, x: Array, out: Array) -> None:
    """Write out = x.max(axis=0)."""
    with code.loop(x.shape[1], code.lanes) as left:
        out[left].store(x[0][left].vector())
    with code.loop(x.shape[0]) as row, code.loop(x.shape[1], code.lanes) as left:
        out[left].store(x[row][left].vector().clamp_min(out[left].vector()))


@kernel
def _linear(x: Floats, weight: Floats, bias: Floats, out: Floats, floor: float) -> None:
    """Write max(x @ weight + bias, floor) to `out`. `x` and `out` may be longer than needed."""
    outputs = len(bias)
    for j in range(outputs):
        out[j] = bias[j]
    for i in range(len(weight)):
        factor = x[i]
        for j in range(outputs):
            out[j] += factor * weight[i, j]
    for j in range(outputs):
        out[j] = max(out[j], np.float32(floor))


@kernel
def _write_utilities(seats: Floats, win_share: float, out: Floats) -> None:
    """Replace value logits with probabilities, and write utilities like `evaluator.utilities`."""
    n = out.shape[1]
    for position in range(len(out)):
        row = seats[position]
        for first in range(0, len(row), n):
            _softmax(row[first : first + n])
        for seat in range(n):
            out[position, seat] = row[seat]
            if n > 2:
                place = 0.0
                for rank in range(n):
                    place += row[n + seat * n + rank] * (1 - rank / (n - 1))
                out[position, seat] = win_share * row[seat] + (1 - win_share) * place


@kernel
def _softmax(x: Floats) -> None:
    top, total = x[0], 0.0
    for i in range(len(x)):
        top = max(top, x[i])
    for i in range(len(x)):
        x[i] = math.exp(x[i] - top)
        total += x[i]
    for i in range(len(x)):
        x[i] /= total


# One-time conversion of a folded network's weights.


def _allocate_workspace(layers: _Layers, tile: Tile, patches: Integers, cells: int) -> _Workspace:
    positions, channels = choose_chunk_size(patches, tile), layers.stem.bias.size
    inner, value = (
        aligned_copy(np.zeros((positions, cells + 1, width)))
        for width in (channels, layers.value.bias.size)
    )
    points, _, planes, _ = layers.stem.weight.shape
    widest = max(channels, planes + -planes % MAX_LANES) if points > 1 else channels
    at_points = aligned_copy(np.zeros((positions * len(patches), patches[0].size + 1, widest)))
    longest = max(channels, 2 * layers.value.bias.size, layers.hidden.bias.size)
    return _Workspace(inner, value, patches, at_points, aligned_copy(np.zeros((3, longest))))


def _convert_layers(network: Network, tile: Tile, side: int) -> _Layers:
    channels, trunk, value = network.architecture.channels, network.trunk, network.value
    blocks = [cast(ResidualBlock, block) for block in trunk.blocks]
    units = [unit for block in blocks for unit in (block.first, block.second)]
    stem, value_conv, *filters = (
        _convert_convolution(unit, tile, side) for unit in (trunk.stem, value.convolution, *units)
    )
    weights, biases = zip(*filters, strict=True)
    squeezes = [block.squeeze for block in blocks if block.squeeze is not None]
    return _Layers(
        stem=stem,
        blocks=_ConvWeights(aligned_copy(np.stack(weights)), np.stack(biases)),
        down=_stack_linear([each.down for each in squeezes], (len(blocks), channels, 0)),
        up=_stack_linear([each.up for each in squeezes], (len(blocks), 0, channels)),
        value=value_conv,
        hidden=_concatenate_linear([value.hidden]),
        seats=_concatenate_linear([value.wins, *([] if value.ranks is None else [value.ranks])]),
    )


def _convert_policy_head(network: Network, width: int) -> _PolicyWeights:
    """Convert the policy head for trunk features that are padded to `width` channels."""
    head = network.policy
    weight = aligned_copy(np.pad(head.weight.numpy(), ((0, 0), (0, width - head.in_features))))
    return _PolicyWeights(weight, head.bias.numpy(), list_policy_terms(network))


def list_policy_terms(network: Network) -> NDArray[np.int32]:
    """Return the (cell, output) pairs that each logit sums, as [actions, summands, 2].

    Pairs whose cell is `network.cells` are off the board.
    """
    a, outputs, cells = network.architecture, network.policy.out_features, network.cells
    if network.outlook is None:
        terms = np.full((outputs, a.height * a.width), cells * outputs)
        on_board = np.arange(cells) * outputs + np.arange(outputs)[:, None]
        terms[:, network.board.grid_indices.numpy()] = on_board
        terms = terms.reshape(1, -1)
    else:
        terms = network.outlook.terms.numpy()
    return np.ascontiguousarray(np.stack(np.divmod(terms.T, outputs), axis=2), np.int32)


def _extract_weights(unit: nn.Module) -> tuple[Floats, Floats]:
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


def _convert_convolution(unit: nn.Module, tile: Tile, side: int) -> _ConvWeights:
    weight, bias = _extract_weights(unit)
    by_point = weight[0] if len(weight) == 1 else transform_weights(weight, side)
    return _ConvWeights(
        split_into_strips(by_point, tile), split_into_strips(bias[None], tile).ravel()
    )


def _concatenate_linear(layers: Sequence[nn.Linear]) -> _LinearWeights:
    """Merge linear layers that share an input into one layer."""
    weight = torch.cat([layer.weight for layer in layers]).T.contiguous()
    return _LinearWeights(weight.numpy(), torch.cat([layer.bias for layer in layers]).numpy())


def _stack_linear(layers: Sequence[nn.Linear], shape: tuple[int, int, int]) -> _LinearWeights:
    """Stack one linear layer per block, or return empty weights of `shape` if there are none."""
    if not layers:
        return _LinearWeights(np.zeros(shape, np.float32), np.zeros(shape[::2], np.float32))
    weights, biases = zip(*(_concatenate_linear([layer]) for layer in layers), strict=True)
    return _LinearWeights(np.stack(weights), np.stack(biases))
