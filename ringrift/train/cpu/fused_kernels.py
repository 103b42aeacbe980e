"""The layers of fused inference, from the stem's activations to logits and utilities."""

import math
from typing import NamedTuple

from ringrift.engine.compiler.jit import inline_kernel, int64, kernel, uint64
from ringrift.engine.compiler.vectors import Array, Emitter, Floats, Integers, Tile, simd_intrinsic
from ringrift.train.cpu import int8_convolution
from ringrift.train.cpu.fused_weights import Convolutions, FusedLayers, PolicyWeights
from ringrift.train.cpu.int8_convolution import Int8Workspace, convolve_int8
from ringrift.train.cpu.tile import (
    LINEAR,
    MAX_LANES,
    RELU,
    add_scaled,
    aligned_zeros,
    dot_rows,
    max_rows,
    multiply,
    multiply_vector,
    sum_rows,
)
from ringrift.train.cpu.winograd import choose_chunk_size, finish_convolution, transform_inputs


class Workspace(NamedTuple):
    """Activation buffers for one chunk of positions, and the board's Winograd patches.

    In every feature array, the last cell is off-board padding and stays 0.
    """

    inner: Floats
    value: Floats
    patches: Integers
    at_points: Floats
    vectors: Floats  # [3, width] inputs and outputs of the linear layers
    int8: Int8Workspace


def allocate_workspace(
    layers: FusedLayers, tile: Tile, patches: Integers, xy: Integers, hexagonal: bool
) -> Workspace:
    """Allocate one thread's buffers for the cells at `xy` [cells, 2]."""
    channels, value_channels = layers.stem.bias.size, layers.value.bias.size
    _, points, _, planes, _ = layers.stem.weight.shape
    # Only Winograd's transformed weights are large enough to be worth sharing between positions.
    uses_winograd = points > 1 or len(layers.blocks.weight) > 0
    positions = choose_chunk_size(patches, tile) if uses_winograd else 1
    widest = max(channels, planes + -planes % MAX_LANES) if points > 1 else channels
    transformed = positions * len(patches) if uses_winograd else 0
    longest = max(channels, 2 * value_channels, layers.hidden.bias.size, layers.seats.bias.size)
    return Workspace(
        inner=aligned_zeros(positions, len(xy) + 1, channels),
        value=aligned_zeros(positions, len(xy) + 1, value_channels),
        patches=patches,
        at_points=aligned_zeros(transformed, patches[0].size + 1, widest),
        vectors=aligned_zeros(3, longest),
        int8=int8_convolution.allocate_workspace(xy, hexagonal, channels),
    )


@kernel
def gather_cell_features(planes: Floats, grid_indices: Integers, rows: Floats) -> None:
    """Copy `planes` [B, P, grid] into the first P channels of `rows` [B, cells, channels]."""
    for position in range(len(planes)):
        for cell in range(len(grid_indices)):
            index = grid_indices[cell]
            for plane in range(planes.shape[1]):
                rows[position, cell, plane] = planes[position, plane, index]


@inline_kernel
def _compute_logit(policy: PolicyWeights, tile: Tile, x: Floats, action: int) -> float:
    """Return one action's logit, given a position's trunk features `x`."""
    logit = 0.0
    for term in range(2):
        cell = uint64(policy.terms[uint64(action), term, 0])
        output = uint64(policy.terms[uint64(action), term, 1])
        if int64(cell) < len(x) - 1:
            logit += policy.bias[output] + dot_rows(tile, x, cell, policy.weight, output)
    return logit


@kernel
def compute_listed_logits(
    policy: PolicyWeights, tile: Tile, x: Floats, actions: Integers, out: Floats
) -> None:
    """Write the logit of each of one position's `actions` to the same index of `out`."""
    for i in range(len(actions)):
        out[i] = _compute_logit(policy, tile, x, actions[i])


@kernel
def compute_logits(
    policy: PolicyWeights, tile: Tile, x: Floats, wanted: Integers, logits: Floats
) -> None:
    """Compute only the `wanted` logits from trunk features `x`. About 1% of actions are legal."""
    position = first = 0
    for index in wanted:
        if not first <= index < first + logits.shape[1]:  # division would dominate this loop
            assert 0 <= index < logits.size
            position = index // logits.shape[1]
            first = position * logits.shape[1]
        logits[position, index - first] = _compute_logit(policy, tile, x[position], index - first)


