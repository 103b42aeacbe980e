"""Write positions as the web game does, and read its moves, independently of `serve.webgame`."""

import random
from dataclasses import dataclass, field
from itertools import groupby

from ringrift import Config, Game
from ringrift.engine.state import new_state, tables_for

_TARGET_WORD = {"place_ring": 1, "recovery_slide": 3}
_TIME = "2026-01-01T00:00:00.000Z"


def to_cell(name):
    return dict(zip("xyz", map(int, name.split(",")), strict=False))


def to_name(cell):
    return ",".join(str(cell[axis]) for axis in "xyz" if axis in cell)


def read_fields(game):
    return dict(part.split("=") for part in game.state.split("|")[2:])


def new_game(config, *, web_rules=True, swap=False):
    parsed = Config.parse(config)
    board = parsed.board_spec
    rules = {
        "line_length": 4 if board.is_hex else None,
        "territory_threshold": board.cells // 2 + 1,
    }
    tables = tables_for(parsed, **(rules if web_rules else {}))
    return Game(tables, new_state(tables, swap))


@dataclass
class WebGame:
    """A game and its move history, as the game server or the sandbox would send them."""

    game: Game
    is_sandbox: bool = False
    swap: bool = False
    history: list = field(default_factory=list)

    def play(self, text):
        name, *words = text.split(" ")
        entry = {"type": name, "player": self.game.seat, "to": {"x": 0, "y": 0}, "thinkTime": 0}
        if words:
            entry["to"] = to_cell(text.split(" ")[_TARGET_WORD.get(name, -1)].split(";")[0])
        if name == "eliminate_rings_from_stack":
            entry["eliminationContext"] = words[0]
        self.history.append(entry)
        self.game.play(text)

    def build_state(self):
        fields, t = read_fields(self.game), self.game.tables
        stacks, markers, collapsed = (
            dict(entry.split(":") for entry in fields[kind].split(";") if entry) for kind in "SMC"
        )
        counts = zip(fields["hand"].split(","), fields["elim"].split(","), strict=True)
        return {
            "id": "test",
            "boardType": self.game.config.split("_")[0],
            "board": {
                "stacks": {
                    name: {"rings": [int(ring) for ring in reversed(rings)]}
                    for name, rings in reversed(stacks.items())
                },
                "markers": {name: {"player": int(seat)} for name, seat in markers.items()},
                "collapsedSpaces": {name: int(seat) for name, seat in collapsed.items()},
            },
            "players": [
                {"playerNumber": seat, "ringsInHand": int(hand), "eliminatedRings": int(eliminated)}
                for seat, (hand, eliminated) in enumerate(counts, 1)
            ],
            "currentPhase": self.game.phase,
            "currentPlayer": self.game.seat,
            "moveHistory": list(self.history),
            "totalRingsInPlay": 0 if self.is_sandbox else t.players * t.rings,
            "victoryThreshold": t.threshold,
            "territoryVictoryThreshold": t.territory,
            "rulesOptions": {"swapRuleEnabled": self.swap},
        }

    def build_full_state(self):
        """Add the fields that ringrift ignores, but the game's own AI service requires."""
        state = self.build_state()
        board = state["board"]
        players = state["players"]
        for name, stack in board["stacks"].items():
            rings = stack["rings"]
            owner, cap = next(groupby(rings))
            stack |= {"position": to_cell(name), "controllingPlayer": owner}
            stack |= {"stackHeight": len(rings), "capHeight": len(list(cap))}
        for name, marker in board["markers"].items():
            marker |= {"position": to_cell(name), "type": "regular"}
        for seat, player in enumerate(players, 1):
            player |= {"id": str(seat), "username": f"AI {seat}", "type": "ai", "isReady": True}
            player["timeRemaining"] = 7_200_000
            player["territorySpaces"] = list(board["collapsedSpaces"].values()).count(seat)
        spec = Config.parse(self.game.config).board_spec
        board |= {"type": spec.name, "territories": {}, "formedLines": []}
        board["size"] = 2 * spec.radius + 1 if spec.is_hex else spec.side
        board["eliminatedRings"] = {player["id"]: player["eliminatedRings"] for player in players}
        if (must := read_fields(self.game)["must"]) != "-":
            state["mustMoveFromStackKey"] = must
        if self.game.phase == "chain_capture":
            state["chainCapturePosition"] = to_cell(must)
        return state | {
            "moveHistory": [
                move | {"id": "", "timestamp": _TIME, "moveNumber": number}
                for number, move in enumerate(self.history, 1)
            ],
            "timeControl": {"type": "rapid", "initialTime": 7200, "increment": 0},
            "spectators": [],
            "gameStatus": "active",
            "createdAt": _TIME,
            "lastMoveAt": _TIME,
            "isRated": False,
            "maxPlayers": len(players),
            "totalRingsEliminated": sum(board["eliminatedRings"].values()),
        }

    def build_request(self, difficulty=1, seed=1):
        return {
            "game_state": self.build_state(),
            "player_number": self.game.seat,
            "difficulty": difficulty,
            "seed": seed,
        }

    def snapshot(self):
        return WebGame(self.game.copy(), self.is_sandbox, self.swap, list(self.history))


def play_randomly(web, seed, max_moves):
    """Yield the game before each of up to `max_moves` random moves."""
    rng = random.Random(seed)
    while web.game.result is None and len(web.history) < max_moves:
        yield web
        web.play(rng.choice(web.game.legal()))


def to_notation(move):
    """Return a move of the game's format in canonical notation."""

    def join(cells):
        return ";".join(map(to_name, sorted(cells, key=lambda cell: (cell["x"], cell["y"]))))

    name, to = move["type"], to_name(move["to"])
    match name:
        case "place_ring":
            words = [to, str(move.get("placementCount", 1))]
        case "move_stack":
            words = [to_name(move["from"]), to]
        case "overtaking_capture" | "continue_capture_segment":
            words = [to_name(move["from"]), to_name(move["captureTarget"]), to]
        case "recovery_slide":
            words = [move["recoveryMode"], to_name(move["from"]), to]
            if "collapsePositions" in move:
                words += ["2", join(move["collapsePositions"])]
            else:
                words += ["1"] * (move["recoveryMode"] == "line") + move["extractionStacks"]
        case "process_line" | "choose_line_option":
            words = [join(move["formedLines"][0]["positions"])]
        case "choose_territory_option":
            words = [join(move["disconnectedRegions"][0]["spaces"])]
        case "eliminate_rings_from_stack":
            words = [move["eliminationContext"], to_name(move["eliminationFromStack"]["position"])]
        case "forced_elimination":
            words = [to_name(move["eliminationFromStack"]["position"])]
        case _:
            words = []
    return " ".join([name, *words])
