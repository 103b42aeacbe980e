"""The board renderer, on synthetic games."""

import pytest
from msgspec.structs import replace

from ringrift.engine.config import BOARDS, Config
from ringrift.engine.state import board_cells
from ringrift.present.board import SEAT_SYMBOLS
from ringrift.tui.draw.board import board_size, render_board, render_legend
from ringrift.tui.draw.lines import measure, to_plain
from ringrift.wire.games import CellChange, GameStepView, GameSummaryView, GameView


def make_step(*changes: CellChange, origin=None, target=None) -> GameStepView:
    return GameStepView(0, "move", changes, origin, target, (0,) * 4, (0,) * 4)


def make_game(board: str, *steps: GameStepView) -> GameView:
    summary = GameSummaryView("id", f"{board}_4p", "node", 0.0, None, "", len(steps), 0, "")
    cells = board_cells(Config(board, 4))
    return GameView(summary, 4, BOARDS[board].is_hex, cells, 30, 16, steps)


def render_plain(game: GameView, step: int, width: int = 38, height: int = 17) -> str:
    return "\n".join(to_plain(line) for line in render_board(game, step, width, height))


@pytest.mark.parametrize(
    ("board", "width", "height"),
    [(board, *size) for board in BOARDS for size in ((60, 30), (110, 55))]
    + [(board, *size) for board in ("hex8", "square8") for size in ((40, 20), (38, 17), (30, 10))],
)
def test_every_cell_is_visible_within_the_space(board, width, height):
    count = BOARDS[board].cells
    stacks = [CellChange(cell, "stack", cell % 4, 1 + cell % 14, 1) for cell in range(count)]
    game = make_game(board, make_step(*stacks, origin=0, target=count - 1))
    lines = render_board(game, 1, width, height)
    columns, rows = board_size(game, width, height)
    assert columns <= width and rows <= height
    assert [measure(line) for line in lines] == [columns] * rows
    assert sum(char in SEAT_SYMBOLS for line in lines for char in to_plain(line)) == count


def test_step_selects_the_position():
    game = make_game(
        "square8",
        make_step(CellChange(0, "stack", 1, 5, 3), target=0),
        make_step(CellChange(0, "marker", 1), CellChange(9, "stack", 1, 5, 5), origin=0, target=9),
        make_step(CellChange(0, "territory", 1), CellChange(9, "empty")),
    )
    assert "○" not in render_plain(game, 0)
    assert "┃○5³┃" in render_plain(game, 1)
    assert "┊ ◦ ┊" in render_plain(game, 2)
    assert "┃○5 ┃" in render_plain(game, 2)
    assert "▒2▒" in render_plain(game, 3)
    assert not {"○", "┃", "┊"} & set(render_plain(game, 3))
    assert render_plain(game, -1) == render_plain(game, 0)
    assert render_plain(game, 99) == render_plain(game, 3)


def test_dense_layout_marks_the_last_move():
    stack = CellChange(30, "stack", 0, 2, 2)
    game = make_game("hex8", make_step(stack), make_step(origin=5, target=30))
    plain, marked = (render_board(game, step, 18, 9) for step in (1, 2))
    assert sum(a != b for a, b in zip(plain, marked, strict=True)) == 2


@pytest.mark.parametrize(("width", "height"), [(40, 5), (8, 40), (0, 0), (-1, -1)])
def test_notice_replaces_a_board_that_does_not_fit(width, height):
    game = make_game("hex8")
    [notice] = render_board(game, 0, width, height)
    assert measure(notice) <= max(width, 0)
    assert board_size(game, width, height) == (measure(notice), 1)


@pytest.mark.parametrize("board", ["hex8", "square8"])
def test_out_of_range_data_is_ignored(board):
    changes = [
        CellChange(-1, "stack", 0, 1, 1),
        CellChange(999, "marker"),
        CellChange(1, "territory", 4),
        CellChange(2, "stack", -1, 1, 1),
    ]
    game = make_game(board, make_step(*changes, origin=-1, target=999))
    assert render_plain(game, 1) == render_plain(game, 0)
    tall = make_game(board, make_step(CellChange(0, "stack", 0, 10**12, -3)))
    assert "●+" in render_plain(tall, 1)
    for cells in ((), ((0, 0), (10**9, -(10**9)))):
        assert len(render_board(replace(game, cells=cells), 1, 60, 30)) == 1


@pytest.mark.parametrize("players", [-1, 2, 3, 4, 99])
def test_legend_fits_in_40_columns(players):
    legend = render_legend(players)
    assert max(measure(line) for line in legend) <= 40
