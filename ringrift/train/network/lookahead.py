"""Tells a network what each choice can gain before the turn is over: its outlook.

Most games on the small boards end with the claim of nearly the whole board, at the end of one turn
among thousands. Filters of 3 x 3 cells cannot tell whether an area is cut off, so a network that
sees only the board takes such a position for an even one. As KataGo is told of ladders (Wu 2019),
it is told what the rules allow here, and learns by itself what that is worth.

The outlook follows from the engine's planes alone. A cell has, in this order:

- the `turns.GAINS` of each kind of choice there: to place 1 ring, to place 2, to move the stack or
  claim the area that begins there, to land there;
- whether the mover's markers cut it off, and whether those of another seat do;
- as all other cells: the gains of the best choice, and of declining to place or to capture; and of
  each seat its stacks, whether there is none, whether there is one, its markers, its rings on the
  board, and whether its hand is empty.

Trained networks depend on what each number means. To change that, add a field to `Architecture`.
"""

import math
from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn import functional

from ringrift.engine.config import Config
from ringrift.engine.jit import int64, kernel
from ringrift.engine.state import (
    CAPTURE,
    CHAIN_CAPTURE,
    MOVEMENT,
    PHASE_PLANES,
    PLACE_PLANES,
    RING_PLACEMENT,
    SEAT_PLANES,
    Tables,
    tables_for,
)
from ringrift.train.network import turns
from ringrift.train.network.turns import GAINS, HELD, START, Turn, merge_max, popcount
from ringrift.train.network.vectors import Floats, Integers

PLACE_ONE, PLACE_TWO, LEAVE, LAND = range(4)
KINDS = 4
CUT_OFF = KINDS * GAINS
BEST = CUT_OFF + 2
DECLINED = BEST + GAINS
_FIRST_SEAT, _OF_A_SEAT = DECLINED + GAINS, 6

# The planes of a seat, and of the turn, in `engine.kernels.encoding`.
_CONTROLS, _HEIGHT, _CAP, _BURIED, _HEIR, _MARKER, _WALL, _HAND, _ELIMINATED = range(9)
_MUST, _OWES_RING, _OWES_CAP = 1, 2, 3


def lookahead_size(players: int) -> int:
    """How many numbers the outlook has for a cell."""
    return _FIRST_SEAT + _OF_A_SEAT * players


class LookaheadScratch(NamedTuple):
    """What one thread needs to write outlooks of one configuration."""

    tables: Tables
    turn: Turn
    gains: Integers  # [KINDS, cells, GAINS]
    best: Integers  # [GAINS]
    declined: Integers  # [GAINS]


def new_lookahead_scratch(config: Config) -> LookaheadScratch:
    """Room for the outlooks of a board of up to `turns.MOST_CELLS`."""
    t = tables_for(config)
    gains = np.zeros((KINDS, t.cells, GAINS), np.int64)
    return LookaheadScratch(t, turns.new_turn(config), gains, *np.zeros((2, GAINS), np.int64))


@kernel
def write_lookahead_features(look: LookaheadScratch, rows: Floats) -> None:
    """Write the outlook of each cell behind its planes, in `rows` [B, cells, planes + outlook]."""
    for position in range(len(rows)):
        _write_outlook(look, rows[position])


@kernel
def _write_outlook(look: LookaheadScratch, rows: Floats) -> None:
    t, turn = look.tables, look.turn
    _read_board(t, turn, rows)
    _try_choices(look, rows)
    start, first = turn.steps[START], t.planes
    even = turns.LEAD_OFFSET + popcount(start[HELD])
    own, other = turns.find_enclosed_cells(turn, start[turns.WALLS] | turn.markers[0]), 0
    for seat in range(1, t.players):
        even -= popcount(start[HELD + seat])
        other |= turns.find_enclosed_cells(turn, start[turns.WALLS] | turn.markers[seat])
    for cell in range(t.cells):
        out = rows[cell, first:]
        for i in range(CUT_OFF):
            out[i] = 0
        for kind in range(KINDS):
            if look.gains[kind, cell, turns.POSSIBLE]:
                merge_max(look.gains[kind, cell], look.best)
                _write_gains(look.gains[kind, cell], even, out[kind * GAINS :])
        out[CUT_OFF], out[CUT_OFF + 1] = own >> cell & 1, other >> cell & 1
    merge_max(look.declined, look.best)
    _write_gains(look.best, even, rows[0, first + BEST :])
    _write_gains(look.declined, even, rows[0, first + DECLINED :])
    for seat in range(t.players):
        out, stacks = (
            rows[0, first + _FIRST_SEAT + _OF_A_SEAT * seat :],
            popcount(start[HELD + seat]),
        )
        out[0], out[1], out[2] = stacks / 4, stacks == 0, stacks == 1
        out[3], out[4] = popcount(turn.markers[seat]) / 8, turn.rings[seat] / 8
        out[5] = rows[0, SEAT_PLANES * seat + _HAND] == 0
    shared = rows[0, first + BEST :]
    for cell in range(1, t.cells):
        out = rows[cell, first + BEST :]
        for i in range(len(shared)):
            out[i] = shared[i]


