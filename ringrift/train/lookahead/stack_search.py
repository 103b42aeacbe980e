"""Explore the rest of a turn for one stack, with the search that suits the board (see `turns`)."""

from ringrift.engine.compiler.bitboards import (
    Bitboard,
    lowest_square,
    remove_lowest,
    select_by_width,
    single_like,
)
from ringrift.engine.compiler.jit import int64, kernel
from ringrift.engine.compiler.vectors import Integers
from ringrift.train.lookahead.narrow_search import FIRST_LANDING_ROW, search_variants
from ringrift.train.lookahead.plain_moves import find_sharp_markers
from ringrift.train.lookahead.scoring import clear_gains, merge_result
from ringrift.train.lookahead.turns import (
    CELL,
    HEIGHT,
    HELD,
    LEAD,
    PILE,
    RINGS,
    STACK_LEAD,
    START,
    TERRITORY,
    YES,
    Turn,
    count_for_mover,
)
from ringrift.train.lookahead.wide_search import score_remote_stack, search_stack


@kernel
def _lift_stack(turn: Turn, cell: int, placed: int) -> None:
    """Make the stack on `cell`, with `placed` more rings, the moving stack of `START`."""
    start = turn.steps[START]
    start[CELL], start[PILE] = cell, turn.piles[cell] << 2 * placed
    start[HEIGHT] = turn.heights[cell] + placed
    if turn.heights[cell] > 0:
        turn.boards[START, HELD + (turn.piles[cell] & 3)] &= ~single_like(turn.board[0], cell)
        start[STACK_LEAD] -= count_for_mover(turn.piles[cell], turn.heights[cell])


@kernel
def _lower_stack(turn: Turn, cell: int) -> None:
    """Undo `_lift_stack`."""
    start = turn.steps[START]
    start[CELL], start[HEIGHT] = -1, 0
    if turn.heights[cell] > 0:
        turn.boards[START, HELD + (turn.piles[cell] & 3)] |= single_like(turn.board[0], cell)
        start[STACK_LEAD] += count_for_mover(turn.piles[cell], turn.heights[cell])


@kernel
def _merge_row(turn: Turn, row: int, gains: Integers) -> None:
    result = turn.results[row]
    if result[LEAD]:
        merge_result(turn, gains, result[RINGS], result[TERRITORY], result[LEAD])


@kernel
def _explore_narrow(
    turn: Turn,
    _like: Bitboard,
    cell: int,
    placed: int,
    moves: bool,
    deep: bool,
    best: Integers,
    landings: Integers,
) -> None:
    _lift_stack(turn, cell, placed)
    cells = search_variants(turn, placed, int64(1), moves, deep)
    _lower_stack(turn, cell)
    if placed:
        _merge_row(turn, int64(1), best)
        clear_gains(turn.results[1])
        return
    while cells:
        landing, cells = lowest_square(cells), remove_lowest(cells)
        _merge_row(turn, FIRST_LANDING_ROW + landing, best)
        _merge_row(turn, FIRST_LANDING_ROW + landing, landings[landing])
        clear_gains(turn.results[FIRST_LANDING_ROW + landing])


@kernel
def _explore_wide(
    turn: Turn,
    _like: Bitboard,
    cell: int,
    placed: int,
    moves: bool,
    deep: bool,
    best: Integers,
    landings: Integers,
) -> None:
    if moves and turn.heights[cell] == 0 and score_remote_stack(turn, cell, placed, deep, best):
        return
    _lift_stack(turn, cell, placed)
    search_stack(turn, placed, moves, deep, best, landings)
    _lower_stack(turn, cell)


_explore = select_by_width(_explore_narrow, _explore_wide)


@kernel
def explore_stack(
    turn: Turn, cell: int, placed: int, moves: bool, deep: bool, best: Integers, landings: Integers
) -> None:
    """Explore the rest of the turn for one stack and record the maximum gains.

    Args:
        turn: The starting position and scratch buffers, after `begin_turn`. If captures are
            shared, a deep search for a new stack also needs `onward` for the same number of rings.
        cell: The stack's square.
        placed: Number of rings to place on the cell first.
        moves: Allow a non-capturing first move.
        deep: Also explore captures after a non-capturing move.
        best: [GAINS] running maximum, updated in place.
        landings: [squares, GAINS] running maxima by first destination, updated if `placed` is 0.
    """
    _explore(turn, turn.board[0], cell, placed, moves, deep, best, landings)


@kernel
def _prepare_narrow(turn: Turn, _like: Bitboard) -> None:
    find_sharp_markers(turn)


@kernel
def _prepare_wide(_turn: Turn, _like: Bitboard) -> None:
    pass


_prepare = select_by_width(_prepare_narrow, _prepare_wide)


@kernel
def prepare_new_stacks(turn: Turn) -> None:
    """Prepare to explore new stacks, after `begin_turn`."""
    _prepare(turn, turn.board[0])


@kernel
def _explore_together(turn: Turn, _like: Bitboard, cell: int, gains: Integers) -> None:
    highest = len(gains)
    _lift_stack(turn, cell, highest)
    search_variants(turn, highest, (1 << highest) - 1, YES, YES)
    _lower_stack(turn, cell)
    for variants in range(1, 1 << highest):
        result = turn.results[variants]
        if result[LEAD]:
            for variant in range(highest):
                if variants >> variant & 1:
                    best = gains[highest - 1 - variant]
                    merge_result(turn, best, result[RINGS], result[TERRITORY], result[LEAD])
            clear_gains(result)


@kernel
def _explore_in_turn(turn: Turn, _like: Bitboard, cell: int, gains: Integers) -> None:
    for index in range(len(gains)):
        explore_stack(turn, cell, index + 1, YES, YES, gains[index], gains)


_explore_heights = select_by_width(_explore_together, _explore_in_turn)


@kernel
def explore_new_stacks(turn: Turn, cell: int, gains: Integers) -> None:
    """Explore in depth the new stacks on `cell`, and merge those of n rings into `gains[n - 1]`."""
    _explore_heights(turn, turn.board[0], cell, gains)
