"""Play random games and write them in the formats of the RingRift AI service.

The import benchmark and the import tests both use this module. Moves have the fields of the
service's last schema, including those that are always null, so that records have a realistic size.
"""

import json
import random
import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing
from functools import lru_cache
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from ringrift.engine.config import Config
from ringrift.engine.kernels import apply_move, legal_moves, new_scratch
from ringrift.engine.moves import REGION
from ringrift.engine.notation import format_move
from ringrift.engine.state import SEAT, WINNER, new_state, tables_for
from ringrift.train.data.archive.conversion import specialize

TABLES = """
    CREATE TABLE games (
        game_id TEXT PRIMARY KEY, board_type TEXT, num_players INTEGER, winner INTEGER,
        metadata_json TEXT
    );
    CREATE TABLE game_moves (
        game_id TEXT, move_number INTEGER, move_json TEXT, PRIMARY KEY (game_id, move_number)
    );
"""
_NULL_FIELDS = (
    *("from", "to", "captureTarget", "capturedStacks", "captureChain", "overtakenRings"),
    *("placedOnStack", "placementCount", "stackMoved", "minimumDistance", "actualDistance"),
    *("markerLeft", "lineIndex", "formedLines", "collapsedMarkers", "claimedTerritory"),
    *("disconnectedRegions", "recoveryOption", "recoveryMode", "collapsePositions"),
    *("extractionStacks", "eliminatedRings", "eliminationContext"),
)


class PlayedGame(NamedTuple):
    """A game as (seat, notation) pairs. Seats count from 1."""

    config: Config
    moves: Sequence[tuple[int, str]]
    winner: int


def play_games(
    name: str, count: int, seed: int, *, swap: bool = False, **rules: int
) -> Iterator[PlayedGame]:
    """Yield random games of a game configuration. `rules` are passed to `tables_for`."""
    config, rng = Config.parse(name), random.Random(seed)
    t = tables_for(config, **rules)
    scratch, legal = new_scratch(t), np.zeros(t.max_moves, np.int64)
    list_moves = specialize(legal_moves, t, new_state(t), legal, scratch)
    play = specialize(apply_move, t, new_state(t), 0, scratch)
    notations: dict[int, str] = {}
    for _ in range(count):
        state, moves = new_state(t, swap), list[tuple[int, str]]()
        while choices := list_moves(t, state, legal, scratch):
            code = legal.item(int(rng.random() * choices))
            if code not in notations or code & 31 == REGION:
                notations[code] = format_move(t, state, code, scratch)
            moves.append((state.item(SEAT) + 1, notations[code]))
            play(t, state, code, scratch)
        yield PlayedGame(config, moves, state.item(WINNER) + 1)


def _build_point(cell: str) -> dict[str, int | None]:
    x, y, *z = map(int, cell.split(","))
    return {"x": x, "y": y, "z": z[0] if z else None}


def _build_points(cells: str) -> list[dict[str, int | None]]:
    return [_build_point(cell) for cell in reversed(cells.split(";"))]


def build_move(seat: int, notation: str) -> dict[str, Any]:
    """Return a move as the service's databases store it, without the null fields."""
    name, *words = notation.split(" ")
    move: dict[str, Any] = {"type": name, "player": seat, "to": _build_point("0,0")}
    match name, words:
        case _, []:
            pass
        case "place_ring", [to, count]:
            move |= {"to": _build_point(to), "placementCount": int(count)}
        case "process_line", [cells]:
            move["formedLines"] = [{"positions": _build_points(cells)}]
        case "choose_line_option", [_, cells]:
            move["collapsedMarkers"] = _build_points(cells)
        case "choose_territory_option", [cells]:
            move["disconnectedRegions"] = [{"spaces": _build_points(cells)}]
        case "eliminate_rings_from_stack" | "forced_elimination", [*_, to]:
            move["to"] = _build_point(to)
        case "recovery_slide", [mode, origin, to, *option, last]:
            move |= {"from": _build_point(origin), "to": _build_point(to), "recoveryMode": mode}
            if option == ["2"]:
                move["collapsePositions"] = _build_points(last)
            else:
                move["extractionStacks"] = [last]
        case _:
            move |= {"from": _build_point(words[0]), "to": _build_point(words[-1])}
    return move


def build_final_state(game: PlayedGame, **fields: object) -> dict[str, Any]:
    """Return a game as the web game stores it. Every name and ID contains `private`."""
    return {
        "id": "private-game",
        "boardType": game.config.board,
        "board": {"stacks": {}, "markers": {}},
        "players": [
            {"id": f"private-{seat}", "username": "private", "playerNumber": seat, "type": "human"}
            for seat in range(1, game.config.players + 1)
        ],
        "moveHistory": [build_move(*move) for move in game.moves],
        "spectators": ["private-spectator"],
        "winner": game.winner,
    } | fields


def build_record(game: PlayedGame, **fields: object) -> dict[str, Any]:
    """Return a game as a JSONL record."""
    return {
        "board_type": game.config.board,
        "num_players": game.config.players,
        "winner": game.winner,
        "moves": [build_move(*move) for move in game.moves],
        **fields,
    }


@lru_cache(maxsize=100_000)
def _encode_move(move: tuple[int, str]) -> str:
    fields = dict.fromkeys(_NULL_FIELDS) | build_move(*move)
    return json.dumps(fields | {"timestamp": "2025-12-09T19:30:58.808023"}, separators=(",", ":"))


def write_jsonl(path: Path, games: Iterable[PlayedGame]) -> Path:
    """Write one game per line."""
    with path.open("w") as file:
        for game in games:
            start = json.dumps(build_record(game._replace(moves=()))).removesuffix("]}")
            file.write(f"{start}{','.join(map(_encode_move, game.moves))}]}}\n")
    return path


def insert_games(connection: sqlite3.Connection, games: Iterable[PlayedGame]) -> None:
    """Append games to a database that has `TABLES`."""
    (count,) = connection.execute("SELECT count(*) FROM games").fetchone()
    for number, game in enumerate(games, count):
        game_id, config = f"game-{number:07}", game.config
        row = game_id, config.board, config.players, game.winner
        moves = ((game_id, at, _encode_move(move)) for at, move in enumerate(game.moves))
        connection.execute("INSERT INTO games VALUES (?, ?, ?, ?, '{}')", row)
        connection.executemany("INSERT INTO game_moves VALUES (?, ?, ?)", moves)
        if number % 100 == 99:
            connection.commit()
    connection.commit()


def write_database(path: Path, games: Iterable[PlayedGame]) -> Path:
    """Create a database in WAL mode."""
    with closing(sqlite3.connect(path)) as connection:
        connection.executescript("PRAGMA synchronous = OFF; PRAGMA journal_mode = OFF;" + TABLES)
        insert_games(connection, games)
        connection.execute("PRAGMA journal_mode = WAL")
    return path
