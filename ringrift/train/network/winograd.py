"""Winograd F(4 x 4, 3 x 3) convolution (Lavin and Gray 2016).

Convolution is polynomial multiplication, which can be done pointwise. The board is covered with 4 x
4 patches. Each patch and its surrounding cells are transformed to 6 x 6 interpolation points, and
each point has one weight matrix. This produces 16 output cells with 36 products instead of 144.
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
"""Interpolation points are 0, ±A, ±B and infinity. The usual 1 and 2 give more rounding error."""


def build_patches(xy: Integers) -> Integers:
    """Cover the board with patches and return their cell indices as int64[patches, 6, 6].

    Off-board cells have the index `len(xy)`.
    """
    grid = np.full(xy.max(axis=0) + _SIDE, len(xy))
    grid[xy[:, 0] + 1, xy[:, 1] + 1] = np.arange(len(xy))
    patches = list[Integers]()
    for top in range(0, xy[:, 0].max() + 1, _PATCH):
        columns = xy[xy[:, 0] // _PATCH == top // _PATCH, 1]
        for left in range(columns.min(), columns.max() + 1, _PATCH):
            patches.append(grid[top : top + _SIDE, left : left + _SIDE])
    return np.stack(patches)


def transform_weights(weight: Floats) -> NDArray[np.float64]:
    """Transform weights [3, 3, inputs, outputs] to [POINTS, inputs, outputs]."""
    points = np.array([0, _A, -_A, _B, -_B])
    denominators = (points[:, None] - points + np.eye(len(points))).prod(axis=1)
    axis = np.vstack([np.vander(points, 3, increasing=True) / denominators[:, None], [0, 0, 1]])
    return np.einsum("pk,kio->pio", np.kron(axis, axis), weight.reshape(9, *weight.shape[2:]))


def _transform_input_1d(x: Sequence[Vector]) -> list[Vector]:
    """Transform six consecutive cells to values at the six interpolation points."""
    a2, b2 = _A**2, _B**2
    zero, infinity = (x[i + 4] - x[i + 2] * (a2 + b2) + x[i] * (a2 * b2) for i in (0, 1))
    between = list[Vector]()
    for point, other in ((_A, b2), (_B, a2)):
        even, odd = x[4] - x[2] * other, (x[3] - x[1] * other) * point
        between += [even + odd, even - odd]
    return [zero, *between, infinity]


def _transform_output_1d(y: Sequence[Vector]) -> list[Vector]:
    """Transform products at the six interpolation points back to the four inner cells."""
    even_a, odd_a, even_b, odd_b = y[1] + y[2], y[1] - y[2], y[3] + y[4], y[3] - y[4]
    return [
        y[0] + even_a + even_b,
        odd_a * _A + odd_b * _B,
        even_a * _A**2 + even_b * _B**2,
        y[5] + odd_a * _A**3 + odd_b * _B**3,
    ]


def _transform_2d(
    transform: Callable[[Sequence[Vector]], list[Vector]],
    read: Callable[[int, int], Vector],
    write: Callable[[int, int, Vector], None],
) -> None:
    """Apply a 1D transform to the rows of a patch and then to its columns, one at a time."""
    rows = [transform([read(row, column) for column in range(_SIDE)]) for row in range(_SIDE)]
    for column, values in enumerate(zip(*rows, strict=True)):
        for row, value in enumerate(transform(values)):
            write(row, column, value)


@simd_intrinsic
def _transform_input_patch(code: Emitter, x: Array, patch: Array, values: Array) -> None:
    """Transform one patch of `x` [cells + 1, channels] into `values` [POINTS, channels]."""
    cells = [[x[patch[row][column].scalar()] for column in range(_SIDE)] for row in range(_SIDE)]
    with code.loop(x.shape[1], code.lanes) as channel:
        _transform_2d(
            _transform_input_1d,
            lambda row, column: cells[row][column][channel].vector(),
            lambda row, column, value: values[_SIDE * row + column][channel].store(value),
        )


@simd_intrinsic
def _transform_output_patch(
    code: Emitter, values: Array, patch: Array, out: Array, bias: Array, floor: Scalar
) -> None:
    """Transform `values` [POINTS, channels] into one patch of `out` [cells + 1, channels]."""
    inner = range(1, 1 + _PATCH)
    cells = [[out[patch[row][column].scalar()] for column in inner] for row in inner]
    with code.loop(out.shape[1], code.lanes) as channel:
        offset, lower = bias[channel].vector(), code.broadcast(floor)
        _transform_2d(
            _transform_output_1d,
            lambda row, column: values[_SIDE * row + column][channel].vector(),
            lambda row, column, y: cells[row][column][channel].store((y + offset).clamp_min(lower)),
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
    """Compute out = max(conv(x) + bias, floor). `out` may be `x`.

    Both have shape [positions, cells + 1, channels], and the last cell is 0 before and after the
    call. `values` is a scratch buffer of shape
    [max(positions x patches, tile rows), POINTS + 1, max(inputs, outputs)].
    """
    count = len(patches)
    for position in range(len(x)):
        for i in range(count):
            _transform_input_patch(tile, x[position], patches[i], values[position * count + i, 1:])
    rows = max(len(x) * count, len(tile[0]))
    values[len(x) * count : rows].fill(0)  # padding would otherwise decay into slow denormals
    for point in range(POINTS):
        # Overwrite the previous point's inputs, which are still in the L1 cache.
        multiply(tile, values[:rows, point + 1], weight[point], values[:, point])
    for position in range(len(x)):
        for i in range(count):
            _transform_output_patch(
                tile, values[position * count + i], patches[i], out[position], bias, floor
            )
        out[position, -1].fill(0)
