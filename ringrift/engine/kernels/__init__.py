"""The rules as compiled functions over (tables, row, ...).

`board` alone changes what lies on the cells. `territory` and `movement` list the choices of their
phases and carry out their effects, `phases` joins them into one machine, `position` lets search
choose a recovery in parts. `symmetry` and `encoding` are what learning reads. Callers import from
here; kernels of other packages may call all of these.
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
