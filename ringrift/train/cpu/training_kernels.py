"""The convolutions and pooling of `fused_training`: its passes over a batch's cells.

Batch norm needs the whole batch, so each layer's output must go to memory. Everything else between
two convolutions is elementwise, and runs while a convolution has the positions in the cache. The
matrix products prefetch the next positions, so the elementwise passes do not wait for memory.

Activations have shape [B, cells + 1, width]. The last cell is off-board padding, and the channels
are padded with zeros to the width of a tile from `tile.fix_width`. A convolution's output is *raw*
until batch norm has been applied.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from ringrift.engine.compiler.jit import kernel
from ringrift.engine.compiler.vectors import (
    Accumulator,
    Array,
    Emitter,
    Prefetcher,
    Scalar,
    Tile,
    Vector,
    simd_intrinsic,
)
from ringrift.train.cpu.sparse_stem import PLANES_PER_OUTPUT
from ringrift.train.cpu.tile import emit_multiply, emit_outer_products, view_strips
from ringrift.train.cpu.training_buffers import Activations, Layers, Workspace
from ringrift.train.cpu.winograd import (
    POINTS,
    emit_from_points,
    emit_to_points,
)
from ringrift.train.lookahead.features import CELL_FEATURES

Arrays = Any
"""A NamedTuple of `training_buffers` as an intrinsic receives it, with `Array` fields."""


class Combination(NamedTuple):
    """The activations `a * first + b * second + c`, which are computed when they are needed.

    `factors` [B, 3, width] holds a, b and c for each position and channel. This form covers batch
    norm, squeeze-and-excitation and the residual connection, and also their gradients.
    """

    first: Array
    second: Array
    factors: Array

    def write(self, at: Scalar, out: Array, *, relu: bool) -> None:
        """Write position `at`, or its ReLU, to the on-board cells of `out`."""
        code, out = out.code, on_board(out)
        factors = [self.factors[at][i].row() for i in range(3)]
        with code.loop(out.shape[0]) as cell:
            terms = zip(
                self.first[at][cell].row(), self.second[at][cell].row(), *factors, strict=True
            )
            values = (first * a + (second * b + c) for first, second, a, b, c in terms)
            out[cell].store_row(value.clamp_min(code.zero) if relu else value for value in values)


def _find_output(code: Emitter, a: Arrays, k: Scalar) -> Combination:
    """Return the output of batch norm k, including any squeeze-and-excitation and residual."""
    build, raw = code.build, a.raw.fix_width()[k]
    has_residual = build.and_(_is_even(code, k), build.icmp_signed(">", k, k.type(0)))
    # Without a residual, b is 0, and reading `raw` again is free.
    residual = a.active.fix_width().shifted(-2)[k]
    second = replace(raw, pointer=build.select(has_residual, residual.pointer, raw.pointer))
    return Combination(raw, second, a.factors.fix_width()[k])


def _find_grad(code: Emitter, a: Arrays, k: Scalar) -> Array:
    """Return the gradient of batch norm k's output."""
    return a.grads.fix_width()[code.build.and_(k, k.type(1))]


def _find_raw_grad(code: Emitter, a: Arrays, k: Scalar) -> Combination:
    """Return the gradient of batch norm k's input."""
    return Combination(_find_grad(code, a, k), a.raw.fix_width()[k], a.grad_factors.fix_width())


def _is_even(code: Emitter, k: Scalar) -> Scalar:
    return code.build.icmp_signed("==", code.build.and_(k, k.type(1)), k.type(0))


def _is_pointwise(code: Emitter, layers: Arrays, k: Scalar) -> Scalar:
    """Return whether convolution k is the value head's."""
    return code.build.icmp_signed("==", code.build.add(k, k.type(1)), layers.bias.shape[0])


def on_board(x: Array) -> Array:
    """View one position's activations [cells + 1, width] without the off-board cell."""
    return x.view(x.code.build.sub(x.shape[0], x.shape[0].type(1)), x.code.width)


def cell_share(a: Arrays) -> Vector:
    """Return the reciprocal of the number of cells."""
    return a.raw.code.broadcast(a.cell_share)


class _RowSums:
    """Each channel's sum of some values, and of their products with other values."""

    def __init__(self, code: Emitter) -> None:
        self._sums = [[Accumulator(code.zero) for _ in code.channels] for _ in range(2)]

    def add(self, values: Sequence[Vector], others: Sequence[Vector]) -> None:
        for plain, weighted, value, other in zip(*self._sums, values, others, strict=True):
            plain.add(value)
            weighted.add(value * other)

    def store(self, out: Array) -> None:
        for i, sums in enumerate(self._sums):
            out.fix_width()[i].store_row(each.load() for each in sums)


