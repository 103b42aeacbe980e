"""Straight lines on boards whose bitboards are one int64.

Squares rise or fall steadily along a ray, so the nearest member of a set is its lowest or highest
square. A few masks then replace a walk along the ray, whose branches the CPU cannot predict.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.jit import int64, kernel
from ringrift.engine.state import Tables
from ringrift.train.network.bitboards import highest_square, is_wide, lowest_square, popcount
from ringrift.train.network.vectors import Integers

MAX_DISTANCE = 8
"""The length of the longest ray."""
_AXES = 4  # loops of a known length are unrolled


class Rays(NamedTuple):
    """Bitboards of the cells around each cell. The tables are empty for wide bitboards."""

    beyond: Integers  # [cells, directions] the ray that starts next to the cell
    far: Integers  # [cells, MAX_DISTANCE + 2] the cells of all rays, from a distance on
    spans: Integers  # [cells, _AXES] the cells that can be in one line with the cell
    rises: NDArray[np.bool_]  # [directions] whether squares rise along a ray


def build_rays(t: Tables) -> Rays:
    """Build the tables for a board."""
    cells = 0 if is_wide(t) else t.cells
    neighbors = np.vstack([t.nbr[:, : t.directions], np.full(t.directions, -1)])
    bits = np.append(np.int64(1) << np.arange(cells), 0)
    at_distance = np.zeros((MAX_DISTANCE + 2, cells, t.directions), np.int64)
    reached = np.arange(cells)[:, None]
    for distance in range(1, MAX_DISTANCE + 1):
        reached = neighbors[reached, np.arange(t.directions)]
        at_distance[distance] = bits[reached]
    # The bits are distinct, so a sum is a union.
    far = at_distance.sum(axis=2)[::-1].cumsum(axis=0)[::-1]
    spans = np.zeros((cells, _AXES), np.int64)
    spans[:, : t.axes] = at_distance[: t.line].sum(axis=0)[:, t.axis[: t.axes]].sum(axis=2)
    rises = np.asarray((neighbors[:-1] > np.arange(t.cells)[:, None]).any(axis=0))
    return Rays(at_distance.sum(axis=0), np.ascontiguousarray(far.T), spans, rises)


@kernel
def find_nearest(cells: int, rises: bool) -> int:
    """Return the first square of a non-empty subset of a ray."""
    return lowest_square(cells) if rises else highest_square(cells)


@kernel
def cut_ray(ray: int, blockers: int, rises: bool) -> int:
    """Return the cells of `ray` that come before all of `blockers`."""
    hit = np.uint64(ray & blockers)
    if rises:
        return ray & int64(~hit & (hit - np.uint64(1)))
    return ray & int64(-2) << highest_square(int64(hit)) if hit else ray


@kernel
def count_longest_span(rays: Rays, markers: int, cell: int) -> int:
    """Return the most other markers on one axis that are close enough for a line with `cell`."""
    most = 0
    for axis in range(_AXES):
        most = max(most, popcount(markers & rays.spans[cell, axis]))
    return most
