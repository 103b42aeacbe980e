"""Recognize the point at which a game of the web game departs from ringrift's rules.

The web game's other differences only remove choices, so those games replay unchanged.
"""

from ringrift.engine.config import Config
from ringrift.engine.state import (
    CELLS,
    LINE_PROCESSING,
    MUST,
    PEND,
    PEND_NONE,
    PHASE,
    REASON,
    REASON_LPS_ROUNDS,
    REASON_TERRITORY,
    SEAT,
    STACK,
    TERR,
    TURN,
    WINNER,
    Row,
    board_cells,
)
from ringrift.train.data.archive.errors import RejectedGameError
from ringrift.train.data.archive.records import RecordedMove


def check_moved_stack(config: Config, state: Row, move: RecordedMove) -> None:
    """Raise RejectedGameError if the seat to act moves one of its stacks in place of another."""
    cells = board_cells(config)
    if state[MUST] < 0 or move.origin is None or move.origin not in cells:
        return
    origin = cells.index(move.origin)
    if origin != state[MUST] and state[CELLS + origin] == STACK + state[SEAT]:
        raise RejectedGameError(
            "web_other_stack", f"seat {state[SEAT] + 1} moves another stack on turn {state[TURN]}"
        )


def check_unclaimed_line(config: Config, state: Row) -> None:
    """Raise RejectedGameError if a replay is stuck at a line that the web game cannot complete."""
    has_line = state[PHASE] == LINE_PROCESSING and state[PEND] == PEND_NONE
    if has_line and config.board == "hex8" and config.players > 2:
        raise RejectedGameError(
            "web_line_length", f"seat {state[SEAT] + 1} leaves a line on turn {state[TURN]}"
        )


def check_early_victory(config: Config, state: Row) -> None:
    """Raise RejectedGameError if a replay ended early by a rule that the web game does not have."""
    winner = state.item(WINNER)
    detail = f"seat {winner + 1} would have won by turn {state[TURN]}"
    if state[REASON] == REASON_LPS_ROUNDS:
        raise RejectedGameError("web_last_standing", detail)
    if state[REASON] == REASON_TERRITORY and 2 * state[TERR + winner] <= config.board_spec.cells:
        raise RejectedGameError("web_territory", detail)
