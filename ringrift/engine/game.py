"""The high-level API for playing a game in text notation."""

import re
from dataclasses import dataclass
from typing import Any

import numpy as np

from ringrift.base.arguments import convert_arguments
from ringrift.base.forking import ForkSafeLock
from ringrift.engine.config import Config, EngineError
from ringrift.engine.kernels import apply_move, legal_moves, new_scratch, ranking
from ringrift.engine.notation import (
    cell_numbers,
    check_grammar,
    format_legal_moves,
    format_move,
    format_state,
    get_board_name,
    illegal_move_error,
    parse_state,
)
from ringrift.engine.state import (
    PHASE,
    PHASE_NAMES,
    REASON,
    REASON_NAMES,
    SEAT,
    TURN,
    WINNER,
    Row,
    Tables,
    new_state,
    tables_for,
)

_CELL = re.compile(r"(?<= )-?[0-9]+,[-0-9,]+")


@dataclass(frozen=True, slots=True)
class Result:
    """The result of a finished game.

    State notation records only the winner, so `reason` and `ranking` are None for a game that was
    already over when it was parsed.

    Attributes:
        winner: The winning seat, numbered from 1.
        reason: "elimination", "territory", "lps_rounds", "last_survivor" or "stalemate".
        ranking: Each seat's rank, in seat order. The winner has rank 1 and tied seats share a rank.
    """

    winner: int
    reason: str | None
    ranking: tuple[int, ...] | None


