"""Winograd F(4 x 4, 3 x 3) and F(5 x 5, 3 x 3) convolution (Lavin and Gray 2016).

Convolution is polynomial multiplication, which can be done pointwise. The board is covered with
square patches. A 4 x 4 patch and its surrounding cells are transformed to 6 x 6 interpolation
points, and each point has one weight matrix. This produces 16 output cells with 36 products instead
of 144. A patch's *side* includes the surrounding cells, so it is 6 or 7.
"""

from collections.abc import Callable, Sequence
from functools import cache
from itertools import product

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
    Vector,
    simd_intrinsic,
)
from ringrift.train.cpu.tile import multiply

_MAGNITUDES = {6: (5 / 8, 3 / 2), 7: (1 / 4, 7 / 8, 7 / 4)}
"""The positive interpolation points by side. Small integers would give more rounding error.

The points are 0 (if the side is even), then each magnitude with both signs, then infinity.
"""
POINTS = max(_MAGNITUDES) ** 2
"""The maximum number of interpolation points."""
CHUNK_PATCHES = 24
"""Patches that are convolved together. They fill tiles of 4, 6 or 8 rows and fit the L2 cache."""
_UNUSED = -1
_Transform = Callable[[Sequence[Vector]], list[Vector]]


def build_patches(xy: Integers, hexagonal: bool = False) -> Integers:
    """Cover the board with the patches that need the fewest products.

    Args:
        xy: The row and column of each cell.
        hexagonal: Whether the first and last of the filter's nine taps are 0.

    Returns:
        Cell indices, int64[patches, side, side]. Off-board cells have the index `len(xy)`.
    """
    return _build_best_cover(tuple((row, column) for row, column in xy.tolist()), hexagonal).copy()


@cache
def _build_best_cover(cells: tuple[tuple[int, int], ...], hexagonal: bool) -> Integers:
    xy = np.array(cells, np.int64)
    taps = np.array(list(product(range(3), repeat=2)))[slice(1, -1) if hexagonal else slice(None)]
    covers = (
        _cover_board(xy + np.array(shift, np.int64), side, taps)
        for side in _MAGNITUDES
        for shift in product(range(side - 2 if hexagonal else 1), repeat=2)
    )
    return min(covers, key=np.size)


def _cover_board(xy: Integers, side: int, taps: Integers) -> Integers:
    """Cut the board along a grid, and let pieces that do not overlap share a patch.

    Opposite edges of a hexagon fit together, so hex8 needs only three 5 x 5 patches.
    """
    grid = np.full(xy.max(axis=0) + 3, len(xy))
    grid[xy[:, 0] + 1, xy[:, 1] + 1] = np.arange(len(xy))
    corners = xy - xy % (side - 2)
    patches = list[Integers]()
    for corner in np.unique(corners, axis=0):
        inputs = (xy[(corners == corner).all(axis=1)][:, None] + taps).reshape(-1, 2)
        places, cells = tuple((inputs - corner).T), grid[tuple(inputs.T)]
        fitting = (p for p in patches if ((p[places] == _UNUSED) | (p[places] == cells)).all())
        if (patch := next(fitting, None)) is None:
            patches.append(patch := np.full((side, side), _UNUSED))
        patch[places] = cells
    return np.where(np.stack(patches) == _UNUSED, len(xy), patches)


@cache
def build_weight_transform(side: int) -> NDArray[np.float64]:
    """Return the matrix [side * side, 9] that maps a filter's taps to the interpolation points."""
    points = np.array([0] * (1 - side % 2) + [s * p for p in _MAGNITUDES[side] for s in (1, -1)])
    denominators = (points[:, None] - points + np.eye(len(points))).prod(axis=1)
    axis = np.vstack([np.vander(points, 3, increasing=True) / denominators[:, None], [0, 0, 1]])
    return np.kron(axis, axis).astype(np.float64)


def transform_weights(weight: Floats, side: int = 6) -> NDArray[np.float64]:
    """Transform weights [3, 3, inputs, outputs] to [side * side, inputs, outputs]."""
    taps = weight.reshape(9, *weight.shape[2:])
    return np.einsum("pk,kio->pio", build_weight_transform(side), taps)


def _combine(factors: Sequence[float], vectors: Sequence[Vector]) -> Vector:
    """Return a linear combination, without multiplying by 1. Extra vectors are ignored."""
    terms = sorted(zip(factors, vectors, strict=False), key=lambda term: term[0] != 1)
    first, *rest = (vector if factor == 1 else vector * factor for factor, vector in terms)
    return sum(rest, first)


def _expand_roots(magnitudes: Sequence[float]) -> list[float]:
    """Return the coefficients of 1, x^2, x^4 and so on in the product of all (x^2 - p^2)."""
    return np.poly(np.square(magnitudes))[::-1].tolist()


def _transform_input_1d(x: Sequence[Vector]) -> list[Vector]:
    """Transform a patch row, including its surrounding cells, to the interpolation points."""
    magnitudes, zeros = _MAGNITUDES[len(x)], 1 - len(x) % 2
    values = [_combine(_expand_roots(magnitudes), x[::2])] if zeros else []
    for point in magnitudes:
        factors = _expand_roots([other for other in magnitudes if other != point])
        low, high = (_combine(factors, x[zeros + i :: 2]) for i in range(2))
        values += [high + low * point, high + low * -point]
    return [*values, _combine(_expand_roots(magnitudes), x[zeros::2])]


