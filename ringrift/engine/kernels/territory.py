"""Find and claim lines and regions, and list the ways to pay for them.

A line is a run of the mover's markers. A region is an area enclosed by collapsed cells and markers
of one color.
"""

import numpy as np

from ringrift.engine import moves
from ringrift.engine.compiler.jit import copy, int64, kernel
from ringrift.engine.kernels.board import (
    ONE,
    ZERO,
    Bits,
    build_bitboards,
    cell_bit,
    cell_row,
    collapse,
    eliminate_stack,
    flood_fill,
    has_buried_ring,
    is_plainly_connected,
    list_cells,
    write_border,
    write_open_cells,
)
from ringrift.engine.moves import encode, field_a, field_b, field_c
from ringrift.engine.state import (
    CELLS,
    MARKER,
    MARKERS,
    PEND,
    PEND_LINE,
    PEND_NONE,
    PEND_RECOVERY,
    PEND_TERRITORY,
    REC,
    RINGS,
    SEAT,
    STACK,
    STACKS,
    Moves,
    Row,
    Scratch,
    Tables,
)


@kernel
def run_length(t: Tables, s: Row, cell: int, d: int, marker: int) -> int:
    """Count consecutive cells containing `marker`, starting at `cell` in direction `d`."""
    n = 0
    c = int64(cell)
    while c >= 0 and s[CELLS + c] == marker:
        n += 1
        c = int64(t.nbr[c, d])
    return n


@kernel
def _maximal_run_length(t: Tables, s: Row, cell: int, axis: int, marker: int) -> int:
    """Return the length of the run that starts at `cell` along `axis`, or 0 if none does."""
    before = int64(t.nbr[cell, t.axis[axis, 1]])
    if before >= 0 and s[CELLS + before] == marker:
        return 0
    return run_length(t, s, cell, int64(t.axis[axis, 0]), marker)


@kernel
def has_line(t: Tables, s: Row) -> bool:
    """Return whether the mover has a line of at least the required length."""
    seat = int64(s[SEAT])
    if s[MARKERS + seat] < t.line:
        return False
    for c in range(t.cells):
        if s[CELLS + c] == MARKER + seat:
            for axis in range(t.axes):
                if _maximal_run_length(t, s, c, axis, MARKER + seat) >= t.line:
                    return True
    return False


@kernel
def list_windows(t: Tables, first: int, length: int, axis: int, out: Moves, n: int) -> int:
    """Append a LINE_WINDOW for each segment of the required length and return the new count."""
    c = first
    for _ in range(length - t.line + 1):
        out[n] = encode(moves.LINE_WINDOW, c, t.line, axis)
        n += 1
        c = int64(t.nbr[c, t.axis[axis, 0]])
    return n


@kernel
def list_payments(t: Tables, s: Row, pend: int, out: Moves) -> int:
    """Write one PAY move for each stack that the mover controls and return the count."""
    n = 0
    for c in range(t.cells):
        if s[CELLS + c] == STACK + s[SEAT]:
            out[n] = encode(moves.PAY, c, pend)
            n += 1
    return n


@kernel
def list_line_phase(t: Tables, s: Row, out: Moves) -> int:
    """Write the legal moves of the line_processing phase to `out` and return the count.

    See docs/reference/rules.md, section 4.
    """
    if s[PEND] == PEND_LINE:
        return list_payments(t, s, PEND_LINE, out)
    marker = MARKER + int64(s[SEAT])
    n = 0
    if s[MARKERS + s[SEAT]] >= t.line:
        for c in range(t.cells):
            if s[CELLS + c] != marker:
                continue
            for axis in range(t.axes):
                length = _maximal_run_length(t, s, c, axis, marker)
                if length == t.line:
                    out[n] = encode(moves.LINE, c, length, axis)
                    n += 1
                elif length > t.line:
                    out[n] = encode(moves.LINE_WHOLE, c, length, axis)
                    n = list_windows(t, c, length, axis, out, n + 1)
    if n == 0:
        out[0] = encode(moves.NO_LINE)
        n = 1
    return n


