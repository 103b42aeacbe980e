"""The kernels of `fused_training`: every pass over the activations of a batch.

Batch norm needs the whole batch, so each layer's output must go to memory. Everything else between
two convolutions is elementwise, and runs while a convolution has the positions in the cache.

Activations have shape [B, cells + 1, width]. The last cell is off-board padding, and the channels
are padded with zeros to a multiple of the tile width. A convolution's output is *raw* until batch
norm has been applied.
"""

import math
from collections.abc import Iterator
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.jit import kernel
from ringrift.train.network.tile import add_outer_products, multiply
from ringrift.train.network.vectors import (
    Array,
    Emitter,
    Floats,
    Integers,
    Scalar,
    Tile,
    Vector,
    simd_intrinsic,
)
from ringrift.train.network.winograd import (
    finish_convolution,
    transform_inner_cells,
    transform_inputs,
)

Doubles = NDArray[np.float64]


class Workspace(NamedTuple):
    """Buffers for one chunk of positions, laid out as `winograd.convolve_patches` requires."""

    patches: Integers
    cells: Floats
    at_points: Floats
    inner_at_points: Floats
    zero_bias: Floats


class Combination(NamedTuple):
    """The activations `a * first + b * second + c`, which are computed when they are needed.

    `factors` [B or 1, 3, width] holds a, b and c for each position and channel. This form covers
    batch norm, squeeze-and-excitation and the residual connection, and also their gradients.
    """

    first: Floats
    second: Floats
    factors: Floats


class NormArrays(NamedTuple):
    """A batch norm layer's tensors and their gradients, each [channels], and its results.

    Attributes:
        statistics: [2, channels], the mean and inverse standard deviation in use.
        factors: [1, 3, width], the `Combination` that normalizes the raw input.
        grad_factors: [1, 3, width], the `Combination` of the output's gradient and the raw input
            that gives the raw input's gradient.
    """

    weight: Floats
    bias: Floats
    running_mean: Floats
    running_var: Floats
    weight_grad: Floats
    bias_grad: Floats
    statistics: Doubles
    factors: Floats
    grad_factors: Floats


def _loop_vectors(code: Emitter, x: Array) -> Iterator[tuple[Scalar, Scalar]]:
    """Emit loops over `x` in memory order, and yield the row and column of each vector.

    Keeping a strip of columns in registers would be slower, because it defeats the prefetcher.
    """
    with code.loop(x.shape[0]) as row, code.loop(x.shape[1], code.columns.stop) as left:
        for column in code.columns:
            yield row, code.build.add(left, left.type(column))


def _add_to(target: Array, value: Vector) -> None:
    target.store(target.vector() + value)


@simd_intrinsic
def _combine(
    code: Emitter, first: Array, second: Array, factors: Array, floor: Scalar, out: Array
) -> None:
    """Write max(`Combination` of one position, floor) to every row of `out`."""
    lowest = code.broadcast(floor)
    for row, column in _loop_vectors(code, out):
        a, b, c = (factors[i][column].vector() for i in range(3))
        value = first[row][column].vector() * a + (second[row][column].vector() * b + c)
        out[row][column].store(value.clamp_min(lowest))


@simd_intrinsic
def _add_moments(code: Emitter, x: Array, out: Array) -> None:
    """Add the sums of x and of its square over all rows to `out` [2, width]."""
    for row, column in _loop_vectors(code, x):
        value = x[row][column].vector()
        _add_to(out[0][column], value)
        _add_to(out[1][column], value * value)


@simd_intrinsic
def _backpropagate_relu(
    code: Emitter, grad: Array, active: Array, raw: Array, out: Array, totals: Array, *more: Array
) -> None:
    """Write out = (grad + sum(more)) * (active > 0), and add out and out * raw to `totals`."""
    for row, column in _loop_vectors(code, out):
        value = sum((each[row][column].vector() for each in more), grad[row][column].vector())
        value = value.keep_where_less(code.zero, active[row][column].vector())
        out[row][column].store(value)
        _add_to(totals[0][column], value)
        _add_to(totals[1][column], value * raw[row][column].vector())


@simd_intrinsic
def _pool(code: Emitter, x: Array, out: Array) -> None:
    """Merge the rows of `x` into the sums and maxima in `out` [2, width]."""
    for row, column in _loop_vectors(code, x):
        value = x[row][column].vector()
        _add_to(out[0][column], value)
        out[1][column].store(value.clamp_min(out[1][column].vector()))


