"""Primitives for cells, stacks and bitboards. No other module modifies cell contents.

Every mutation keeps the position's counters consistent. An *area* is a bitboard with one uint64 per
grid row, where cell (x, y) is bit y of row x. Constants are wrapped in uint64 because mixing in
plain ints would turn logical shifts into arithmetic shifts.
"""

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.compiler.jit import int64, kernel
from ringrift.engine.state import (
    CELLS,
    COLLAPSED,
    ELIM,
    EMPTY,
    FREE,
    MARKER,
    MARKERS,
    RINGS,
    STACK,
    STACKS,
    TERR,
    Row,
    Tables,
)

Bits = NDArray[np.uint64]

ZERO = np.uint64(0)
ONE = np.uint64(1)


@kernel
def cell_bit(t: Tables, cell: int) -> np.uint64:
    """Return the mask of `cell` within its bitboard row."""
    return ONE << np.uint64(int64(t.xy[cell, 1]) + t.radius)


@kernel
def cell_row(t: Tables, cell: int) -> int:
    """Return the bitboard row that contains `cell`."""
    return int64(t.xy[cell, 0]) + t.radius


@kernel
def build_bitboards(t: Tables, s: Row, bits: Bits) -> None:
    """Fill `bits[content]` with a bitboard for each cell content from EMPTY to STACK + 3."""
    bits[:] = ZERO
    for c in range(t.cells):
        bits[int64(s[CELLS + c]), cell_row(t, c)] |= cell_bit(t, c)


@kernel
def list_cells(t: Tables, area: Bits, out: Row) -> int:
    """Write the cells of `area` to `out` in cell order and return the count."""
    n = 0
    for x in range(t.height):
        rest = area[x]
        y = 0
        while rest != ZERO:
            if rest & ONE:
                out[n] = t.cell_at[x * t.width + y]
                n += 1
            rest >>= ONE
            y += 1
    return n


@kernel
def _fill_runs(seeds: np.uint64, inside: np.uint64) -> np.uint64:
    """Return the runs of set bits in `inside` that overlap `seeds`, a subset of `inside`."""
    # Adding a seed carries through the higher bits of its run and clears them. The lower bits need
    # a loop, which is usually short.
    found = seeds | (inside & ~(inside + seeds))
    new = (found >> ONE) & inside & ~found
    while new != ZERO:
        found |= new
        new = (new >> ONE) & inside & ~found
    return found


@kernel
def _touched_from(t: Tables, area: Bits, x: int, offset: int) -> np.uint64:
    """Return the cells of row `x` that share a side with the area's cells in row `x + offset`."""
    touched = area[x + offset]
    if t.is_hex == 1:
        # Hex neighbors are shifted in opposite directions in the rows above and below.
        touched |= touched >> ONE if offset < 0 else touched << ONE
    return touched


@kernel
def _grow_row(t: Tables, inside: Bits, area: Bits, x: int, offset: int) -> bool:
    """Extend the area from row `x + offset` into row `x` and return whether it grew."""
    new = _touched_from(t, area, x, int64(offset)) & inside[x] & ~area[x]
    if new == ZERO:
        return False
    area[x] = _fill_runs(new | area[x], inside[x])
    return True


@kernel
def flood_fill(t: Tables, inside: Bits, area: Bits) -> None:
    """Flood-fill `area` in place within `inside`. The area must start as a subset of `inside`."""
    for x in range(t.height):
        if area[x] != ZERO:
            area[x] = _fill_runs(area[x], inside[x])
    grew = True
    while grew:
        grew = False
        for x in range(1, t.height):
            grew = _grow_row(t, inside, area, x, -1) or grew
        for x in range(t.height - 2, -1, -1):
            grew = _grow_row(t, inside, area, x, 1) or grew


@kernel
def is_plainly_connected(t: Tables, area: Bits) -> bool:
    """Return whether a quick test proves that `area` is connected. False means unknown.

    The test starts from a row that is a single run. Every run of the other rows must touch the
    next row toward it. Most boards pass, in a fraction of the time of a flood fill.
    """
    origin = int64(-1)
    for x in range(t.height):
        if origin < 0 and area[x] != ZERO:
            lowest = area[x] & ~(area[x] - ONE)
            if (area[x] + lowest) & area[x] == ZERO:
                origin = x
    if origin < 0:
        return False
    for x in range(t.height):
        if x != origin:
            touched = _touched_from(t, area, x, 1 if x < origin else -1)
            # Adding a run's lowest bit carries out of the run only if none of its cells is touched.
            starts = area[x] & ~(area[x] << ONE)
            if ((area[x] & ~touched) + starts) & ~area[x] != ZERO:
                return False
    return True


