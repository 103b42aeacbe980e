"""Start another game: from the dialog's choices, as a rematch, or from an earlier position."""

from collections.abc import Callable

from ringrift import builtin
from ringrift.engine.config import Config
from ringrift.engine.trace import RECORDED, new_start
from ringrift.player.levels import LEVELS
from ringrift.player.positions import check_position
from ringrift.tui.play.advisors import Advisor
from ringrift.tui.play.position import Position
from ringrift.tui.play.seats import BUILT_IN_PLAYERS, HUMAN
from ringrift.tui.play.selection import ARROW_OFFSETS
from ringrift.tui.play.session import Session
from ringrift.tui.play.turns import SWAP

OpenBuiltin = Callable[[str], Advisor]
"""Returns a game configuration's built-in model, or raises EngineError."""

DEFAULT_LEVEL = 3
_CURRENT_MODEL = "current model"


class NewGameForm:
    """The fields of the new-game dialog, which start from the current game."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._model = next((name for name in session.models if name != builtin.NAME), None)
        start = Position.read(session.start.state)
        self.focus = "Board"
        self.values = {
            "Board": start.board.name,
            "Players": str(len(session.seats)),
            "Your seat": "1" if session.is_spectating else str(session.seats.index(HUMAN) + 1),
            "Opponents": _CURRENT_MODEL if self._model else builtin.NAME,
            "Level": str(session.level or DEFAULT_LEVEL),
            "Pie rule": "on" if start.can_swap else "off",
        }
        self._reset_unavailable()

    @property
    def config(self) -> Config:
        return Config(self.values["Board"], int(self.values["Players"]))

    @property
    def choices(self) -> dict[str, list[str]]:
        """The values of each field that applies to the choices made so far."""
        choices = {
            "Board": ["hex8", "square8", "square19", "hexagonal"],
            "Players": ["2", "3", "4"],
            "Your seat": [str(seat + 1) for seat in range(self.config.players)],
            "Opponents": [builtin.NAME, "heuristic", HUMAN],
        }
        if self._model and self.config.name == self._session.game.config:
            choices["Opponents"].append(_CURRENT_MODEL)
        if self.values["Opponents"] not in BUILT_IN_PLAYERS:
            choices["Level"] = [str(level) for level in LEVELS]
        if self.config.players == 2:
            choices["Pie rule"] = ["off", "on"]
        return choices

    @property
    def seat_note(self) -> str:
        """How even the seats are, by the built-in models' estimates on the empty board."""
        if self.config.players > 2:
            return "Seat 1 starts. All seats have about the same chance."
        if self.values["Pie rule"] == "on":
            return "Seat 1 starts. Seat 2 can then take the better side."
        if self.config.board == "hex8":
            return "Seat 1 starts, but wins only 1 in 5 in strong play."
        return "Seat 1 starts, but seat 2 has a small advantage."

    def choose(self, field: str, value: str) -> None:
        self.focus = field
        self.values[field] = value
        self._reset_unavailable()

    def _reset_unavailable(self) -> None:
        for field, values in self.choices.items():
            if self.values[field] not in values:
                self.values[field] = values[0]

    def handle_key(self, name: str) -> None:
        across, down = ARROW_OFFSETS.get("down" if name == "tab" else name, (0, 0))
        field = _cycle(list(self.choices), self.focus, down)
        self.choose(field, _cycle(self.choices[field], self.values[field], across))

    def create_session(self, open_builtin: OpenBuiltin) -> Session:
        config = self.config
        opponent = self.values["Opponents"]
        models: dict[str, Advisor] = {}
        if self._model and opponent == _CURRENT_MODEL:
            opponent = self._model
            models[opponent] = self._session.models[opponent]
        elif opponent == builtin.NAME:
            models[opponent] = open_builtin(config.name)
        seats = [opponent] * config.players
        seats[int(self.values["Your seat"]) - 1] = HUMAN
        start = new_start(config.name, config.players == 2 and self.values["Pie rule"] == "on")
        level = int(self.values["Level"]) if models else None
        session = Session(start, (), tuple(seats), self._session.seed + 1, models, level=level)
        session.shows_estimate = self._session.shows_estimate
        return session


def _cycle(values: list[str], current: str, by: int) -> str:
    return values[(values.index(current) + by) % len(values)]


def create_rematch(session: Session) -> Session:
    """Start the same game again, with every player in the next seat."""
    seats = (session.seats[-1], *session.seats[:-1])
    rematch = Session(session.start, (), seats, session.seed + 1, session.models)
    rematch.restore(session.settings)
    return rematch


def create_branch(session: Session, count: int, seat: int, open_builtin: OpenBuiltin) -> Session:
    """Continue after `count` moves. A spectator takes over `seat`. Raises EngineError."""
    moves = session.moves[:count]
    seats = list(session.seats)
    models = session.models
    if RECORDED in seats:
        check_position(session.start.game(), session.game.config)
        seats = [builtin.NAME] * len(seats)
        models = {builtin.NAME: open_builtin(session.game.config)}
    if session.is_spectating:
        seats[2 - seat if SWAP in moves else seat - 1] = HUMAN
    branch = Session(session.start, (), tuple(seats), session.seed, models)
    branch.restore(session.settings)
    for move in moves:  # Playing them now marks the game as unsaved.
        branch.play_or_narrow([move])
    return branch
