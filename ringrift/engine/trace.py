"""Convert games to and from the recorded-game format (docs/reference/records.md)."""

import gzip
import json
import zlib
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Any, cast

from ringrift.base.text import bounded_lines, json_lines, open_text
from ringrift.base.writing import atomic_write
from ringrift.engine.config import EngineError
from ringrift.engine.game import Game
from ringrift.engine.notation import get_board_name
from ringrift.engine.steps import StepRecorder
from ringrift.engine.verify import (
    Record,
    get_field,
    get_integer,
    get_object,
    get_steps,
)

RECORDED = "recorded"
"""The player that repeats the moves of a loaded game."""


@dataclass(frozen=True, slots=True)
class Start:
    """A game's starting position and rule overrides."""

    state: str
    kind: str = "initial"
    rings: int | None = None
    lps_rounds: int = 3

    def game(self) -> Game:
        """Create a game at this position. Raise EngineError if the position is invalid."""
        return Game.from_text(self.state, rings_per_player=self.rings, lps_rounds=self.lps_rounds)


@dataclass(frozen=True, slots=True)
class Trace:
    """A loaded game record. `seats` and `seed` are None if the record does not include them."""

    start: Start
    moves: tuple[str, ...]
    seats: str | None
    seed: int | None


def new_start(config: str, swap: bool) -> Start:
    """Return the standard starting position. Raise EngineError as `Game.new` does."""
    return Start(Game.new(config, swap=swap).state)


def build_record(
    start: Start, moves: list[str], *, seats: tuple[str, ...], seed: int, resigned: int | None
) -> dict[str, Any]:
    """Build a game record. An unfinished game has a null result, even if a seat `resigned`."""
    record = RecordBuilder(start).build(moves)
    name = f"play-{record['board']}-{record['players']}p-{seed}"
    labels = {"id": name, "seed": seed, "policy": "play", "seats": ",".join(seats)}
    return labels | {"resigned": resigned} | record


class RecordBuilder:
    """Builds the records of games that share a start, without labels. It is not thread-safe."""

    def __init__(self, start: Start, recorder: type[StepRecorder] = StepRecorder) -> None:
        self._start = start
        self._first = start.game()
        self._recorder = recorder(self._first.tables)

    def build(self, moves: list[str]) -> dict[str, Any]:
        """Return a game's record. Raises `EngineError` if a move is illegal."""
        row = self._first.row
        steps = self._recorder.record(row, moves)
        return _describe_game(self._start, Game(self._first.tables, row), steps)


def _describe_game(start: Start, game: Game, steps: list[dict[str, Any]]) -> dict[str, Any]:
    t = game.tables
    result = game.result
    board = get_board_name(t)
    outcome = None
    if result is not None:
        outcome = {"winner": result.winner, "reason": result.reason, "ranking": result.ranking}
    return {
        "board": board,
        "players": t.players,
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
        "result": outcome,
        # A last-player-standing win occurs at the start of a turn, so that turn does not count.
        "turns": game.turn - (result is None or result.reason == "lps_rounds"),
        "n_steps": len(steps),
        "steps": steps,
    }


def save_record(path: Path, record: Record) -> None:
    """Write a game as the only record of a file, compressed if its name ends in `.gz`.

    Raises:
        EngineError: The file exists and holds data that `record` would not replace.
        OSError: The file cannot be written.
    """
    if path.exists() and (loss := _describe_loss(path, record)):
        raise EngineError(f"{path} {loss}. Choose another name.")
    line = (json.dumps(record, separators=(",", ":")) + "\n").encode()
    with atomic_write(path) as file:
        file.write(gzip.compress(line) if path.suffix.lower() == ".gz" else line)


def _describe_loss(path: Path, record: Record) -> str | None:
    """Return what replacing a file with `record` would lose, other than one game's moves."""
    try:
        with open_text(path) as file:
            lines = [text for _, text in islice(json_lines(bounded_lines(file)), 2)]
        if len(lines) > 1:
            return "holds other games too"
        stored: object = json.loads(lines[0]) if lines else {}
    except ValueError, EOFError, RecursionError, zlib.error:
        stored = None
    if not isinstance(stored, dict):
        return "no longer holds a game"
    if fields := sorted(cast(Record, stored).keys() - record.keys()):
        return f"has fields that a saved game lacks ({', '.join(map(repr, fields))[:80]})"
    return None


def read_record(path: Path, number: int) -> Record:
    """Return a game's JSON object without validating it. Games are numbered from 1."""
    count, text = 0, ""
    with open_text(path) as file:
        for _, text in islice(json_lines(bounded_lines(file)), number):  # noqa: B007
            count += 1
    if 0 < count < number:
        raise EngineError(f"Game {number} does not exist: expected 1 to {count}.")
    data: object = json.loads(text)
    if not isinstance(data, dict):
        raise ValueError("expected a JSON object")
    return cast(Record, data)


def load(path: Path, number: int = 1) -> Trace:
    """Load and validate a game from a JSON Lines file, which may be gzip-compressed.

    Args:
        path: The file.
        number: The game's position in the file, starting at 1.

    Raises:
        EngineError: The file is unreadable or has no valid game record at that position.
    """
    try:
        data = read_record(path, number)
        moves = tuple(get_field(step, "m", str) for step in get_steps(data))
        rules = get_object(data, "rules")
        rings, rounds = get_integer(rules, "ringsPerPlayer"), get_integer(rules, "lpsRounds")
        start = Start(get_field(data, "init", str), get_field(data, "start", str), rings, rounds)
        game = start.game()
        for move in moves:
            game.play(move)
    except OSError as error:
        raise EngineError(f"Cannot read {path}: {error.strerror or error}.") from error
    except EngineError as error:
        raise EngineError(f"Invalid game in {path}: {error}") from error
    except (ValueError, KeyError, RecursionError) as error:
        reason = f"{error} is missing" if isinstance(error, KeyError) else error
        raise EngineError(
            f"File {path} does not contain a complete game record: {reason}."
        ) from error
    except (EOFError, zlib.error) as error:
        raise EngineError(f"File {path} is truncated or corrupt.") from error
    seats = data.get("seats")
    return Trace(start, moves, seats if isinstance(seats, str) else None, _read_seed(data))


def _read_seed(record: Record) -> int | None:
    """Return the seed, or None unless it is an integer. Other programs use text as a seed."""
    try:
        return get_integer(record, "seed")
    except KeyError, EngineError:
        return None
