"""Lookahead features: the maximum gain that each choice can achieve before the end of the turn.

Most small-board games end with a claim of nearly the whole board, which is one of thousands of ways
to finish a turn. A 3 x 3 convolution cannot detect enclosed areas, so a network that sees only the
board rates such positions as even. Like KataGo's ladder features (Wu 2019), these features supply
the consequences of the rules and leave the network to learn their value.

The features are computed from the input planes alone. For each cell they are, in order:

- `turns.GAINS` values for each kind of choice: placing one ring, placing two, moving the stack (or
  claiming the area that starts at this cell), and landing here;
- whether the cell is enclosed by the mover's markers, and whether it is enclosed by an opponent's;
- global gains of the best choice, and of skipping the placement or capture;
- global values per seat: stack count, has no stack, has one stack, marker count, rings on the board
  and has an empty hand.

Trained models depend on these definitions. To change one, add a field to `Architecture`.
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
from ringrift.train.network.bitboards import contains, empty_like, popcount, single_like
from ringrift.train.network.turns import GAINS, HELD, START, Turn, merge_max
from ringrift.train.network.vectors import Floats, Integers

PLACE_ONE, PLACE_TWO, LEAVE, LAND = range(4)
KINDS = 4
CUT_OFF = KINDS * GAINS
BEST = CUT_OFF + 2
DECLINED = BEST + GAINS
_FIRST_SEAT, _FEATURES_PER_SEAT = DECLINED + GAINS, 6

# Offsets within the seat planes and the turn planes of `engine.kernels.encoding`.
_CONTROLS, _HEIGHT, _CAP, _BURIED, _NEXT_OWNER, _MARKER, _WALL, _HAND, _ELIMINATED = range(9)
_MUST, _OWES_RING, _OWES_CAP = 1, 2, 3


def lookahead_size(players: int) -> int:
    """Return the number of lookahead features per cell."""
    return _FIRST_SEAT + _FEATURES_PER_SEAT * players


class LookaheadScratch(NamedTuple):
    """Per-thread buffers for computing lookahead features in one game configuration."""

    tables: Tables
    turn: Turn
    gains: Integers  # [KINDS, squares, GAINS]
    best: Integers  # [GAINS]
    declined: Integers  # [GAINS]


def new_lookahead_scratch(config: Config) -> LookaheadScratch:
    """Allocate lookahead buffers for a game configuration."""
    turn = turns.new_turn(config)
    gains = np.zeros((KINDS, len(turn.piles), GAINS), np.int64)
    return LookaheadScratch(tables_for(config), turn, gains, *np.zeros((2, GAINS), np.int64))


@kernel
def write_lookahead_features(look: LookaheadScratch, rows: Floats) -> None:
    """Fill the trailing lookahead channels of `rows` [B, cells, planes + features] in place."""
    for position in range(len(rows)):
        _write_position_features(look, rows[position])


@kernel
def _write_position_features(look: LookaheadScratch, rows: Floats) -> None:
    t, turn = look.tables, look.turn
    _decode_board(t, turn, rows)
    _explore_choices(look, rows)
    start, first = turn.boards[START], t.planes
    current_lead = turns.LEAD_OFFSET + popcount(start[HELD])
    own = turns.find_enclosed_cells(turn, start[turns.WALLS] | turn.markers[0])
    other = empty_like(own)
    for seat in range(1, t.players):
        current_lead -= popcount(start[HELD + seat])
        other |= turns.find_enclosed_cells(turn, start[turns.WALLS] | turn.markers[seat])
    for cell in range(t.cells):
        out, square = rows[cell, first:], turn.squares[cell]
        for i in range(CUT_OFF):
            out[i] = 0
        for kind in range(KINDS):
            if look.gains[kind, square, turns.POSSIBLE]:
                merge_max(look.gains[kind, square], look.best)
                _write_gains(look.gains[kind, square], current_lead, out[kind * GAINS :])
        out[CUT_OFF], out[CUT_OFF + 1] = contains(own, square), contains(other, square)
    merge_max(look.declined, look.best)
    _write_gains(look.best, current_lead, rows[0, first + BEST :])
    _write_gains(look.declined, current_lead, rows[0, first + DECLINED :])
    for seat in range(t.players):
        out, stacks = (
            rows[0, first + _FIRST_SEAT + _FEATURES_PER_SEAT * seat :],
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
def _write_gains(gains: Integers, current_lead: int, out: Floats) -> None:
    """Write gains scaled to roughly unit range, with the stack lead relative to `current_lead`."""
    out[turns.POSSIBLE] = gains[turns.POSSIBLE]
    out[turns.WINS] = gains[turns.WINS]
    out[turns.RINGS] = math.sqrt(gains[turns.RINGS]) / 2
    out[turns.TERRITORY] = math.sqrt(gains[turns.TERRITORY]) / 4
    out[turns.LEAD] = gains[turns.POSSIBLE] * (gains[turns.LEAD] - current_lead) / 2


@kernel
def _denormalize(fraction: float, scale: int) -> int:
    """Recover the integer that a plane stores as a fraction of `scale`."""
    return int64(fraction * scale + 0.5)


@kernel
def _decode_board(t: Tables, turn: Turn, rows: Floats) -> None:
    """Reconstruct the starting position of `turn` from the input planes."""
    start, lead, territory = turn.boards[START], 0, 0
    for buffer in (turn.steps[START], turn.piles, turn.heights, turn.rings):
        buffer.fill(0)
    for sets in (start, turn.markers):
        for i in range(len(sets)):
            sets[i] = empty_like(sets[i])
    for cell in range(t.cells):
        bit = single_like(turn.board[0], turn.squares[cell])
        for seat in range(t.players):
            first = SEAT_PLANES * seat
            if rows[cell, first + _MARKER] > 0:
                turn.markers[seat] |= bit
                start[turns.OTHER_MARKERS if seat else turns.OWN_MARKERS] |= bit
            elif rows[cell, first + _WALL] > 0:
                start[turns.WALLS] |= bit
                territory += seat == 0
                lead += -1 if seat else 1
            elif rows[cell, first + _CONTROLS] > 0:
                start[HELD + seat] |= bit
                _decode_stack(turn, rows[cell], turn.squares[cell], seat)
                break
    turn.steps[START, turns.CELL] = -1
    turn.lacking[turns.RINGS] = t.threshold - _denormalize(rows[0, _ELIMINATED], t.threshold)
    turn.lacking[turns.TERRITORY] = max(t.territory - territory, 1 - lead)
    turns.begin_turn(turn)


@kernel
def _decode_stack(turn: Turn, planes: Floats, cell: int, holder: int) -> None:
    """Reconstruct a stack. The planes give the exact order only for the cap and the next ring."""
    players = len(turn.markers)
    cap = max(1, _denormalize(planes[SEAT_PLANES * holder + _CAP], int64(10)))
    _add_rings_below(turn, cell, holder, cap)
    next_owner = holder
    for seat in range(players):
        if planes[SEAT_PLANES * seat + _NEXT_OWNER] > 0:
            next_owner = seat
    for i in range(players):
        seat = (next_owner + i) % players
        buried = _denormalize(planes[SEAT_PLANES * seat + _BURIED], int64(5))
        _add_rings_below(turn, cell, seat, buried - (cap - 1 if seat == holder else 0))


@kernel
def _add_rings_below(turn: Turn, cell: int, seat: int, rings: int) -> None:
    for _ in range(min(rings, turns.MAX_RINGS - turn.heights[cell])):
        turn.piles[cell] |= seat << 2 * turn.heights[cell]
        turn.heights[cell] += 1
        turn.rings[seat] += 1


@kernel
def _explore_choices(look: LookaheadScratch, rows: Floats) -> None:
    """Compute the gains of every choice in the current phase, including skipping."""
    t, turn, gains = look.tables, look.turn, look.gains
    start, phases = turn.steps[START], rows[0, SEAT_PLANES * t.players :]
    gains.fill(0)
    look.best.fill(0)
    look.declined.fill(0)
    can_place = phases[RING_PLACEMENT] > 0
    can_move = can_place or phases[MOVEMENT] > 0
    movers = held = turn.boards[START, HELD]
    for cell in range(t.cells):
        if rows[cell, SEAT_PLANES * t.players + PHASE_PLANES + _MUST] > 0:
            movers = held & single_like(held, turn.squares[cell])
    if not (can_move or phases[CHAIN_CAPTURE] > 0):
        if phases[PHASE_PLANES + _OWES_RING] > 0:
            start[turns.ELIMINATED] = 1
        if phases[PHASE_PLANES + _OWES_CAP] > 0:
            start[turns.ELIMINATED] = turns.largest_cap(turn, START, held)
        turn.claims.fill(0)
        turns.score_turn_end(turn, START)
        merge_max(turn.end, look.declined)
        if phases[CAPTURE] == 0:
            for cell in turn.squares:
                merge_max(turn.claims[cell], gains[LEAVE, cell])
            return
    for cell in turn.squares:
        if contains(movers, cell):
            turns.explore_stack(
                turn, cell, int64(0), can_move, turns.YES, gains[LEAVE, cell], gains[LAND]
            )
            if can_place:
                merge_max(gains[LEAVE, cell], look.declined)
    if can_place:
        _explore_placements(turn, _denormalize(rows[0, _HAND], t.rings), gains)


@kernel
def _explore_placements(turn: Turn, hand: int, gains: Integers) -> None:
    """Compute the gains of placing on each existing stack and of creating promising new stacks.

    New stacks account for nearly all ways to finish a turn. A large claim needs an area where some
    seat has no stack, so new stacks are searched in depth only if the mover has no stack or an
    opponent has at most one.
    """
    start = turn.boards[START]
    tactical = not start[HELD]
    for seat in range(1, len(turn.markers)):
        tactical |= turn.rings[seat] > 0 and popcount(start[HELD + seat]) <= 1
    taken = start[turns.WALLS] | start[turns.OWN_MARKERS] | start[turns.OTHER_MARKERS]
    for cell in turn.squares:
        if not contains(taken, cell):
            is_new = turn.heights[cell] == 0
            for kind in range(min(hand, 2 if tactical and is_new else 1)):
                deep = tactical or not is_new
                turns.explore_stack(
                    turn, cell, kind + 1, turns.YES, deep, gains[kind, cell], gains[LAND]
                )


class Lookahead(nn.Module):
    """The module that appends lookahead features to the input and assembles policy logits.

    A move's features are stored at its origin and destination, so its logit is the sum of one
    output from each of those cells.

    Attributes:
        outputs: Policy outputs per cell: origin, destination, then the non-movement policy planes.
        terms: int64[2, actions] indices of both summands in the flattened [cells + 1, outputs]
            array, whose last row is 0.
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
        """Extend `[B, cells, P]` to `[B, cells, P + features]`. This always runs on the CPU."""
        t = tables_for(self.config)
        if planes.shape[1:] != (t.cells, t.planes):  # the kernel would write out of bounds
            raise ValueError(
                f"Input planes have the wrong shape for {self.config.name}. "
                "Encode positions with `write_planes`."
            )
        rows = planes.detach().float().cpu().contiguous()
        rows = functional.pad(rows, (0, lookahead_size(t.players)))
        write_lookahead_features(new_lookahead_scratch(self.config), rows.numpy())
        return rows.to(planes)

    def logits(self, said: Tensor) -> Tensor:
        """Convert per-cell outputs `[B, cells, outputs]` to policy logits `[B, actions]`."""
        # Each output's gradient sums over many moves, which needs more precision than bfloat16.
        said = said.to(torch.promote_types(said.dtype, torch.float32))
        flat = functional.pad(said, (0, 0, 0, 1)).flatten(1)
        one, other = (flat.gather(1, indices.expand(len(flat), -1)) for indices in self.terms)
        return one + other