@kernel
def _write_gains(gains: Integers, even: int, out: Floats) -> None:
    """Write gains as numbers of about 1; the lead counts from what is `even` with the present."""
    out[turns.POSSIBLE] = gains[turns.POSSIBLE]
    out[turns.WINS] = gains[turns.WINS]
    out[turns.RINGS] = math.sqrt(gains[turns.RINGS]) / 2
    out[turns.TERRITORY] = math.sqrt(gains[turns.TERRITORY]) / 4
    out[turns.LEAD] = gains[turns.POSSIBLE] * (gains[turns.LEAD] - even) / 2


@kernel
def _whole(share: float, of: int) -> int:
    """The number that a plane shows as a share of another."""
    return int64(share * of + 0.5)


@kernel
def _read_board(t: Tables, turn: Turn, rows: Floats) -> None:
    """Make the position that planes show the start of `turn`."""
    start, lead, territory = turn.steps[START], 0, 0
    for room in (start, turn.piles, turn.heights, turn.markers, turn.rings):
        room.fill(0)
    for cell in range(t.cells):
        for seat in range(t.players):
            first, bit = SEAT_PLANES * seat, turn.bit[cell]
            if rows[cell, first + _MARKER] > 0:
                turn.markers[seat] |= bit
                start[turns.OTHER_MARKERS if seat else turns.OWN_MARKERS] |= bit
            elif rows[cell, first + _WALL] > 0:
                start[turns.WALLS] |= bit
                territory += seat == 0
                lead += -1 if seat else 1
            elif rows[cell, first + _CONTROLS] > 0:
                start[HELD + seat] |= bit
                _read_stack(turn, rows[cell], cell, seat)
                break
    start[turns.CELL] = -1
    turn.lacking[turns.RINGS] = t.threshold - _whole(rows[0, _ELIMINATED], t.threshold)
    turn.lacking[turns.TERRITORY] = max(t.territory - territory, 1 - lead)


@kernel
def _read_stack(turn: Turn, planes: Floats, cell: int, holder: int) -> None:
    """Pile up the cap and the ring below it; planes do not show the order of the others."""
    players = len(turn.markers)
    cap = max(1, _whole(planes[SEAT_PLANES * holder + _CAP], int64(10)))
    _put_under(turn, cell, holder, cap)
    heir = holder
    for seat in range(players):
        if planes[SEAT_PLANES * seat + _HEIR] > 0:
            heir = seat
    for i in range(players):
        seat = (heir + i) % players
        buried = _whole(planes[SEAT_PLANES * seat + _BURIED], int64(5))
        _put_under(turn, cell, seat, buried - (cap - 1 if seat == holder else 0))


@kernel
def _put_under(turn: Turn, cell: int, seat: int, rings: int) -> None:
    for _ in range(min(rings, turns.MAX_RINGS - turn.heights[cell])):
        turn.piles[cell] |= seat << 2 * turn.heights[cell]
        turn.heights[cell] += 1
        turn.rings[seat] += 1


