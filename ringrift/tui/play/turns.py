"""Group a game's moves into turns, each with the positions that it passed through."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property

from ringrift.engine.game import Game
from ringrift.engine.notation import format_state
from ringrift.engine.state import Row, Tables
from ringrift.tui.play.position import Position
from ringrift.tui.play.session import Session

SWAP = "swap_sides"
TRAVELS = ("move_stack", "overtaking_capture", "continue_capture_segment")


@dataclass(frozen=True, eq=False)
class Turn:
    """One player's consecutive moves. A swap is a turn of its own, because the player changes.

    Attributes:
        number: The engine's turn number.
        seat: The seat that moved, starting at 1.
        moves: The moves, including forced ones.
        rows: The position before each move, and after the last one.
        tables: The game's rules.
        first: The number of moves that were played before this turn.
    """

    number: int
    seat: int
    moves: tuple[str, ...]
    rows: Sequence[Row]
    tables: Tables
    first: int = 0

    @cached_property
    def positions(self) -> list[Position]:
        return [Position.read(format_state(self.tables, row)) for row in self.rows]

    @property
    def changed_cells(self) -> list[str]:
        """The cells that any move of the turn changed."""
        changed: set[str] = set()
        first = self.positions[0]
        for later in self.positions[1:]:
            changed.update(cell for cell, _ in first.stacks.items() ^ later.stacks.items())
            changed.update(cell for cell, _ in first.markers.items() ^ later.markers.items())
            changed.update(later.collapsed.keys() - first.collapsed.keys())
        return sorted(changed)

    @property
    def path(self) -> list[str]:
        """The cells on which the moving stack or marker stood, in order."""
        path: list[str] = []
        for move in self.moves:
            kind, *words = move.split(" ")
            if kind == "place_ring":
                path = words[:1]
            elif kind in TRAVELS:
                path = [*(path or words[:1]), words[-1]]
            elif kind == "recovery_slide":
                path = words[1:3]
        return path

    @cached_property
    def steps(self) -> list[Turn]:
        """Each placement, jump, claim and payment, as a turn of one move."""
        return [
            replace(self, moves=(move,), rows=self.rows[at : at + 2], first=self.first + at)
            for at, move in enumerate(self.moves)
            if not move.startswith(("no_", "skip_"))
        ]


def iterate_turns_backward(session: Session) -> Iterator[Turn]:
    """Yield the turns played so far, newest first."""
    played = session.played
    end = len(played)
    for first in reversed(range(end)):
        move = played[first]
        if first == 0 or played[first - 1].turn != move.turn or played[first - 1].text == SWAP:
            moves = tuple(each.text for each in played[first:end])
            rows = session.rows[first : end + 1]
            yield Turn(move.turn, move.seat, moves, rows, session.game.tables, first)
            end = first


def list_recent_turns(session: Session) -> list[Turn]:
    """Return the turns since the seat to act last finished one, newest first."""
    game = session.game
    recent: list[Turn] = []
    for turn in iterate_turns_backward(session):
        if game.seat == 0:
            return [turn]
        if turn.seat == game.seat and turn.number != game.turn:
            break
        recent.append(turn)
    return recent


def try_moves(game: Game, moves: Sequence[str]) -> Turn:
    """Return the turn that legal moves would make, without changing `game`."""
    copy = game.copy()
    rows = [copy.row]
    for move in moves:
        copy.play(move)
        rows.append(copy.row)
    return Turn(game.turn, game.seat, tuple(moves), rows, game.tables)
