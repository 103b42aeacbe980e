"""Whether a model got worse, how badly, and when training returns to the champion.

The worse of two severities counts, after >= 50 games, and each only where the drop exceeds its own
95 % error: noise is no regression. Two regressions in a row count as one level worse, three force
action.

For a rollback, a drop is how far a network's first places lie below its even share against the
champion, with the standard error of its blocks. The games it asks for are those of the last three
matches together, for each may have ended at its test's first look.
"""

import bisect
from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum
from itertools import takewhile

from ringrift.train.feedback import require_in_range
from ringrift.train.stats.rating import NORMAL_95, Histogram, Score, confidence_interval

# From where on a drop is minor, moderate, severe, critical; .05 is 35 Elo, which is not minor.
_ELO_LEVELS = (20.0, 35.0, 50.0, 75.0)
_WIN_RATE_LEVELS = (0.05, 0.05, 0.10, 0.15)
_NORMAL_95 = 1.96
_FEWEST_GAMES = 50


class Severity(IntEnum):
    """From no regression to the worst."""

    NONE = 0
    MINOR = 1
    MODERATE = 2
    SEVERE = 3
    CRITICAL = 4


@dataclass(frozen=True, slots=True)
class Drop:
    """How much lower a figure is than before (negative: higher), and its standard error."""

    size: float
    error: float

    def __post_init__(self) -> None:
        require_in_range("error of a drop", self.error, 0)
        require_in_range("size of a drop", self.size, -float("inf"))


def classify_regression(elo: Drop | None, win_rate: Drop | None, games: int) -> Severity | None:
    """The level before escalation; None (unknown) with under 50 games or neither drop measured."""
    require_in_range("games", games, 0)
    if games < _FEWEST_GAMES or (elo is None and win_rate is None):
        return None
    return max(_level(elo, _ELO_LEVELS), _level(win_rate, _WIN_RATE_LEVELS))


def _level(drop: Drop | None, levels: tuple[float, ...]) -> Severity:
    if drop is None or drop.size <= _NORMAL_95 * drop.error:
        return Severity.NONE
    return Severity(bisect.bisect_right(levels, drop.size))


@dataclass(frozen=True, slots=True)
class Escalation:
    """A severity that takes into account how long it has lasted."""

    severity: Severity
    act: bool


def escalate_severity(severity: Severity, consecutive: int) -> Escalation:
    """`consecutive` regressions in a row, this one included; no regression stays none."""
    require_in_range("consecutive", consecutive, 0)
    if severity == Severity.NONE:
        return Escalation(severity, act=False)
    level = Severity(min(Severity.CRITICAL, severity + (consecutive >= 2)))
    return Escalation(level, act=consecutive >= 3)


@dataclass(frozen=True, slots=True)
class Response:
    """What a regression changes; the curriculum weight is `curriculum.after_regression`'s."""

    exploration: float
    extra_games: int
    tier_change: int


def plan_response(severity: Severity, consecutive: int, elo_drop: float | None) -> Response:
    """The answer to a regression that is the `consecutive`-th in a row; none needs none."""
    require_in_range("consecutive", consecutive, 0)
    if severity == Severity.NONE:
        return Response(1.0, 0, 0)
    level = severity - 1
    boost = 1.5 + (0.0, 0.2, 0.35, 0.5)[level] + min(0.5, 0.15 * consecutive)
    games = 500 * ((1.0, 1.5, 2.0, 2.5)[level] + 0.3 * consecutive)
    tier = -1 if elo_drop is not None and elo_drop > 50 else 0
    return Response(min(2.0, boost), int(min(2000, games)), tier)


def rollback_blockers(
    severity: Severity, consecutive: int, games: int, rolled_back_at: tuple[float, ...], now: float
) -> tuple[str, ...]:
    """Every reason not to go back to the champion now; empty means do it.

    `rolled_back_at` holds the times of earlier rollbacks and `now` the present, in seconds of one
    clock.
    """
    today = [at for at in rolled_back_at if now - at < 86_400]
    checks = (
        (severity >= Severity.SEVERE, f"severity is {severity.name.lower()}, below severe"),
        (consecutive >= 3, f"{consecutive} regressions in a row, fewer than 3"),
        (games >= 20, f"{games} games, fewer than 20"),
        (len(today) < 3, f"{len(today)} rollbacks within 24 h, the most allowed is 3"),
        (all(now - at >= 3600 for at in today), "the last rollback is less than 1 h ago"),
    )
    return tuple(reason for passed, reason in checks if not passed)


_ROW = 3  # networks, as `rollback_blockers` asks for


def rollback_reason(
    matches: Sequence[Histogram], rolled_back_at: tuple[float, ...], now: float
) -> str | None:
    """Why the next fit is to go on from the champion; None when it goes on from the newest network.

    `matches` against the champion are those of the networks since it, or since the last rollback,
    newest first. `rolled_back_at` are the times of earlier rollbacks, in seconds of the clock that
    `now` is of.
    """
    games = sum(Score(histogram).games for histogram in matches[:_ROW])
    regressions = list(takewhile(bool, (_severity(histogram, games) for histogram in matches)))
    newest, consecutive = regressions[0] if regressions else None, len(regressions)
    level = escalate_severity(newest or Severity.NONE, consecutive).severity
    if rollback_blockers(level, consecutive, games, rolled_back_at, now):
        return None
    return (
        f"{consecutive} networks in a row are worse than the champion, the newest of them "
        f"{level.name.lower()}ly"
    )


def _severity(histogram: Histogram, games: int) -> Severity | None:
    share, _, high = confidence_interval(histogram)
    drop = Drop(Score(histogram).even - share, (high - share) / NORMAL_95)
    return classify_regression(None, drop, games)
