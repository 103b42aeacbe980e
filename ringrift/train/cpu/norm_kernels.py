"""Batch norm and squeeze-and-excitation for `fused_training`.

Neither touches the cells. They turn the sums that a convolution has collected into the factors of
a `training_kernels.Combination`, which the next convolution applies.
"""

import math
from collections.abc import Iterator

from numpy import float64
from numpy.typing import NDArray

from ringrift.engine.compiler.jit import kernel
from ringrift.engine.compiler.vectors import Emitter, Floats, Scalar, Tile, simd_intrinsic
from ringrift.train.cpu.linear_kernels import apply_linear, backpropagate_linear
from ringrift.train.cpu.tile import LINEAR, RELU
from ringrift.train.cpu.training_buffers import Activations, Weights
from ringrift.train.cpu.training_kernels import Arrays, cell_share

_MEAN, _INVERSE_STD, _SCALE, _SHIFT, _SLOPE, _OFFSET = range(6)
"""Rows of `statistics`. The raw gradient is scale * gradient + slope * raw + offset."""
_GATE_GRAD, _SQUEEZED_GRAD, _MEAN_GRAD = range(3)
"""Uses of `row_grads`."""


def _loop_channels(code: Emitter, a: Arrays) -> Iterator[tuple[Scalar, Scalar]]:
    """Emit loops that yield each position, and the first channel of each vector."""
    with code.loop(a.totals.shape[0]) as at, code.loop(a.totals.shape[2], code.lanes) as c:
        yield at, c


@simd_intrinsic
def _write_factors(code: Emitter, a: Arrays, k: Scalar, residual: Scalar) -> None:
    for at, c in _loop_channels(code, a):
        factors = a.factors[k][at]
        factors[0][c].store(a.statistics[k][_SCALE][c].vector())
        factors[1][c].store(code.broadcast(residual))
        factors[2][c].store(a.statistics[k][_SHIFT][c].vector())


@simd_intrinsic
def _write_means(code: Emitter, a: Arrays, k: Scalar, block: Scalar) -> None:
    for at, c in _loop_channels(code, a):
        scale, shift = (a.statistics[k][i][c].vector() for i in (_SCALE, _SHIFT))
        raw_mean = a.moments[k][at][0][c].vector() * cell_share(a)
        a.means[block][at][c].store(raw_mean * scale + shift)


@simd_intrinsic
def _apply_gates(code: Emitter, a: Arrays, k: Scalar, block: Scalar) -> None:
    """Apply the sigmoid to `gates`, and scale the `factors` by them."""
    one = code.constant(1.0)
    for at, c in _loop_channels(code, a):
        gate = one / (one + (a.gates[block][at][c].vector() * -1.0).exp())
        a.gates[block][at][c].store(gate)
        for factor in (a.factors[k][at][i][c] for i in (0, 2)):
            factor.store(factor.vector() * gate)


@simd_intrinsic
def _write_gate_grads(code: Emitter, a: Arrays, k: Scalar, block: Scalar) -> None:
    for at, c in _loop_channels(code, a):
        scale, shift = (a.statistics[k][i][c].vector() for i in (_SCALE, _SHIFT))
        plain, weighted = (a.totals[at][i][c].vector() for i in range(2))
        gate = a.gates[block][at][c].vector()
        grad = (plain * shift + weighted * scale) * gate * (code.constant(1.0) - gate)
        a.row_grads[_GATE_GRAD][at][c].store(grad)


@simd_intrinsic
def _ungate_totals(code: Emitter, a: Arrays, k: Scalar, block: Scalar) -> None:
    """Convert `totals` to those of the normalized values' gradient: gate * grad + mean's share."""
    for at, c in _loop_channels(code, a):
        plain, weighted = (a.totals[at][i][c] for i in range(2))
        gate, mean_grad = a.gates[block][at][c].vector(), a.row_grads[_MEAN_GRAD][at][c].vector()
        raw_mean = a.moments[k][at][0][c].vector() * cell_share(a)
        plain.store(plain.vector() * gate + mean_grad)
        weighted.store(weighted.vector() * gate + mean_grad * raw_mean)


@simd_intrinsic
def _write_grad_factors(code: Emitter, a: Arrays, k: Scalar, is_squeezed: Scalar) -> None:
    for at, c in _loop_channels(code, a):
        scale, slope, offset = (a.statistics[k][i][c].vector() for i in (_SCALE, _SLOPE, _OFFSET))
        factors = a.grad_factors[at]
        factors[0][c].store(a.factors[k][at][0][c].vector())
        factors[1][c].store(slope)
        for squeezed in code.branch(is_squeezed):
            share = a.row_grads[_MEAN_GRAD][at][c].vector() * scale * cell_share(a)
            factors[2][c].store(offset + share if squeezed else offset)


