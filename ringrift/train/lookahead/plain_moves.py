"""Score all plain first moves of a new stack at once, on a small board (see `narrow_search`).

Over half of the search's steps are such moves. Few of them can form a line or an area, and the
gains of the others follow from the markers on the stack's rays.
"""

from ringrift.engine.compiler.bitboards import lowest_square, popcount, remove_lowest
from ringrift.engine.compiler.jit import int64, kernel, uint64
from ringrift.train.lookahead.areas import may_cut
from ringrift.train.lookahead.rays import count_longest_span, cut_rays
from ringrift.train.lookahead.scoring import record_result
from ringrift.train.lookahead.turns import (
    CELL,
    HEIGHT,
    LEAD_OFFSET,
    MAX_PLACED,
    OTHER_MARKERS,
    OWN_COLOR,
    OWN_MARKERS,
    STACK_LEAD,
    START,
    WALLS,
    Turn,
)

_ALWAYS, _NEXT_TO_ORIGIN = range(2)  # the rows of `Turn.sharp`


@kernel
def find_sharp_markers(turn: Turn) -> None:
    """Set `turn.sharp`: the markers that may form a line or an area if a stack crosses them."""
    start, rays = turn.boards[START], turn.rays
    own, markers = start[OWN_MARKERS], start[OWN_MARKERS] | start[OTHER_MARKERS]
    empty = turn.board[0] & ~start[WALLS] & ~markers
    turn.sharp[_ALWAYS] = turn.sharp[_NEXT_TO_ORIGIN] = 0
    while markers:
        cell, markers = lowest_square(markers), remove_lowest(markers)
        # A cell that loses its marker must join an area, and the origin may take one neighbor.
        is_sharp = popcount(rays.sides[cell] & empty) < 2
        if own >> cell & 1:  # It collapses, which removes it from the areas of the other colors.
            for color in range(len(turn.insides)):
                is_sharp |= color != OWN_COLOR and may_cut(turn.areas, turn.insides[color], cell)
        else:  # It flips.
            inside, span = turn.insides[OWN_COLOR], count_longest_span(rays, own, cell)
            is_sharp |= span >= turn.line - 1 or may_cut(turn.areas, inside, cell)
            is_surrounded = popcount(rays.neighbors[cell] & inside) == popcount(turn.ring)
            turn.sharp[_NEXT_TO_ORIGIN] |= int64(span >= turn.line - 2 or not is_surrounded) << cell
        turn.sharp[_ALWAYS] |= int64(is_sharp) << cell


@kernel
def score_plain_moves(turn: Turn, free: int, variants: int) -> int:
    """Record what the plain moves in the ray set `free` gain without a line or a claim.

    The marker that the stack leaves must form neither.

    Returns:
        The ray set of the moves that may gain more.
    """
    start, boards, rays = turn.steps[START], turn.boards[START], turn.rays
    origin = start[CELL] & 63
    cells = (boards[OWN_MARKERS] | boards[OTHER_MARKERS]) & rays.aligned[origin]
    sharp_cells = turn.sharp[_ALWAYS] | turn.sharp[_NEXT_TO_ORIGIN] & rays.neighbors[origin]
    markers = own = sharp = int64(0)
    while cells:
        cell, cells = lowest_square(cells), remove_lowest(cells)
        bit = int64(rays.bits[origin, uint64(cell)])
        markers |= 1 << bit
        own |= (boards[OWN_MARKERS] >> cell & 1) << bit
        sharp |= (sharp_cells >> cell & 1) << bit
    for variant in range(MAX_PLACED):
        height = start[HEIGHT] - variant
        landings = free & rays.far[uint64(max(height, 0))]
        if variants >> variant & 1 and landings:
            territory = _count_passed(turn, origin, own, landings)
            survives = (height > 1) | (landings & ~markers != 0)
            lead = LEAD_OFFSET + start[STACK_LEAD] + survives
            record_result(turn, 1 << variant, int64(landings & markers != 0), territory, lead)
    sharp |= markers & markers << 1  # Adjacent markers affect each other.
    return free & ~cut_rays(rays, int64(rays.edges[origin] | sharp))


@kernel
def _count_passed(turn: Turn, origin: int, markers: int, landings: int) -> int:
    """Return the largest number of `markers` that a move to one of `landings` passes."""
    rays, count = turn.rays, int64(0)
    while True:
        reached = cut_rays(rays, rays.edges[origin] | markers) << 1 | rays.adjacent
        if not landings & ~reached:
            return count
        markers &= ~reached
        count += 1
