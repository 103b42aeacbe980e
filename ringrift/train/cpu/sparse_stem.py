"""The fused 1 x 1 stem of networks with lookahead features.

Three quarters or more of this stem's inputs are constant over the board, or constant except for a
few cells. They become a bias for each position, plus corrections for those cells. Every CPU gets
the same bits, as `int8_convolution` requires.
"""

from dataclasses import replace
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.compiler.bitboards import lowest_square, remove_lowest
from ringrift.engine.compiler.jit import int64, kernel
from ringrift.engine.compiler.vectors import (
    Accumulator,
    Array,
    Emitter,
    Floats,
    Integers,
    Prefetcher,
    Scalar,
    Tile,
    simd_intrinsic,
)
from ringrift.engine.state import Tables
from ringrift.train.cpu.tile import (
    LINEAR,
    aligned_copy,
    aligned_zeros,
    emit_add_multiple,
    multiply_vector,
    sum_rows,
)
from ringrift.train.lookahead.features import CELL_FEATURES, CUT_OFF
from ringrift.train.lookahead.turns import GAINS, POSSIBLE

_MASK_BITS = 16
_WORD_BITS = 64
_FEATURE_GROUPS = {
    **{first + POSSIBLE: range(first, first + GAINS) for first in range(0, CUT_OFF, GAINS)},
    **{index: range(index, index + 1) for index in range(CUT_OFF, CELL_FEATURES)},
}
"""The cell features that are 0 wherever another feature is, by that feature's index."""
PLANES_PER_OUTPUT = 2
"""A position's planes are about twice as large as its output, which prefetching allows for."""


class SparseStem(NamedTuple):
    """Stem weights, padded to a multiple of the tile width, and buffers for one thread.

    Attributes:
        tables: The game's tables.
        weight: [planes + cell features + global features, channels].
        bias: [channels].
        constants: [planes], the value that a plane has on most cells.
        words: [planes, words], the bitsets of the grid indices that have another value.
        masks: The same memory, in pieces of one vector comparison.
        scratch: [CELL_FEATURES, channels].
    """

    tables: Tables
    weight: Floats
    bias: Floats
    constants: Floats
    words: Integers
    masks: NDArray[np.uint16]
    scratch: Floats


