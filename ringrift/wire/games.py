"""The response bodies of `GET /games` and `GET /games/{id}`.

Games are sent as board changes, so clients can display them without the game engine. Seats are
numbered from 0.
"""

from typing import Literal

import msgspec

from ringrift.wire.views import View

CellContent = Literal["empty", "stack", "marker", "territory"]


class GameSummaryView(View, frozen=True):
    """A recent self-play game.

    Attributes:
        id: An opaque ID for `GET /games/{id}`.
        config: The game configuration.
        node: The ID of the node that played it.
        at: When it finished, in Unix seconds.
        model: The hash of the model that played it, or None if no trained model did.
        player: A description of the player, such as `generation 12` or a baseline name.
        moves: The number of steps.
        winner: The winning seat, or None if the game has no winner.
        ending: How the game ended, such as `territory`.
    """

    id: str
    config: str
    node: str
    at: float
    model: str | None
    player: str
    moves: int
    winner: int | None
    ending: str


class GamesView(View, frozen=True):
    """The response of `GET /games`.

    Attributes:
        games: A sample of the cluster's recent self-play games, newest first.
        unavailable: The IDs of queried nodes that did not respond in time or are too old.
    """

    games: tuple[GameSummaryView, ...]
    unavailable: tuple[str, ...] = ()


class CellChange(msgspec.Struct, frozen=True, array_like=True):
    """The new content of a board cell, encoded as an array.

    Attributes:
        cell: An index into `GameView.cells`.
        content: What the cell contains.
        seat: The seat that controls it, or 0 if it is empty.
        height: The number of rings in a stack.
        cap: The number of consecutive rings of `seat` at the top of a stack.
    """

    cell: int
    content: CellContent
    seat: int = 0
    height: int = 0
    cap: int = 0


class CandidateView(View, frozen=True):
    """A move that the search considered.

    Attributes:
        move: The move, formatted for display.
        policy: Its probability in the policy after search.
        visits: The number of simulations that visited it.
        played: Whether it was played.
    """

    move: str
    policy: float
    visits: int
    played: bool


class GameStepView(View, frozen=True):
    """One move and its effects.

    Attributes:
        seat: The seat that moved.
        move: The move, formatted for display.
        changes: The cells that changed.
        origin: The cell that the move started from, if any.
        target: The cell that the move ended on, if any.
        eliminated: The rings that each seat has eliminated after the move.
        territory: The cells that each seat owns after the move.
        values: Each seat's win estimate before the move, according to the search. They sum to 1.
            With three or four players, they are approximated from utilities that also reward rank.
            None for forced moves, random opening moves and moves by a baseline.
        candidates: The most likely moves and the played move, best first. Only full searches
            record them.
    """

    seat: int
    move: str
    changes: tuple[CellChange, ...]
    origin: int | None
    target: int | None
    eliminated: tuple[int, ...]
    territory: tuple[int, ...]
    values: tuple[float, ...] | None = None
    candidates: tuple[CandidateView, ...] = ()


class GameView(View, frozen=True):
    """The response of `GET /games/{id}`. The game starts from an empty board.

    Attributes:
        summary: The game's origin and result.
        players: The number of seats.
        hexagonal: Whether the board is hexagonal instead of square.
        cells: The coordinates of each cell: column and row, or axial q and r on hexagonal boards.
        rings_to_win: The number of eliminated rings that wins the game.
        territory_to_win: The minimum number of territory cells that can win the game.
        steps: The moves in order, without forced moves that change nothing.
    """

    summary: GameSummaryView
    players: int
    hexagonal: bool
    cells: tuple[tuple[int, int], ...]
    rings_to_win: int
    territory_to_win: int
    steps: tuple[GameStepView, ...]
