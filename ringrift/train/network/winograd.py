"""Applies filters of 3 x 3 cells with fewer multiplications (Lavin and Gray 2016).

To filter is to multiply polynomials, and those can be multiplied value by value. So the board is
covered with patches of 4 x 4 cells. Each, with the cells around it, becomes values at 6 x 6 points;
every point has one matrix of weights; and the 36 products give the 16 cells, which took 144.
"""

from collections.abc import Callable, Sequence

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.jit import kernel
from ringrift.train.network.tile import multiply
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

_PATCH, _SIDE = 4, 6
POINTS = _SIDE * _SIDE
_A, _B = 5 / 8, 3 / 2
"""The points of an axis are 0, ±A, ±B and infinity. The usual 1 and 2 round more coarsely."""


def build_patches(xy: Integers) -> Integers:
    """Cover cells, given by row and column: int64[patches, 6, 6], `len(xy)` off the board."""
    grid = np.full(xy.max(axis=0) + _SIDE, len(xy))
    grid[xy[:, 0] + 1, xy[:, 1] + 1] = np.arange(len(xy))
    patches = list[Integers]()
    for top in range(0, xy[:, 0].max() + 1, _PATCH):
        columns = xy[xy[:, 0] // _PATCH == top // _PATCH, 1]
        for left in range(columns.min(), columns.max() + 1, _PATCH):
            patches.append(grid[top : top + _SIDE, left : left + _SIDE])
    return np.stack(patches)


def transform_weights(weight: Floats) -> NDArray[np.float64]:
    """Turn a filter [3, 3, inputs, outputs] into [POINTS, inputs, outputs]."""
    points = np.array([0, _A, -_A, _B, -_B])
    apart = (points[:, None] - points + np.eye(len(points))).prod(axis=1)
    axis = np.vstack([np.vander(points, 3, increasing=True) / apart[:, None], [0, 0, 1]])
    return np.einsum("pk,kio->pio", np.kron(axis, axis), weight.reshape(9, *weight.shape[2:]))


def _points_of_line(x: Sequence[Vector]) -> list[Vector]:
    """Turn six cells in a line into the values at the six points."""
    a2, b2 = _A**2, _B**2
    zero, infinity = (x[i + 4] - x[i + 2] * (a2 + b2) + x[i] * (a2 * b2) for i in (0, 1))
    between = list[Vector]()
    for point, other in ((_A, b2), (_B, a2)):
        even, odd = x[4] - x[2] * other, (x[3] - x[1] * other) * point
        between += [even + odd, even - odd]
    return [zero, *between, infinity]


def _cells_of_line(y: Sequence[Vector]) -> list[Vector]:
    """Turn the products at the six points into the four inner cells of the line."""
    even_a, odd_a, even_b, odd_b = y[1] + y[2], y[1] - y[2], y[3] + y[4], y[3] - y[4]
    return [
        y[0] + even_a + even_b,
        odd_a * _A + odd_b * _B,
        even_a * _A**2 + even_b * _B**2,
        y[5] + odd_a * _A**3 + odd_b * _B**3,
    ]


def _both_ways(
    line: Callable[[Sequence[Vector]], list[Vector]],
    read: Callable[[int, int], Vector],
    write: Callable[[int, int, Vector], None],
) -> None:
    """Turn the rows of a patch, then its columns; each is done with before the next is begun."""
    rows = [line([read(row, column) for column in range(_SIDE)]) for row in range(_SIDE)]
    for column, values in enumerate(zip(*rows, strict=True)):
        for row, value in enumerate(line(values)):
            write(row, column, value)


@simd_intrinsic
def _to_points(code: Emitter, x: Array, patch: Array, values: Array) -> None:
    """Write values[POINTS, channels] of a patch of x[cells + 1, channels]."""
    cells = [[x[patch[row][column].scalar()] for column in range(_SIDE)] for row in range(_SIDE)]
    with code.loop(x.shape[1], code.lanes) as channel:
        _both_ways(
            _points_of_line,
            lambda row, column: cells[row][column][channel].vector(),
            lambda row, column, value: values[_SIDE * row + column][channel].store(value),
        )


@simd_intrinsic
def _to_cells(
    code: Emitter, values: Array, patch: Array, out: Array, bias: Array, floor: Scalar
) -> None:
    """Write a patch of out[cells + 1, channels], of its products values[POINTS, channels]."""
    inner = range(1, 1 + _PATCH)
    cells = [[out[patch[row][column].scalar()] for column in inner] for row in inner]
    with code.loop(out.shape[1], code.lanes) as channel:
        more, least = bias[channel].vector(), code.broadcast(floor)
        _both_ways(
            _cells_of_line,
            lambda row, column: values[_SIDE * row + column][channel].vector(),
            lambda row, column, y: cells[row][column][channel].store((y + more).clamp_min(least)),
        )


@kernel
def convolve_patches(
    tile: Tile,
    patches: Integers,
    values: Floats,
    x: Floats,
    weight: Floats,
    out: Floats,
    bias: Floats,
    floor: float,
) -> None:
    """Write max(filtered x + bias, floor) to `out`, which may be x.

    Both are [positions, cells + 1, channels], and their last cell is 0 before and after. `values`
    is room: [max(positions x patches, a tile's rows), POINTS + 1, max(inputs, outputs)].
    """
    each = len(patches)
    for position in range(len(x)):
        for i in range(each):
            _to_points(tile, x[position], patches[i], values[position * each + i, 1:])
    rows = max(len(x) * each, len(tile[0]))
    values[len(x) * each : rows].fill(0)  # or they shrink with each product until they are slow
    for point in range(POINTS):
        # Products replace the values of the point before, which are still in the first cache.
        multiply(tile, values[:rows, point + 1], weight[point], values[:, point])
    for position in range(len(x)):
        for i in range(each):
            _to_cells(tile, values[position * each + i], patches[i], out[position], bias, floor)
        out[position, -1].fill(0)