def build_sparse_stem(t: Tables, weight: Floats, bias: Floats) -> SparseStem:
    """Copy `weight` [inputs, channels]. `bias` must already be padded."""
    padded = aligned_copy(np.pad(weight, ((0, 0), (0, len(bias) - weight.shape[1]))))
    words = np.zeros((t.planes, -(-t.height * t.width // _WORD_BITS)), np.int64)
    scratch = aligned_zeros(CELL_FEATURES, len(bias))
    return SparseStem(
        t, padded, bias, aligned_zeros(t.planes), words, words.view(np.uint16), scratch
    )


@simd_intrinsic
def _compare_planes(
    code: Emitter, planes: Array, constants: Array, board: Array, masks: Array
) -> None:
    """Set the bits of `masks` where `planes` [P, grid] differs from constants * board."""
    build, wide = code.build, replace(code, lanes=_MASK_BITS)
    planes, board = (replace(each, code=wide) for each in (planes, board))
    size = planes.shape[1]
    with code.loop(planes.shape[0]) as plane, code.count(size, _MASK_BITS) as start:
        # The last vector overlaps the previous one to stay in bounds.
        at = code.minimum(start, build.sub(size, size.type(_MASK_BITS)))
        expected = wide.broadcast(constants[plane].scalar()) * board[at].vector()
        bits = planes[plane][at].vector().find_differences(expected)
        bits = build.lshr(bits, build.trunc(build.sub(start, at), bits.type))
        build.store(bits, masks[plane][build.udiv(start, size.type(_MASK_BITS))].pointer)


@kernel
def _split_planes(stem: SparseStem, tile: Tile, planes: Floats) -> None:
    """Write the `constants` and `words` of one position's `planes` [P, height * width]."""
    t = stem.tables
    for plane in range(t.planes):
        # Any constant gives the right result. Two cells rarely agree on a rare value.
        first = planes[plane, t.grid[0]]
        stem.constants[plane] = first if first == planes[plane, t.grid[t.cells - 1]] else 0
    _compare_planes(tile, planes, stem.constants, t.board, stem.masks)


@simd_intrinsic
def _add_row(
    code: Emitter, x: Array, row: Scalar, factor: Scalar, out: Array, out_row: Scalar
) -> None:
    """Add factor * x[row] to out[out_row]."""
    emit_add_multiple(code, x[row], factor, out[out_row])


@simd_intrinsic
def _clamp_cells(code: Emitter, x: Array, cells: Scalar, floor: Scalar) -> None:
    with code.loop(cells) as cell, code.loop(x.shape[1], code.lanes) as left:
        x[cell][left].store(x[cell][left].vector().clamp_min(code.broadcast(floor)))


@simd_intrinsic
def _multiply_cells(
    code: Emitter, by_cell: Array, planes: Array, x: Array, at: Scalar, weight: Array, bias: Array
) -> None:
    """Write the cell features' products plus `bias[0]` to `x[at]`, and prefetch `at + 1`."""
    build, floats = code.build, code.columns.stop
    following = code.minimum(build.add(at, at.type(1)), build.sub(x.shape[0], at.type(1)))
    prefetchers = (
        Prefetcher(code, [by_cell[following], x[following]], floats),
        Prefetcher(code, [planes[following]], PLANES_PER_OUTPUT * floats),
    )
    with code.loop(x.shape[2], floats) as left, code.loop(by_cell.shape[1]) as cell:
        with build.if_then(build.icmp_signed("!=", following, at)):
            for prefetcher in prefetchers:
                prefetcher.step()
        features = by_cell[at][cell]
        totals = {c: Accumulator(bias[0].shifted(left)[c].vector()) for c in code.columns}
        for indicator, indices in _FEATURE_GROUPS.items():
            is_set = features[indicator].scalar()
            with build.if_then(build.fcmp_unordered("!=", is_set, is_set.type(0))):
                for index in indices:
                    factor = code.broadcast(features[index].scalar())
                    row = weight.shifted(planes.shape[1])[index].shifted(left)
                    for column, total in totals.items():
                        total.add(row[column].vector().times(factor))
        for column, total in totals.items():
            x[at][cell].shifted(left)[column].store(total.load())


@kernel
def apply_sparse_stem(
    stem: SparseStem,
    tile: Tile,
    planes: Floats,
    by_cell: Floats,
    overall: Floats,
    x: Floats,
    floor: float,
) -> None:
    """Write max(stem output, floor) to the cells of `x` [B, cells or more, channels].

    `planes` has shape [B, P, height * width], and the features come from `compute_features`.
    """
    t = stem.tables
    weight = stem.weight
    bias = stem.scratch
    for at in range(len(x)):
        inputs, out = planes[at], x[at]
        _split_planes(stem, tile, inputs)
        global_weight = weight[t.planes + CELL_FEATURES :]
        multiply_vector(tile, overall[at], global_weight, stem.bias, LINEAR, bias[0])
        multiply_vector(tile, stem.constants, weight[: t.planes], bias[0], LINEAR, bias[0])
        _multiply_cells(tile, by_cell, planes, x, at, weight, bias)
        _apply_differences(stem, tile, inputs, weight, out, False)
        if floor > LINEAR:
            _clamp_cells(tile, out, t.cells, floor)


@kernel
def _apply_differences(
    stem: SparseStem, tile: Tile, planes: Floats, by_plane: Floats, by_cell: Floats, backward: bool
) -> None:
    """Add `by_plane` to `by_cell`, or the reverse, times each difference from the `constants`."""
    for plane in range(len(planes)):
        for word in range(stem.words.shape[1]):
            bits = stem.words[plane, word]
            while bits:
                index = word * _WORD_BITS + lowest_square(bits)
                bits = remove_lowest(bits)
                cell = int64(stem.tables.cell_at[index])
                if cell < 0:
                    continue
                difference = planes[plane, index] - stem.constants[plane]
                if backward:
                    _add_row(tile, by_cell, cell, difference, by_plane, plane)
                else:
                    _add_row(tile, by_plane, plane, difference, by_cell, cell)


@kernel
def add_stem_gradients(
    stem: SparseStem,
    tile: Tile,
    planes: Floats,
    overall: Floats,
    at: int,
    grad: Floats,
    out: Floats,
) -> None:
    """Add position `at`'s weight gradients to `out`.

    `grad` [cells + 1, channels] is the gradient of the stem's output, and 0 in the last cell.
    `stem.scratch` must already hold the gradient of the cell features' weights.
    """
    inputs, scratch = planes[at], stem.scratch
    for i in range(CELL_FEATURES):
        _add_row(tile, scratch, i, 1.0, out, len(inputs) + i)
    sum_rows(tile, grad, 1.0, scratch[0])
    _split_planes(stem, tile, inputs)
    for i in range(overall.shape[1]):
        _add_row(tile, scratch, 0, overall[at, i], out, len(inputs) + CELL_FEATURES + i)
    for plane in range(len(inputs)):
        _add_row(tile, scratch, 0, stem.constants[plane], out, plane)
    _apply_differences(stem, tile, inputs, out, grad, True)
