"""Follows a stack to the ends of its turn, and notes the most that they gain by the rules.

The engine needs milliseconds to play all turns of a position. Here a set of cells is one integer,
and an end costs some dozen nanoseconds. The price is that boards have 64 cells at most, and that
the answer is an estimate, for a network to weigh and never to decide a game. Left out are:
recoveries, a second line or claim, what a line's price does to its stack, and whatever comes after
`MAX_STEPS`.
"""

from copy import deepcopy
from functools import cache
from typing import NamedTuple, cast

import numpy as np

from ringrift.engine.config import Config
from ringrift.engine.jit import int64, kernel
from ringrift.engine.state import tables_for
from ringrift.train.network.vectors import Integers

MAX_CELLS = 64
MAX_STEPS = 96
"""Moves and captures that are followed from one start: chains of captures can have millions."""
MAX_RINGS = 29
"""Of a pile, which is an integer with two bits for the seat of each ring, the top one lowest."""

# What an end of a turn gains: that there is one, the game, eliminated rings, cells of territory,
# and the lead in stacks, to which `EVEN` is added so that 0 stands for nothing.
POSSIBLE, WINS, RINGS, TERRITORY, LEAD = range(5)
GAINS = 5
LEAD_OFFSET = MAX_CELLS

# A step is the board after a move or capture, as a row of integers. The moving stack is `PILE` on
# `CELL`, and in none of the sets; `HELD` + seat are the other stacks, the mover being seat 0.
CELL, PILE, HEIGHT, ELIMINATED, OWN_MARKERS, OTHER_MARKERS, WALLS = range(7)
PARENT, TARGET, PATH, FIRST_LANDING, HELD = range(7, 12)
_SEATS = 4  # loops of a known length are unrolled
_STEP = HELD + _SEATS

START = int64(0)
"""The step that all others come from; typed, as `search.tree.ROOT` is."""
NO, YES = cast(tuple[bool, bool], (np.False_, np.True_))
"""Typed for the same reason."""

_SIDES, _CORNERS = int64(0), int64(1)
_KNOWN_BITS = 12
_SCATTER = np.uint64(0x9E3779B97F4A7C15)  # Fibonacci hashing


class Turn(NamedTuple):
    """A board's geometry, the position that turns begin in, and room to follow them."""

    board: int  # all cells
    corner: int  # the fewest cells that cut any off
    line: int  # markers that make one
    bit: Integers  # [cells] the set of one
    neighbours: Integers  # [cells, directions] the next cell, -1 off the board
    rays: Integers  # [cells, directions] all cells that way
    lines: Integers  # [cells, axes] the shortest line that begins there, -1 if none fits
    touched: Integers  # [_SIDES or _CORNERS, 8, 256] the cells in or by each byte of a set
    piles: Integers  # [cells]
    heights: Integers  # [cells]
    markers: Integers  # [players]
    rings: Integers  # [_SEATS] on the board
    lacking: Integers  # [GAINS] what the mover must gain of `RINGS` or `TERRITORY` to win
    steps: Integers  # [MOST_STEPS, _STEP]
    held: Integers  # [_SEATS] all stacks at the end that is being looked at
    end: Integers  # [GAINS] of that end
    claims: Integers  # [cells, GAINS] of those at `START`, by the area's lowest cell
    known: Integers  # [slots, 2] a set and its first area: most ends have the walls of others


def new_turn(config: Config) -> Turn:
    """The geometry of a board of up to `MAX_CELLS`, without a position yet."""
    return deepcopy(_unused_turn(config))


