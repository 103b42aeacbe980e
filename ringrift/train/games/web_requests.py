"""Write a position as the web game sends it to an AI service, and read the service's move."""

from itertools import groupby
from typing import Any

from ringrift.engine.config import Config
from ringrift.engine.game import Game

Json = dict[str, Any]

REQUESTED_PHASES = ("ring_placement", "movement", "capture", "chain_capture")
"""The game's server makes the choices of the other phases itself, by taking the first."""
_TIME = "2026-01-01T00:00:00.000Z"
_CLOCK_S = 7200
_PREVIOUS_MOVES = {
    "movement": "place_ring",
    "capture": "move_stack",
    "chain_capture": "overtaking_capture",
}


def write_request(game: Game) -> Json:
    """Return the body of `POST /ai/move`.

    A match starts from a position, so the history has only the move that binds the mover's stack.
    """
    fields = dict(part.split("=") for part in game.state.split("|")[2:])
    board = _write_board(Config.parse(game.config), fields)
    players = _write_players(fields)
    board["eliminatedRings"] = {player["id"]: player["eliminatedRings"] for player in players}
    t = game.tables
    state: Json = {
        "id": "ringrift-match",
        "boardType": board["type"],
        "board": board,
        "players": players,
        "currentPhase": game.phase,
        "currentPlayer": game.seat,
        "moveHistory": [],
        "totalRingsInPlay": t.players * t.rings,
        "totalRingsEliminated": sum(board["eliminatedRings"].values()),
        "victoryThreshold": t.threshold,
        "territoryVictoryThreshold": t.territory,
        "rulesOptions": {"swapRuleEnabled": False},
        "timeControl": {"type": "rapid", "initialTime": _CLOCK_S, "increment": 0},
        "spectators": [],
        "gameStatus": "active",
        "createdAt": _TIME,
        "lastMoveAt": _TIME,
        "isRated": False,
        "maxPlayers": t.players,
    }
    if (stack := fields["must"]) != "-":
        move = {"type": _PREVIOUS_MOVES[game.phase], "player": game.seat, "to": _write_cell(stack)}
        move |= {"id": "", "timestamp": _TIME, "thinkTime": 0, "moveNumber": 1}
        state |= {"mustMoveFromStackKey": stack, "moveHistory": [move]}
        if game.phase == "chain_capture":
            state["chainCapturePosition"] = _write_cell(stack)
    return {"game_state": state, "player_number": game.seat}


def _write_board(config: Config, fields: dict[str, str]) -> Json:
    stacks, markers, collapsed = (
        dict(entry.split(":") for entry in fields[kind].split(";") if entry) for kind in "SMC"
    )
    return {
        "type": config.board,
        "size": config.board_spec.side,
        "stacks": {cell: _write_stack(cell, rings) for cell, rings in stacks.items()},
        "markers": {
            cell: {"player": int(seat), "position": _write_cell(cell), "type": "regular"}
            for cell, seat in markers.items()
        },
        "collapsedSpaces": {cell: int(seat) for cell, seat in collapsed.items()},
        "territories": {},
        "formedLines": [],
    }


def _write_stack(cell: str, bottom_first: str) -> Json:
    rings = [int(ring) for ring in reversed(bottom_first)]
    owner, cap = next(groupby(rings))
    return {
        "position": _write_cell(cell),
        "rings": rings,
        "controllingPlayer": owner,
        "stackHeight": len(rings),
        "capHeight": len(list(cap)),
    }


def _write_players(fields: dict[str, str]) -> list[Json]:
    counts = zip(*(fields[name].split(",") for name in ("hand", "elim", "terr")), strict=True)
    return [
        {
            "id": str(seat),
            "username": f"AI {seat}",
            "type": "ai",
            "isReady": True,
            "timeRemaining": 1000 * _CLOCK_S,
            "playerNumber": seat,
            "ringsInHand": int(hand),
            "eliminatedRings": int(eliminated),
            "territorySpaces": int(territory),
        }
        for seat, (hand, eliminated, territory) in enumerate(counts, 1)
    ]


def _write_cell(name: str) -> Json:
    return dict(zip("xyz", map(int, name.split(",")), strict=False))


def read_move(move: Json, is_hex: bool) -> str:
    """Return the notation of a move in a requested phase.

    A recovery slide lacks its options, so it is the start of one or more legal moves.

    Raises:
        LookupError, TypeError: The move is malformed.
    """

    def read_cell(key: str) -> str:
        x, y = move[key]["x"], move[key]["y"]
        return f"{x},{y},{-x - y}" if is_hex else f"{x},{y}"

    match name := move["type"]:
        case "place_ring":
            words = [read_cell("to"), str(move.get("placementCount") or 1)]
        case "move_stack":
            words = [read_cell("from"), read_cell("to")]
        case "overtaking_capture" | "continue_capture_segment":
            words = [read_cell("from"), read_cell("captureTarget"), read_cell("to")]
        case "recovery_slide":
            words = [move["recoveryMode"], read_cell("from"), read_cell("to")]
        case _:
            words = []
    return " ".join([name, *words])
