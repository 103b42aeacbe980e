"""Proof against recorded games: replay every step and compare what docs/records.md says."""

import json
import zlib
from collections.abc import Callable
from dataclasses import dataclass, field
from hashlib import sha256
from pathlib import Path
from typing import Any, TypeVar, cast

import numpy as np

from ringrift.engine import state
from ringrift.engine.config import EngineError, quote_truncated
from ringrift.engine.kernels import Scratch, apply_move, new_scratch, ranking
from ringrift.engine.notation import format_legal_moves, format_state, parse_state
from ringrift.engine.state import Row, Tables
from ringrift.engine.terminal.textfile import bounded_lines, json_lines, open_text

MAX_EXAMPLES = 20

Record = dict[str, Any]
Progress = Callable[["Report"], None]
T = TypeVar("T")


@dataclass
class Report:
    """What a file held and how far the engine differs from it."""

    path: str
    games: int = 0
    steps: int = 0
    choices: int = 0  # legal choices enumerated over all steps
    vectors_held: int = 0  # applied, with the recorded outcome
    vectors_refused: int = 0  # recorded as illegal, and refused
    vectors_skipped: int = 0  # recorded as unusable
    differences: int = 0
    examples: list[str] = field(default_factory=list[str])

    def add_difference(self, where: str, what: str, got: object, want: object) -> None:
        """Count one difference, and keep the first few in words."""
        self.differences += 1
        if len(self.examples) < MAX_EXAMPLES:
            self.examples.append(f"{where}: {what} is {got}, recorded {want}")

    def expect(self, where: str, what: str, got: object, want: object) -> bool:
        """Compare one fact; whether it holds."""
        if got != want:
            self.add_difference(where, what, got, want)
        return got == want


def short_hash(text: str) -> str:
    """First 16 hex digits of SHA-256 over the UTF-8 bytes."""
    return sha256(text.encode()).hexdigest()[:16]


def legal_hash(texts: list[str]) -> str:
    """Hash of a legal set, from its sorted texts."""
    return short_hash("\n".join(texts))


_KINDS: dict[type, str] = {str: "a text", list: "a list", dict: "an object"}


def get_field(record: Record, name: str, kind: type[T]) -> T:
    """A field of that kind. Raises EngineError naming one of another kind, KeyError without it."""
    value = record[name]
    if not isinstance(value, kind):
        raise EngineError(f"{name} is {quote_truncated(str(value))}; it must be {_KINDS[kind]}.")
    return value


def get_object(record: Record, name: str) -> Record:
    """An object in a record; raises as `get_field`."""
    return cast(Record, get_field(record, name, dict))


def get_integer(record: Record, name: str) -> int:
    """A whole number, also one that was saved as text or as 18.0; raises as `get_field`."""
    value = record[name]
    if isinstance(value, int | str) or (isinstance(value, float) and value.is_integer()):
        try:
            return int(value)
        except ValueError:
            pass
    raise EngineError(f"{name} is {quote_truncated(str(value))}; it must be a whole number.")


def get_steps(game: Record) -> list[Record]:
    """Every step of a recorded game; raises as `get_field`."""
    steps = cast(list[object], get_field(game, "steps", list))
    if not all(isinstance(step, dict) for step in steps):
        raise EngineError("steps holds something else; it must hold objects.")
    return cast(list[Record], steps)


def _check_step(report: Report, where: str, t: Tables, s: Row, step: Record, w: Scratch) -> bool:
    """Compare one step and play it; False when the game cannot go on."""
    legal = format_legal_moves(t, s, w)
    texts = sorted(legal)
    report.choices += len(texts)
    report.expect(where, "seat", int(s[state.SEAT]) + 1, get_integer(step, "p"))
    report.expect(where, "phase", state.PHASE_NAMES[int(s[state.PHASE])], step["ph"])
    report.expect(where, "number of legal choices", len(texts), get_integer(step, "n"))
    report.expect(where, "hash of legal choices", legal_hash(texts), step["lh"])
    if "legal" in step:
        report.expect(where, "legal choices", texts, step["legal"])
    code = legal.get(get_field(step, "m", str))
    if code is None:
        report.add_difference(where, f"move {step['m']!r}", "refused", "played")
        return False
    apply_move(t, s, code, w)
    after = format_state(t, s)
    report.expect(where, "state hash", short_hash(after), step["sh"])
    if "state" in step:
        report.expect(where, "state", after, step["state"])
    return True


def _check_game(report: Report, game: Record) -> None:
    """Replay one game; its result is null when it was left before its end."""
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
        name, "whether it is over", int(s[state.PHASE]) == state.GAME_OVER, result is not None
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
        report.add_difference(name, f"move {move!r}", "refused", "played")
        return
    w = new_scratch(t)
    apply_move(t, s, legal[move], w)
    held = report.expect(name, "state after", format_state(t, s), vector["after"])
    for forced in vector.get("thenBookkeeping") or ():
        choices = format_legal_moves(t, s, w)
        if not report.expect(name, "forced step", list(choices), [forced]):
            return
        apply_move(t, s, choices[forced], w)
    if vector.get("afterBookkeeping") is not None:
        want = vector["afterBookkeeping"]
        held = report.expect(name, "state after bookkeeping", format_state(t, s), want) and held
    report.vectors_held += held


def _check_vector(report: Report, vector: Record) -> None:
    name, status = str(vector["id"]), vector["status"]
    if status == "unusable":
        report.vectors_skipped += 1
        return
    own = vector.get("victoryThreshold") is not None
    t, s = parse_state(
        get_field(vector, "before", str),
        victory_threshold=get_integer(vector, "victoryThreshold") if own else None,
    )
    legal = format_legal_moves(t, s, new_scratch(t))
    report.expect(name, "legal choices", sorted(legal), vector["legal"])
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


def _bad_file(path: Path, why: str) -> EngineError:
    return EngineError(f"file {path} {why}; give a JSON-lines file of games or vectors.")


def verify_file(path: Path, progress: Progress) -> Report:
    """Replay every game or vector of a (gzip-compressed) JSON-lines file.

    `progress` is called with the running report after each record. Raises EngineError when the
    file is not such a file.
    """
    report = Report(str(path))
    at = 0
    try:
        with open_text(path) as file:
            lines = bounded_lines(file)
            for at, line in json_lines(lines):  # noqa: B007 (it is told when something is wrong)
                record: object = json.loads(line)
                if not isinstance(record, dict):
                    raise EngineError("this is no object; each line must hold a game or a vector.")
                _check_record(report, cast(Record, record))
                progress(report)
    except OSError as error:
        raise _bad_file(path, f"cannot be read ({error.strerror or error})") from error
    except (EOFError, UnicodeDecodeError, zlib.error) as error:
        raise _bad_file(path, f"is cut off or not text after line {at}") from error
    except (json.JSONDecodeError, RecursionError) as error:
        raise _bad_file(path, f"is not JSON on line {at}") from error
    except KeyError as error:
        raise _bad_file(path, f"lacks {error} on line {at}") from error
    except EngineError as error:
        raise EngineError(f"file {path}, line {at}: {error}") from error
    except ValueError as error:  # such as an integer with thousands of digits
        raise _bad_file(path, f"has an invalid value on line {at}") from error
    if at == 0:
        raise _bad_file(path, "is empty")
    return report