def _transform_output_1d(y: Sequence[Vector]) -> list[Vector]:
    """Transform products at the interpolation points back to the inner cells."""
    magnitudes, zeros = _MAGNITUDES[len(y)], 1 - len(y) % 2
    pairs = list(zip(y[zeros:-1:2], y[zeros + 1 :: 2], strict=True))
    by_parity = [plus + minus for plus, minus in pairs], [plus - minus for plus, minus in pairs]
    cells = list[Vector]()
    for power in range(len(y) - 2):
        ends = y[:zeros] if power == 0 else y[-1:] if power == len(y) - 3 else y[:0]
        factors = [1] * len(ends) + [point**power for point in magnitudes]
        cells.append(_combine(factors, [*ends, *by_parity[power % 2]]))
    return cells


def _transform_inner_1d(x: Sequence[Vector]) -> list[Vector]:
    """Apply the transpose of `_transform_output_1d` to a row of inner cells."""
    values = [x[0]] if len(x) % 2 == 0 else []
    for point in _MAGNITUDES[len(x) + 2]:
        even, odd = (_combine([point**n for n in range(0, len(x), 2)], x[i::2]) for i in range(2))
        values += [even + odd * point, even + odd * -point]
    return [*values, x[-1]]


def _transform_line(
    code: Emitter, transform: _Transform, sources: list[Array], targets: list[Array], width: Scalar
) -> None:
    """Apply a 1D transform to `width` channels of one row or column of a patch."""
    with code.loop(width, code.lanes) as channel:
        values = transform([source[channel].vector() for source in sources])
        for target, value in zip(targets, values, strict=True):
            target[channel].store(value)


def emit_to_points(code: Emitter, x: Array, patch: Array, values: Array, margin: int) -> None:
    """Transform one patch of `x` [cells + 1, channels] into `values` [points, channels].

    `margin` is 0 to transform the whole patch, or 1 to apply the transposed output transform,
    which weight gradients need, to its inner cells.
    """
    build, index, width = code.build, patch.shape[0].type, x.shape[1]
    transform = _transform_inner_1d if margin else _transform_input_1d
    # The second pass works in place, so its vectors must not overlap.
    padded = build.and_(build.add(width, index(code.lanes - 1)), index(-code.lanes))
    for side in code.switch(patch.shape[0], _MAGNITUDES):
        places = range(margin, side - margin)
        with code.loop(index(len(places))) as row:
            cells = [x[patch.shifted(margin)[row][column].scalar()] for column in places]
            points = values.shifted(build.mul(row, index(side)))
            _transform_line(code, transform, cells, [points[i] for i in range(side)], width)
        with code.loop(index(side)) as column:
            line = [values.shifted(column)[side * i] for i in range(side)]
            _transform_line(code, transform, line[: len(places)], line, padded)


@simd_intrinsic
def _transform_input_patch(code: Emitter, x: Array, patch: Array, values: Array) -> None:
    emit_to_points(code, x, patch, values, margin=0)


def emit_from_points(
    code: Emitter,
    values: Array,
    patch: Array,
    out: Array,
    bias: Array | None = None,
    floor: Scalar | None = None,
) -> None:
    """Transform `values` [points, channels], overwriting them, into one patch of `out`.

    The off-board cell of `out` becomes undefined.
    """
    index, width = patch.shape[0].type, out.shape[1]
    for side in code.switch(patch.shape[0], _MAGNITUDES):
        with code.loop(index(side)) as column:
            line = [values.shifted(column)[side * i] for i in range(side)]
            _transform_line(code, _transform_output_1d, line, line[:-2], width)
        with code.loop(index(side - 2)) as row:
            cells = [out[patch.shifted(1)[row][column].scalar()] for column in range(1, side - 1)]
            points = values.shifted(code.build.mul(row, index(side)))
            with code.loop(width, code.lanes) as channel:
                results = _transform_output_1d([points[i][channel].vector() for i in range(side)])
                if bias is not None:
                    offset, lower = bias[channel].vector(), code.broadcast(floor)
                    results = [(result + offset).clamp_min(lower) for result in results]
                for cell, result in zip(cells, results, strict=True):
                    cell[channel].store(result)


_transform_output_patch = simd_intrinsic(emit_from_points)


@kernel
def transform_inputs(tile: Tile, patches: Integers, x: Floats, values: Floats) -> None:
    """Transform all patches of `x` into `values[:, 1:]`. See `convolve_patches`."""
    count = len(patches)
    for position in range(len(x)):
        for i in range(count):
            _transform_input_patch(tile, x[position], patches[i], values[position * count + i, 1:])


@kernel
def finish_convolution(
    tile: Tile,
    patches: Integers,
    values: Floats,
    weight: Floats,
    out: Floats,
    bias: Floats,
    floor: float,
) -> None:
    """Compute the result of `convolve_patches` from the result of `transform_inputs`."""
    count = len(patches)
    rows = max(len(out) * count, len(tile[0]))
    values[len(out) * count : rows].fill(0)  # padding would otherwise decay into slow denormals
    for point in range(len(weight)):
        # Overwrite the previous point's inputs, which are still in the L1 cache.
        multiply(tile, values[:rows, point + 1], weight[point], values[:, point])
    for position in range(len(out)):
        for i in range(count):
            _transform_output_patch(
                tile, values[position * count + i], patches[i], out[position], bias, floor
            )
        out[position, -1].fill(0)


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
    [max(positions x patches, tile rows), points + 1, max(inputs, outputs)].
    """
    transform_inputs(tile, patches, x, values)
    finish_convolution(tile, patches, values, weight, out, bias, floor)


def choose_chunk_size(patches: Integers, tile: Tile) -> int:
    """Return the number of positions to convolve together, so that they share each weight load."""
    fewest = max(1, round(CHUNK_PATCHES / len(patches)))
    rows = len(tile[0])
    return min((fewest, fewest + 1), key=lambda n: -n * len(patches) % rows / n)
