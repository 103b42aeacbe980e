"""Register-tiled matrix multiplication and reductions.

For a plain loop, LLVM writes every partial sum back to memory. These kernels keep a tile's
accumulators in registers from the bias to the ReLU and reuse each loaded weight for several rows.
"""

import math
from collections.abc import Sequence
from itertools import chain

import numpy as np
import torch
from numpy.typing import NDArray

from ringrift.engine.compiler.vectors import (
    Accumulator,
    Array,
    Emitter,
    Floats,
    Prefetcher,
    Scalar,
    Tile,
    simd_function,
    simd_intrinsic,
)

RELU, LINEAR = 0.0, -np.inf
"""Activation functions, expressed as a lower bound on the output."""
MAX_LANES = 16
_CACHE_LINE_BYTES = 64
"""Buffer alignment. A vector that straddles two cache lines needs two loads."""


def make_tile(rows: int, vectors: int, lanes: int) -> Tile:
    """Create a tile shape. Its accumulators, weights and one input should fit in registers."""
    return (0,) * rows, (0,) * vectors, (0,) * lanes


def select_tile(channels: int) -> Tile:
    """Select the tile shape for this CPU that needs the least padding for `channels` outputs."""
    if torch.backends.cpu.get_cpu_capability().startswith("AVX512"):
        tiles = [make_tile(8, 3, 16), make_tile(6, 4, 16), make_tile(8, 2, 16)]
    else:
        tiles = [make_tile(4, 3, 8), make_tile(6, 2, 8)]
    return min(tiles, key=lambda each: -channels % tile_width(each))


def tile_width(tile: Tile) -> int:
    """Return the number of outputs in each row of a tile."""
    return len(tile[1]) * len(tile[2])


