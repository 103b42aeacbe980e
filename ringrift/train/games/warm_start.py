"""Generate warm-start games, in which a baseline (the teacher) plays against itself.

Every decision becomes a sample, with the teacher's choice as the policy target and the outcome as
the value target. No model search is involved, so these games are much cheaper than self-play.
"""

from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.kernels import next_choice_for_move
from ringrift.engine.kernels.encoding import write_actions
from ringrift.engine.rng import Rng, seed_rng
from ringrift.engine.state import PART, Moves, Row, Tables, new_state
from ringrift.train.base.context import derive_seed
from ringrift.train.data.replay import Referee, winning_seat
from ringrift.train.data.shards import DecisionRow, GameRecord
from ringrift.train.games.batch import ExplorationSettings
from ringrift.train.games.player import Position, baseline
from ringrift.train.games.selfplay_openings import play_random_opening

TeacherDecision = tuple[int, int, NDArray[np.int32], int]
"""Tuple of (step, part, policy indices of the legal choices, index of the teacher's choice)."""


@dataclass(slots=True)
class _Game:
    rng: Rng
    state: Row
    opening_turns: int
    choices: Moves
    moves: list[int]
    decisions: list[TeacherDecision] = field(default_factory=list[TeacherDecision])


class WarmStartGames:
    """A sequence of warm-start games, each determined by `run_id`, its number and the teacher.

    Each step plays a single move so that the job can stop promptly, since a game on a large board
    takes minutes. An unfinished game is discarded.
    """

    def __init__(
        self, tables: Tables, teacher: str, variety: ExplorationSettings, *, run_id: str, games: int
    ) -> None:
        """Set up the run. Raise EngineError if `teacher` is not a baseline."""
        self._tables, self._exploration = tables, variety
        self._teacher, self._player = teacher, baseline(teacher, tables)
        self._run_id, self._games, self._played = run_id, games, 0
        self._referee = Referee(tables)
        self._game: _Game | None = None
        self.decisions = 0
        self.evaluations = 0
        """Always 0, because no model is used."""

    @property
    def is_finished(self) -> bool:
        return self._played >= self._games

    def step(self) -> list[GameRecord]:
        """Play one move. Return a list containing the game if it finished."""
        game = self._game = self._game or self._start_game()
        if len(game.choices) > 0:
            self._play_move(game)
        if len(game.choices) > 0:
            return []
        self._game = None
        return [self._build_record(game)]

    def _start_game(self) -> _Game:
        rng = seed_rng(derive_seed(self._run_id, self._played))
        turns = self._exploration.random_turns(self._tables.players, rng)
        state, choices, moves = play_random_opening(self._referee, turns, rng)
        return _Game(rng, state, turns, choices, moves)

    def _play_move(self, game: _Game) -> None:
        """Play the teacher's move, recording each part as a decision."""
        t, referee, state = self._tables, self._referee, game.state
        [move] = self._player.choose([Position(state, referee.legal_moves(state), game.rng)])
        part = 0
        while part == 0 or state[PART] != 0:
            actions = np.zeros(len(game.choices), np.int32)
            write_actions(t, state, game.choices, len(game.choices), actions)
            chosen = int(np.flatnonzero(game.choices == next_choice_for_move(t, state, move))[0])
            game.decisions.append((len(game.moves), part, actions, chosen))
            game.choices, played = referee.play(state, int(game.choices[chosen]))
            game.moves.extend(played)
            part += 1
        self.decisions += part

    def _build_record(self, game: _Game) -> GameRecord:
        t, number = self._tables, self._played
        winner, value = winning_seat(game.state), np.zeros(t.players, np.float32)
        value[winner] = 1.0
        self._played = number + 1
        return GameRecord(
            number=number,
            moves=self._referee.format_moves(new_state(t), game.moves)[0],
            winner=winner,
            ranking=self._referee.ranking(game.state),
            rows=tuple(_build_decision_row(decision, value) for decision in game.decisions),
            opened=number,
            models=(self._teacher,),
            opening_turns=game.opening_turns,
        )


def _build_decision_row(decision: TeacherDecision, value: NDArray[np.float32]) -> DecisionRow:
    step, part, actions, chosen = decision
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