@kernel
def apply_dense_stem(
    layers: FusedLayers, tile: Tile, workspace: Workspace, rows: Floats, x: Floats
) -> None:
    """Write the stem's activations for `rows` [B, cells + 1, inputs] to `x`."""
    for first in range(0, len(rows), len(workspace.inner)):
        chunk = slice(first, first + len(workspace.inner))
        _convolve(tile, workspace, layers.stem, int64(0), rows[chunk], x[chunk], RELU)


@kernel
def apply_layers(
    layers: FusedLayers, tile: Tile, workspace: Workspace, features: Floats, seats: Floats
) -> None:
    """Apply the blocks to `features` [B, cells + 1, channels] and write `seats` [B, n + n * n]."""
    blocks = layers.blocks
    for first in range(0, len(features), len(workspace.inner)):
        x = features[first : first + len(workspace.inner)]
        inner = workspace.inner[: len(x)]
        for block in range(len(blocks.bias) // 2):
            _convolve(tile, workspace, blocks, 2 * block, x, inner, RELU)
            _convolve(tile, workspace, blocks, 2 * block + 1, inner, inner, LINEAR)
            for position in range(len(x)):
                _add_residual(layers, tile, workspace, block, inner[position], x[position])
        _convolve(tile, workspace, layers.value, int64(0), x, workspace.value, RELU)
        for position in range(len(x)):
            _compute_value(layers, tile, workspace, position, seats[first + position])


@kernel
def _convolve(
    tile: Tile, w: Workspace, layers: Convolutions, index: int, x: Floats, out: Floats, floor: float
) -> None:
    """Apply one of the convolutions to each position in `x` and write the result to `out`."""
    bias = layers.bias[index]
    if len(layers.quantized) > 0:
        weight, steps = layers.quantized[index], layers.steps[index]
        for position in range(len(x)):
            convolve_int8(tile, w.int8, x[position], weight, steps, bias, floor, out[position])
    elif layers.weight.shape[1] > 1:
        transform_inputs(tile, w.patches, x, w.at_points)
        finish_convolution(tile, w.patches, w.at_points, layers.weight[index], out, bias, floor)
    else:
        for position in range(len(x)):
            multiply(tile, x[position, :-1], layers.weight[index, 0], out[position], bias, floor)


@simd_intrinsic
def _apply_sigmoid(code: Emitter, x: Array) -> None:
    one = code.constant(1.0)
    with code.loop(x.shape[0], code.lanes) as left:
        x[left].store(one / (one + (code.zero - x[left].vector()).exp()))


@kernel
def _add_residual(
    layers: FusedLayers, tile: Tile, workspace: Workspace, block: int, branch: Floats, x: Floats
) -> None:
    """Add a block's output to `x`, scaled by squeeze-and-excitation if the block uses it."""
    down, up = layers.down, layers.up
    mean, squeezed = workspace.vectors[0], workspace.vectors[1]
    scale = workspace.vectors[2, : x.shape[1]]
    if len(down.bias) > 0:
        sum_rows(tile, branch, 1 / (len(x) - 1), mean)
        multiply_vector(tile, mean, down.weight[block], down.bias[block], RELU, squeezed)
        multiply_vector(tile, squeezed, up.weight[block], up.bias[block], LINEAR, scale)
        _apply_sigmoid(tile, scale)
    else:
        scale[:] = 1
    add_scaled(tile, branch[:-1], scale, x)


@kernel
def _compute_value(
    layers: FusedLayers, tile: Tile, workspace: Workspace, position: int, seats: Floats
) -> None:
    """Compute one position's value logits from its mean- and max-pooled channels."""
    value, pooled, hidden = workspace.value[position], workspace.vectors[0], workspace.vectors[1]
    sum_rows(tile, value, 1 / (len(value) - 1), pooled)
    # The maxima overwrite the padding of the means.
    max_rows(tile, value, pooled[len(layers.hidden.weight) // 2 :])
    multiply_vector(tile, pooled, layers.hidden.weight, layers.hidden.bias, RELU, hidden)
    multiply_vector(tile, hidden, layers.seats.weight, layers.seats.bias, LINEAR, pooled)
    for i in range(len(seats)):
        seats[i] = pooled[i]


@kernel
def write_utilities(seats: Floats, win_share: float, out: Floats) -> None:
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
