"""Plays games of a baseline against itself: what a warm start learns from before it has a network.

Every decision is a row. The policy to learn is what the baseline chose, the value is how the game
ended. Nothing searches, so such a game costs a fraction of one of selfplay.
"""

from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.kernels import next_choice_for_move
from ringrift.engine.kernels.encoding import write_actions
from ringrift.engine.rng import Rng, seed_rng
from ringrift.engine.state import PART, Moves, Row, Tables, new_state
from ringrift.train.base.context import derive_seed
from ringrift.train.data.replay import Referee, play_random_turns, winning_seat
from ringrift.train.data.shards import DecisionRow, GameRecord
from ringrift.train.games.batch import ExplorationSettings
from ringrift.train.games.player import Position, baseline

TeacherDecision = tuple[int, int, NDArray[np.int32], int]
"""Step and part of a decision, the policy indices of its choices, and which was chosen."""


@dataclass(slots=True)
class _Game:
    rng: Rng
    state: Row
    opening_turns: int
    choices: Moves
    moves: list[int]
    lessons: list[TeacherDecision] = field(default_factory=list[TeacherDecision])


class WarmStartGames:
    """Plays `games` games one after the other, a move each step: on large boards a game takes
    minutes, and who is to stop cannot wait for its end.

    Each game depends on `run_id`, its number and the teacher. One that is not over is lost.
    """

    def __init__(
        self, tables: Tables, teacher: str, variety: ExplorationSettings, *, run_id: str, games: int
    ) -> None:
        """Raises EngineError when `teacher` is no baseline."""
        self._tables, self._variety = tables, variety
        self._teacher, self._player = teacher, baseline(teacher, tables)
        self._run_id, self._games, self._played = run_id, games, 0
        self._referee = Referee(tables)
        self._game: _Game | None = None
        self.decisions = 0
        self.evaluations = 0
        """No network judges anything here."""

    @property
    def is_finished(self) -> bool:
        return self._played >= self._games

    def step(self) -> list[GameRecord]:
        """Play the next move; returns the game if that ended it."""
        game = self._game = self._game or self._open()
        if len(game.choices) > 0:
            self._play_move(game)
        if len(game.choices) > 0:
            return []
        self._game = None
        return [self._record(game)]

    def _open(self) -> _Game:
        t = self._tables
        rng, state = seed_rng(derive_seed(self._run_id, self._played)), new_state(t)
        turns = self._variety.random_turns(t.players, rng)
        choices, moves = play_random_turns(self._referee, state, turns, rng)
        return _Game(rng, state, turns, choices, moves)

    def _play_move(self, game: _Game) -> None:
        """Play what the teacher chooses, part by part."""
        t, referee, state = self._tables, self._referee, game.state
        [move] = self._player.choose([Position(state, referee.legal_moves(state), game.rng)])
        part = 0
        while part == 0 or state[PART] != 0:
            actions = np.zeros(len(game.choices), np.int32)
            write_actions(t, state, game.choices, len(game.choices), actions)
            chosen = int(np.flatnonzero(game.choices == next_choice_for_move(t, state, move))[0])
            game.lessons.append((len(game.moves), part, actions, chosen))
            game.choices, played = referee.play(state, int(game.choices[chosen]))
            game.moves.extend(played)
            part += 1
        self.decisions += part

    def _record(self, game: _Game) -> GameRecord:
        t, number = self._tables, self._played
        winner, value = winning_seat(game.state), np.zeros(t.players, np.float32)
        value[winner] = 1.0
        self._played = number + 1
        return GameRecord(
            number=number,
            moves=self._referee.format_moves(new_state(t), game.moves)[0],
            winner=winner,
            ranking=self._referee.ranking(game.state),
            rows=tuple(_row(lesson, value) for lesson in game.lessons),
            opened=number,
            models=(self._teacher,),
            opening_turns=game.opening_turns,
        )


def _row(lesson: TeacherDecision, value: NDArray[np.float32]) -> DecisionRow:
    step, part, actions, chosen = lesson
    visits = np.zeros(len(actions), np.int32)
    visits[chosen] = 1
    return DecisionRow(
        step=step,
        full=True,
        actions=actions,
        policy=visits.astype(np.float16),
        visits=visits,
        root_value=value,
        raw_value=value,
        simulations=0,
        part=part,
    )