@simd_intrinsic
def _unpool(code: Emitter, x: Array, pooled: Array, grad: Array, out: Array) -> None:
    """Write the gradient of `_pool`'s input, consuming `grad`.

    As in PyTorch, only the first of equal maxima receives the maximum's gradient.
    """
    for row, column in _loop_vectors(code, out):
        before = grad[1][column].vector()
        after = before.keep_where_less(x[row][column].vector(), pooled[1][column].vector())
        out[row][column].store(grad[0][column].vector() + (before - after))
        grad[1][column].store(after)


@kernel
def combine(tile: Tile, x: Combination, start: int, floor: float, out: Floats) -> None:
    """Write max(x, floor) for the positions from `start` on to the on-board cells of `out`."""
    for i in range(len(out)):
        at = start + i
        factors = x.factors[min(at, len(x.factors) - 1)]
        _combine(tile, x.first[at], x.second[at], factors, floor, out[i, :-1])


@kernel
def add_moments(tile: Tile, raw: Floats, moments: Floats) -> None:
    """Add each position's sums of `raw` and of its square to `moments` [B, 2, width]."""
    for position in range(len(raw)):
        _add_moments(tile, raw[position], moments[position])


@kernel
def add_transposed_product(tile: Tile, x: Floats, y: Floats, out: Floats) -> None:
    """Add x.T @ y to `out`, whose number of rows must be a multiple of 8."""
    add_outer_products(tile, x, y, out)


@kernel
def convolve(
    tile: Tile,
    work: Workspace,
    x: Combination,
    active: Floats,
    weight: Floats,
    raw: Floats,
    moments: Floats,
) -> None:
    """Write active = relu(x), its convolution `raw`, and the result of `add_moments`.

    `weight` holds strips for each Winograd point. A 1 x 1 convolution has one point.
    """
    for start in range(0, len(raw), len(work.cells)):
        stop = start + len(work.cells)
        inputs, outputs = active[start:stop], raw[start:stop]
        combine(tile, x, start, 0.0, inputs)
        if len(weight) > 1:
            transform_inputs(tile, work.patches, inputs, work.at_points)
            finish_convolution(
                tile, work.patches, work.at_points, weight, outputs, work.zero_bias, -np.inf
            )
        else:
            for i in range(len(inputs)):
                multiply(tile, inputs[i, :-1], weight[0], outputs[i])
        for i in range(len(outputs)):
            _add_moments(tile, outputs[i], moments[start + i])


@kernel
def backpropagate_convolution(
    tile: Tile,
    work: Workspace,
    grad: Combination,
    scratch: Floats,
    mirrored: Floats,
    mirrored_grad: Floats,
    active: Floats,
    raw: Floats,
    out: Floats,
    accumulate: bool,
    totals: Floats,
) -> None:
    """Backpropagate through `convolve`, up to the input of its ReLU.

    The input gradient is a convolution of `grad` with the mirrored filter. The gradient of that
    filter reuses the transformed `grad`.

    Args:
        tile: The register tile.
        work: Scratch buffers.
        grad: The gradient of the convolution's output.
        scratch: Activations for one chunk of `grad`.
        mirrored: The weights of the mirrored filter.
        mirrored_grad: [points, outputs, inputs], to which their gradient is added.
        active: The convolution's input.
        raw: The previous layer's raw output.
        out: Receives the gradient of the ReLU's input.
        accumulate: Whether `out` already holds a gradient of `active` from other layers.
        totals: [B, 2, width], to which each position's sums of `out` and `out * raw` are added.
    """
    patches, at_points, cells = work.patches, work.at_points, active.shape[1] - 1
    for start in range(0, len(active), len(work.cells)):
        inputs = active[start : start + len(work.cells)]
        raw_grad, active_grad = scratch[: len(inputs)], work.cells[: len(inputs)]
        combine(tile, grad, start, -np.inf, raw_grad)
        if len(mirrored) > 1:
            transform_inner_cells(tile, patches, inputs, work.inner_at_points)
            transform_inputs(tile, patches, raw_grad, at_points)
            rows = len(inputs) * len(patches)
            for point in range(len(mirrored)):
                add_outer_products(
                    tile,
                    at_points[:rows, point + 1],
                    work.inner_at_points[:, point],
                    mirrored_grad[point],
                )
            finish_convolution(
                tile, patches, at_points, mirrored, active_grad, work.zero_bias, -np.inf
            )
        else:
            for i in range(len(inputs)):
                add_outer_products(tile, raw_grad[i, :cells], inputs[i], mirrored_grad[0])
                multiply(tile, raw_grad[i, :cells], mirrored[0], active_grad[i])
        for i in range(len(inputs)):
            at = start + i
            target = out[at, :cells]
            if accumulate:
                _backpropagate_relu(
                    tile, active_grad[i], inputs[i], raw[at], target, totals[at], target
                )
            else:
                _backpropagate_relu(tile, active_grad[i], inputs[i], raw[at], target, totals[at])