@kernel
def collapse_run(t: Tables, s: Row, first: int, length: int, axis: int) -> None:
    """Collapse `length` cells, starting at `first` along `axis`, into the mover's territory."""
    c = first
    for _ in range(length):
        collapse(s, c, int64(s[SEAT]))
        c = int64(t.nbr[c, t.axis[axis, 0]])


@kernel
def collapse_line(t: Tables, s: Row, move: int) -> None:
    """Apply LINE, LINE_WHOLE or LINE_WINDOW to the board."""
    collapse_run(t, s, field_a(move), field_b(move), field_c(move))


NO_BORDER = -1

# Indices into scratch.areas.
PAYERS = 0
INSIDE = 1
LEFT = 2
AREA = 3


@kernel
def _write_payers(t: Tables, s: Row, scratch: Scratch) -> bool:
    """Build the bitboard of stacks that can pay for a region and return whether any exist.

    `scratch.bits` must hold the position's bitboards.
    """
    seat = int64(s[SEAT])
    payers = scratch.areas[PAYERS]
    if s[REC] == 0:
        copy(scratch.bits[STACK + seat], payers)
        return s[STACKS + seat] > 0
    payers[:] = ZERO
    any_payer = False
    for c in range(t.cells):
        if s[CELLS + c] >= STACK and has_buried_ring(t, s, c, seat):
            payers[cell_row(t, c)] |= cell_bit(t, c)
            any_payer = True
    return any_payer


@kernel
def _is_claimable(t: Tables, area: Bits, active: int, scratch: Scratch) -> bool:
    """Return whether the mover can claim `area` as territory.

    At least one seat in the `active` bitmask must have no stack in the area, and a stack outside
    the area must be able to pay the elimination cost.
    """
    payers = scratch.areas[PAYERS]
    missing = active
    paid = False
    for x in range(t.height):
        paid = paid or (payers[x] & ~area[x]) != ZERO
        for q in range(t.players):
            if area[x] & scratch.bits[STACK + q, x]:
                missing &= ~(1 << q)
    return paid and missing != 0


@kernel
def _is_duplicate_region(area: Bits, n: int, scratch: Scratch) -> bool:
    """Return whether the same area was already found with an earlier border color."""
    for i in range(n):
        same = True
        for x in range(area.shape[0]):
            if scratch.regions[i, x] != area[x]:
                same = False
                break
        if same:
            return True
    return False


@kernel
def _lowest_cell(t: Tables, area: Bits) -> int:
    """Return the lowest-numbered cell of a non-empty area."""
    x = 0
    while area[x] == ZERO:
        x += 1
    y = 0
    while not (area[x] >> np.uint64(y)) & ONE:
        y += 1
    return int64(t.cell_at[x * t.width + y])


@kernel
def _pop_next_area(t: Tables, x: int, inside: Bits, left: Bits, area: Bits) -> bool:
    """Move the connected area of the first remaining cell in row `x` from `left` to `area`.

    Return whether other areas exist. If none do, no stack outside this area could pay for it.
    """
    area[:] = ZERO
    area[x] = left[x] & (~left[x] + ONE)
    flood_fill(t, inside, area)
    others = False
    for i in range(t.height):
        others = others or area[i] != inside[i]
        left[i] &= ~area[i]
    return others