@cache
def _unused_turn(config: Config) -> Turn:
    t = tables_for(config)
    bit = np.int64(1) << np.arange(t.cells, dtype=np.int64)
    apart = t.xy[:, None] - t.xy[None]
    corners = np.abs(apart).max(axis=2) <= 1
    sides = corners & (np.abs((apart if t.is_hex else np.abs(apart)).sum(axis=2)) <= 1)
    near = np.zeros((2, MAX_CELLS), np.int64)
    near[:, : t.cells] = np.stack([sides, corners]) @ bit
    in_byte = np.arange(256)[:, None] >> np.arange(8) & 1

    def ray(cell: int, direction: int) -> list[int]:
        return [] if cell < 0 else [cell, *ray(int(t.nbr[cell, direction]), direction)]

    def line(cell: int, direction: int) -> int:
        cells = ray(cell, direction)[: t.line]
        return int(bit[cells].sum()) if len(cells) == t.line else -1

    def zeros(*shape: int) -> Integers:
        return np.zeros(shape, np.int64)

    return Turn(
        board=int(bit.sum()),
        corner=3 if t.is_hex else 2,
        line=t.line,
        bit=bit,
        neighbours=t.nbr[:, : t.directions].astype(np.int64),
        rays=np.array(
            [[bit[ray(c, d)[1:]].sum() for d in range(t.directions)] for c in range(t.cells)]
        ),
        lines=np.array([[line(c, d) for d in t.axis[: t.axes, 0]] for c in range(t.cells)]),
        touched=np.bitwise_or.reduce(near.reshape(2, 8, 1, 8) * in_byte, axis=3),
        piles=zeros(t.cells),
        heights=zeros(t.cells),
        markers=zeros(t.players),
        rings=zeros(_SEATS),
        lacking=zeros(GAINS),
        steps=zeros(MAX_STEPS, _STEP),
        held=zeros(_SEATS),
        end=zeros(GAINS),
        claims=zeros(t.cells, GAINS),
        known=zeros(1 << _KNOWN_BITS, 2),
    )


@kernel
def _less_one(cells: int) -> int:
    # Cell 63 is the sign, and the compiler takes it that signed numbers never overflow.
    return int64(np.uint64(cells) - np.uint64(1))


@kernel
def popcount(cells: int) -> int:
    """Count the cells of a set; the compiler makes one instruction of it."""
    n = 0
    while cells != 0:
        cells &= _less_one(cells)
        n += 1
    return n


@kernel
def _lowest(cells: int) -> int:
    return popcount(~cells & _less_one(cells))


@kernel
def _cap(pile: int, height: int) -> int:
    cap = 1
    while cap < height and pile >> 2 * cap & 3 == pile & 3:
        cap += 1
    return cap


@kernel
def _grown(turn: Turn, by: int, cells: int) -> int:
    found = 0
    for byte in range(8):
        found |= turn.touched[by, byte, cells >> 8 * byte & 255]
    return found


@kernel
def _flooded(turn: Turn, by: int, cells: int, inside: int) -> int:
    before = 0
    while cells != before and cells != inside:
        before, cells = cells, _grown(turn, by, cells) & inside
    return cells


@kernel
def _first_area(turn: Turn, inside: int) -> int:
    """The part of a set that is connected with its lowest cell."""
    slot = int64(np.uint64(inside) * _SCATTER >> np.uint64(64 - _KNOWN_BITS))
    if turn.known[slot, 0] != inside:
        turn.known[slot, 0] = inside
        turn.known[slot, 1] = _flooded(turn, _SIDES, inside & ~_less_one(inside), inside)
    return turn.known[slot, 1]


@kernel
def find_enclosed_cells(turn: Turn, walls: int) -> int:
    """Find the cells that `walls` cut off from the largest area."""
    rest, largest = turn.board & ~walls, int64(0)
    while rest != 0:
        area = _first_area(turn, rest)
        rest &= ~area
        if popcount(area) > popcount(largest):
            largest = area
    return turn.board & ~walls & ~largest


@kernel
def _stack_on(turn: Turn, step: int, cell: int) -> tuple[int, int]:
    """Pile and height of a stack, less the rings that were captured on the way to `step`."""
    if cell == turn.steps[step, CELL]:
        return turn.steps[step, PILE], turn.steps[step, HEIGHT]
    taken = 0
    while step != START:
        taken += turn.steps[step, TARGET] == cell
        step = turn.steps[step, PARENT]
    return turn.piles[cell] >> 2 * taken, turn.heights[cell] - taken


@kernel
def largest_cap(turn: Turn, step: int, stacks: int) -> int:
    """Find the highest price that one of these stacks can pay."""
    most = 0
    while stacks != 0:
        pile, height = _stack_on(turn, step, _lowest(stacks))
        most = max(most, _cap(pile, height))
        stacks &= _less_one(stacks)
    return most


