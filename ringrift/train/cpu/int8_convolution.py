"""Direct convolution with 8-bit weights and activations.

Weights have one scale for each output channel. Activations have one for each position and layer,
which follows from their maximum, so a model needs no calibration and no activation is clipped.

Rounding to 8 bits magnifies a difference in the last bit of a float. Nothing here, or in the float
layers between these convolutions, may therefore depend on the CPU's vector width or use fused
multiply-adds.
"""

from dataclasses import replace
from functools import reduce
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.compiler.jit import kernel
from ringrift.engine.compiler.vectors import (
    Array,
    Emitter,
    Floats,
    Integers,
    Scalar,
    Tile,
    ir,
    simd_intrinsic,
)
from ringrift.train.cpu.int8_products import (
    GROUP_CHANNELS,
    GROUP_QUADS,
    MAX_ACTIVATION,
    MAX_GROUP_WEIGHT,
    MAX_WEIGHT,
    QUAD,
    TileSums,
    fit_registers,
)
from ringrift.train.cpu.tile import aligned_copy, aligned_zeros, max_rows, tile_width

Bytes = NDArray[np.int8]

_ROUNDING_ALLOWANCE = GROUP_CHANNELS // 4
"""Rounding can add a half to each of the weights in a 16-bit sum."""
_ROUNDING_OFFSET = 2.0**23
"""Adding this to a small float leaves the nearest integer in its lowest bits."""
_MIN_RANGE = 1e-20


class Int8Workspace(NamedTuple):
    """The buffers and board geometry for one thread.

    Attributes:
        inputs: [cells + 1, channels] quantized activations. The last cell is off-board and stays 0.
        neighbors: [cells, taps] offsets into the flattened `inputs`, for a 3 x 3 filter.
        centers: [cells, 1] the same for a 1 x 1 filter.
        maxima: [channels].
    """

    inputs: Bytes
    neighbors: Integers
    centers: Integers
    maxima: Floats


def list_taps(hexagonal: bool) -> list[tuple[int, int]]:
    """Return the offsets of a 3 x 3 filter's taps, without those that are not hex neighbors."""
    taps = [(row, column) for row in (-1, 0, 1) for column in (-1, 0, 1)]
    return taps[1:-1] if hexagonal else taps


