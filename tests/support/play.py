"""Session factories and simulated input for the terminal play tests."""

import gzip
import json
import re
from collections.abc import Iterator
from typing import Any

from ringrift.engine.config import Config
from ringrift.engine.game import Game
from ringrift.engine.notation import cell_numbers
from ringrift.engine.trace import Start, new_start
from ringrift.tui.draw.lines import Link, to_plain
from ringrift.tui.play.advisors import Advice
from ringrift.tui.play.controller import Controller
from ringrift.tui.play.draw.screen import draw_screen
from ringrift.tui.play.move_text import selection_steps
from ringrift.tui.play.position import locate_cells
from ringrift.tui.play.session import Session
from tests.support.paths import ROOT

DATA = ROOT / "tests/engine/data"
BOARDS = ("square8_2p", "square19_2p", "hex8_3p", "hexagonal_2p")


def load_recorded_games() -> list[dict[str, Any]]:
    with gzip.open(DATA / "corpus-subset.jsonl.gz", "rt") as lines:
        return [json.loads(line) for line in lines]


def new_session(config: str, *seats: str, seed: int = 1, swap: bool = False) -> Session:
    return Session(new_start(config, swap), (), seats, seed)


def replay_with_humans(game: dict[str, Any], steps: int) -> Session:
    """Return a session after `steps` moves of a recorded game, with a human in every seat."""
    rules = game["rules"]
    start = Start(game["init"], game["start"], rules["ringsPerPlayer"], rules["lpsRounds"])
    moves = tuple(step["m"] for step in game["steps"][:steps])
    return Session(start, moves, ("human",) * game["players"], 1)


def advance_to_human(session: Session) -> None:
    """Play forced and computer moves until a human must act or the game ends."""
    while session.waiting_for in ("forced", "computer"):
        session.step()


def arrange(config, phase, stacks, markers="", collapsed="", must="-", **fields) -> Session:
    """Start humans in a position near the left edge of any board, with seat 1 to act.

    Contents are written as `XY:OWNERS`, with x up to 5 and y up to 3.
    """
    board = Config.parse(config).board_spec
    players = int(config[-2])
    names = {place: name for name, place in locate_cells(board.name).items()}
    left, top = (1 - board.radius, -1) if board.is_hex else (0, 0)

    def name(cell):
        return names[left + int(cell[0]), top + int(cell[1])]

    for field, text in (("S", stacks), ("M", markers), ("C", collapsed)):
        owners = {name(entry): entry[3:] for entry in text.split()}
        fields[field] = ";".join(f"{c}:{owners[c]}" for c in names.values() if c in owners)
    fields["terr"] = ",".join(str(collapsed.count(f":{seat + 1}")) for seat in range(players))
    fields["hand"] = ",".join(["5"] * players)
    fields |= {"ph": phase, "must": must if must == "-" else name(must)}
    state = new_start(config, False).state
    for field, value in fields.items():
        state = re.sub(rf"\|{field}=[^|]*", f"|{field}={value}", state)
    return Session(Start(state), (), ("human",) * players, 1)


class ScriptedAdvisor:
    """Plays the last legal move, and reads seat 1's win probability from a table by turn."""

    label = "gen 7"
    is_loaded = True

    def __init__(self, chances=None):
        self.chances = chances or {}

    def advise(self, game, strength, seed):
        chance = self.chances.get(game.turn, 0.5)
        others = game.tables.players - 1
        return Advice(game.legal()[-1], (chance, *[(1 - chance) / others] * others))


def read_screen(view: Controller, columns: int = 80, rows: int = 24) -> str:
    return "\n".join(map(to_plain, draw_screen(view, columns, rows)))


def press(view: Controller, *keys: str) -> None:
    for key in keys:
        view.handle_key(key)


def finish_jobs(view: Controller) -> None:
    while job := view.next_job():
        job.run()()


def list_links(view: Controller) -> set[Link]:
    return {span.link for line in draw_screen(view, 80, 24) for span in line if span.link}


def click(view: Controller, *link: str) -> None:
    assert Link(*link) in list_links(view)
    view.handle_click(Link(*link))


def link_cell(view: Controller, cell: str) -> Link:
    return Link("cell", str(cell_numbers(view.board)[cell]))


def click_cell(view: Controller, *cells: str) -> None:
    for cell in cells:
        click(view, *link_cell(view, cell))


def plan_arrows(view: Controller, cell: str) -> Iterator[str]:
    places = view.selection.position.coordinates
    x, y = places[cell]
    for _ in range(200):
        here_x, here_y = places[view.selection.cursor]
        if here_y != y:
            yield "down" if here_y < y else "up"
        elif here_x != x:
            yield "right" if here_x < x else "left"
        else:
            return
    raise AssertionError(f"{cell} cannot be reached")


def plan_keys(view: Controller, text: str) -> Iterator[str]:
    """Yield the keys that play a move. The caller presses each one before taking the next."""
    selection = view.selection
    steps = selection_steps(text)
    if steps and selection.picked and selection.picked[0] not in steps[0]:
        yield "esc"
    for cells in steps[len(selection.picked) :]:
        yield from plan_arrows(view, min(cells))
        yield "enter"
        if view.selection is not selection:
            return
    if not selection.listing:
        yield "tab"
    while distance := view.session.listed_moves.index(text) - selection.at:
        yield "down" if distance > 0 else "up"
    yield "enter"


def plan_clicks(view: Controller, text: str) -> Iterator[Link]:
    """Yield the visible links that play a move at 80×24, scrolling with the buttons as needed."""
    selection = view.selection
    for at, cells in enumerate(selection_steps(text)):
        if cells.isdisjoint(selection.picked[at : at + 1]):
            target = link_cell(view, min(cells))
            yield from _plan_scrolling(view, target)
            yield target
        if view.selection is not selection:
            return
    assert Link("move", text) in list_links(view)
    yield Link("move", text)


def _plan_scrolling(view: Controller, target: Link) -> Iterator[Link]:
    for direction in ("left", "up", "right", "down", "left"):
        button = Link("key", f"shift-{direction}")
        while target not in (links := list_links(view)) and button in links:
            yield button
        if target in links:
            return
    raise AssertionError(f"{target} never became visible")


def move_cursor(view: Controller, cell: str) -> None:
    for key in plan_arrows(view, cell):
        view.handle_key(key)


def play_by_number(view: Controller, text: str) -> None:
    for key in (*str(view.session.listed_moves.index(text) + 1), "enter"):
        view.handle_key(key)


def play_by_text(view: Controller, text: str) -> None:
    for key in (*text, "enter"):
        view.handle_key(key)


def play_by_cursor(view: Controller, text: str) -> None:
    for key in plan_keys(view, text):
        view.handle_key(key)


def play_by_mouse(view: Controller, text: str) -> None:
    for link in plan_clicks(view, text):
        view.handle_click(link)


def rows_equal(one: Game, other: Game) -> bool:
    return one.row.tobytes() == other.row.tobytes()
