"""Replay moves into the steps of a recorded game (docs/reference/records.md).

Each step hashes all legal moves and the position as text. An export writes millions of steps, so
the text of each move and of an unchanged board is reused.
"""

from functools import lru_cache
from typing import Any

from ringrift.engine.compiler.by_address import pin
from ringrift.engine.kernels import apply_move, legal_moves, new_scratch
from ringrift.engine.moves import KIND_MASK, REGION
from ringrift.engine.notation import (
    check_grammar,
    format_board,
    format_move,
    format_state,
    illegal_move_error,
)
from ringrift.engine.state import CELLS, PHASE, PHASE_NAMES, SEAT, Row, Tables
from ringrift.engine.verify import legal_hash, short_hash

_STEPS_BETWEEN_STATES = 25
_hash_forced_move = lru_cache(maxsize=64)(short_hash)


class StepRecorder:
    """Records games under one set of rules. It is not thread-safe."""

    def __init__(self, tables: Tables) -> None:
        self.tables = tables
        self._pinned = pin(tables)
        self._scratch = pin(new_scratch(tables))
        self._texts: dict[int, str] = {}

    def record(self, row: Row, moves: list[str]) -> list[dict[str, Any]]:
        """Play `moves` on `row`, and return their steps. Raises `EngineError` if one is illegal."""
        t = self.tables
        pinned = self._pinned
        scratch = self._scratch
        buffer = scratch.moves
        get_text = self._texts.__getitem__
        values = row.data
        steps: list[dict[str, Any]] = []
        legal: list[str] = []
        cells = b""
        board = ""
        state = ""
        for number, move in enumerate(moves, 1):
            codes: list[int] = buffer[: legal_moves(pinned, row, buffer, scratch)].tolist()
            try:
                legal = list(map(get_text, codes))
            except KeyError:
                legal = [self._texts.get(code) or self._format_new(row, code) for code in codes]
            try:
                code = codes[legal.index(move)]
            except ValueError:
                check_grammar(t, move)
                raise illegal_move_error(row, move) from None
            legal.sort()
            seat = values[SEAT] + 1
            phase = PHASE_NAMES[values[PHASE]]
            apply_move(pinned, row, code, scratch)
            if (changed := values[CELLS:].tobytes()) != cells:
                cells = changed
                board = format_board(t, row)
            state = format_state(t, row, board)
            step = {
                "m": move,
                "p": seat,
                "ph": phase,
                "n": len(legal),
                "lh": legal_hash(legal) if len(legal) > 1 else _hash_forced_move(move),
                "sh": short_hash(state),
            }
            if number % _STEPS_BETWEEN_STATES == 0:
                step["state"] = state
            steps.append(step)
        if steps:
            steps[-1] |= {"state": state, "legal": legal}
        return steps

    def _format_new(self, row: Row, code: int) -> str:
        text = format_move(self.tables, row, code, self._scratch)
        if code & KIND_MASK != REGION:  # A region's notation depends on the position.
            self._texts[code] = text
        return text