@kernel
def sum_positions(values: Floats, sums: NDArray[float64]) -> None:
    """Sum `values` [B, 2, width] over the batch. float32 would lose a small variance."""
    for c in range(sums.shape[1]):
        first = second = 0.0
        for at in range(len(values)):
            first += values[at, 0, c]
            second += values[at, 1, c]
        sums[0, c] = first
        sums[1, c] = second


@kernel
def _update_statistics(net: Weights, a: Activations, k: int) -> None:
    count = a.counts[k]
    momentum, eps = a.settings[k, 0], a.settings[k, 1]
    buffers, statistics, sums = net.buffers, a.statistics, a.sums
    for c in range(sums.shape[1]):
        mean_at, variance_at = net.running[k, 0, c], net.running[k, 1, c]
        if mean_at < 0:  # padding
            break
        mean, variance = buffers[mean_at], buffers[variance_at]
        if count:
            mean = sums[0, c] / count
            variance = max(sums[1, c] / count - mean * mean, 0.0)
            buffers[mean_at] += momentum * (mean - buffers[mean_at])
            buffers[variance_at] += momentum * (
                variance * count / (count - 1) - buffers[variance_at]
            )
        inverse_std = 1 / math.sqrt(variance + eps)
        scale = net.norms.weight[k, 0, c] * inverse_std
        statistics[k, _MEAN, c] = mean
        statistics[k, _INVERSE_STD, c] = inverse_std
        statistics[k, _SCALE, c] = scale
        statistics[k, _SHIFT, c] = net.norms.bias[k, c] - mean * scale


@kernel
def _is_squeezed(net: Weights, k: int) -> bool:
    """Return whether squeeze-and-excitation follows batch norm k."""
    return k > 0 and k % 2 == 0 and len(net.down.bias) > 0


@kernel
def normalize(tile: Tile, net: Weights, a: Activations, k: int) -> None:
    """Compute batch norm k's `statistics` and `factors` from the `sums` of all ranks' moments."""
    _update_statistics(net, a, k)
    _write_factors(tile, a, k, 1.0 if k > 0 and k % 2 == 0 else 0.0)
    if _is_squeezed(net, k):
        block = k // 2 - 1
        squeezed = a.squeezed[block]
        _write_means(tile, a, k, block)
        apply_linear(tile, net.down, block, a.means[block], RELU, squeezed)
        apply_linear(tile, net.up, block, squeezed, LINEAR, a.gates[block])
        _apply_gates(tile, a, k, block)


@kernel
def write_parameter_grads(tile: Tile, net: Weights, a: Activations, k: int) -> None:
    """Compute the gradients of batch norm k and its excitation, and the `sums`, from `totals`."""
    if _is_squeezed(net, k):
        block = k // 2 - 1
        gate_grad, grad = a.row_grads[_GATE_GRAD], a.row_grads[_SQUEEZED_GRAD]
        _write_gate_grads(tile, a, k, block)
        backpropagate_linear(tile, net.up, a, block, a.squeezed[block], gate_grad, grad, True)
        mean_grad = a.row_grads[_MEAN_GRAD]
        backpropagate_linear(tile, net.down, a, block, a.means[block], grad, mean_grad, False)
        _ungate_totals(tile, a, k, block)
    sums = a.sums
    sum_positions(a.totals, sums)
    for c in range(sums.shape[1]):
        centered = sums[1, c] - a.statistics[k, _MEAN, c] * sums[0, c]
        net.norms.mirrored_grad[k, c, 0] = centered * a.statistics[k, _INVERSE_STD, c]
        net.norms.bias_grad[k, c] = sums[0, c]


@kernel
def write_grad_factors(tile: Tile, net: Weights, a: Activations, k: int) -> None:
    """Compute the `grad_factors` of batch norm k from the `sums` of all ranks' totals."""
    share = 1 / a.counts[k] if a.counts[k] else 0.0
    statistics, sums = a.statistics, a.sums
    for c in range(sums.shape[1]):
        mean, inverse_std = statistics[k, _MEAN, c], statistics[k, _INVERSE_STD, c]
        scale = statistics[k, _SCALE, c]
        slope = (mean * sums[0, c] - sums[1, c]) * share * scale * inverse_std * inverse_std
        statistics[k, _SLOPE, c] = slope
        statistics[k, _OFFSET, c] = -scale * sums[0, c] * share - slope * mean
    _write_grad_factors(tile, a, k, _is_squeezed(net, k))