@kernel
def list_regions(t: Tables, s: Row, out: Moves, scratch: Scratch, limit: int) -> int:
    """Write up to `limit` claimable regions to `out` and return the count.

    Border colors are tried in order: none, the mover's, then those of the following seats. A
    region found with several colors is listed only under the first. See docs/reference/rules.md,
    section 6.
    """
    seat = int64(s[SEAT])
    if s[REC] == 0 and s[STACKS + seat] == 0:
        return 0
    build_bitboards(t, s, scratch.bits)
    if not _write_payers(t, s, scratch):
        return 0
    active = 0
    for q in range(t.players):
        if s[RINGS + q] > 0:
            active |= 1 << q
    inside, left, area = scratch.areas[INSIDE], scratch.areas[LEFT], scratch.areas[AREA]
    n = 0
    for k in range(t.players + 1):
        border = NO_BORDER
        color = 0
        if k > 0:
            owner = (seat + k - 1) % t.players
            if s[MARKERS + owner] == 0:
                continue
            border = MARKER + owner
            color = owner + 1
        write_open_cells(t, scratch.bits, border, inside)
        if is_plainly_connected(t, inside):
            continue
        copy(inside, left)
        for x in range(t.height):
            while left[x] != ZERO:
                others = _pop_next_area(t, x, inside, left, area)
                if not others or not _is_claimable(t, area, active, scratch):
                    continue
                if not _is_duplicate_region(area, n, scratch):
                    copy(area, scratch.regions[n])
                    out[n] = encode(moves.REGION, _lowest_cell(t, area), color)
                    n += 1
                    if n >= limit:
                        return n
    return n


@kernel
def list_recovery_payments(t: Tables, s: Row, out: Moves) -> int:
    """Write one PAY move per stack that holds a buried ring of the mover; return the count."""
    n = 0
    for c in range(t.cells):
        if s[CELLS + c] >= STACK and has_buried_ring(t, s, c, int64(s[SEAT])):
            out[n] = encode(moves.PAY, c, PEND_RECOVERY)
            n += 1
    return n


@kernel
def list_territory_phase(t: Tables, s: Row, out: Moves, scratch: Scratch) -> int:
    """Write the legal moves of the territory_processing phase to `out` and return the count."""
    if s[PEND] == PEND_RECOVERY:
        return list_recovery_payments(t, s, out)
    if s[PEND] != PEND_NONE:
        return list_payments(t, s, PEND_TERRITORY, out)
    n = list_regions(t, s, out, scratch, t.max_moves - 1)
    out[n] = encode(moves.NO_TERRITORY if n == 0 else moves.SKIP_TERRITORY)
    return n + 1


@kernel
def _build_region_bitboard(t: Tables, s: Row, move: int, scratch: Scratch) -> None:
    """Write the area of a REGION move to `scratch.areas[AREA]`."""
    cell = field_a(move)
    border = NO_BORDER
    if field_b(move) > 0:
        border = MARKER + field_b(move) - 1
    build_bitboards(t, s, scratch.bits)
    write_open_cells(t, scratch.bits, border, scratch.areas[INSIDE])
    area = scratch.areas[AREA]
    area[:] = ZERO
    area[cell_row(t, cell)] = cell_bit(t, cell)
    flood_fill(t, scratch.areas[INSIDE], area)


@kernel
def fill_region(t: Tables, s: Row, move: int, scratch: Scratch) -> int:
    """Write the cells of a REGION move to `scratch.queue` in cell order and return the count."""
    _build_region_bitboard(t, s, move, scratch)
    return list_cells(t, scratch.areas[AREA], scratch.queue)


@kernel
def claim_region(t: Tables, s: Row, move: int, scratch: Scratch) -> None:
    """Apply a REGION move and record its pending cost (docs/reference/rules.md, section 6)."""
    seat = int64(s[SEAT])
    _build_region_bitboard(t, s, move, scratch)
    area, border = scratch.areas[AREA], scratch.areas[LEFT]
    write_border(t, scratch.bits, area, border)
    for x in range(t.height):
        border[x] |= area[x]
    for i in range(list_cells(t, border, scratch.queue)):
        c = int64(scratch.queue[i])
        if s[CELLS + c] >= STACK:
            eliminate_stack(t, s, c, seat)
        collapse(s, c, seat)
    s[PEND] = PEND_RECOVERY if s[REC] == 1 else PEND_TERRITORY