@kernel
def _note(turn: Turn, gains: Integers, rings: int, walls: int) -> None:
    """Raise `gains` to those of an end with these walls, and the held stacks outside them."""
    territory = popcount(walls & ~turn.steps[START, WALLS])
    lead = popcount(turn.held[0] & ~walls)
    for seat in range(1, _SEATS):
        lead -= popcount(turn.held[seat] & ~walls)
    gains[POSSIBLE] = 1
    gains[WINS] |= rings >= turn.lacking[RINGS] or territory >= turn.lacking[TERRITORY]
    gains[RINGS] = max(gains[RINGS], rings)
    gains[TERRITORY] = max(gains[TERRITORY], territory)
    gains[LEAD] = max(gains[LEAD], LEAD_OFFSET + lead)


@kernel
def _claim(turn: Turn, step: int, area: int, rings: int, walls: int) -> None:
    """Note the claim of an area, if the rules allow it."""
    payers, within, misses = turn.held[0] & ~area, turn.held[0] & area, turn.held[0] & area == 0
    for seat in range(1, _SEATS):
        within |= turn.held[seat] & area
        misses |= turn.rings[seat] > 0 and turn.held[seat] & area == 0
    if payers == 0 or not misses:
        return
    rings += largest_cap(turn, step, payers)
    while within != 0:
        rings += _stack_on(turn, step, _lowest(within))[1]
        within &= _less_one(within)
    markers = (turn.steps[step, OWN_MARKERS] | turn.steps[step, OTHER_MARKERS]) & ~walls & ~area
    walls |= area | _flooded(turn, _CORNERS, _grown(turn, _SIDES, area) & markers, markers)
    _note(turn, turn.end, rings, walls)
    if step == START:
        _note(turn, turn.claims[_lowest(area)], rings, walls)


@kernel
def _line(turn: Turn, markers: int) -> int:
    """The cells of all lines among some markers."""
    found, rest = 0, markers
    while popcount(rest) >= turn.line:
        cell = _lowest(rest)
        rest &= _less_one(rest)
        for axis in range(turn.lines.shape[1]):
            if turn.lines[cell, axis] & ~markers == 0:
                found |= turn.lines[cell, axis]
    return found


@kernel
def score_turn_end(turn: Turn, step: int) -> None:
    """Write to `turn.end` the most that a turn gains whose stack stays where it is at `step`."""
    at = turn.steps[step]
    for seat in range(_SEATS):
        turn.held[seat] = at[HELD + seat]
    if at[HEIGHT] > 0:
        turn.held[at[PILE] & 3] |= turn.bit[at[CELL]]
    for gain in range(GAINS):
        turn.end[gain] = 0
    line = _line(turn, at[OWN_MARKERS])
    rings, walls = at[ELIMINATED] + (line != 0 and turn.held[0] != 0), at[WALLS] | line
    _note(turn, turn.end, rings, walls)
    if turn.held[0] == 0:
        return
    for seat in range(-1, len(turn.markers)):
        border = at[OWN_MARKERS] if seat == 0 else 0
        if seat > 0:
            border = at[OTHER_MARKERS] & turn.markers[seat]
        rest = inside = turn.board & ~walls & ~border
        if popcount(walls | border) < turn.corner:
            continue
        while rest != 0:
            area = _first_area(turn, rest)
            rest &= ~area
            if area != inside:
                _claim(turn, step, area, rings, walls)


@kernel
def _land(turn: Turn, step: int, new: int, cell: int, passed: int, target: int) -> None:
    """Write step `new`: the stack of `step` has gone to `cell`, over `target` unless that is -1."""
    at, to, landing = turn.steps[step], turn.steps[new], turn.bit[cell]
    pile, height, own, other = at[PILE], at[HEIGHT], at[OWN_MARKERS], at[OTHER_MARKERS]
    for seat in range(_SEATS):
        to[HELD + seat] = at[HELD + seat]
    if target >= 0:
        captured, left = _stack_on(turn, step, target)
        to[HELD + (captured & 3)] &= ~turn.bit[target]
        if left > 1:
            to[HELD + (captured >> 2 & 3)] |= turn.bit[target]
        pile |= (captured & 3) << 2 * height
        height = min(height + 1, MAX_RINGS)
    paid = int64((own | other) & landing != 0)
    to[CELL], to[PILE], to[HEIGHT] = cell, pile >> 2 * paid, height - paid
    to[ELIMINATED] = at[ELIMINATED] + paid
    to[OWN_MARKERS] = own & ~passed & ~landing | other & passed | turn.bit[at[CELL]]
    to[OTHER_MARKERS] = other & ~passed & ~landing
    to[WALLS] = at[WALLS] | own & passed
    to[PARENT], to[TARGET], to[PATH] = step, target, passed | landing
    to[FIRST_LANDING] = cell if step == START else at[FIRST_LANDING]


