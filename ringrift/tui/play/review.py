"""Step through a game, estimate each position, and find the turns that cost the most."""

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

from ringrift.engine.config import EngineError
from ringrift.engine.game import Game
from ringrift.engine.notation import format_state
from ringrift.engine.state import SWAP as SWAP_FIELD
from ringrift.engine.trace import RECORDED
from ringrift.player.positions import check_position
from ringrift.tui.play.advisors import HINT_STRENGTH, Advisor, Job
from ringrift.tui.play.position import Position
from ringrift.tui.play.seats import HUMAN
from ringrift.tui.play.session import Session
from ringrift.tui.play.turns import SWAP, Turn, iterate_turns_backward, try_moves
from ringrift.tui.play.viewport import Viewport

MAX_MISTAKES = 3
MIN_COST = 0.005
"""A smaller loss of win probability would be displayed as 0 %."""


@dataclass(frozen=True, slots=True)
class Step:
    """One move of the played or the suggested turn. It is step `number` of `count`, from 1."""

    move: Turn
    number: int
    count: int
    is_suggested: bool


class Review:
    """A game's turns and their analysis, which `next_job` completes piece by piece.

    Attributes:
        at: The index of the turn whose starting position is shown, or `len(turns)` at the end.
        estimates: Each seat's win probability before each turn and at the end, as far as known.
        suggestions: The model's turn, by the index of the turn that it replaces.
        main_seat: The first human's seat, or else 1.
        shows_text_only: Whether long descriptions replace the chart on a small screen.
        error: Why the game cannot be analyzed.
    """

    def __init__(
        self, session: Session, open_advisor: Callable[[], Advisor], viewport: Viewport
    ) -> None:
        if RECORDED in session.seats:
            session = Session(session.start, session.moves, (HUMAN,) * len(session.seats), 0)
        self.turns = list(iterate_turns_backward(session))[::-1]
        self.at = len(self.turns)
        self.estimates: list[tuple[float, ...]] = []
        self.suggestions: dict[int, Turn] = {}
        self.error: EngineError | None = None
        self.shows_text_only = False
        self._open_advisor = open_advisor
        self._start = session.start
        self._tables = session.game.tables
        self._rows = [*(turn.rows[0] for turn in self.turns), session.game.row]
        self._players = _find_reviewed_players(session, self.turns)
        self._viewport = viewport
        self._has_moved = False
        self._steps_taken = 0
        humans = (seat for seat, name in enumerate(session.players, 1) if name == HUMAN)
        self.main_seat = next(humans, 1)

    @property
    def turn(self) -> Turn | None:
        return self.turns[self.at] if self.at < len(self.turns) else None

    @property
    def alternative(self) -> Turn | None:
        """The model's turn, if it is known to differ from the played one."""
        return None if self.turn is None or self.agrees(self.at) else self.suggestions.get(self.at)

    @property
    def step(self) -> Step | None:
        """The move that is shown, or None for the start of the turn."""
        return self._list_steps()[self._steps_taken - 1] if self._steps_taken else None

    def _list_steps(self) -> list[Step]:
        return [
            Step(move, number, len(turn.steps), turn is not self.turn)
            for turn in (self.turn, self.alternative)
            if turn is not None
            for number, move in enumerate(turn.steps, 1)
        ]

    @property
    def position(self) -> Position:
        if step := self.step:
            return step.move.positions[-1]
        return Position.read(format_state(self._tables, self._rows[self.at]))

    @property
    def is_estimated(self) -> bool:
        return len(self.estimates) == len(self._rows)

    def get_chances(self, index: int) -> tuple[float, float] | None:
        """Return the mover's win probability before and after a turn, if both are known."""
        if index + 1 >= len(self.estimates):
            return None
        turn = self.turns[index]
        seat_after = 1 if SWAP in turn.moves else turn.seat
        return self._get_chance(index, turn.seat), self._get_chance(index + 1, seat_after)

    def _get_chance(self, index: int, seat: int) -> float:
        values = self.estimates[index]
        if self._rows[index][SWAP_FIELD]:  # Seat 2 can still take the better side.
            return max(values) if seat == 2 else min(values)
        return values[seat - 1]

    @property
    def mistakes(self) -> dict[int, float]:
        """The win probability lost in each player's costliest turns, by index, largest first."""
        costs: dict[int, float] = {}
        for index in self._players:
            # If the model would play the same turn, the drop only corrects its earlier estimate.
            if (chances := self.get_chances(index)) and not self.agrees(index):
                costs[index] = chances[0] - chances[1]
        counts = Counter[int]()
        mistakes: dict[int, float] = {}
        for index in sorted(costs, key=lambda index: -costs[index]):
            counts[self._players[index]] += 1
            if costs[index] >= MIN_COST and counts[self._players[index]] <= MAX_MISTAKES:
                mistakes[index] = costs[index]
        return mistakes

    def agrees(self, index: int) -> bool:
        """Return whether the model is known to choose the moves that were played."""
        played = self.turns[index].moves
        return index in self.suggestions and self.suggestions[index].moves[: len(played)] == played

    def seek(self, index: int, steps: int = 0) -> None:
        """Show a turn after some of its steps. The model's steps follow the played ones."""
        self.at = max(0, min(index, len(self.turns)))
        self._steps_taken = max(0, min(steps, len(self._list_steps())))
        self._has_moved = True
        self._reveal_paths()

    def _reveal_paths(self) -> None:
        turns = (self.step.move,) if self.step else (self.alternative, self.turn)
        self._viewport.reveal([cell for turn in turns if turn for cell in turn.path])

    def handle_key(self, name: str) -> None:
        whole = len(self.turns)
        steps = {"left": -1, "right": 1, "pgup": -10, "pgdn": 10, "home": -whole, "end": whole}
        if name in steps:
            self.seek(self.at + steps[name])
        elif name in ("up", "down"):
            self.seek(self.at, self._steps_taken + (1 if name == "down" else -1))
        elif name == "tab":
            self.shows_text_only = not self.shows_text_only
        elif name == " " and (mistakes := list(self.mistakes)):
            here = mistakes.index(self.at) if self.at in mistakes else -1
            self.seek(mistakes[(here + 1) % len(mistakes)])

    def next_job(self) -> Job[Any] | None:
        """Return the most urgent missing analysis, starting with the turn that is shown."""
        if self.error is not None:
            return None
        wanted = [self.at, *self.mistakes] if self.is_estimated else [self.at]
        for index in wanted:
            if index < len(self.turns) and index not in self.suggestions:
                record = partial(self._record_suggestion, index)
                return Job(partial(self._suggest, index), record, self._fail)
        if self.is_estimated:
            return None
        return Job(partial(self._estimate, len(self.estimates)), self.estimates.append, self._fail)

    def _record_suggestion(self, index: int, turn: Turn) -> None:
        self.suggestions[index] = turn
        if not self._has_moved:
            self.at = next(iter(self.mistakes), self.at)
        self._reveal_paths()

    def _fail(self, error: EngineError) -> None:
        self.error = error

    def _open_game(self, index: int) -> Game:
        game = Game(self._tables, self._rows[index].copy())
        check_position(self._start.game(), game.config)
        return game

    def _estimate(self, index: int) -> tuple[float, ...]:
        game = self._open_game(index)
        if (result := game.result) is not None:
            return tuple(float(seat + 1 == result.winner) for seat in range(self._tables.players))
        values = self._open_advisor().advise(game, HINT_STRENGTH, None).win_probabilities
        assert values is not None, "models always estimate"
        return values

    def _suggest(self, index: int) -> Turn:
        start = self._open_game(index)
        game = start.copy()
        moves: list[str] = []
        while game.turn == start.turn and SWAP not in moves and (legal := game.legal()):
            move = legal[0]
            if len(legal) > 1:
                move = self._open_advisor().advise(game, HINT_STRENGTH, None).move
            game.play(move)
            moves.append(move)
        return try_moves(start, moves)


def _find_reviewed_players(session: Session, turns: list[Turn]) -> dict[int, int]:
    """Map each turn with a human decision to its player. Without humans, all players count."""
    decider = "computer" if session.is_spectating else "person"
    players: dict[int, int] = {}
    is_swapped = False
    for index, turn in enumerate(turns):
        played = session.played[turn.first : turn.first + len(turn.moves)]
        if any(move.by == decider for move in played):
            players[index] = 3 - turn.seat if is_swapped else turn.seat
        is_swapped = is_swapped or SWAP in turn.moves
    return players