@convert_arguments
class Game:
    """A mutable game whose positions and moves use the notation in docs/reference/records.md.

    Create a game with `Game.new` or `Game.from_text`. Calls from several threads run one at a time.

    Args:
        tables: Board geometry and rule parameters.
        row: The starting position. It is modified in place.
    """

    def __init__(self, tables: Tables, row: Row) -> None:
        self._tables = tables
        self._row = row
        self._scratch = new_scratch(tables)
        self._legal: dict[str, int] | None = None
        self._history: list[Row] = []
        # Kernels release the GIL, and even queries write to `_scratch`.
        self._lock = ForkSafeLock()

    def __getstate__(self) -> dict[str, Any]:
        with self._lock:
            state = {**vars(self), "_row": self.row}
            state["_history"] = [row.copy() for row in self._history]
        del state["_scratch"], state["_lock"]
        return state

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state)
        self._scratch = new_scratch(self._tables)
        self._lock = ForkSafeLock()

    @classmethod
    def new(cls, config: str, *, swap: bool = False) -> Game:
        """Start a game from the standard initial position.

        Args:
            config: Name of a game configuration, such as "hex8_2p".
            swap: Enable the pie rule, which allows seat 2 to swap sides on its first turn.

        Returns:
            A game with seat 1 to act.

        Raises:
            EngineError: `config` is unknown, or `swap` is set with more than two players.
        """
        parsed = Config.parse(config)
        if swap and parsed.players != 2:
            raise EngineError(
                f"Cannot enable swap for {config}: the pie rule requires two players."
            )
        tables = tables_for(parsed)
        return cls(tables, new_state(tables, swap))

    @classmethod
    def from_text(
        cls,
        state: str,
        *,
        rings_per_player: int | None = None,
        victory_threshold: int | None = None,
        lps_rounds: int = 3,
        line_length: int | None = None,
        territory_threshold: int | None = None,
    ) -> Game:
        """Start a game from a position in state notation.

        Args:
            state: The position, as returned by `Game.state`.
            rings_per_player: Rings each player started with. Defaults to the board's standard.
            victory_threshold: Eliminated rings needed to win. Defaults to `rings_per_player *
                (players + 1) / 3`, rounded.
            lps_rounds: Consecutive rounds needed for a last-player-standing victory.
            line_length: Markers needed for a line, from 3 to 8. Defaults to the board's standard.
            territory_threshold: Collapsed cells needed to win. Defaults to more than
                1 / `players` of the board.

        Returns:
            A game with no undo history and its turn counter at 1.

        Raises:
            EngineError: The position is invalid or a rule parameter is out of range.
        """
        tables, row = parse_state(
            state.strip(),
            rings_per_player=rings_per_player,
            victory_threshold=victory_threshold,
            lps_rounds=lps_rounds,
            line_length=line_length,
            territory_threshold=territory_threshold,
        )
        return cls(tables, row)

    def _get_legal_moves(self) -> dict[str, int]:
        with self._lock:
            if self._legal is None:
                self._legal = format_legal_moves(self._tables, self._row, self._scratch)
            return self._legal

    def _find_move(self, text: str) -> int | None:
        """Return the code of a legal move, or None."""
        if self._legal is not None:
            return self._legal.get(text)
        # Formatting all legal moves would dominate a replay. The first field of a move's code is
        # the first cell in its notation (0 if it has none), which leaves only a few candidates.
        t, row, scratch = self._tables, self._row, self._scratch
        codes = scratch.moves[: legal_moves(t, row, scratch.moves, scratch)]
        if len(codes) > 1:
            first = _CELL.search(text)
            cell = cell_numbers(get_board_name(t)).get(first.group(), -1) if first else 0
            codes = codes[codes & (1023 << 5) == cell << 5]
        candidates: list[int] = codes.tolist()
        return next((c for c in candidates if format_move(t, row, c, scratch) == text), None)

    def legal(self) -> list[str]:
        """List the legal moves of the seat to act.

        Returns:
            The moves in a deterministic order, or an empty list if the game is over.
        """
        return list(self._get_legal_moves())

    def count_legal(self) -> int:
        """Return the number of legal moves. This is much faster than listing them."""
        with self._lock:
            return int(legal_moves(self._tables, self._row, self._scratch.moves, self._scratch))

    def play(self, text: str) -> None:
        """Play one move. A turn consists of several moves, including forced ones.

        Args:
            text: One of the moves returned by `legal`.

        Raises:
            EngineError: The move is malformed or illegal. The game is left unchanged.
        """
        with self._lock:
            code = self._find_move(text)
            if code is None:
                check_grammar(self._tables, text)
                raise illegal_move_error(self._row, text)
            self._history.append(self._row.copy())
            apply_move(self._tables, self._row, code, self._scratch)
            self._legal = None

    def undo(self) -> None:
        """Restore the exact position before the last call to `play`.

        Raises:
            EngineError: There is no move to undo.
        """
        with self._lock:
            if not self._history:
                raise EngineError("There is no move to undo.")
            self._row = self._history.pop()
            self._legal = None

    def copy(self) -> Game:
        """Return an independent game at the same position, without the undo history."""
        return Game(self._tables, self.row)

    @property
    def config(self) -> str:
        """The name of the game configuration, such as "hex8_2p"."""
        return f"{get_board_name(self._tables)}_{self._tables.players}p"

    @property
    def tables(self) -> Tables:
        """The board geometry and rule parameters of this game."""
        return self._tables

    @property
    def row(self) -> Row:
        """A copy of the position in the array format used by kernels and search."""
        with self._lock:
            return self._row.copy()

    @property
    def turn(self) -> int:
        """The current turn number, starting at 1."""
        return int(self.row[TURN])

    @property
    def seat(self) -> int:
        """The seat to act, numbered from 1, or 0 if the game is over."""
        return int(self.row[SEAT]) + 1

    @property
    def phase(self) -> str:
        """The name of the current phase, such as "ring_placement" or "game_over"."""
        return PHASE_NAMES[int(self.row[PHASE])]

    @property
    def state(self) -> str:
        """The position in canonical state notation."""
        return format_state(self._tables, self.row)

    @property
    def result(self) -> Result | None:
        """The result, or None if the game is still in progress."""
        row = self.row
        winner = int(row[WINNER])
        if winner < 0:
            return None
        reason = REASON_NAMES[int(row[REASON])]
        if reason is None:
            return Result(winner + 1, None, None)
        ranks = np.zeros(self._tables.players, dtype=np.int64)
        ranking(self._tables, row, ranks)
        return Result(winner + 1, reason, tuple(ranks.tolist()))

    def __repr__(self) -> str:
        name = self.config
        result = self.result
        if result is not None:
            return f"<Game {name}: seat {result.winner} won by {result.reason or 'unknown means'}>"
        choices = len(self._get_legal_moves())
        return f"<Game {name}: seat {self.seat} in {self.phase}, {choices} choices>"