def _emit_moments(code: Emitter, x: Array, out: Array) -> None:
    """Write the sums of one position's activations and of their squares to `out` [2, width]."""
    sums, x = _RowSums(code), on_board(x)
    with code.loop(x.shape[0]) as cell:
        values = x[cell].row()
        sums.add(values, values)
    sums.store(out)


def _emit_relu_gradient(
    code: Emitter, grads: Sequence[Array], active: Array, raw: Array, out: Array, totals: Array
) -> None:
    """Write out = sum(grads) * (active > 0), and the sums of out and out * raw to `totals`."""
    sums, out = _RowSums(code), on_board(out)
    with code.loop(out.shape[0]) as cell:
        values = grads[0][cell].row()
        for grad in grads[1:]:
            values = [a + b for a, b in zip(values, grad[cell].row(), strict=True)]
        terms = zip(values, active[cell].row(), strict=True)
        values = [value.keep_where_less(code.zero, x) for value, x in terms]
        out[cell].store_row(values)
        sums.add(values, raw[cell].row())
    sums.store(totals)


class _Chunk:
    """Emits the Winograd passes over `count` positions from `start` on."""

    def __init__(self, code: Emitter, work: Arrays, start: Scalar, batch: Scalar) -> None:
        build, self._code, self._work = code.build, code, work
        most, patches = work.at_points.shape[:2]
        self.start = start
        self.count = code.minimum(most, build.sub(batch, start))
        self.stop = build.add(start, self.count)
        self._rows = build.mul(self.count, patches)
        self._values = [
            each.view(most, patches, POINTS + 1, code.width)
            for each in (work.at_points, work.inner_at_points)
        ]

    def loop_positions(self) -> Iterator[tuple[Scalar, Scalar]]:
        """Emit a loop, and yield a position's index in the chunk and in the batch."""
        with self._code.loop(self.count) as i:
            yield i, self._code.build.add(self.start, i)

    def to_points(self, i: Scalar, x: Array, *, inner: bool = False) -> None:
        code, patches = self._code, self._work.patches
        with code.loop(patches.shape[0]) as patch:
            values = self._values[inner][i][patch].shifted(1)
            emit_to_points(code, x, patches[patch], values, margin=int(inner))

    def from_points(self, i: Scalar, out: Array) -> None:
        code, patches = self._code, self._work.patches
        with code.loop(patches.shape[0]) as patch:
            emit_from_points(code, self._values[0][i][patch], patches[patch], out)

    def multiply(self, upcoming: Sequence[Array], *, gradients: bool = False) -> None:
        """Multiply by the weights at each point, while prefetching the `upcoming` activations."""
        code, work, width = self._code, self._work, self._code.width
        values, inner = (x.view(self._rows, POINTS + 1, width).transpose() for x in self._values)
        weights, grads = (x.view(0, width, width) for x in (work.weights, work.weight_grads))
        # Every board has more than two points for each cell.
        prefetcher = Prefetcher(code, upcoming, code.rows * code.columns.stop // 2)
        with code.loop(work.weights.shape[0]) as point:
            x = values.shifted(1)[point]
            if gradients:
                emit_outer_products(code, x, inner.shifted(1)[point], grads[point])
            # Overwrite the previous point's inputs, which are still in the L1 cache.
            x = x.limit(code.maximum(self._rows, code.rows))
            _multiply_rows(code, x, view_strips(weights[point]), values[point], prefetcher)


def _multiply_rows(
    code: Emitter, x: Array, strips: Array, out: Array, prefetcher: Prefetcher
) -> None:
    """Call `emit_multiply`, but with a shorter last tile if that recomputes fewer rows."""
    build, rows = code.build, x.shape[0]
    short = replace(code, rows=2 * code.rows // 3)
    rest = build.urem(rows, rows.type(code.rows))
    # This is false if the rest is 0, because the subtraction wraps around.
    fits = build.icmp_unsigned("<", build.sub(rest, rest.type(1)), rest.type(short.rows))
    whole = x.limit(build.select(fits, build.sub(rows, rest), rows))
    emit_multiply(code, whole, strips, out, prefetchers=[prefetcher])
    with build.if_then(fits):
        top = build.sub(rows, rows.type(short.rows))
        last = x.shifted(top).limit(short.rows)
        emit_multiply(short, last, strips, out.shifted(top), prefetchers=[prefetcher])


def _loop_chunks(code: Emitter, work: Arrays, batch: Scalar) -> Iterator[_Chunk]:
    with code.count(batch, work.at_points.shape[0]) as start:
        yield _Chunk(code, work, start, batch)


def _transform_filter(code: Emitter, matrix: Array, stacked: Array, out: Array) -> None:
    """Multiply `stacked` [n, width, width] by `matrix` along its first axis."""
    stacked, out = (x.view(matrix.shape[1], code.width**2) for x in (stacked, out))
    emit_multiply(code, matrix, view_strips(stacked), out)


def _multiply_cells(code: Emitter, x: Array, weight: Array, out: Array, *upcoming: Array) -> None:
    """Apply a 1 x 1 filter to one position, while prefetching the `upcoming` activations."""
    prefetcher = Prefetcher(code, upcoming, code.rows * code.columns.stop)
    strips = view_strips(weight.view(code.width, code.width))
    emit_multiply(code, on_board(x), strips, out, prefetchers=[prefetcher])


@simd_intrinsic
def write_stem_moments(code: Emitter, a: Arrays) -> None:
    """Write the `moments` of the stem's output."""
    with code.loop(a.raw.shape[1]) as at:
        _emit_moments(code, a.raw[0][at], a.moments[0][at])


@simd_intrinsic
def _convolve(code: Emitter, layers: Arrays, work: Arrays, a: Arrays, k: Scalar) -> None:
    x, active = _find_output(code, a, k), a.active.fix_width()[k]
    raw, moments = (each.fix_width().shifted(1)[k] for each in (a.raw, a.moments))
    inputs = x.first, x.second, active
    for pointwise in code.branch(_is_pointwise(code, layers, k)):
        if pointwise:
            with code.loop(raw.shape[0]) as at:
                x.write(at, active[at], relu=True)
                upcoming = (each.shifted(1)[at] for each in (*inputs, raw))
                _multiply_cells(code, active[at], layers.weight[k], raw[at], *upcoming)
                _emit_moments(code, raw[at], moments[at])
            continue
        _transform_filter(code, work.to_points, layers.weight[k], work.weights)
        for chunk in _loop_chunks(code, work, raw.shape[0]):
            for i, at in chunk.loop_positions():
                x.write(at, active[at], relu=True)
                chunk.to_points(i, active[at])
            chunk.multiply([raw[chunk.start], *(each[chunk.stop] for each in inputs)])
            for i, at in chunk.loop_positions():
                chunk.from_points(i, raw[at])
                _emit_moments(code, raw[at], moments[at])


@simd_intrinsic
def _backpropagate_convolution(
    code: Emitter, layers: Arrays, work: Arrays, a: Arrays, k: Scalar
) -> None:
    grad = _find_raw_grad(code, a, code.build.add(k, k.type(1)))
    active, raw, out = a.active.fix_width()[k], a.raw.fix_width()[k], _find_grad(code, a, k)
    inputs = grad.first, grad.second, active
    raw_grad, active_grad = (work.scratch.fix_width()[i] for i in range(2))
    weight, weight_grad = layers.mirrored[k], layers.mirrored_grad[k]

    def finish(at: Scalar, *, accumulate: bool) -> None:
        grads = [active_grad, out[at]] if accumulate else [active_grad]
        _emit_relu_gradient(code, grads, active[at], raw[at], out[at], a.totals[at])

    for pointwise in code.branch(_is_pointwise(code, layers, k)):
        if pointwise:
            weight_grad_rows = weight_grad.view(code.width, code.width)
            with code.loop(raw.shape[0]) as at:
                grad.write(at, raw_grad, relu=False)
                upcoming = (each.shifted(1)[at] for each in (*inputs, raw, out))
                _multiply_cells(code, raw_grad, weight, active_grad, *upcoming)
                emit_outer_products(code, on_board(raw_grad), active[at], weight_grad_rows)
                finish(at, accumulate=True)  # the other heads have written their gradient
            continue
        _transform_filter(code, work.to_points, weight, work.weights)
        with code.loop(work.weight_grads.shape[0]) as point, code.loop(code.width) as row:
            work.weight_grads[point][row].store_row(code.zero for _ in code.channels)
        for chunk in _loop_chunks(code, work, raw.shape[0]):
            for i, at in chunk.loop_positions():
                grad.write(at, raw_grad, relu=False)
                chunk.to_points(i, raw_grad)
                chunk.to_points(i, active[at], inner=True)
            outputs = raw[chunk.start], out[chunk.start]
            chunk.multiply([*outputs, *(each[chunk.stop] for each in inputs)], gradients=True)
            for i, at in chunk.loop_positions():
                chunk.from_points(i, active_grad)
                # A block's input also has a gradient from the residual connection.
                for is_block_input in code.branch(_is_even(code, k)):
                    finish(at, accumulate=is_block_input)
        _transform_filter(code, work.to_taps, work.weight_grads, weight_grad)


@kernel
def convolve(tile: Tile, layers: Layers, work: Workspace, a: Activations, k: int) -> None:
    """Write the `active` input of convolution k, and the `raw` output and its `moments`."""
    _convolve(tile, layers, work, a, k)


@kernel
def backpropagate_convolution(
    tile: Tile, layers: Layers, work: Workspace, a: Activations, k: int
) -> None:
    """Write convolution k's gradient, and the gradient and `totals` of batch norm k's output.

    The input gradient is a convolution with the mirrored filter. The gradient of that filter reuses
    the transformed output gradient. The filter's gradient must be 0 before the call.
    """
    _backpropagate_convolution(tile, layers, work, a, k)


@simd_intrinsic
def backpropagate_cell_features(
    code: Emitter, work: Arrays, a: Arrays, at: Scalar, planes: Array, by_cell: Array, out: Array
) -> None:
    """Write the stem's gradient for position `at` to `scratch[0]`, and by_cell.T @ it to `out`."""
    grad, raw_grad = _find_raw_grad(code, a, at.type(0)), work.scratch.fix_width()[0]
    grad.write(at, raw_grad, relu=False)
    # The product has few tiles, each of which steps through all cells.
    tiles = -(-CELL_FEATURES // code.rows) * code.strips
    floats = -(-code.width // tiles)
    prefetchers = (
        Prefetcher(code, [each.shifted(1)[at] for each in (*grad[:2], by_cell)], floats),
        Prefetcher(code, [planes.shifted(1)[at]], PLANES_PER_OUTPUT * floats),
    )
    strips = view_strips(on_board(raw_grad))
    emit_multiply(code, by_cell[at].transpose(), strips, out, input_prefetchers=prefetchers)


def _loop_values(
    code: Emitter, x: Combination, at: Scalar, *upcoming: Array
) -> Iterator[tuple[Scalar, list[Vector]]]:
    """Emit a loop over one position's cells, and yield each with the ReLU of `x`, whose b is 0."""
    scales, _, shifts = (x.factors[at][i].row() for i in range(3))
    raw = on_board(x.first[at])
    prefetcher = Prefetcher(
        code, [each.shifted(1)[at] for each in (x.first, *upcoming)], code.width
    )
    with code.loop(raw.shape[0]) as cell:
        prefetcher.step()
        terms = zip(raw[cell].row(), scales, shifts, strict=True)
        yield cell, [(value * a + c).clamp_min(code.zero) for value, a, c in terms]


@simd_intrinsic
def pool(code: Emitter, a: Arrays, k: Scalar) -> None:
    """Write the means and maxima of the ReLU of batch norm k's output to `pooled`."""
    x = _find_output(code, a, k)
    with code.loop(x.first.shape[0]) as at:
        # 0 is a valid initial maximum after ReLU.
        sums, maxima = ([Accumulator(code.zero) for _ in code.channels] for _ in range(2))
        for _, values in _loop_values(code, x, at):
            for value, total, maximum in zip(values, sums, maxima, strict=True):
                total.add(value)
                maximum.store(value.clamp_min(maximum.load()))
        a.pooled[at].store_row(each.load() * cell_share(a) for each in sums)
        a.pooled[at].shifted(code.width).store_row(each.load() for each in maxima)


@simd_intrinsic
def backpropagate_pool(code: Emitter, a: Arrays, k: Scalar) -> None:
    """Write the gradient and `totals` of batch norm k's output, from that of `pooled`.

    That gradient is in `row_grads[1]`.
    """
    grad = a.row_grads[1]
    x, out = _find_output(code, a, k), _find_grad(code, a, k)
    with code.loop(out.shape[0]) as at:
        sums = _RowSums(code)
        maxima = a.pooled[at].shifted(code.width).row()
        sum_grads = [each * cell_share(a) for each in grad[at].row()]
        maximum_grads = [Accumulator(each) for each in grad[at].shifted(code.width).row()]
        for cell, values in _loop_values(code, x, at, out):
            results = list[Vector]()
            terms = zip(values, maxima, sum_grads, maximum_grads, strict=True)
            for value, maximum, sum_grad, maximum_grad in terms:
                # As in PyTorch, only the first of equal maxima receives the maximum's gradient.
                before = maximum_grad.load()
                maximum_grad.store(after := before.keep_where_less(value, maximum))
                results.append((sum_grad + (before - after)).keep_where_less(code.zero, value))
            out[at][cell].store_row(results)
            sums.add(results, x.first[at][cell].row())
        sums.store(a.totals[at])
