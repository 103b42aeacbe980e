"""Plays a game choice by choice, live or from its record, back to every exact position.

What is chosen in parts is recorded as the move it becomes.
"""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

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
    """Applies moves to rows of one config and keeps the work space for it."""

    def __init__(self, tables: Tables) -> None:
        self.tables = tables
        self._scratch = new_scratch(tables)
        self._legal = np.zeros(tables.max_moves, dtype=np.int64)

    def apply_forced_moves(self, state: Row) -> tuple[Moves, list[int]]:
        """Apply forced steps to `state`: (choices of the decision reached, the moves played).

        There are at least two choices, or none when the game is over.
        """
        steps: list[int] = []
        scratch, legal = self._scratch, 1
        while legal == 1:
            legal, forced = settle(self.tables, state, self._legal, scratch.log, scratch)
            steps.extend(scratch.log[:forced].tolist())
        return self._legal[:legal].copy(), steps

    def play(self, state: Row, choice: int) -> tuple[Moves, list[int]]:
        """Take a choice, then settle: (choices of the next decision, all moves played)."""
        move = choose(self.tables, state, choice, self._scratch)
        legal, forced = self.apply_forced_moves(state)
        return legal, forced if move == INCOMPLETE else [move, *forced]

    def legal_moves(self, state: Row) -> Moves:
        """Every legal move of a state of which no part of a move is chosen."""
        return self._legal[: legal_moves(self.tables, state, self._legal, self._scratch)].copy()

    def ranking(self, final: Row) -> tuple[int, ...]:
        """The rank of each seat, from 1, at the end of a game."""
        ranks = np.zeros(self.tables.players, dtype=np.int64)
        ranking(self.tables, final, ranks)
        return tuple(ranks.tolist())

    def format_moves(self, start: Row, moves: list[int]) -> tuple[tuple[str, ...], Row]:
        """Canonical texts of `moves` played from `start`, and the position after them."""
        state = start.copy()
        texts: list[str] = []
        for move in moves:
            texts.append(format_move(self.tables, state, move))
            apply_move(self.tables, state, move, self._scratch)
        return tuple(texts), state


def winning_seat(state: Row) -> int:
    """The 0-based seat that won; -1 while the game runs."""
    return int(state[WINNER])


def play_random_turns(
    referee: Referee, state: Row, turns: int, rng: Rng
) -> tuple[Moves, list[int]]:
    """Play `turns` random turns on `state`: (choices of the decision reached, all moves)."""
    legal, moves = referee.apply_forced_moves(state)
    while len(legal) > 0 and state[TURN] <= turns:
        legal, played = referee.play(state, int(legal[randbelow(rng, len(legal))]))
        moves.extend(played)
    return legal, moves


@dataclass(frozen=True, slots=True, eq=False)
class Decisions:
    """The positions of a record's rows: `states` int16[rows, state_size]; per row the policy
    indices int32[k] of its k choices in the engine's order. `final` is the position at the end.
    """

    states: NDArray[np.int16]
    actions: tuple[NDArray[np.int32], ...]
    final: Row


class Replayer:
    """Replays records of one config; holds the work arrays that a replay needs."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables
        self._scratch = new_scratch(tables)
        self._legal = np.zeros(tables.max_moves, dtype=np.int64)
        self._texts: dict[int, str] = {}

    def decisions(self, game: GameRecord, *, swap: bool) -> Decisions:
        """Play the record from the normal start.

        Raises RecordError when a move is not legal, the game is not over at its end or was won by
        another seat, or a row does not stand at a decision.
        """
        t = self._tables
        state = new_state(t, swap)
        states = np.zeros((len(game.rows), t.state_size), dtype=np.int16)
        actions: list[NDArray[np.int32]] = []
        at = part = move = 0
        while True:
            n, forced = settle(t, state, self._legal, self._scratch.log, self._scratch)
            if forced > 0:  # they complete a move that was begun, if one was
                at, part = at + forced, 0
            if n == 0 or at >= len(game.moves):
                break
            if n > 1 and len(actions) < len(game.rows):
                row = game.rows[len(actions)]
                if (row.step, row.part) == (at, part):
                    states[len(actions)] = state
                    actions.append(np.zeros(n, dtype=np.int32))
                    write_actions(t, state, self._legal, n, actions[-1])
            if state[PART] == 0:
                move = self._find(game.number, game.moves[at], at, state)
            if choose(t, state, next_choice_for_move(t, state, move), self._scratch) == INCOMPLETE:
                part += 1
            else:
                at, part = at + 1, 0
        if n != 0 or at != len(game.moves) or int(state[WINNER]) != game.winner:
            raise RecordError(f"game {game.number} does not end as recorded after {at} moves.")
        if len(actions) != len(game.rows):
            row = game.rows[len(actions)]
            raise RecordError(
                f"game {game.number} has no decision at step {row.step}, part {row.part}."
            )
        return Decisions(states, tuple(actions), state)

    def position(self, moves: Sequence[str]) -> tuple[Row, list[int]]:
        """The position after `moves` from the normal start without the pie rule, and their codes.

        Raises RecordError when a move is not legal.
        """
        state = new_state(self._tables)
        codes: list[int] = []
        for at, text in enumerate(moves):
            codes.append(self._find(0, text, at, state))
            choose(self._tables, state, codes[-1], self._scratch)
        return state, codes

    def _find(self, game: int, text: str, at: int, state: Row) -> int:
        n = legal_moves(self._tables, state, self._legal, self._scratch)
        codes: list[int] = self._legal[:n].tolist()
        for code in codes:
            if self._text(state, code) == text:
                return code
        raise RecordError(f"game {game} step {at}: {text!r} is not legal there.")

    def _text(self, state: Row, code: int) -> str:
        text = self._texts.get(code)
        if text is None:
            text = format_move(self._tables, state, code, self._scratch)
            if move_kind(code) != REGION:  # whose text depends on the position besides the code
                self._texts[code] = text
        return text
