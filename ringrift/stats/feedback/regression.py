"""Detect model regressions and decide when training rolls back to the champion.

A drop in win rate counts only after 50 games, and only if it exceeds its 95% margin of error. Two
consecutive regressions raise the severity by one level.

For rollbacks, the drop is the shortfall from an even score against the champion, with the standard
error computed over blocks. Games are counted over the last three matches, because each may have
stopped at its first interim analysis.
"""

import bisect
from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum
from itertools import takewhile

from ringrift.stats.feedback import require_in_range
from ringrift.stats.scores import NORMAL_95, Histogram, Score, confidence_interval

# Thresholds for minor, moderate, severe and critical drops. A win rate drop of 0.05 is 35 Elo,
# which is already moderate.
_WIN_RATE_LEVELS = (0.05, 0.05, 0.10, 0.15)
_MIN_GAMES = 50
ROLLBACK_WINDOW_S = 86_400
"""Earlier rollbacks do not affect the next one."""


class Severity(IntEnum):
    """Regression severity, in increasing order."""

    NONE = 0
    MINOR = 1
    MODERATE = 2
    SEVERE = 3
    CRITICAL = 4


@dataclass(frozen=True, slots=True)
class Drop:
    """The decrease in a metric (negative for an increase) and its standard error."""

    size: float
    error: float

    def __post_init__(self) -> None:
        require_in_range("drop error", self.error, 0)
        require_in_range("drop size", self.size, -float("inf"))


def classify_regression(drop: Drop) -> Severity:
    """Return the severity of a single drop in win rate, before escalation."""
    if drop.size <= NORMAL_95 * drop.error:
        return Severity.NONE
    return Severity(bisect.bisect_right(_WIN_RATE_LEVELS, drop.size))


def escalate_severity(severity: Severity, consecutive: int) -> Severity:
    """Increase the severity if regressions repeat. `consecutive` includes this regression."""
    require_in_range("consecutive", consecutive, 0)
    if severity == Severity.NONE:
        return severity
    return Severity(min(Severity.CRITICAL, severity + (consecutive >= 2)))


def rollback_blockers(
    severity: Severity, consecutive: int, games: int, rolled_back_at: tuple[float, ...], now: float
) -> tuple[str, ...]:
    """Return the reasons not to roll back to the champion, or an empty tuple to proceed.

    `rolled_back_at` (the times of earlier rollbacks) and `now` are seconds on the same clock.
    """
    today = [at for at in rolled_back_at if now - at < ROLLBACK_WINDOW_S]
    checks = (
        (severity >= Severity.SEVERE, f"severity is {severity.name.lower()}, below severe"),
        (consecutive >= 3, f"{consecutive} regressions in a row, fewer than 3"),
        (games >= 20, f"{games} games, fewer than 20"),
        (len(today) < 3, f"{len(today)} rollbacks within 24 h, the limit is 3"),
        (all(now - at >= 3600 for at in today), "the last rollback was less than 1 h ago"),
    )
    return tuple(reason for passed, reason in checks if not passed)


_CONSECUTIVE_MODELS = 3  # must match the threshold in `rollback_blockers`


def rollback_reason(
    matches: Sequence[Histogram], rolled_back_at: tuple[float, ...], now: float
) -> str | None:
    """Return the reason to resume training from the champion, or None to use the newest model.

    Args:
        matches: Results against the champion since the last promotion or rollback, newest first.
        rolled_back_at: Times of earlier rollbacks, in seconds.
        now: The current time on the same clock.
    """
    games = sum(Score(histogram).games for histogram in matches[:_CONSECUTIVE_MODELS])
    regressions = list(
        takewhile(bool, (_classify_match(histogram, games) for histogram in matches))
    )
    newest, consecutive = regressions[0] if regressions else None, len(regressions)
    level = escalate_severity(newest or Severity.NONE, consecutive)
    if level == Severity.CRITICAL:
        # The daily limit lets training cross a shallow dip. It must not keep a much weaker parent.
        rolled_back_at = tuple(sorted(rolled_back_at)[-1:])
    if rollback_blockers(level, consecutive, games, rolled_back_at, now):
        return None
    return (
        f"{consecutive} consecutive models are worse than the champion "
        f"(latest regression: {level.name.lower()})"
    )


def flag_regressions(matches: Sequence[Histogram]) -> list[bool]:
    """Return whether each match against the champion shows a significant drop."""
    games = sum(Score(histogram).games for histogram in matches)
    return [bool(_classify_match(histogram, games)) for histogram in matches]


def grade_regression(matches: Sequence[Histogram]) -> Severity:
    """Return the severity of the newest of `matches` against the champion, given newest first.

    Only the part of the drop that exceeds its margin of error is graded, because any significant
    drop in a short match would otherwise be critical. A repeated regression is one level worse.
    """
    levels = list(takewhile(bool, map(_grade_certain_drop, matches)))
    return escalate_severity(levels[0], len(levels)) if levels else Severity.NONE


def _grade_certain_drop(histogram: Histogram) -> Severity:
    _, _, high = confidence_interval(histogram)
    return classify_regression(Drop(Score(histogram).even - high, 0.0))


def _classify_match(histogram: Histogram, games: int) -> Severity | None:
    share, _, high = confidence_interval(histogram)
    drop = Drop(Score(histogram).even - share, (high - share) / NORMAL_95)
    return classify_regression(drop) if games >= _MIN_GAMES else None