def fix_width(tile: Tile, width: int) -> Tile:
    """Return a tile whose kernels are compiled for `width` channels, a multiple of its width."""
    return *tile[:3], (0,) * (width // tile_width(tile))


def split_into_strips(weight: NDArray[np.floating], tile: Tile) -> Floats:
    """Split [..., inputs, outputs] into [..., strips, inputs, width], zero-padding the outputs."""
    strips = pad_outputs(weight, tile).reshape(*weight.shape[:-1], -1, tile_width(tile))
    return aligned_copy(strips.swapaxes(-2, -3))


def pad_outputs(weight: NDArray[np.floating], tile: Tile) -> Floats:
    """Return an aligned copy whose last axis is zero-padded to a multiple of the tile width."""
    *shape, outputs = weight.shape
    padded = aligned_zeros(*shape, outputs + -outputs % tile_width(tile))
    padded[..., :outputs] = weight
    return padded


def aligned_empty(*shape: int) -> Floats:
    """Allocate an uninitialized float32 array aligned to a cache line."""
    size = 4 * math.prod(shape)
    buffer = np.empty(size + _CACHE_LINE_BYTES, np.uint8)
    begin = -buffer.ctypes.data % _CACHE_LINE_BYTES
    return buffer[begin : begin + size].view(np.float32).reshape(shape)


def aligned_zeros(*shape: int) -> Floats:
    """Allocate a float32 array of zeros aligned to a cache line."""
    out = aligned_empty(*shape)
    out.fill(0)
    return out


def aligned_copy(values: NDArray[np.floating]) -> Floats:
    """Return a float32 copy aligned to a cache line."""
    out = aligned_empty(*values.shape)
    out[...] = values
    return out


def emit_multiply(
    code: Emitter,
    x: Array,
    weight: Array,
    out: Array,
    bias: Array | None = None,
    floor: Scalar | None = None,
    prefetchers: Sequence[Prefetcher] = (),
    input_prefetchers: Sequence[Prefetcher] = (),
) -> None:
    """Compute out = max(x @ weight + bias, floor).

    `x` must have at least as many rows as the tile and must not overlap `out`. `weight` comes from
    `split_into_strips`, and `bias` and `out` must be padded to match it. The `prefetchers` step
    once for each tile, and the `input_prefetchers` once for each of a tile's inputs.
    """
    strips, inputs, width = weight.shape
    columns = code.columns
    with code.loop(strips) as strip, code.loop(x.shape[0], code.rows) as top:
        for prefetcher in prefetchers:
            prefetcher.step()
        left = code.build.mul(strip, width)
        biases = [code.zero if bias is None else bias.shifted(left)[c].vector() for c in columns]
        sums = [[Accumulator(first) for first in biases] for _ in range(code.rows)]
        with code.loop(inputs) as i:
            for prefetcher in input_prefetchers:
                prefetcher.step()
            weights = [weight[strip][i][column].vector() for column in columns]
            for row, totals in enumerate(sums):
                number = code.broadcast(x.shifted(top)[row][i].scalar())
                for each, total in zip(weights, totals, strict=True):
                    total.add(each * number)
        for row, totals in enumerate(sums):
            for column, total in zip(columns, totals, strict=True):
                result = total.load()
                if floor is not None:
                    result = result.clamp_min(code.broadcast(floor))
                out.shifted(top)[row].shifted(left)[column].store(result)


multiply = simd_intrinsic(emit_multiply)


def view_strips(weight: Array) -> Array:
    """View [inputs, outputs] as `emit_multiply` expects. The outputs must fill whole tiles."""
    code, (inputs, outputs) = weight.code, weight.shape
    width = outputs.type(code.columns.stop)
    shape = [code.build.udiv(outputs, width), inputs, width]
    return Array(code, weight.pointer, shape, [width, *weight.strides])


# The functions below require rows padded to a multiple of the tile width.


def emit_outer_products(code: Emitter, x: Array, y: Array, out: Array) -> None:
    """Add x.T @ y to `out`."""
    rows = 4 if code.rows % 8 else 8  # must divide the padded width, as chunks cannot overlap
    with code.loop(out.shape[1], code.columns.stop) as left, code.loop(out.shape[0], rows) as top:
        targets = [
            [out.shifted(top)[row].shifted(left)[column] for column in code.columns]
            for row in range(rows)
        ]
        sums = [[Accumulator(target.vector()) for target in row] for row in targets]
        with code.loop(x.shape[0]) as i:
            vectors = [y[i].shifted(left)[column].vector() for column in code.columns]
            for row, totals in enumerate(sums):
                number = code.broadcast(x[i].shifted(top)[row].scalar())
                for each, total in zip(vectors, totals, strict=True):
                    total.add(each * number)
        for target, total in zip(chain(*targets), chain(*sums), strict=True):
            target.store(total.load())


def emit_add_multiple(code: Emitter, x: Array, factor: Scalar, out: Array) -> None:
    """Add factor * x to `out`."""
    with code.loop(x.shape[0], code.lanes) as left:
        out[left].store(out[left].vector() + x[left].vector().times(code.broadcast(factor)))


@simd_intrinsic
def multiply_vector(
    code: Emitter, x: Array, weight: Array, bias: Array, floor: Scalar, out: Array
) -> None:
    """Write max(x @ weight + bias, floor) to `out`. `x` and `out` may be longer than needed."""
    with code.loop(bias.shape[0], code.columns.stop) as left:
        totals = {c: Accumulator(bias.shifted(left)[c].vector()) for c in code.columns}
        with code.loop(weight.shape[0]) as i:
            factor = code.broadcast(x[i].scalar())
            for column, total in totals.items():
                total.add(weight[i].shifted(left)[column].vector().times(factor))
        for column, total in totals.items():
            out.shifted(left)[column].store(total.load().clamp_min(code.broadcast(floor)))


@simd_function
def dot_rows(code: Emitter, x: Array, row: Scalar, y: Array, y_row: Scalar) -> Scalar:
    """Return x[row] @ y[y_row]."""
    total = Accumulator(code.zero)
    with code.loop(x.shape[1], code.columns.stop) as left:
        first, second = x[row].shifted(left), y[y_row].shifted(left)
        for column in code.columns:
            total.add(first[column].vector() * second[column].vector())
    return total.load().sum_lanes()


@simd_intrinsic
def sum_rows(code: Emitter, x: Array, factor: Scalar, out: Array) -> None:
    """Write out = factor * x.sum(axis=0)."""
    with code.loop(x.shape[1], code.columns.stop) as left:
        totals = {column: Accumulator(code.zero) for column in code.columns}
        with code.loop(x.shape[0]) as row:
            for column, total in totals.items():
                total.add(x[row].shifted(left)[column].vector())
        for column, total in totals.items():
            out.shifted(left)[column].store(total.load() * code.broadcast(factor))


@simd_intrinsic
def max_rows(code: Emitter, x: Array, out: Array) -> None:
    """Write out = x.max(axis=0), for x >= 0."""
    with code.loop(x.shape[1], code.columns.stop) as left:
        maxima = {column: Accumulator(code.zero) for column in code.columns}
        with code.loop(x.shape[0]) as row:
            for column, top in maxima.items():
                top.store(top.load().clamp_min(x[row].shifted(left)[column].vector()))
        for column, top in maxima.items():
            out.shifted(left)[column].store(top.load())


@simd_intrinsic
def add_scaled(code: Emitter, x: Array, scale: Array, out: Array) -> None:
    """Write out = relu(out + x * scale), with a scale for each column."""
    with code.loop(x.shape[0]) as row, code.loop(x.shape[1], code.columns.stop) as left:
        for column in code.columns:
            value, multiplier, target = (
                array.shifted(left)[column] for array in (x[row], scale, out[row])
            )
            total = value.vector().times(multiplier.vector()) + target.vector()
            target.store(total.clamp_min(code.zero))