def allocate_workspace(xy: Integers, hexagonal: bool, channels: int) -> Int8Workspace:
    """Allocate the workspace for the cells at `xy` [cells, 2]. `channels` must be padded."""
    cells, places = len(xy), xy - xy.min() + 1
    cell_at = np.full((places.max() + 2,) * 2, cells)
    cell_at[*places.T] = np.arange(cells)
    neighbors = np.stack([cell_at[*(places + tap).T] for tap in list_taps(hexagonal)], axis=1)
    return Int8Workspace(
        inputs=aligned_zeros(cells + 1, channels // QUAD).view(np.int8),
        neighbors=channels * neighbors,
        centers=channels * np.arange(cells).reshape(cells, 1),
        maxima=aligned_zeros(channels),
    )


def quantize_weights(weight: Floats, channels: int, tile: Tile) -> tuple[Bytes, Floats]:
    """Round a filter [taps, inputs, outputs] as finely as the limits of `int8_products` allow.

    Returns:
        The weights [strips, taps, groups, GROUP_QUADS, width, QUAD], padded to `channels` inputs
        and to a multiple of the tile's width in outputs, and the value of 1 for each output.
    """
    taps, inputs, outputs = weight.shape
    width = tile_width(tile)
    padding = (0, 0), (0, channels - inputs), (0, -outputs % width)
    padded = np.pad(weight.astype(np.float64), padding)
    by_sum = padded.reshape(-1, GROUP_QUADS, 2, 2, padded.shape[2])
    largest_sums = [np.maximum(each, 0).sum(axis=(1, 3)) for each in (by_sum, -by_sum)]
    steps = np.maximum(
        np.abs(padded).max(axis=(0, 1)) / MAX_WEIGHT,
        np.max(largest_sums, axis=(0, 1, 2)) / (MAX_GROUP_WEIGHT - _ROUNDING_ALLOWANCE),
    ).clip(_MIN_RANGE)
    # A weight that is not finite remains visible in its step.
    with np.errstate(invalid="ignore"):
        rounded = np.rint(padded / steps).astype(np.int8)
    shaped = rounded.reshape(taps, -1, GROUP_QUADS, QUAD, len(steps) // width, width)
    return align_bytes(shaped.transpose(4, 0, 1, 2, 5, 3)), aligned_copy(steps)


def align_bytes(values: Bytes) -> Bytes:
    """Return a copy of an array of quads that is aligned to a cache line."""
    out = aligned_zeros(*values.shape[:-1], 1).view(np.int8)
    out[...] = values
    return out


@simd_intrinsic
def _round_activations(code: Emitter, x: Array, factor: Scalar, out: Array) -> None:
    """Write round(x * factor) to the bytes of `out`."""
    build, wide = code.build, replace(code, lanes=GROUP_CHANNELS)
    size = build.mul(*x.shape)
    source, target = replace(x, code=wide).view(size), out.view(size)
    words, octets = (ir.VectorType(ir.IntType(bits), GROUP_CHANNELS) for bits in (32, 8))
    with code.count(size, GROUP_CHANNELS) as at:
        scaled = source[at].vector().times(wide.broadcast(factor))
        shifted = scaled + wide.constant(_ROUNDING_OFFSET)
        rounded = build.trunc(build.bitcast(shifted.value, words), octets)
        build.store(rounded, build.bitcast(target[at].pointer, octets.as_pointer()), align=1)


@simd_intrinsic
def _multiply_taps(
    code: Emitter,
    inputs: Array,
    offsets: Array,
    weight: Array,
    steps: Array,
    input_step: Scalar,
    bias: Array,
    floor: Scalar,
    out: Array,
) -> None:
    """Convolve the quantized `inputs`, and write max(result, floor) to `out`."""
    code, strips_per_pass = fit_registers(code)
    build, width, flat = code.build, code.columns.stop, inputs.view(0)
    strips, taps, groups = weight.shape[:3]
    weight = weight.view(strips, taps, groups, GROUP_QUADS, width, QUAD)
    last_strip = build.sub(strips, strips.type(1))
    off_board = build.mul(offsets.shape[0], inputs.shape[1])
    with (
        code.count(strips, strips_per_pass) as first,
        code.loop(offsets.shape[0], code.rows) as top,
    ):
        indices = [build.add(first, first.type(i)) for i in range(strips_per_pass)]
        # An incomplete last pass repeats its final strip, to stay in bounds.
        tiles = [(code.minimum(index, last_strip), TileSums(code)) for index in indices]
        with code.loop(taps) as tap:
            starts = [offsets.shifted(top)[i][tap].scalar() for i in range(code.rows)]
            # On the small boards, about one tap in seven is off the board and adds nothing.
            on_board = [build.icmp_signed("!=", start, off_board) for start in starts]
            with build.if_then(reduce(build.or_, on_board)), code.loop(groups) as group:
                channel = build.mul(group, group.type(GROUP_CHANNELS))
                rows = [flat.shifted(start).shifted(channel) for start in starts]
                for strip, sums in tiles:
                    sums.add_group(rows, weight[strip][tap][group])
        for strip, sums in tiles:
            left = build.mul(strip, strip.type(width))
            scaling = steps.shifted(left), input_step, bias.shifted(left), floor
            for row in range(code.rows):
                _store_row(sums, row, *scaling, out.shifted(top)[row].shifted(left))


def _store_row(
    sums: TileSums,
    row: int,
    steps: Array,
    input_step: Scalar,
    bias: Array,
    floor: Scalar,
    out: Array,
) -> None:
    """Write max(sum * step * input_step + bias, floor) for one row of a tile."""
    native = replace(out.code, lanes=sums.columns.step)
    steps, bias, out = (replace(each, code=native) for each in (steps, bias, out))
    for column, total in zip(sums.columns, sums.convert_row(row), strict=True):
        scale = steps[column].vector().times(native.broadcast(input_step))
        result = total.times(scale) + bias[column].vector()
        out[column].store(result.clamp_min(native.broadcast(floor)))


@kernel
def convolve_int8(
    tile: Tile,
    w: Int8Workspace,
    x: Floats,
    weight: Bytes,
    steps: Floats,
    bias: Floats,
    floor: float,
    out: Floats,
) -> None:
    """Convolve one position `x` [cells + 1, channels] >= 0. `out` may be `x`."""
    max_rows(tile, x, w.maxima)
    top = _MIN_RANGE
    for channel in range(len(w.maxima)):
        top = max(top, w.maxima[channel])
    _round_activations(tile, x, MAX_ACTIVATION / top, w.inputs)
    offsets = w.neighbors if weight.shape[1] > 1 else w.centers
    _multiply_taps(tile, w.inputs, offsets, weight, steps, top / MAX_ACTIVATION, bias, floor, out)
