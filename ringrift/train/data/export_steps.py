"""Record the steps of many games, with a kernel for all but the rare and the last steps."""

from collections.abc import Sequence
from hashlib import sha256
from typing import Any, Final

import numpy as np

from ringrift.engine import moves as codes
from ringrift.engine.compiler.by_address import pin
from ringrift.engine.notation import FIELDLESS_MOVES, cell_names, get_board_name
from ringrift.engine.state import PEND_NAMES, PHASE_NAMES, Row, Tables
from ringrift.engine.steps import StepRecorder
from ringrift.train.data.kernels.step_texts import (
    STEP_FIELDS,
    Numbers,
    Output,
    Text,
    Words,
    write_steps,
)

MAX_TEXT_BYTES: Final = 1 << 20
MAX_STEPS: Final = 1_000
"""The limits of one call of the kernel."""
_STEPS_BETWEEN_STATES: Final = 25
_VERBS: Final = {
    codes.PLACE: "place_ring",
    codes.MOVE: "move_stack",
    codes.CAPTURE_FIRST: "overtaking_capture",
    codes.CAPTURE_NEXT: "continue_capture_segment",
    **FIELDLESS_MOVES,
}
_STATE: Final = (
    "RR1|{board}|n={players}|ph=*|p=*|hand=*|elim=*|terr=*|S=*|M=*|C=*|must=*|pend=*|rec=*|act=*"
    "|lps=*|swap=*|win=-"
)
_MAX_HEADER_BYTES: Final = 512
_MAX_CELL_BYTES: Final = 16


class CompiledStepRecorder(StepRecorder):
    """Gives the same steps as its base class, in a third of the time, after a compilation."""

    def __init__(self, tables: Tables) -> None:
        super().__init__(tables)
        self._words = pin(_build_words(tables))
        self._out = pin(_allocate_output(tables))

    def record(self, row: Row, moves: list[str]) -> list[dict[str, Any]]:
        encoded = [move.encode() for move in moves]
        played = np.frombuffer(b"".join(encoded), np.uint8)
        # Without its end, the last move is left to the base class, which lists the legal moves.
        offsets = np.cumsum([0, *map(len, encoded[:-1])], dtype=np.int64)
        steps: list[dict[str, Any]] = []
        while len(steps) < len(moves):
            remaining = offsets[len(steps) :]
            count = write_steps(
                self._pinned, row, played, remaining, self._words, self._out, self._scratch
            )
            self._add_written_steps(steps, moves, count)
            [step] = super().record(row, [moves[len(steps)]])
            steps.append(step)
            if len(steps) < len(moves):
                del step["legal"]
                if len(steps) % _STEPS_BETWEEN_STATES:
                    del step["state"]
        return steps

    def _add_written_steps(self, steps: list[dict[str, Any]], moves: list[str], count: int) -> None:
        text = self._out.text.data
        start = 0
        for seat, phase, legal_count, legal_end, state_end in self._out.steps[:count].tolist():
            state = text[legal_end:state_end]
            step: dict[str, Any] = {
                "m": moves[len(steps)],
                "p": seat + 1,
                "ph": PHASE_NAMES[phase],
                "n": legal_count,
                "lh": sha256(text[start:legal_end]).hexdigest()[:16],
                "sh": sha256(state).hexdigest()[:16],
            }
            steps.append(step)
            if len(steps) % _STEPS_BETWEEN_STATES == 0:
                step["state"] = str(state, "ascii")
            start = state_end


def _build_words(t: Tables) -> Words:
    board = get_board_name(t)
    counts = ("", "1", "2", "3")
    table = sorted({*_VERBS.values(), *cell_names(board), *counts})

    def find_rows(words: Sequence[str]) -> Numbers:
        return np.searchsorted(table, words).astype(np.int64)

    return Words(
        table=_pad(table),
        verbs=find_rows([_VERBS.get(kind, "") for kind in range(codes.KIND_MASK + 1)]),
        cells=find_rows(cell_names(board)),
        counts=find_rows(counts),
        labels=_pad(_STATE.format(board=board, players=t.players).split("*")),
        phases=_pad(PHASE_NAMES),
        costs=_pad(PEND_NAMES),
    )


def _pad(words: Sequence[str]) -> Text:
    return np.array(words, "S").view(np.uint8).reshape(len(words), -1)


def _allocate_output(t: Tables) -> Output:
    return Output(
        text=np.zeros(MAX_TEXT_BYTES, np.uint8),
        end=np.zeros(1, np.int64),
        steps=np.zeros((MAX_STEPS, STEP_FIELDS), np.int64),
        codes=np.zeros(t.max_moves, np.int64),
        keys=np.zeros(t.max_moves, np.int64),
        max_state_bytes=_MAX_HEADER_BYTES + t.cells * _MAX_CELL_BYTES + t.pool,
    )
