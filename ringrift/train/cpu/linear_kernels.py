"""The linear layers of `fused_training` that have one row for each position.

Their inputs and outputs may have more columns than the layer uses.
"""

from ringrift.engine.compiler.jit import kernel
from ringrift.engine.compiler.vectors import Array, Emitter, Floats, Scalar, Tile, simd_intrinsic
from ringrift.train.cpu.tile import emit_multiply, emit_outer_products, view_strips
from ringrift.train.cpu.training_buffers import Activations, Layers
from ringrift.train.cpu.training_kernels import Arrays


@simd_intrinsic
def _apply_linear(
    code: Emitter, layers: Arrays, i: Scalar, x: Array, floor: Scalar, out: Array
) -> None:
    emit_multiply(code, x, view_strips(layers.weight[i]), out, layers.bias[i], floor)


@simd_intrinsic
def _backpropagate_linear(
    code: Emitter, layers: Arrays, a: Arrays, i: Scalar, x: Array, grad: Array, out: Array
) -> None:
    batch = a.totals.shape[0]
    emit_outer_products(code, grad.limit(batch), x, layers.mirrored_grad[i])
    emit_multiply(code, grad, view_strips(layers.mirrored[i]), out)
    with code.loop(batch) as at, code.loop(layers.bias.shape[1], code.lanes) as left:
        bias_grad = layers.bias_grad[i][left]
        bias_grad.store(bias_grad.vector() + grad[at][left].vector())


@simd_intrinsic
def _backpropagate_relu(code: Emitter, x: Array, grad: Array) -> None:
    with code.loop(x.shape[0]) as at, code.loop(x.shape[1], code.lanes) as left:
        value = grad[at][left].vector()
        grad[at][left].store(value.keep_where_less(code.zero, x[at][left].vector()))


@kernel
def apply_linear(tile: Tile, layers: Layers, i: int, x: Floats, floor: float, out: Floats) -> None:
    """Write max(x @ weight + bias, floor) for layer i to `out`."""
    _apply_linear(tile, layers, i, x, floor, out)


@kernel
def backpropagate_linear(
    tile: Tile,
    layers: Layers,
    a: Activations,
    i: int,
    x: Floats,
    grad: Floats,
    out: Floats,
    through_relu: bool,
) -> None:
    """Add layer i's gradients, and write the gradient of `x`, or of its ReLU's input, to `out`."""
    _backpropagate_linear(tile, layers, a, i, x, grad, out)
    if through_relu:
        _backpropagate_relu(tile, x, out)