@kernel
def _go_on(turn: Turn, step: int, steps: int, moves: bool, dull: int) -> int:
    """Add the captures after `step`, and its plain `moves`; returns the new number of `steps`.

    Of moves that touch only `dull` cells one stands for all. What has no room is only counted.
    """
    at = turn.steps[step]
    stacks = at[HELD] | at[HELD + 1] | at[HELD + 2] | at[HELD + 3]
    height, walls, cap, wanted = at[HEIGHT], at[WALLS], _cap(at[PILE], at[HEIGHT]), turn.board
    for direction in range(turn.neighbours.shape[1]):
        if not moves and turn.rays[at[CELL], direction] & stacks == 0:
            continue
        cell = turn.neighbours[at[CELL], direction]
        passed, target, distance = int64(0), int64(-1), 1
        while cell >= 0 and walls & turn.bit[cell] == 0:
            way = passed | int64(turn.bit[cell])
            if stacks & turn.bit[cell] != 0:
                if target >= 0:
                    break
                pile, rings = _stack_on(turn, step, cell)
                if _cap(pile, rings) > cap:
                    break
                target = cell
            elif distance >= height and (target >= 0 or (moves and way & wanted != 0)):
                if steps < MAX_STEPS:
                    _land(turn, step, steps, cell, passed, target)
                steps += 1
                if way & ~dull == 0:
                    wanted = ~dull
            cell, passed, distance = turn.neighbours[cell, direction], way, distance + 1
    return steps


@kernel
def explore_stack(
    turn: Turn, cell: int, placed: int, moves: bool, deep: bool, best: Integers, landings: Integers
) -> None:
    """Follow the stack on `cell`, with `placed` more rings on it, to the ends of its turn.

    Unless it `moves` it must capture; only if `deep` does it capture after a plain move. Raises
    `best` [GAINS] to the most that ends gain, and where nothing is placed also `landings` [cells,
    GAINS], by where the stack goes first.
    """
    start, bit = turn.steps[START], turn.bit[cell]
    holder = HELD + (turn.piles[cell] & 3)
    held = start[holder]
    start[holder] &= ~bit
    start[CELL], start[PILE] = cell, turn.piles[cell] << 2 * placed
    start[HEIGHT] = turn.heights[cell] + placed
    # Plain moves that touch no marker and stay in the largest area are taken to gain the same.
    # A line that the marker left behind completes is a wall by then.
    walls = start[WALLS] | _line(turn, start[OWN_MARKERS] | bit)
    dull = ~find_enclosed_cells(turn, walls | start[OWN_MARKERS] | bit)
    for seat in range(len(turn.markers)):
        dull &= ~turn.markers[seat] & ~start[HELD + seat]
        dull &= ~find_enclosed_cells(turn, walls | turn.markers[seat])
    step, steps = int64(1), _go_on(turn, START, int64(1), moves, 0 if deep else dull)
    has_dull = False
    while step < min(steps, MAX_STEPS):
        at, before = turn.steps[step], steps
        if at[HEIGHT] > 0 and at[PILE] & 3 == 0 and (at[TARGET] >= 0 or deep):
            steps = _go_on(turn, step, steps, NO, dull)
        ends = at[TARGET] < 0 or steps == before
        if placed > 0 and at[PARENT] == START and at[PATH] & ~dull == 0:
            ends, has_dull = not has_dull, True
        if ends:
            score_turn_end(turn, step)
            merge_max(turn.end, best)
            if placed == 0:
                merge_max(turn.end, landings[at[FIRST_LANDING]])
        step += 1
    start[holder], start[CELL], start[HEIGHT] = held, -1, 0


@kernel
def merge_max(gains: Integers, most: Integers) -> None:
    """Raise each of `most` to that of `gains`."""
    for gain in range(GAINS):
        most[gain] = max(most[gain], gains[gain])
