"""The game rules as compiled functions of the form `f(tables, row, ...)`.

Only `board` modifies cell contents. `movement` and `territory` generate and apply the moves of
their phases, and `phases` combines them into the turn state machine. `position` splits recovery
moves into parts for search. `symmetry` and `encoding` produce network inputs.

Import kernels from this package. All of them can be called from other packages' kernels.
"""

from ringrift.engine.kernels.encoding import action_index, write_planes
from ringrift.engine.kernels.movement import has_real_action
from ringrift.engine.kernels.phases import advance, apply_move, is_over, legal_moves, ranking
from ringrift.engine.kernels.position import (
    INCOMPLETE,
    choose,
    list_choices,
    next_choice_for_move,
    settle,
)
from ringrift.engine.kernels.symmetry import (
    canonical_hash,
    position_hash,
    transform_choice,
    transform_row,
)
from ringrift.engine.kernels.territory import fill_region
from ringrift.engine.state import Scratch, new_scratch

__all__ = [
    "INCOMPLETE",
    "Scratch",
    "action_index",
    "advance",
    "apply_move",
    "canonical_hash",
    "choose",
    "fill_region",
    "has_real_action",
    "is_over",
    "legal_moves",
    "list_choices",
    "new_scratch",
    "next_choice_for_move",
    "position_hash",
    "ranking",
    "settle",
    "transform_choice",
    "transform_row",
    "write_planes",
]