@kernel
def pool(tile: Tile, x: Combination, active: Floats, pooled: Floats) -> None:
    """Merge each position's relu(x) into the sums and maxima in `pooled` [B, 2, width].

    `active` [cells, width] is a scratch buffer. `x` may have further channels.
    """
    for at in range(len(pooled)):
        _combine(tile, x.first[at], x.second[at], x.factors[0], 0.0, active)
        _pool(tile, active, pooled[at])


@kernel
def backpropagate_pool(
    tile: Tile,
    x: Combination,
    active: Floats,
    pooled: Floats,
    grad: Floats,
    out: Floats,
    totals: Floats,
) -> None:
    """Backpropagate through `pool`. See `backpropagate_convolution` for `out` and `totals`."""
    for at in range(len(pooled)):
        target = out[at, :-1, : active.shape[1]]
        _combine(tile, x.first[at], x.second[at], x.factors[0], 0.0, active)
        _unpool(tile, active, pooled[at], grad[at], target)
        _backpropagate_relu(tile, target, active, x.first[at], target, totals[at])


@kernel
def sum_positions(values: Floats, sums: Doubles) -> None:
    """Sum `values` [B, 2, width] over the batch. float32 would lose a small variance."""
    for row in range(2):
        for channel in range(sums.shape[1]):
            total = 0.0
            for position in range(len(values)):
                total += values[position, row, channel]
            sums[row, channel] = total


@kernel
def normalize(norm: NormArrays, sums: Doubles, count: int, momentum: float, eps: float) -> None:
    """Compute `statistics` and `factors` from the moments `sums` of `count` cells.

    If `count` is 0, the running statistics are used instead of being updated.
    """
    for c in range(len(norm.weight)):
        mean, variance = norm.running_mean[c], norm.running_var[c]
        if count:
            mean = sums[0, c] / count
            variance = max(sums[1, c] / count - mean * mean, 0.0)
            norm.running_mean[c] += momentum * (mean - norm.running_mean[c])
            norm.running_var[c] += momentum * (variance * count / (count - 1) - norm.running_var[c])
        inverse_std = 1 / math.sqrt(variance + eps)
        scale = norm.weight[c] * inverse_std
        norm.statistics[0, c] = mean
        norm.statistics[1, c] = inverse_std
        norm.factors[0, 0, c] = scale
        norm.factors[0, 2, c] = norm.bias[c] - mean * scale


@kernel
def backpropagate_norm(norm: NormArrays, own: Doubles, sums: Doubles, count: int) -> None:
    """Add the parameters' gradients and compute `grad_factors`.

    `own` and `sums` are the sums of the output's gradient, and of its product with the raw input,
    over this rank's cells and over all `count` cells. See `normalize` for a `count` of 0.
    """
    share = 1 / count if count else 0.0
    for c in range(len(norm.weight)):
        mean, inverse_std = norm.statistics[0, c], norm.statistics[1, c]
        scale = norm.factors[0, 0, c]
        norm.bias_grad[c] += own[0, c]
        norm.weight_grad[c] += (own[1, c] - mean * own[0, c]) * inverse_std
        slope = (mean * sums[0, c] - sums[1, c]) * share * scale * inverse_std * inverse_std
        norm.grad_factors[0, 0, c] = scale
        norm.grad_factors[0, 1, c] = slope
        norm.grad_factors[0, 2, c] = -scale * sums[0, c] * share - slope * mean
