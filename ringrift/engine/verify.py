"""Verify the engine by replaying recorded games and test vectors (docs/reference/records.md)."""

import json
import zlib
from collections.abc import Callable
from dataclasses import dataclass, field
from hashlib import sha256
from pathlib import Path
from typing import Any, cast

import numpy as np

from ringrift.base.text import bounded_lines, json_lines, open_text
from ringrift.engine import state
from ringrift.engine.config import EngineError, quote_truncated
from ringrift.engine.kernels import Scratch, apply_move, new_scratch, ranking
from ringrift.engine.notation import format_legal_moves, format_state, parse_state
from ringrift.engine.state import Row, Tables

MAX_EXAMPLES = 20

Record = dict[str, Any]
Progress = Callable[["Report"], None]


@dataclass
class Report:
    """Counts of the records checked in one file and of the differences found."""

    path: str
    games: int = 0
    steps: int = 0
    choices: int = 0  # legal moves enumerated over all steps
    vectors_held: int = 0  # applied, with the recorded outcome
    vectors_refused: int = 0  # recorded as illegal and correctly rejected
    vectors_skipped: int = 0  # recorded as unusable
    differences: int = 0
    examples: list[str] = field(default_factory=list[str])

    def add_difference(self, where: str, what: str, got: object, want: object) -> None:
        """Count a difference and store its description, up to `MAX_EXAMPLES`."""
        self.differences += 1
        if len(self.examples) < MAX_EXAMPLES:
            self.examples.append(f"{where}: {what} is {got}, expected {want}")

    def expect(self, where: str, what: str, got: object, want: object) -> bool:
        """Return whether `got` equals `want`, recording a difference if it does not."""
        if got != want:
            self.add_difference(where, what, got, want)
        return got == want


def short_hash(text: str) -> str:
    """Return the first 16 hex digits of the SHA-256 of the UTF-8 text."""
    return sha256(text.encode()).hexdigest()[:16]


def legal_hash(texts: list[str]) -> str:
    """Hash a sorted list of legal moves."""
    return short_hash("\n".join(texts))


_TYPE_NAMES: dict[type, str] = {str: "a string", list: "a list", dict: "an object"}


def get_field[T](record: Record, name: str, kind: type[T]) -> T:
    """Return a record's field after checking its type.

    Raises:
        KeyError: The field is missing.
        EngineError: The field has the wrong type.
    """
    value = record[name]
    if not isinstance(value, kind):
        raise EngineError(
            f"Invalid {name}: expected {_TYPE_NAMES[kind]}, got {quote_truncated(str(value))}."
        )
    return value


def get_object(record: Record, name: str) -> Record:
    """Return a field that must be a JSON object. See `get_field` for errors."""
    return cast(Record, get_field(record, name, dict))


def get_integer(record: Record, name: str) -> int:
    """Return an integer field, accepting forms like "18" and 18.0. See `get_field` for errors."""
    value = record[name]
    if isinstance(value, int | str) or (isinstance(value, float) and value.is_integer()):
        try:
            return int(value)
        except ValueError:
            pass
    raise EngineError(f"Invalid {name}: expected an integer, got {quote_truncated(str(value))}.")


def get_steps(game: Record) -> list[Record]:
    """Return the steps of a recorded game. See `get_field` for errors."""
    steps = cast(list[object], get_field(game, "steps", list))
    if not all(isinstance(step, dict) for step in steps):
        raise EngineError("Invalid steps: expected a list of objects.")
    return cast(list[Record], steps)


def _check_step(report: Report, where: str, t: Tables, s: Row, step: Record, w: Scratch) -> bool:
    """Check and play one recorded step. Return False if its move is illegal."""
    legal = format_legal_moves(t, s, w)
    texts = sorted(legal)
    report.choices += len(texts)
    report.expect(where, "seat", int(s[state.SEAT]) + 1, get_integer(step, "p"))
    report.expect(where, "phase", state.PHASE_NAMES[int(s[state.PHASE])], step["ph"])
    report.expect(where, "number of legal moves", len(texts), get_integer(step, "n"))
    report.expect(where, "hash of legal moves", legal_hash(texts), step["lh"])
    if "legal" in step:
        report.expect(where, "legal moves", texts, step["legal"])
    code = legal.get(get_field(step, "m", str))
    if code is None:
        report.add_difference(where, f"move {step['m']!r}", "illegal", "legal")
        return False
    apply_move(t, s, code, w)
    after = format_state(t, s)
    report.expect(where, "state hash", short_hash(after), step["sh"])
    if "state" in step:
        report.expect(where, "state", after, step["state"])
    return True


