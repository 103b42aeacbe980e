"""Apply choices to live games, and replay records to reconstruct their positions.

A move that is chosen in several parts is recorded as a single move.
"""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.compiler.by_address import pin
from ringrift.engine.kernels import (
    INCOMPLETE,
    apply_move,
    choose,
    legal_moves,
    new_scratch,
    next_choice_for_move,
    ranking,
    settle,
)
from ringrift.engine.kernels.encoding import write_actions
from ringrift.engine.moves import REGION, move_kind
from ringrift.engine.notation import format_move
from ringrift.engine.rng import Rng, randbelow
from ringrift.engine.state import PART, TURN, WINNER, Moves, Row, Tables, new_state
from ringrift.train.data.shards import GameRecord, RecordError


class Referee:
    """Move executor for one game configuration, with reusable scratch arrays."""

    def __init__(self, tables: Tables) -> None:
        self.tables = tables
        self._tables = pin(tables)
        self._scratch = pin(new_scratch(tables))
        self._legal = np.zeros(tables.max_moves, dtype=np.int64)

    def apply_forced_moves(self, state: Row) -> tuple[Moves, list[int]]:
        """Apply forced moves in place and return (next choices, moves played).

        There are at least two choices, or none if the game is over.
        """
        steps: list[int] = []
        scratch, legal = self._scratch, 1
        while legal == 1:
            legal, forced = settle(self._tables, state, self._legal, scratch.log, scratch)
            steps.extend(scratch.log[:forced].tolist())
        return self._legal[:legal].copy(), steps

    def play(self, state: Row, choice: int) -> tuple[Moves, list[int]]:
        """Apply a choice and any forced moves in place. Return (next choices, moves played)."""
        move = choose(self._tables, state, choice, self._scratch)
        legal, forced = self.apply_forced_moves(state)
        return legal, forced if move == INCOMPLETE else [move, *forced]

    def legal_moves(self, state: Row) -> Moves:
        """Return the legal moves. `state` must not contain a partly chosen move."""
        return self._legal[: legal_moves(self._tables, state, self._legal, self._scratch)].copy()

    def ranking(self, final: Row) -> tuple[int, ...]:
        """Return each seat's 1-based rank in a finished game."""
        ranks = np.zeros(self.tables.players, dtype=np.int64)
        ranking(self._tables, final, ranks)
        return tuple(ranks.tolist())

    def format_moves(self, start: Row, moves: list[int]) -> tuple[tuple[str, ...], Row]:
        """Return the notation of `moves` played from `start`, and the resulting position."""
        state = start.copy()
        texts: list[str] = []
        for move in moves:
            texts.append(format_move(self._tables, state, move, self._scratch))
            apply_move(self._tables, state, move, self._scratch)
        return tuple(texts), state


def winning_seat(state: Row) -> int:
    """Return the winner's 0-based seat, or -1 if the game is not over."""
    return int(state[WINNER])


def play_random_turns(
    referee: Referee, state: Row, turns: int, rng: Rng
) -> tuple[Moves, list[int]]:
    """Play randomly through turn number `turns`, and return (next choices, moves played)."""
    legal, moves = referee.apply_forced_moves(state)
    while len(legal) > 0 and state[TURN] <= turns:
        legal, played = referee.play(state, int(legal[randbelow(rng, len(legal))]))
        moves.extend(played)
    return legal, moves


@dataclass(frozen=True, slots=True, eq=False)
class Decisions:
    """The positions at a game's recorded decisions.

    Attributes:
        states: int16[decisions, state_size], engine states.
        actions: For each decision, the policy indices of its legal choices in engine order.
        final: The final position.
    """

    states: NDArray[np.int16]
    actions: tuple[NDArray[np.int32], ...]
    final: Row


class Replayer:
    """Game record replayer for one configuration, with reusable scratch arrays."""

    def __init__(self, tables: Tables) -> None:
        self._tables = pin(tables)
        self._scratch = pin(new_scratch(tables))
        self._legal = np.zeros(tables.max_moves, dtype=np.int64)
        self._notation_cache: dict[int, str] = {}

    def decisions(self, game: GameRecord, *, swap: bool) -> Decisions:
        """Replay a game from the initial position.

        Args:
            game: The record to replay.
            swap: Whether the pie rule was enabled, from `ShardHeader.swap`.

        Returns:
            The position at each recorded decision.

        Raises:
            RecordError: A move is illegal, or the outcome or decisions do not match the replay.
        """
        t = self._tables
        state = new_state(t, swap)
        states = np.zeros((len(game.rows), t.state_size), dtype=np.int16)
        actions: list[NDArray[np.int32]] = []
        step = part = move = 0
        while True:
            n, forced = settle(t, state, self._legal, self._scratch.log, self._scratch)
            if forced > 0:  # forced steps complete any partly chosen move
                step, part = step + forced, 0
            if n == 0 or step >= len(game.moves):
                break
            if n > 1 and len(actions) < len(game.rows):
                row = game.rows[len(actions)]
                if (row.step, row.part) == (step, part):
                    states[len(actions)] = state
                    actions.append(np.zeros(n, dtype=np.int32))
                    write_actions(t, state, self._legal, n, actions[-1])
            if state[PART] == 0:
                move = self._parse_move(game.number, game.moves[step], step, state)
            if choose(t, state, next_choice_for_move(t, state, move), self._scratch) == INCOMPLETE:
                part += 1
            else:
                step, part = step + 1, 0
        if n != 0 or step != len(game.moves) or int(state[WINNER]) != game.winner:
            raise RecordError(f"game {game.number} does not end as recorded after {step} moves.")
        if len(actions) != len(game.rows):
            row = game.rows[len(actions)]
            raise RecordError(
                f"game {game.number} has no decision at step {row.step}, part {row.part}."
            )
        return Decisions(states, tuple(actions), state)

    def position(self, moves: Sequence[str]) -> tuple[Row, list[int]]:
        """Play `moves` without the pie rule, and return the position and the encoded moves.

        Raises:
            RecordError: A move is illegal.
        """
        state = new_state(self._tables)
        codes: list[int] = []
        for step, text in enumerate(moves):
            codes.append(self._parse_move(0, text, step, state))
            choose(self._tables, state, codes[-1], self._scratch)
        return state, codes

    def _parse_move(self, game: int, text: str, step: int, state: Row) -> int:
        n = legal_moves(self._tables, state, self._legal, self._scratch)
        codes: list[int] = self._legal[:n].tolist()
        for code in codes:
            if self._format_move(state, code) == text:
                return code
        raise RecordError(f"game {game} step {step}: move {text!r} is not legal.")

    def _format_move(self, state: Row, code: int) -> str:
        text = self._notation_cache.get(code)
        if text is None:
            text = format_move(self._tables, state, code, self._scratch)
            if move_kind(code) != REGION:  # region notation depends on the position
                self._notation_cache[code] = text
        return text
