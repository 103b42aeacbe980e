"""A position, parsed from state notation for display."""

from dataclasses import dataclass
from functools import cache

from ringrift.engine.config import BOARDS, Board
from ringrift.engine.notation import cell_names


@cache
def locate_cells(board: str) -> dict[str, tuple[int, int]]:
    """Return a mapping from a board's cell names to (x, y) coordinates, in cell order."""
    names = ((name, name.split(",")) for name in cell_names(board))
    return {name: (int(words[0]), int(words[1])) for name, words in names}


def shorten_cell(cell: str) -> str:
    """Drop the redundant third coordinate of a hexagonal cell."""
    return ",".join(cell.split(",")[:2])


def _parse_owners(text: str) -> dict[str, str]:
    return dict(item.split(":") for item in text.split(";") if item)


@dataclass(frozen=True, slots=True)
class Position:
    """A position parsed for display. Stacks are strings of seat digits, from bottom to top."""

    board: Board
    phase: str
    seat: int  # 0 when the game is over
    hand: tuple[str, ...]
    eliminated: tuple[str, ...]
    territory: tuple[str, ...]
    stacks: dict[str, str]
    markers: dict[str, str]
    collapsed: dict[str, str]
    must: str
    pending: str
    winner: str
    last_standing: str = "-"
    can_swap: bool = False

    @staticmethod
    def read(state: str) -> Position:
        """Parse state notation, which must already be valid."""
        _, board, _, *fields = state.split("|")
        value = dict(field.split("=", 1) for field in fields)
        return Position(
            BOARDS[board],
            value["ph"],
            int(value["p"]),
            tuple(value["hand"].split(",")),
            tuple(value["elim"].split(",")),
            tuple(value["terr"].split(",")),
            _parse_owners(value["S"]),
            _parse_owners(value["M"]),
            _parse_owners(value["C"]),
            value["must"],
            value["pend"],
            value["win"],
            value["lps"],
            value["swap"] == "1",
        )

    @property
    def coordinates(self) -> dict[str, tuple[int, int]]:
        """A mapping from cell names to (x, y) coordinates."""
        return locate_cells(self.board.name)

    def list_own_stacks(self) -> list[str]:
        """Return the cells of the stacks that the seat to act controls."""
        return [cell for cell, rings in self.stacks.items() if int(rings[-1]) == self.seat]

    def list_cells_between(self, origin: str, target: str) -> list[str] | None:
        """Return the cells between two different cells, or None unless they are in line."""
        x, y = self.coordinates[origin]
        target_x, target_y = self.coordinates[target]
        dx = target_x - x
        dy = target_y - y
        is_diagonal = dx == -dy or (dx == dy and not self.board.is_hex)
        if dx and dy and not is_diagonal:
            return None
        distance = max(abs(dx), abs(dy))
        names = {place: cell for cell, place in self.coordinates.items()}
        return [names[x + n * dx // distance, y + n * dy // distance] for n in range(1, distance)]

    def count_rounds_alone(self, seat: int) -> int:
        """Count the consecutive rounds in which only `seat` could place, move or capture."""
        if self.last_standing == "-":
            return 0
        _, _, holder, rounds = self.last_standing.split(":")
        return int(rounds) if int(holder) == seat else 0

    def describe(self, cell: str) -> str:
        """Describe the contents of a cell."""
        if rings := self.stacks.get(cell):
            words = f"stack of seat {rings[-1]}, height {len(rings)}, cap {cap_height(rings)}"
            return f"{words}, rings from the bottom {rings}"
        if owner := self.markers.get(cell):
            return f"marker of seat {owner}"
        if owner := self.collapsed.get(cell):
            return f"territory of seat {owner}"
        return "empty"


def cap_height(rings: str) -> int:
    """Count the consecutive rings of one color at the top of a stack."""
    return len(rings) - len(rings.rstrip(rings[-1]))
