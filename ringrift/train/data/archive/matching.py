"""Find the legal move that corresponds to a recorded move."""

from typing import Final

from ringrift.engine import moves
from ringrift.engine.config import Config
from ringrift.engine.moves import KIND_MASK
from ringrift.engine.notation import format_move
from ringrift.engine.state import (
    CHAIN_CAPTURE,
    PHASE,
    Moves,
    Row,
    board_cells,
    new_scratch,
    tables_for,
)
from ringrift.train.data.archive.records import RecordedMove, parse_notation

_ONE_FIELD_MASK: Final = (1 << 15) - 1
_TWO_FIELDS_MASK: Final = (1 << 25) - 1
_OFF_BOARD: Final = 1023
"""A field value that no legal move has."""

_ELIMINATIONS: Final = {"eliminate_rings_from_stack": moves.PAY, "forced_elimination": moves.FORCED}
_CAPTURES: Final = ("overtaking_capture", "continue_capture_segment")
_LINES: Final = (moves.LINE, moves.LINE_WHOLE, moves.LINE_WINDOW)


class MoveMatcher:
    """Matches recorded moves for one game configuration.

    If the record omits a detail, the first legal move that fits the rest is chosen. A placement
    without a count places one ring, as it did in the engine that wrote such records.
    """

    def __init__(self, config: Config) -> None:
        self._config, self._tables = config, tables_for(config)
        self._scratch = new_scratch(self._tables)
        self._cells: dict[object, int] = {cell: at for at, cell in enumerate(board_cells(config))}

    def find(self, move: RecordedMove, state: Row, legal: Moves) -> int | None:
        """Return the index of `move` in `legal`, or None if it is not legal."""
        name, to = move.name, self._cells.get(move.to, _OFF_BOARD)
        if name == "place_ring":
            count = move.rings or 1
            code = moves.PLACE | to << 5 | count << 15
            return _find_code(legal, code, _TWO_FIELDS_MASK) if 1 <= count <= 3 else None
        if name == "move_stack" or name in _CAPTURES:
            kind = moves.MOVE
            if name in _CAPTURES:
                kind = moves.CAPTURE_NEXT if state[PHASE] == CHAIN_CAPTURE else moves.CAPTURE_FIRST
            origin = self._cells.get(move.origin, _OFF_BOARD)
            return _find_code(legal, kind | origin << 5 | to << 15, _TWO_FIELDS_MASK)
        if name in _ELIMINATIONS:
            return _find_code(legal, _ELIMINATIONS[name] | to << 5, _ONE_FIELD_MASK)
        if name == "swap_sides":
            return _find_code(legal, moves.SWAP_SIDES, KIND_MASK)
        codes: list[int] = legal.tolist()
        return next((at for at, code in enumerate(codes) if self._fits(move, state, code)), None)

    def _fits(self, move: RecordedMove, state: Row, code: int) -> bool:
        kind = code & KIND_MASK
        if move.name == "recovery_slide" and kind in moves.RECOVERY_KINDS:
            return self._fits_recovery(move, self._describe(state, code))
        if move.name in ("process_line", "choose_line_option") and kind in _LINES:
            cells = self._describe(state, code).cells
            if move.cells or move.line:
                return cells == (move.cells or move.line)
            return kind != moves.LINE_WINDOW and move.to in cells
        if move.name == "choose_territory_option" and kind == moves.REGION:
            cells = self._describe(state, code).cells
            return cells == move.cells if move.cells else move.to in cells
        return False

    def _fits_recovery(self, move: RecordedMove, legal: RecordedMove) -> bool:
        if (move.origin, move.to) != (legal.origin, legal.to):
            return False
        if legal.cells:  # Collapsing part of an overlength line needs no payment.
            return move.payer is None and move.cells == legal.cells
        if move.payer is None:
            return not move.cells
        return move.payer == legal.payer

    def _describe(self, state: Row, code: int) -> RecordedMove:
        return parse_notation(self._config, format_move(self._tables, state, code, self._scratch))


def _find_code(legal: Moves, code: int, mask: int) -> int | None:
    masked: list[int] = (legal & mask).tolist()
    return masked.index(code) if code in masked else None
