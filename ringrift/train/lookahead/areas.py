"""Connected areas of bitboards, for a search whose positions differ in only a few cells."""

from functools import cache
from itertools import product
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.compiler import bitboards
from ringrift.engine.compiler.bitboards import (
    SIDES,
    Bitboard,
    Bitboards,
    dilate,
    empty_like,
    hash_bitboard,
    lowest_square,
    read_window,
    remove_lowest,
    run_ahead,
    single_like,
)
from ringrift.engine.compiler.jit import inline_kernel, kernel
from ringrift.engine.compiler.vectors import Integers
from ringrift.engine.state import Tables

_CACHE_BYTES = 1 << 16
_WHOLE_SLOTS = 256


class Areas(NamedTuple):
    """A board's connectivity tables and a cache of flood fills."""

    touched: Integers  # dilation tables for `SIDES` and `CORNERS`
    windows: Integers  # table for `read_window`
    cuts: NDArray[np.bool_]  # [512] result of `may_cut` for each window
    known: Bitboards  # [slots, 2] arguments and results of `find_first_area`
    whole: Bitboards  # [_WHOLE_SLOTS] sets that are known to be a single area


def new_areas(t: Tables) -> Areas:
    """Build the tables and an empty cache for a board."""
    slots = _CACHE_BYTES // bitboards.new_bitboards(t, 2).nbytes
    return Areas(
        touched=bitboards.build_dilation_table(t),
        windows=bitboards.build_window_table(t),
        cuts=_build_cut_table(bool(t.is_hex)),
        known=bitboards.new_bitboards(t, slots, 2),
        whole=bitboards.new_bitboards(t, _WHOLE_SLOTS),
    )


@cache
def _build_cut_table(is_hex: bool) -> NDArray[np.bool_]:
    """For each 3 x 3 window, return whether the center's neighbors are not in exactly one area."""
    offsets = np.array(list(product((-1, 0, 1), repeat=2)))
    steps = offsets[:, None] - offsets
    lengths = np.abs((steps if is_hex else np.abs(steps)).sum(axis=2))
    adjacent = (np.abs(steps).max(axis=2) <= 1) & (lengths <= 1)
    center = len(offsets) // 2
    is_open = (np.arange(512)[:, None] >> np.arange(9) & 1 == 1) & (np.arange(9) != center)
    links: NDArray[np.bool_] = adjacent & is_open[:, None] & is_open[:, :, None]
    connected = np.linalg.matrix_power(links, 8)
    neighbors = is_open & adjacent[center]
    apart = neighbors[:, None] & neighbors[:, :, None] & ~connected
    return apart.any(axis=(1, 2)) | ~neighbors.any(axis=1)


@kernel
def flood_fill(areas: Areas, adjacency: int, cells: Bitboard, inside: Bitboard) -> Bitboard:
    """Return the cells of `inside` that are connected to `cells`."""
    before = empty_like(cells)
    while cells != before and cells != inside:
        before = cells
        for _ in range(2):  # the comparisons cost as much as a step
            cells = run_ahead(dilate(cells, areas.touched[adjacency]) & inside, inside)
    return cells


@kernel
def find_first_area(areas: Areas, inside: Bitboard) -> Bitboard:
    """Return the area that contains the lowest cell of `inside`."""
    slot = hash_bitboard(inside) * len(areas.known) >> 32
    if areas.known[slot, 0] != inside:
        areas.known[slot, 0] = inside
        areas.known[slot, 1] = flood_fill(areas, SIDES, inside ^ remove_lowest(inside), inside)
    return areas.known[slot, 1]


@kernel
def find_whole_slot(cells: Bitboard) -> int:
    """Return the index in `Areas.whole` at which a set is remembered."""
    return hash_bitboard(cells) * _WHOLE_SLOTS >> 32


@inline_kernel
def may_cut(areas: Areas, inside: Bitboard, square: int) -> bool:
    """Return False if removing `square` from `inside` certainly keeps the number of areas."""
    return areas.cuts[read_window(inside, square, areas.windows)]


@inline_kernel
def stays_whole(areas: Areas, before: Bitboard, after: Bitboard) -> bool:
    """Return whether a non-empty set is one area, given a similar set `before` that is one area."""
    while before != after:
        square = lowest_square(before ^ after)
        if may_cut(areas, before, square):
            return find_first_area(areas, after) == after
        before ^= single_like(before, square)
    return True


@kernel
def find_equivalent(areas: Areas, inside: Bitboard, original: Bitboard) -> Bitboard:
    """Return a superset of `inside` whose areas each contain exactly one area of `inside`.

    If possible, the result includes all of `original`. It is then likely to be in the cache.
    """
    current = inside | original
    while current != inside:
        square = lowest_square(current ^ inside)
        if may_cut(areas, current, square):
            return inside
        current ^= single_like(current, square)
    return inside | original