@kernel
def write_open_cells(t: Tables, bits: Bits, border: int, inside: Bits) -> None:
    """Fill `inside` with all cells except collapsed ones and `border` markers (-1 for none)."""
    for x in range(t.height):
        inside[x] = t.rows[x]
        for k in range(t.players):
            inside[x] &= ~bits[COLLAPSED + k, x]
        if border >= 0:
            inside[x] &= ~bits[border, x]


@kernel
def _adjacent_mask(t: Tables, area: Bits, x: int) -> np.uint64:
    """Return the cells of row `x` that share a side with a cell of `area`."""
    found = (area[x] << ONE) | (area[x] >> ONE)
    if x > 0:
        found |= area[x - 1]
        if t.is_hex == 1:
            found |= area[x - 1] >> ONE
    if x + 1 < t.height:
        found |= area[x + 1]
        if t.is_hex == 1:
            found |= area[x + 1] << ONE
    return found


@kernel
def _dilate_row(t: Tables, area: Bits, x: int) -> np.uint64:
    """Return the cells of row `x` in or next to `area` on the square grid, diagonals included."""
    found = area[x]
    if x > 0:
        found |= area[x - 1]
    if x + 1 < t.height:
        found |= area[x + 1]
    return found | (found << ONE) | (found >> ONE)


@kernel
def write_border(t: Tables, bits: Bits, area: Bits, border: Bits) -> None:
    """Fill `border` with the markers that border a region (docs/reference/rules.md, section 6)."""
    for x in range(t.height):
        border[x] = _adjacent_mask(t, area, x) & _marker_mask(bits, x) & ~area[x]
    grew = t.spreads == 1
    while grew:
        grew = False
        for x in range(t.height):
            new = _dilate_row(t, border, x) & _marker_mask(bits, x) & ~area[x] & ~border[x]
            if new != ZERO:
                border[x] |= new
                grew = True


@kernel
def _marker_mask(bits: Bits, x: int) -> np.uint64:
    found = ZERO
    for content in range(MARKER, COLLAPSED):
        found |= bits[content, x]
    return found


@kernel
def push_top(t: Tables, s: Row, cell: int, seat: int) -> None:
    """Place a ring of `seat` on top of `cell`, which must be empty or hold a stack."""
    ring = s[FREE]
    s[FREE] = s[t.at_below + ring]
    s[t.at_owner + ring] = seat
    content = s[CELLS + cell]
    if content < STACK:
        s[t.at_below + ring] = -1
        s[t.at_bottom + cell] = ring
        s[t.at_height + cell] = 1
        s[t.at_cap + cell] = 1
        s[STACKS + seat] += 1
    else:
        s[t.at_below + ring] = s[t.at_top + cell]
        s[t.at_height + cell] += 1
        if content == STACK + seat:
            s[t.at_cap + cell] += 1
        else:
            s[t.at_cap + cell] = 1
            s[STACKS + content - STACK] -= 1
            s[STACKS + seat] += 1
    s[CELLS + cell] = STACK + seat
    s[t.at_top + cell] = ring
    s[RINGS + seat] += 1


@kernel
def count_cap(t: Tables, s: Row, cell: int) -> int:
    """Count the consecutive rings of one color at the top of the stack on `cell`."""
    ring = s[t.at_top + cell]
    owner = s[t.at_owner + ring]
    cap = 0
    while ring >= 0 and s[t.at_owner + ring] == owner:
        cap += 1
        ring = s[t.at_below + ring]
    return cap


@kernel
def pop_top(t: Tables, s: Row, cell: int) -> int:
    """Remove a stack's top ring and return its owner. Removing the last ring empties the cell."""
    ring = s[t.at_top + cell]
    owner = int64(s[t.at_owner + ring])
    under = s[t.at_below + ring]
    s[t.at_below + ring] = s[FREE]
    s[FREE] = ring
    s[RINGS + owner] -= 1
    s[t.at_top + cell] = under
    s[t.at_height + cell] -= 1
    if under < 0:
        s[CELLS + cell] = EMPTY
        s[t.at_cap + cell] = 0
        s[t.at_bottom + cell] = -1
        s[STACKS + owner] -= 1
    elif s[t.at_cap + cell] > 1:
        s[t.at_cap + cell] -= 1
    else:
        controller = s[t.at_owner + under]
        s[STACKS + owner] -= 1
        s[STACKS + controller] += 1
        s[CELLS + cell] = STACK + controller
        s[t.at_cap + cell] = count_cap(t, s, cell)
    return owner


