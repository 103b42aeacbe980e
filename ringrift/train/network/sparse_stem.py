"""The fused 1 x 1 stem of networks with lookahead features.

Three quarters or more of this stem's inputs are constant over the board, or constant except for a
few cells. They become a bias for each position, plus corrections for those cells.
"""

from typing import NamedTuple

import numpy as np

from ringrift.engine.jit import copy, kernel
from ringrift.engine.state import Tables
from ringrift.train.network.features import CELL_FEATURES
from ringrift.train.network.tile import (
    add_multiple,
    add_outer_products,
    aligned_copy,
    multiply,
    split_into_strips,
    sum_rows,
)
from ringrift.train.network.vectors import Floats, Tile


class SparseStem(NamedTuple):
    """Stem weights by kind of input, padded to a multiple of the tile width."""

    tables: Tables
    planes: Floats  # [planes, channels]
    by_cell: Floats  # strips of [CELL_FEATURES, channels]
    overall: Floats  # [global features, channels]
    bias: Floats


def build_sparse_stem(t: Tables, weight: Floats, bias: Floats, tile: Tile) -> SparseStem:
    """Split `weight` [inputs, channels]. `bias` must already be padded."""
    padded = np.pad(weight, ((0, 0), (0, len(bias) - weight.shape[1])))
    planes, by_cell, overall = np.split(padded, [t.planes, t.planes + CELL_FEATURES])
    strips = split_into_strips(by_cell, tile)
    return SparseStem(t, aligned_copy(planes), strips, aligned_copy(overall), bias)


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
    t, bias, lowest = stem.tables, np.empty_like(stem.bias), np.float32(floor)
    for position in range(len(x)):
        inputs, out = planes[position], x[position]
        copy(stem.bias, bias)
        for feature in range(overall.shape[1]):
            add_multiple(tile, stem.overall[feature], overall[position, feature], bias)
        for plane in range(t.planes):
            add_multiple(tile, stem.planes[plane], inputs[plane, t.grid[0]], bias)
        multiply(tile, by_cell[position], stem.by_cell, out, bias)
        for plane in range(t.planes):
            values, first = inputs[plane], inputs[plane, t.grid[0]]
            if _is_constant(values, first, t.board):
                continue
            for cell in range(t.cells):
                difference = values[t.grid[cell]] - first
                if difference != 0:
                    add_multiple(tile, stem.planes[plane], difference, out[cell])
        flat = out[: t.cells].reshape(-1)
        for i in range(len(flat)):
            flat[i] = lowest if flat[i] < lowest else flat[i]


@kernel
def add_stem_gradients(
    t: Tables,
    tile: Tile,
    planes: Floats,
    by_cell: Floats,
    overall: Floats,
    grad: Floats,
    out: Floats,
) -> None:
    """Add the weight gradients to `out` [inputs, channels].

    `grad` [B, cells + 1, channels] is the gradient of the stem's output, and 0 in the last cell.
    """
    total = np.empty_like(out[0])
    # The outer products need a multiple of 8 features, so the last 8 overlap the others.
    whole, last = CELL_FEATURES // 8 * 8, CELL_FEATURES - 8
    tail = np.zeros((8, out.shape[1]), np.float32)
    for position in range(len(grad)):
        add_outer_products(tile, by_cell[position], grad[position], out[t.planes :][:whole])
        add_outer_products(tile, by_cell[position, :, last:], grad[position], tail)
        sum_rows(tile, grad[position], 1.0, total)
        for feature in range(overall.shape[1]):
            target = out[t.planes + CELL_FEATURES + feature]
            add_multiple(tile, total, overall[position, feature], target)
        for plane in range(t.planes):
            values, first = planes[position, plane], planes[position, plane, t.grid[0]]
            add_multiple(tile, total, first, out[plane])
            if _is_constant(values, first, t.board):
                continue
            for cell in range(t.cells):
                difference = values[t.grid[cell]] - first
                if difference != 0:
                    add_multiple(tile, grad[position, cell], difference, out[plane])
    for feature in range(whole, CELL_FEATURES):
        add_multiple(tile, tail[feature - last], 1.0, out[t.planes + feature])


@kernel
def _is_constant(values: Floats, value: float, board: Floats) -> bool:
    differences = np.int32(0)
    for i in range(len(values)):  # without an early exit, this loop is vectorized
        differences |= np.int32(values[i] != value * board[i])
    return differences == 0
