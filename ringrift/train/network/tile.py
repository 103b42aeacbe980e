"""Applies a filter to a few cells within the processor's registers, as no compiler would.

Of a plain loop LLVM makes one that writes every sum back to memory. Told so, the vectors of sums
stay where they are from the bias to the relu, and each weight that is read serves several cells.
LLVM splits vectors that are wider than the processor's, so this runs on any.
"""

from collections.abc import Callable
from typing import Any, cast

import llvmlite.ir
import numba.core.cgutils
import numpy as np
from numba.core import types
from numba.extending import intrinsic
from numpy.typing import NDArray

# Neither has types.
ir, cgutils = cast(Any, llvmlite.ir), cast(Any, numba.core.cgutils)

Floats = NDArray[np.float32]
Tile = tuple[tuple[int, ...], tuple[int, ...], tuple[int, ...]]
"""As many numbers as there are cells, vectors of outputs for each, and numbers in a vector. Only
the three lengths count: they are what the compiler knows of a tuple."""
_BYTES = 4


def tile(cells: int, vectors: int, lanes: int) -> Tile:
    """The tile of so many sums; with the weights and a cell they are to fit into the registers."""
    return (0,) * cells, (0,) * vectors, (0,) * lanes


def _filter_tile(
    _typing: Any, tile: Any, x: Any, near: Any, weight: Any, bias: Any, out: Any, _floor: Any
) -> Any:
    """Give numba the types of `filter_tile`, and what writes its instructions."""
    cells, vectors, lanes = (part.count for part in tile.types)
    kinds = x, near, weight, bias, out
    index, lane, vector = ir.IntType(64), ir.IntType(32), ir.VectorType(ir.FloatType(), lanes)
    columns = [index(lanes * place) for place in range(vectors)]

    def generate(context: Any, build: Any, _signature: Any, given: Any) -> Any:
        x, near, weight, bias, out = (
            (kind, context.make_array(kind)(context, build, array))
            for kind, array in zip(kinds, given[1:-1], strict=True)
        )
        multiply_add = cgutils.get_or_insert_function(
            build.module, ir.FunctionType(vector, [vector] * 3), f"llvm.fmuladd.v{lanes}f32"
        )

        def at(array: Any, *indices: Any) -> Any:
            return cgutils.get_item_pointer(context, build, *array, indices)

        def row(array: Any, *indices: Any) -> list[Any]:
            return [build.bitcast(at(array, *indices, c), vector.as_pointer()) for c in columns]

        def spread(number: Any) -> Any:
            first = build.insert_element(vector(ir.Undefined), number, lane(0))
            return build.shuffle_vector(first, first, ir.VectorType(lane, lanes)([0] * lanes))

        # Variables, which LLVM keeps in registers.
        biases = [build.load(place, align=_BYTES) for place in row(bias)]
        sums = [[cgutils.alloca_once_value(build, b) for b in biases] for _ in range(cells)]
        sides, inputs, _ = cgutils.unpack_tuple(build, weight[1].shape)
        with cgutils.for_range(build, sides) as side:
            read = [build.load(at(near, side.index, index(cell))) for cell in range(cells)]
            on_board = build.icmp_signed(">=", read[0], index(0))
            with build.if_then(on_board), cgutils.for_range(build, inputs) as channel:
                places = row(weight, side.index, channel.index)
                weights = [build.load(place, align=_BYTES) for place in places]
                for cell, totals in zip(read, sums, strict=True):
                    number = spread(build.load(at(x, cell, channel.index)))
                    for each, total in zip(weights, totals, strict=True):
                        added = build.call(multiply_add, [number, each, build.load(total)])
                        build.store(added, total)
        floor = spread(given[-1])
        for cell, totals in enumerate(sums):
            for variable, place in zip(totals, row(out, index(cell)), strict=True):
                total = build.load(variable)
                below = build.fcmp_ordered("<", total, floor)
                build.store(build.select(below, floor, total), place, align=_BYTES)
        return context.get_dummy_value()

    return types.void(tile, *kinds, types.float32), generate


filter_tile = cast(
    Callable[[Tile, Floats, NDArray[np.int64], Floats, Floats, Floats, float], None],
    cast(Any, intrinsic)(_filter_tile),
)
"""`filter_tile(tile, x, near, weight, bias, out, floor)` writes, for each cell i of a tile,

    out[i] = max(floor, bias + the sum over sides k of x[near[k, i]] @ weight[k])

for as many outputs as the tile has. A side whose `near[k, 0]` is negative is left out.
"""