@kernel
def slide_under(t: Tables, s: Row, cell: int, seat: int) -> None:
    """Add a ring of `seat` to the bottom of the stack on `cell`."""
    ring = s[FREE]
    s[FREE] = s[t.at_below + ring]
    s[t.at_owner + ring] = seat
    s[t.at_below + ring] = -1
    s[t.at_below + s[t.at_bottom + cell]] = ring
    s[t.at_bottom + cell] = ring
    if s[t.at_cap + cell] == s[t.at_height + cell] and s[CELLS + cell] == STACK + seat:
        s[t.at_cap + cell] += 1
    s[t.at_height + cell] += 1
    s[RINGS + seat] += 1


@kernel
def has_buried_ring(t: Tables, s: Row, cell: int, seat: int) -> bool:
    """Return whether the stack on `cell` contains a ring of `seat` below its top ring."""
    ring = s[t.at_below + s[t.at_top + cell]]
    while ring >= 0:
        if s[t.at_owner + ring] == seat:
            return True
        ring = s[t.at_below + ring]
    return False


@kernel
def extract_bottommost(t: Tables, s: Row, cell: int, seat: int, keep_top: bool) -> None:
    """Remove the seat's lowest ring from a stack, ignoring the top ring if `keep_top` is set."""
    above = -1
    found_above = -1
    found = -1
    ring = s[t.at_top + cell]
    if keep_top:
        above = ring
        ring = s[t.at_below + ring]
    while ring >= 0:
        if s[t.at_owner + ring] == seat:
            found = ring
            found_above = above
        above = ring
        ring = s[t.at_below + ring]
    if found_above < 0:
        pop_top(t, s, cell)
        return
    s[t.at_below + found_above] = s[t.at_below + found]
    if s[t.at_bottom + cell] == found:
        s[t.at_bottom + cell] = found_above
    s[t.at_below + found] = s[FREE]
    s[FREE] = found
    s[RINGS + seat] -= 1
    s[t.at_height + cell] -= 1
    s[t.at_cap + cell] = count_cap(t, s, cell)


@kernel
def relocate(t: Tables, s: Row, start: int, end: int) -> None:
    """Move the stack on `start` to the empty cell `end`."""
    s[CELLS + end] = s[CELLS + start]
    s[t.at_height + end] = s[t.at_height + start]
    s[t.at_cap + end] = s[t.at_cap + start]
    s[t.at_top + end] = s[t.at_top + start]
    s[t.at_bottom + end] = s[t.at_bottom + start]
    s[CELLS + start] = EMPTY
    s[t.at_height + start] = 0
    s[t.at_cap + start] = 0
    s[t.at_top + start] = -1
    s[t.at_bottom + start] = -1


@kernel
def set_marker(s: Row, cell: int, seat: int) -> None:
    """Put a marker of `seat` on an empty cell."""
    s[CELLS + cell] = MARKER + seat
    s[MARKERS + seat] += 1


@kernel
def clear_marker(s: Row, cell: int) -> None:
    s[MARKERS + s[CELLS + cell] - MARKER] -= 1
    s[CELLS + cell] = EMPTY


@kernel
def collapse(s: Row, cell: int, seat: int) -> None:
    """Convert an empty or marker cell into territory owned by `seat`."""
    content = s[CELLS + cell]
    if content != EMPTY:
        s[MARKERS + content - MARKER] -= 1
    s[CELLS + cell] = COLLAPSED + seat
    s[TERR + seat] += 1


@kernel
def eliminate_top(t: Tables, s: Row, cell: int, causer: int) -> None:
    """Eliminate the top ring of a stack, credited to `causer`."""
    pop_top(t, s, cell)
    s[ELIM + causer] += 1


@kernel
def eliminate_cap(t: Tables, s: Row, cell: int, causer: int) -> None:
    """Eliminate the whole cap of a stack, credited to `causer`."""
    for _ in range(s[t.at_cap + cell]):
        eliminate_top(t, s, cell, causer)


@kernel
def eliminate_stack(t: Tables, s: Row, cell: int, causer: int) -> None:
    """Eliminate every ring of a stack, credited to `causer`."""
    for _ in range(s[t.at_height + cell]):
        eliminate_top(t, s, cell, causer)
