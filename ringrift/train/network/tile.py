"""Multiplies and sums matrices a tile at a time, within the processor's registers.

Of a plain loop LLVM makes one that writes every sum back to memory. Here the sums of a tile stay
where they are from the bias to the relu, and each weight that is read serves several rows.
"""

import math

import numpy as np
import torch
from numpy.typing import NDArray

from ringrift.train.network.vectors import (
    Accumulator,
    Array,
    Emitter,
    Floats,
    Scalar,
    Tile,
    simd_intrinsic,
)

MAX_LANES = 16
_LINE = 64
"""Bytes of a line of the cache; vectors that begin within one are read twice."""


def make_tile(rows: int, vectors: int, lanes: int) -> Tile:
    """The tile of so many sums; with weights and one input they are to fit into the registers."""
    return (0,) * rows, (0,) * vectors, (0,) * lanes


def select_tile(channels: int) -> Tile:
    """The tile that fills the registers and computes the fewest outputs that are not there."""
    if torch.backends.cpu.get_cpu_capability().startswith("AVX512"):
        tiles = [make_tile(8, 3, 16), make_tile(6, 4, 16), make_tile(8, 2, 16)]
    else:
        tiles = [make_tile(4, 3, 8), make_tile(6, 2, 8)]
    return min(tiles, key=lambda each: -channels % tile_width(each))


def tile_width(tile: Tile) -> int:
    """The outputs of each row of a tile."""
    return len(tile[1]) * len(tile[2])


def split_into_strips(weight: NDArray[np.floating], tile: Tile) -> Floats:
    """Cut [..., inputs, outputs] into [..., strips, inputs, width], padding outputs with 0."""
    width = tile_width(tile)
    padded = np.pad(weight, [(0, 0)] * (weight.ndim - 1) + [(0, -weight.shape[-1] % width)])
    return aligned_copy(padded.reshape(*weight.shape[:-1], -1, width).swapaxes(-2, -3))


def aligned_empty(*shape: int) -> Floats:
    """Room for floats that begins with a line of the cache."""
    size = 4 * math.prod(shape)
    room = np.empty(size + _LINE, np.uint8)
    begin = -room.ctypes.data % _LINE
    return room[begin : begin + size].view(np.float32).reshape(shape)


def aligned_copy(values: NDArray[np.floating]) -> Floats:
    """A copy in such room."""
    out = aligned_empty(*values.shape)
    out[...] = values
    return out


@simd_intrinsic
def multiply(
    code: Emitter,
    x: Array,
    weight: Array,
    out: Array,
    bias: Array | None = None,
    floor: Scalar | None = None,
) -> None:
    """Write out = max(x @ weight + bias, floor) for all rows of x, which has a tile's at least.

    `weight` is `split_into_strips`, and `bias` and `out` are padded as that is. `out` must not overlap x.
    """
    strips, inputs, width = weight.shape
    columns = code.columns
    with code.loop(strips) as strip, code.loop(x.shape[0], code.rows) as top:
        left = code.build.mul(strip, width)
        firsts = [code.zero if bias is None else bias.shifted(left)[c].vector() for c in columns]
        sums = [[Accumulator(first) for first in firsts] for _ in range(code.rows)]
        with code.loop(inputs) as i:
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


# Rows of all that follows are padded to whole tiles.


@simd_intrinsic
def add_dot(code: Emitter, x: Array, y: Array, out: Array) -> None:
    """Add x @ y to out[0]."""
    total = Accumulator(code.zero)
    with code.loop(x.shape[0], code.columns.stop) as left:
        for column in code.columns:
            total.add(x.shifted(left)[column].vector() * y.shifted(left)[column].vector())
    out.add_lanes(total.load())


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
def add_scaled(code: Emitter, x: Array, scale: Array, out: Array) -> None:
    """Write out = relu(out + x * scale), with a scale for each column."""
    with code.loop(x.shape[0]) as row, code.loop(x.shape[1], code.columns.stop) as left:
        for column in code.columns:
            more, times, to = (it.shifted(left)[column] for it in (x[row], scale, out[row]))
            to.store((more.vector() * times.vector() + to.vector()).clamp_min(code.zero))
