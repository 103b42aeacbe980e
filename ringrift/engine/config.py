"""Boards, game configurations and the engine's exception type.

This module imports neither NumPy nor numba, so the node process can use it.
"""

from dataclasses import dataclass

from ringrift.base.arguments import convert_arguments


class EngineError(ValueError):
    """Invalid input to the engine. The message names the field and the expected value."""


def quote_truncated(given: str, most: int = 40) -> str:
    """Quote user input for an error message, truncated to `most` characters."""
    return repr(given if len(given) <= most else given[: most - 3] + "...")


@dataclass(frozen=True, slots=True)
class Board:
    """The dimensions and rule parameters of a board.

    Attributes:
        name: Board name, such as "hex8".
        side: Side length of the enclosing square grid. For a hex board, this is 2 * radius + 1.
        radius: Radius of a hex board, or 0 for a square board.
        cells: Number of cells.
        rings: Rings per player.
        line_two_seats: Markers needed for a line with two players.
        line_more_seats: Markers needed for a line with three or four players.
    """

    name: str
    side: int
    radius: int
    cells: int
    rings: int
    line_two_seats: int
    line_more_seats: int

    @property
    def is_hex(self) -> bool:
        """Whether the board is hexagonal."""
        return self.radius > 0

    def line_length(self, players: int) -> int:
        """Return the number of consecutive markers that form a line with this player count."""
        return self.line_more_seats if players >= 3 else self.line_two_seats


BOARDS: dict[str, Board] = {
    board.name: board
    for board in (
        Board("square8", 8, 0, 64, 18, 4, 3),
        Board("square19", 19, 0, 361, 72, 4, 4),
        Board("hex8", 9, 4, 61, 18, 4, 3),
        Board("hexagonal", 25, 12, 469, 96, 4, 4),
    )
}

MAX_PLAYERS = 4


@convert_arguments
@dataclass(frozen=True, slots=True)
class Config:
    """A game configuration: a board and a number of players.

    Args:
        board: "square8", "square19", "hex8" or "hexagonal".
        players: 2, 3 or 4. One player is accepted for test vectors, but is not in `CONFIGS`.

    Raises:
        EngineError: The board is unknown or the number of players is out of range.
    """

    board: str
    players: int

    def __post_init__(self) -> None:
        if self.board not in BOARDS:
            raise EngineError(f"Unknown board {self.board!r}: expected one of {', '.join(BOARDS)}.")
        if not 1 <= self.players <= MAX_PLAYERS:
            raise EngineError(f"Invalid number of players {self.players}: expected 2, 3 or 4.")

    @property
    def name(self) -> str:
        """The configuration's name, such as "hex8_2p"."""
        return f"{self.board}_{self.players}p"

    @property
    def board_spec(self) -> Board:
        """The board's dimensions and rule parameters."""
        return BOARDS[self.board]

    @staticmethod
    def parse(text: str) -> Config:
        """Look up a game configuration by name.

        Args:
            text: A name of the form `<board>_<players>p`, such as "hex8_2p".

        Returns:
            The matching entry of `CONFIGS`.

        Raises:
            EngineError: The name is unknown.
        """
        found = _BY_NAME.get(text)
        if found is None:
            raise EngineError(
                f"Unknown game configuration {text!r}: expected one of {', '.join(_BY_NAME)}."
            )
        return found


CONFIGS: tuple[Config, ...] = tuple(
    Config(board, players) for board in BOARDS for players in (2, 3, 4)
)

_BY_NAME: dict[str, Config] = {config.name: config for config in CONFIGS}
