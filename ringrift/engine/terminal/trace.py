"""A game as a recorded game (docs/records.md), and back."""

import json
import zlib
from dataclasses import dataclass
from pathlib import Path
from typing import Any, cast

from ringrift.engine.config import EngineError
from ringrift.engine.game import Game
from ringrift.engine.notation import get_board_name
from ringrift.engine.terminal.textfile import bounded_lines, json_lines, open_text
from ringrift.engine.verify import (
    Record,
    get_field,
    get_integer,
    get_object,
    get_steps,
    legal_hash,
    short_hash,
)

_STEPS_BETWEEN_STATES = 25


@dataclass(frozen=True, slots=True)
class Start:
    """From where a game is played, and under which numbers."""

    state: str
    kind: str = "initial"
    rings: int | None = None
    lps_rounds: int = 3

    def game(self) -> Game:
        """A game at this start; raises EngineError."""
        return Game.from_text(self.state, rings_per_player=self.rings, lps_rounds=self.lps_rounds)


@dataclass(frozen=True, slots=True)
class Trace:
    """What a file holds of a game; `seats` and `seed` only when this program wrote it."""

    start: Start
    moves: tuple[str, ...]
    seats: str | None
    seed: int | None


def new_start(config: str, swap: bool) -> Start:
    """The normal start; raises EngineError."""
    return Start(Game.new(config, swap=swap).state)


def _steps(start: Start, moves: list[str]) -> tuple[Game, list[dict[str, Any]]]:
    game, steps = start.game(), list[dict[str, Any]]()
    for number, move in enumerate(moves, 1):
        legal = sorted(game.legal())
        step: dict[str, Any] = {"m": move, "p": game.seat, "ph": game.phase, "n": len(legal)}
        game.play(move)
        state = game.state
        step |= {"lh": legal_hash(legal), "sh": short_hash(state)}
        if number == len(moves) or number % _STEPS_BETWEEN_STATES == 0:
            step["state"] = state
        if number == len(moves):
            step["legal"] = legal
        steps.append(step)
    return game, steps


def build_record(
    start: Start, moves: list[str], *, seats: tuple[str, ...], seed: int, resigned: int | None
) -> dict[str, Any]:
    """The recorded game; its result is null, and `resigned` is the seat that gave up."""
    game, steps = _steps(start, moves)
    t, result = game.tables, game.result
    board = get_board_name(t)
    over = None
    if result is not None:
        over = {"winner": result.winner, "reason": result.reason, "ranking": result.ranking}
    return {
        "id": f"play-{board}-{t.players}p-{seed}",
        "board": board,
        "players": t.players,
        "seed": seed,
        "policy": "play",
        "seats": ",".join(seats),
        "start": start.kind,
        "rules": {
            "variant": "spec",
            "ringsPerPlayer": t.rings,
            "lineLength": t.line,
            "victoryThreshold": t.threshold,
            "territoryMinimum": t.territory,
            "lpsRounds": t.lps_rounds,
            "swap": "|swap=1|" in start.state,
        },
        "init": start.state,
        "result": over,
        "resigned": resigned,
        # A turn that is won by rounds ends before it began.
        "turns": game.turn - (result is None or result.reason == "lps_rounds"),
        "n_steps": len(steps),
        "steps": steps,
    }


def _first_record(path: Path) -> Record:
    with open_text(path) as file:
        lines = bounded_lines(file)
        found: object = json.loads(next(json_lines(lines), (0, ""))[1])
    if not isinstance(found, dict):
        raise ValueError("no object")
    return cast(Record, found)


def load(path: Path) -> Trace:
    """The first game of a (gzip-compressed) JSON-lines file; raises EngineError in one sentence."""
    try:
        found = _first_record(path)
        moves = tuple(get_field(step, "m", str) for step in get_steps(found))
        rules, seats, seed = get_object(found, "rules"), found.get("seats"), found.get("seed")
        rings, rounds = get_integer(rules, "ringsPerPlayer"), get_integer(rules, "lpsRounds")
        start = Start(get_field(found, "init", str), get_field(found, "start", str), rings, rounds)
        game = start.game()
        for move in moves:
            game.play(move)
    except OSError as error:
        raise EngineError(f"file {path} cannot be read ({error.strerror or error}).") from error
    except EngineError as error:
        raise EngineError(f"file {path} holds no playable game: {error}") from error
    except (ValueError, KeyError, RecursionError) as error:
        raise EngineError(f"file {path} holds no recorded game, or only a part of one.") from error
    except (EOFError, zlib.error) as error:
        raise EngineError(f"file {path} is cut off or damaged.") from error
    return Trace(
        start,
        moves,
        seats if isinstance(seats, str) else None,
        seed if isinstance(seed, int) else None,
    )
