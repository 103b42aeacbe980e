"""Multiplies matrices a tile at a time, within the processor's registers.

Of a plain loop LLVM makes one that writes every sum back to memory. Here the sums of a tile stay
where they are from the bias to the relu, and each weight that is read serves several rows.
"""

import numpy as np
import torch
from numpy.typing import NDArray

from ringrift.train.network.vectors import Array, Code, Floats, Scalar, Tile, Total, instructions

MOST_LANES = 16
_LINE = 64
"""Bytes of a line of the cache; vectors that begin within one are read twice."""


def tile(rows: int, vectors: int, lanes: int) -> Tile:
    """The tile of so many sums; with weights and one input they are to fit into the registers."""
    return (0,) * rows, (0,) * vectors, (0,) * lanes


def tile_for(channels: int) -> Tile:
    """The tile that fills the registers and computes the fewest outputs that are not there."""
    if torch.backends.cpu.get_cpu_capability().startswith("AVX512"):
        tiles = [tile(8, 3, 16), tile(6, 4, 16), tile(8, 2, 16)]
    else:
        tiles = [tile(4, 3, 8), tile(6, 2, 8)]
    return min(tiles, key=lambda each: -channels % width_of(each))


def width_of(tile: Tile) -> int:
    """The outputs of each row of a tile."""
    return len(tile[1]) * len(tile[2])


def in_strips(weight: NDArray[np.floating], tile: Tile) -> Floats:
    """Cut [..., inputs, outputs] into [..., strips, inputs, width], padding outputs with 0."""
    width = width_of(tile)
    padded = np.pad(weight, [(0, 0)] * (weight.ndim - 1) + [(0, -weight.shape[-1] % width)])
    return aligned(padded.reshape(*weight.shape[:-1], -1, width).swapaxes(-2, -3))


def aligned(values: NDArray[np.floating]) -> Floats:
    """A copy in float32 that begins with a line of the cache."""
    room = np.empty(4 * values.size + _LINE, np.uint8)
    begin = -room.ctypes.data % _LINE
    out = room[begin : begin + 4 * values.size].view(np.float32).reshape(values.shape)
    out[...] = values
    return out


@instructions
def multiply(
    code: Code,
    x: Array,
    weight: Array,
    out: Array,
    bias: Array | None = None,
    floor: Scalar | None = None,
) -> None:
    """Write out = max(x @ weight + bias, floor) for all rows of x, which has a tile's at least.

    `weight` is `in_strips`, and `bias` and `out` are padded as that is. `out` must not overlap x.
    """
    strips, inputs, width = weight.shape
    columns = range(0, code.vectors * code.lanes, code.lanes)
    with code.loop(strips) as strip, code.loop(x.shape[0], code.rows) as top:
        left = code.build.mul(strip, width)
        firsts = [code.zero if bias is None else bias.shifted(left)[c].vector() for c in columns]
        sums = [[Total(first) for first in firsts] for _ in range(code.rows)]
        with code.loop(inputs) as i:
            weights = [weight[strip][i][column].vector() for column in columns]
            for row, totals in enumerate(sums):
                number = code.spread(x.shifted(top)[row][i].scalar())
                for each, total in zip(weights, totals, strict=True):
                    total.add(each * number)
        for row, totals in enumerate(sums):
            for column, total in zip(columns, totals, strict=True):
                result = total.reached()
                if floor is not None:
                    result = result.at_least(code.spread(floor))
                out.shifted(top)[row].shifted(left)[column].store(result)