@kernel
def _try_choices(look: LookaheadScratch, rows: Floats) -> None:
    """Find the gains of every choice of the phase, and of declining."""
    t, turn, gains = look.tables, look.turn, look.gains
    start, phases = turn.steps[START], rows[0, SEAT_PLANES * t.players :]
    gains.fill(0)
    look.best.fill(0)
    look.declined.fill(0)
    places = phases[RING_PLACEMENT] > 0
    moves = places or phases[MOVEMENT] > 0
    must = 0
    for cell in range(t.cells):
        if rows[cell, SEAT_PLANES * t.players + PHASE_PLANES + _MUST] > 0:
            must = turn.bit[cell]
    if not (moves or phases[CHAIN_CAPTURE] > 0):
        if phases[PHASE_PLANES + _OWES_RING] > 0:
            start[turns.ELIMINATED] = 1
        if phases[PHASE_PLANES + _OWES_CAP] > 0:
            start[turns.ELIMINATED] = turns.largest_cap(turn, START, start[HELD])
        turn.claims.fill(0)
        turns.score_turn_end(turn, START)
        merge_max(turn.end, look.declined)
        if phases[CAPTURE] == 0:
            for cell in range(t.cells):
                merge_max(turn.claims[cell], gains[LEAVE, cell])
            return
    movers = start[HELD] & must if must else start[HELD]
    for cell in range(t.cells):
        if movers & turn.bit[cell]:
            turns.explore_stack(
                turn, cell, int64(0), moves, turns.YES, gains[LEAVE, cell], gains[LAND]
            )
            if places:
                merge_max(gains[LEAVE, cell], look.declined)
    if places:
        _try_placements(turn, _whole(rows[0, _HAND], t.rings), gains)


@kernel
def _try_placements(turn: Turn, hand: int, gains: Integers) -> None:
    """Find the gains of placing a ring on each stack, and of the likeliest new stacks.

    Nearly all ends of a turn are those of new stacks. A large claim needs an area in which some
    seat has no stack, so they are followed in depth only when a seat is about to have one or none.
    """
    start = turn.steps[START]
    sharp = start[HELD] == 0
    for seat in range(1, len(turn.markers)):
        sharp |= turn.rings[seat] > 0 and popcount(start[HELD + seat]) <= 1
    taken = start[turns.WALLS] | start[turns.OWN_MARKERS] | start[turns.OTHER_MARKERS]
    for cell in range(len(turn.bit)):
        if taken & turn.bit[cell] == 0:
            is_new = turn.heights[cell] == 0
            for kind in range(min(hand, 2 if sharp and is_new else 1)):
                deep = sharp or not is_new
                turns.explore_stack(
                    turn, cell, kind + 1, turns.YES, deep, gains[kind, cell], gains[LAND]
                )


class Lookahead(nn.Module):
    """Puts the outlook behind the planes of each cell, and makes logits of what cells say.

    The outlook of a move lies where it starts and where it lands, so its logit is the sum of an
    output of each. A cell has `outputs`: these two, then the engine's other planes of choices.
    `terms` int64[2, actions] are the places of both summands in the flat [cells + 1, outputs],
    whose last row is 0.
    """

    terms: Tensor

    def __init__(self, config: Config) -> None:
        super().__init__()
        t = tables_for(config)
        self.config = config
        grid, moves = t.height * t.width, t.directions * t.distances
        others = np.r_[:PLACE_PLANES, PLACE_PLANES + moves : t.actions // grid]
        self.outputs = 2 + len(others)
        terms = np.full((2, t.actions // grid, grid), t.cells * self.outputs)
        first = np.arange(t.cells) * self.outputs
        terms[0, others[:, None], t.grid] = first + np.arange(2, self.outputs)[:, None]
        for direction in range(t.directions):
            cells = np.arange(t.cells)
            for distance in range(t.distances):
                cells = np.where(cells < 0, -1, t.nbr[cells, direction])
                plane, lands = PLACE_PLANES + direction * t.distances + distance, cells >= 0
                terms[:, plane, t.grid[lands]] = first[lands], first[cells[lands]] + 1
        self.register_buffer("terms", torch.as_tensor(terms).flatten(1), persistent=False)

    def forward(self, planes: Tensor) -> Tensor:
        """`[B, cells, P]` to `[B, cells, P + outlook]`, by way of the processor."""
        t = tables_for(self.config)
        if planes.shape[1:] != (t.cells, t.planes):  # the kernel would write beyond them
            raise ValueError(f"planes are not those of {self.config.name}; use `write_planes`.")
        rows = planes.detach().float().cpu().contiguous()
        rows = functional.pad(rows, (0, lookahead_size(t.players)))
        write_lookahead_features(new_lookahead_scratch(self.config), rows.numpy())
        return rows.to(planes)

    def logits(self, said: Tensor) -> Tensor:
        """`[B, cells, outputs]` to `[B, actions]`."""
        # An output's gradient is a sum over many moves, too fine for bfloat16.
        said = said.to(torch.promote_types(said.dtype, torch.float32))
        flat = functional.pad(said, (0, 0, 0, 1)).flatten(1)
        one, other = (flat.gather(1, places.expand(len(flat), -1)) for places in self.terms)
        return one + other
