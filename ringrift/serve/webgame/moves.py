"""Write moves in the web game's format. The sandbox compares cell lists in order."""

from collections.abc import Callable, Sequence

from ringrift.engine.config import Config
from ringrift.engine.kernels.movement import has_move_or_capture
from ringrift.engine.notation import cell_numbers
from ringrift.engine.state import CELLS, COLLAPSED, HAND, MARKER, STACK, Row, board_cells
from ringrift.serve.webgame.messages import Cell, Line, Move, Payer, Region
from ringrift.serve.webgame.positions import WebPosition

Point = tuple[int, int]

_NO_CELL = Cell(0, 0)
"""What the game sends for a move without a cell, even on hex boards."""
# The order in which the game visits the neighbors of a region's cell, as (dx, dy).
_SQUARE_NEIGHBORS = ((0, 1), (1, 0), (0, -1), (-1, 0))
_HEX_NEIGHBORS = ((1, 0), (1, -1), (0, -1), (-1, 0), (-1, 1), (0, 1))


class MoveWriter:
    """Converts the legal moves of one position from canonical notation."""

    def __init__(self, position: WebPosition) -> None:
        self._is_sandbox = position.is_sandbox
        self._game = position.game
        self._seat = position.game.seat
        self._config = Config.parse(position.game.config)
        self._is_hex = self._config.board_spec.is_hex
        self._points = board_cells(self._config)
        self._contents = _read_contents(self._points, position.game.row)

    def write(self, text: str) -> Move:
        name, *words = text.split(" ")
        seat = self._seat
        match name:
            case "place_ring":
                count = None if self._is_sandbox else int(words[1])
                return Move(name, seat, self._cell(words[0]), placement_count=count)
            case "move_stack":
                return Move(name, seat, self._cell(words[1]), self._cell(words[0]))
            case "overtaking_capture" | "continue_capture_segment":
                origin, target, to = map(self._cell, words)
                return Move(name, seat, to, origin, capture_target=target)
            case "recovery_slide":
                return self._write_recovery(words)
            case "process_line" | "choose_line_option":
                cells = self._order_line(words[-1])
                return Move(name, seat, cells[0], formed_lines=(Line(seat, cells),))
            case "choose_territory_option":
                region = self._describe_region(words[0])
                return Move(name, seat, region.spaces[0], disconnected_regions=(region,))
            case "eliminate_rings_from_stack" | "forced_elimination":
                stack = self._cell(words[-1])
                context = words[0] if len(words) > 1 else None
                return Move(
                    name,
                    seat,
                    stack,
                    elimination_from_stack=Payer(stack),
                    elimination_context=context,
                )
            case "no_placement_action" if self._is_sandbox and self._could_skip_placement():
                return Move("skip_placement", seat, _NO_CELL)
            case _:
                return Move(name, seat, _NO_CELL)

    def _could_skip_placement(self) -> bool:
        """Return whether the mover has a ring in hand and a stack that can move."""
        row, seat = self._game.row, self._seat - 1
        return bool(row[HAND + seat] > 0 and has_move_or_capture(self._game.tables, row, seat))

    def _write_recovery(self, words: Sequence[str]) -> Move:
        mode, origin, to, *rest = words
        option = int(rest[0]) if mode == "line" else None
        is_window = option == 2
        return Move(
            "recovery_slide",
            self._seat,
            self._cell(to),
            self._cell(origin),
            recovery_mode=mode,
            recovery_option=None if self._is_sandbox else option,
            extraction_stacks=() if is_window else (rest[-1],),
            collapse_positions=self._order_line(rest[-1]) if is_window else None,
        )

    def _point(self, name: str) -> Point:
        return self._points[cell_numbers(self._config.board)[name]]

    def _to_cell(self, point: Point) -> Cell:
        x, y = point
        return Cell(x, y, -x - y if self._is_hex else None)

    def _cell(self, name: str) -> Cell:
        return self._to_cell(self._point(name))

    def _order_line(self, names: str) -> tuple[Cell, ...]:
        cells = tuple(map(self._cell, names.split(";")))
        # Only the hex axis with a constant x runs against cell order.
        return cells[::-1] if self._is_hex and cells[0].x == cells[1].x else cells

    def _describe_region(self, names: str) -> Region:
        points = [self._point(name) for name in names.split(";")]
        spaces = self._visit(points[0], set(points).__contains__)
        return Region(tuple(map(self._to_cell, spaces)), self.find_border_seat(names) or 0, True)

    def _list_neighbors(self, point: Point) -> list[Point]:
        offsets = _HEX_NEIGHBORS if self._is_hex else _SQUARE_NEIGHBORS
        points = ((point[0] + dx, point[1] + dy) for dx, dy in offsets)
        return [each for each in points if each in self._contents]

    def _visit(self, first: Point, is_inside: Callable[[Point], bool]) -> list[Point]:
        """Return the area around `first` in breadth-first order."""
        order, seen = [first], {first}
        for point in order:
            for neighbor in self._list_neighbors(point):
                if neighbor not in seen and is_inside(neighbor):
                    seen.add(neighbor)
                    order.append(neighbor)
        return order

    def find_border_seat(self, names: str) -> int | None:
        """Return the seat to which the game attributes a region, or None if it misses the region.

        The game looks for areas bounded by each seat's markers in turn, and then for areas that
        are bounded only by collapsed cells and hold the stacks of a single seat.
        """
        inside = {self._point(name) for name in names.split(";")}
        around = {each for point in inside for each in self._list_neighbors(point)} - inside
        border = _list_owners([self._contents[point] for point in around], MARKER, COLLAPSED)
        if border:
            return border[0]
        contents = [self._contents[point] for point in inside]
        on_board = _list_owners(list(self._contents.values()), MARKER, COLLAPSED)
        within = _list_owners(contents, MARKER, COLLAPSED)
        if others := [seat for seat in on_board if seat not in within]:
            return others[0]
        owners = _list_owners(contents, STACK, STACK + self._config.players)
        return owners[0] if len(owners) == 1 else None


def _read_contents(points: Sequence[Point], row: Row) -> dict[Point, int]:
    return dict(zip(points, row[CELLS : CELLS + len(points)].tolist(), strict=True))


def _list_owners(contents: Sequence[int], base: int, end: int) -> list[int]:
    """Return the seats, numbered from 1, that own contents of the kind that starts at `base`."""
    return sorted({content - base + 1 for content in contents if base <= content < end})
