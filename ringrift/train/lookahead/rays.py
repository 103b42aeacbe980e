"""Straight lines on boards whose bitboards are one int64.

A *ray set* holds the cells that are in line with one origin. Each direction has a lane of bits, in
order of distance, so one subtraction finds the free cells of all directions. That replaces a walk
along each ray, whose branches the CPU cannot predict.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.compiler.bitboards import (
    SIDES,
    build_dilation_table,
    is_wide,
    lowest_square,
    popcount,
    remove_lowest,
)
from ringrift.engine.compiler.jit import inline_kernel, int64, kernel
from ringrift.engine.compiler.vectors import Integers
from ringrift.engine.state import Tables

MAX_DISTANCE = 8
"""The length of the longest ray."""
_BITS = 64
_AXES = 4  # loops of a known length are unrolled


class Rays(NamedTuple):
    """The cells around each cell. The tables are empty for wide bitboards."""

    # Ray sets.
    adjacent: int  # the first bit of each lane
    far: Integers  # [MAX_DISTANCE + 2] the bits from a distance on
    edges: Integers  # [cells] the bit that follows the last cell of each ray
    bits: NDArray[np.uint8]  # [cells, _BITS] the bit of each cell that is in line with the origin
    cells: NDArray[np.uint8]  # [cells, _BITS] the inverse of `bits`
    # Bitboards.
    sides: Integers  # [cells] the cells that share a side
    neighbors: Integers  # [cells] the first cell of each ray
    aligned: Integers  # [cells] the cells of all rays
    between: Integers  # [cells, _BITS] the cells between the origin and another cell
    jumpable: Integers  # [MAX_DISTANCE + 2, cells] the cells that a stack of some height can pass
    spans: Integers  # [cells, _AXES] the cells that can be in one line with the cell


def build_rays(t: Tables) -> Rays:
    """Build the tables for a board."""
    count = 0 if is_wide(t) else t.cells
    lanes = _BITS // t.directions * np.arange(t.directions)
    neighbors = np.vstack([t.nbr[:, : t.directions], np.full(t.directions, -1)])
    singles = np.append(np.int64(1) << np.arange(count), 0)
    bits, cells = np.zeros((2, count, _BITS), np.uint8)
    between = np.zeros((count, _BITS), np.int64)
    far = np.zeros(MAX_DISTANCE + 2, np.int64)
    jumpable = np.zeros((MAX_DISTANCE + 2, count), np.int64)
    spans = np.zeros((count, _AXES), np.int64)
    passed, lengths = np.zeros((2, count, t.directions), np.int64)
    reached = np.arange(count)[:, None]
    # The bits are distinct, so a sum is a union.
    for distance in range(1, t.distances + 1 if count else 1):
        reached = neighbors[reached, np.arange(t.directions)]
        origin, direction = np.nonzero(reached >= 0)
        cell, bit = reached[origin, direction], lanes[direction] + distance - 1
        bits[origin, cell] = bit
        cells[origin, bit] = cell
        between[origin, cell] = passed[origin, direction]
        far[: distance + 1] |= (1 << lanes + distance - 1).sum()
        jumpable[: distance + 1] |= (passed * (reached >= 0)).sum(axis=1)
        passed += singles[reached]
        lengths += reached >= 0
        if distance < t.line:
            spans[:, : t.axes] = passed[:, t.axis[: t.axes]].sum(axis=2)
    return Rays(
        adjacent=int((1 << lanes).sum()),
        far=far,
        edges=(1 << lanes + lengths).sum(axis=1),
        bits=bits,
        cells=cells,
        sides=_list_sides(t, count),
        neighbors=singles[neighbors[:count]].sum(axis=1),
        aligned=passed.sum(axis=1),
        between=between,
        jumpable=jumpable,
        spans=spans,
    )


def _list_sides(t: Tables, count: int) -> Integers:
    byte, bit = np.divmod(np.arange(count), 8)
    return build_dilation_table(t)[SIDES][byte, 1 << bit]


@inline_kernel
def project_onto_rays(rays: Rays, origin: int, cells: int) -> int:
    """Return the ray set of those cells of a bitboard that are in line with `origin`."""
    cells &= rays.aligned[origin]
    found = int64(0)
    while cells:
        found |= 1 << int64(rays.bits[origin, lowest_square(cells)])
        cells = remove_lowest(cells)
    return found


@kernel
def cut_rays(rays: Rays, blockers: int) -> int:
    """Return the bits before each lane's first blocker. `blockers` must include the edges."""
    # The last edge can be the sign bit, and LLVM assumes that signed arithmetic never overflows.
    return int64(np.uint64(blockers) - np.uint64(rays.adjacent)) & ~blockers


@inline_kernel
def count_longest_span(rays: Rays, markers: int, cell: int) -> int:
    """Return the most other markers on one axis that are close enough for a line with `cell`."""
    most = 0
    for axis in range(_AXES):
        most = max(most, popcount(markers & rays.spans[cell, axis]))
    return most
