"""Read the stored answers, and compare a stage's answers with them.

`python -m tools.record_known_answers` records them. They rest on the rating anchor model, which
never changes. Only one case also plays a built-in model.
"""

from collections.abc import Sequence
from typing import Final

import msgspec
import numpy as np
from numpy.typing import ArrayLike

from ringrift.builtin import DIRECTORY
from ringrift.wire.decoding import json_decoder

ANSWERS_PATH: Final = DIRECTORY / "anchors" / "known_answers.json"


class MismatchError(ValueError):
    """A result differs from the expected result by more than rounding can explain."""


class Answer(msgspec.Struct, frozen=True, omit_defaults=True):
    """One result of a stage.

    Attributes:
        name: What was computed, as the subject of an error message.
        digest: The part of the result that must be identical.
        values: The part that may differ by rounding.
        tolerance: The largest relative error of `values`.
        is_game: Whether it is a searched game that rounding may change. The games of `cases.py`
            are not, because their seeds are chosen to avoid close decisions.
    """

    name: str
    digest: str = ""
    values: tuple[float, ...] = ()
    tolerance: float = 0.0
    is_game: bool = False


class Recording(msgspec.Struct, frozen=True, omit_defaults=True):
    """The stored answers of a stage or case, and the seed of the case's jobs."""

    answers: list[Answer]
    seed: int = 0


def read_answers() -> dict[str, Recording]:
    """Return the stored answers, by the name of their stage or case."""
    return json_decoder(dict[str, Recording]).decode(ANSWERS_PATH.read_bytes())


def compare_answers(actual: Sequence[Answer], stored: Sequence[Answer]) -> None:
    """Raise `MismatchError` unless a stage's answers match the stored ones.

    On another platform, rounding can change one close decision and thereby the rest of a game. Half
    of the games may therefore differ. A fault in the model or the search changes nearly all.
    """
    by_name = {answer.name: answer for answer in actual}
    games = [expected for expected in stored if expected.is_game]
    changed_games: list[str] = []
    for expected in stored:
        difference = _find_difference(by_name.get(expected.name), expected)
        if difference is not None and not expected.is_game:
            raise MismatchError(difference)
        if difference is not None:
            changed_games.append(difference)
    if 2 * len(changed_games) > len(games):
        raise MismatchError(
            f"{len(changed_games)} of {len(games)} games are wrong: {changed_games[0]}"
        )


def measure_error(actual: ArrayLike, expected: ArrayLike) -> float:
    """Return the norm of the difference, relative to the norm of the expected values."""
    wanted = np.asarray(expected, np.float64)
    return float(np.linalg.norm(np.asarray(actual, np.float64) - wanted) / np.linalg.norm(wanted))


def _find_difference(actual: Answer | None, expected: Answer) -> str | None:
    if actual is None:
        return f"{expected.name} is missing"
    if actual.digest != expected.digest or len(actual.values) != len(expected.values):
        return f"{expected.name} differs from the stored answer"
    if any(expected.values):
        error = measure_error(actual.values, expected.values)
    else:  # Zero has no relative error.
        error = float(np.linalg.norm(actual.values))
    if error <= expected.tolerance:  # False for NaN.
        return None
    return (
        f"{expected.name} differs from the stored answer by {error:.1%} "
        f"(limit {expected.tolerance:.1%})"
    )
