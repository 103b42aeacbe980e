"""An exhaustive two-player solver and the tactical positions that it has solved.

The solver is plain minimax up to a turn limit and shares no code with the search.
"""

from dataclasses import dataclass
from pathlib import Path

import msgspec
import numpy as np

from ringrift.engine.kernels import choose, list_choices, new_scratch
from ringrift.engine.notation import format_move, parse_state
from ringrift.engine.state import SEAT, TURN, WINNER, Row, Tables
from tests.support.paths import ROOT

FILE = ROOT / "tests/train/search/tactics.json"


class TooManyError(Exception):
    """The solver exceeded its position limit."""


class Solver:
    """A memoized minimax solver that finds forced results before a given turn."""

    def __init__(self, tables: Tables, limit: int = 100_000) -> None:
        self.tables = tables
        self._limit = limit
        self._scratch = new_scratch(tables)
        self._buffer = np.zeros(tables.max_moves, dtype=np.int64)
        self._cache: dict[tuple[bytes, int, int], int] = {}

    def choices(self, state: Row) -> list[int]:
        """Return the position's choices, or an empty list if the game is over."""
        n = list_choices(self.tables, state, self._buffer, self._scratch)
        return self._buffer[:n].tolist()

    def after(self, state: Row, choice: int) -> Row:
        """Apply `choice` and any forced moves, and return the resulting position."""
        state = state.copy()
        choose(self.tables, state, choice, self._scratch)
        while len(forced := self.choices(state)) == 1:
            choose(self.tables, state, forced[0], self._scratch)
        return state

    def successors(self, state: Row) -> list[Row]:
        """Return the position after each choice, in choice order."""
        return [self.after(state, choice) for choice in self.choices(state)]

    def value(self, state: Row, seat: int, until: int) -> int:
        """Return 1 for a forced win by `seat` before turn `until`, -1 for a forced loss, else 0.

        Raises:
            TooManyError: The position limit was exceeded.
        """
        if state[WINNER] >= 0:
            return 1 if state[WINNER] == seat else -1
        if state[TURN] >= until:
            return 0
        key = (state.tobytes(), seat, until)
        if key not in self._cache:
            if len(self._cache) >= self._limit:
                raise TooManyError
            sign = 1 if state[SEAT] == seat else -1
            best = -1
            for after in self.successors(state):
                best = max(best, sign * self.value(after, seat, until))
                if best == 1:
                    break
            self._cache[key] = sign * best
        return self._cache[key]

    def values(self, state: Row, turns: int) -> list[int]:
        """Return each choice's value for the mover over `turns` turns, including this one."""
        seat, until = int(state[SEAT]), int(state[TURN]) + turns
        return [self.value(after, seat, until) for after in self.successors(state)]

    def wins_at_once(self, state: Row) -> bool:
        """Return whether any single choice wins the game."""
        return any(after[WINNER] == state[SEAT] for after in self.successors(state))


@dataclass(frozen=True, slots=True)
class Case:
    """A position from a real game and its correct choices (`right`).

    For kind "turn", correct choices win this turn or provably force a win within three turns. For
    kind "reply", they force a win by the end of the opponent's turn, or else are the only choices
    that avoid a loss both by then and within four turns.
    """

    kind: str
    config: str
    game: int
    choices: int
    right: tuple[str, ...]
    state: str

    def __str__(self) -> str:
        return f"{self.config} game {self.game}"

    def load(self) -> tuple[Tables, Row]:
        return parse_state(self.state)

    def is_right(self, tables: Tables, state: Row, choice: int) -> bool:
        return format_move(tables, state, choice) in self.right


def read_cases(path: Path = FILE) -> list[Case]:
    return msgspec.json.decode(path.read_bytes(), type=list[Case])


def write_cases(cases: list[Case], path: Path = FILE) -> None:
    lines = b",\n".join(msgspec.json.encode(case) for case in cases)
    path.write_bytes(b"[\n" + lines + b"\n]\n")