def _check_game(report: Report, game: Record) -> None:
    """Replay and check one game. An unfinished game has a null result."""
    rules = get_object(game, "rules")
    t, s = parse_state(
        get_field(game, "init", str),
        rings_per_player=get_integer(rules, "ringsPerPlayer"),
        lps_rounds=get_integer(rules, "lpsRounds"),
    )
    name = str(game["id"])
    report.expect(name, "start state", format_state(t, s), game["init"])
    report.expect(name, "line length", t.line, get_integer(rules, "lineLength"))
    report.expect(name, "victory threshold", t.threshold, get_integer(rules, "victoryThreshold"))
    report.expect(name, "territory minimum", t.territory, get_integer(rules, "territoryMinimum"))
    report.games += 1
    w = new_scratch(t)
    for i, step in enumerate(get_steps(game)):
        report.steps += 1
        if not _check_step(report, f"{name} step {i}", t, s, step, w):
            return
    result = None if game["result"] is None else get_object(game, "result")
    report.expect(
        name, "game-over flag", int(s[state.PHASE]) == state.GAME_OVER, result is not None
    )
    if result is None or s[state.PHASE] != state.GAME_OVER:
        return
    ranks = np.zeros(t.players, dtype=np.int64)
    ranking(t, s, ranks)
    report.expect(name, "winner", int(s[state.WINNER]) + 1, get_integer(result, "winner"))
    report.expect(name, "reason", state.REASON_NAMES[int(s[state.REASON])], result["reason"])
    report.expect(name, "ranking", ranks.tolist(), result["ranking"])


def _play_vector(report: Report, vector: Record, t: Tables, s: Row, legal: dict[str, int]) -> None:
    name = str(vector["id"])
    if vector["move"] is None:
        report.vectors_held += 1
        return
    move = get_field(vector, "move", str)
    if move not in legal:
        report.add_difference(name, f"move {move!r}", "illegal", "legal")
        return
    w = new_scratch(t)
    apply_move(t, s, legal[move], w)
    passed = report.expect(name, "state after", format_state(t, s), vector["after"])
    for forced in vector.get("thenBookkeeping") or ():
        choices = format_legal_moves(t, s, w)
        if not report.expect(name, "forced step", list(choices), [forced]):
            return
        apply_move(t, s, choices[forced], w)
    if vector.get("afterBookkeeping") is not None:
        want = vector["afterBookkeeping"]
        passed = report.expect(name, "state after bookkeeping", format_state(t, s), want) and passed
    report.vectors_held += passed


def _check_vector(report: Report, vector: Record) -> None:
    name, status = str(vector["id"]), vector["status"]
    if status == "unusable":
        report.vectors_skipped += 1
        return
    has_threshold = vector.get("victoryThreshold") is not None
    t, s = parse_state(
        get_field(vector, "before", str),
        victory_threshold=get_integer(vector, "victoryThreshold") if has_threshold else None,
    )
    legal = format_legal_moves(t, s, new_scratch(t))
    report.expect(name, "legal moves", sorted(legal), vector["legal"])
    if status != "illegal":
        _play_vector(report, vector, t, s, legal)
    elif vector["move"] is not None and get_field(vector, "move", str) in legal:
        report.add_difference(name, f"move {vector['move']!r}", "legal", "illegal")
    else:
        report.vectors_refused += 1


def _check_record(report: Report, record: Record) -> None:
    if "steps" in record:
        _check_game(report, record)
    elif "status" in record:
        _check_vector(report, record)
    else:
        raise KeyError("steps or status")


def _file_error(path: Path, reason: str) -> EngineError:
    return EngineError(
        f"File {path} {reason}; expected games or test vectors in JSON Lines format."
    )


def verify_file(path: Path, progress: Progress) -> Report:
    """Replay every game and test vector in a file and return the report.

    Args:
        path: A JSON Lines file, optionally gzip-compressed.
        progress: Called with the report after each record.

    Raises:
        EngineError: The file is unreadable, empty or malformed.
    """
    report = Report(str(path))
    line_number = 0
    try:
        with open_text(path) as file:
            lines = bounded_lines(file)
            for line_number, line in json_lines(lines):  # noqa: B007 (used in error messages)
                record: object = json.loads(line)
                if not isinstance(record, dict):
                    raise EngineError("Expected a JSON object containing a game or a test vector.")
                _check_record(report, cast(Record, record))
                progress(report)
    except OSError as error:
        raise _file_error(path, f"cannot be read ({error.strerror or error})") from error
    except (EOFError, UnicodeDecodeError, zlib.error) as error:
        raise _file_error(path, f"is truncated or corrupt after line {line_number}") from error
    except (json.JSONDecodeError, RecursionError) as error:
        raise _file_error(path, f"has invalid JSON on line {line_number}") from error
    except KeyError as error:
        raise _file_error(path, f"is missing {error} on line {line_number}") from error
    except EngineError as error:
        raise EngineError(f"File {path}, line {line_number}: {error}") from error
    except ValueError as error:  # such as an integer with thousands of digits
        raise _file_error(path, f"has an invalid value on line {line_number}") from error
    if line_number == 0:
        raise _file_error(path, "is empty")
    return report
