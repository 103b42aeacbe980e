"""Play the pie rule from seat 2. `first_turn` plays it from seat 1.

Tree search cannot decide on a swap, because it values seats and not players.
"""

from ringrift.player.analysis import Analysis, RankedMove

SWAP_MOVE = "swap_sides"


def add_swap(analysis: Analysis, seat_1_wins: float, *, is_required: bool = False) -> Analysis:
    """Add the pie rule's move, which gives the player in seat 2 the chances of seat 1."""
    swap = RankedMove(SWAP_MOVE, seat_1_wins, analysis.moves[0].visits)
    after_swap = (seat_1_wins, 1 - seat_1_wins)
    if is_required:
        return Analysis((swap,), after_swap, forced=False)
    if seat_1_wins > 0.5:
        return Analysis((swap, *analysis.moves), after_swap, forced=False)
    return Analysis((*analysis.moves, swap), analysis.win_probabilities, forced=False)
