"""Session factories and simulated input for the terminal play tests."""

import gzip
import json
from typing import Any

from ringrift.engine.game import Game
from ringrift.engine.trace import Start, new_start
from ringrift.play.board import Position
from ringrift.play.screen import View
from ringrift.play.session import Session, selection_steps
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


def move_cursor(view: View, cell: str) -> None:
    """Move the cursor to a cell with the arrow keys."""
    places = Position.read(view.session.game.state).coordinates
    x, y = places[cell]
    for _ in range(200):
        here_x, here_y = places[view.cursor]
        if here_y != y:
            view.handle_key("down" if here_y < y else "up")
        elif here_x != x:
            view.handle_key("right" if here_x < x else "left")
        else:
            return
    raise AssertionError(f"{cell} cannot be reached from {view.cursor}")


def play_by_number(view: View, text: str) -> None:
    for key in (*str(view.session.listed_moves.index(text) + 1), "enter"):
        view.handle_key(key)


def play_by_text(view: View, text: str) -> None:
    for key in (*text, "enter"):
        view.handle_key(key)


def play_by_cursor(view: View, text: str) -> None:
    """Select a move's cells on the board, then choose any remaining options from the list."""
    steps = len(view.session.played)
    for cells in selection_steps(text)[len(view.picked) :]:
        move_cursor(view, min(cells))
        view.handle_key("enter")
        if len(view.session.played) > steps:
            return
    if not view.listing:
        view.handle_key("tab")
    while view.session.listed_moves[view.at] != text:
        view.handle_key("down")
    view.handle_key("enter")


def rows_equal(one: Game, other: Game) -> bool:
    return one.row.tobytes() == other.row.tobytes()
