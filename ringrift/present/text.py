"""Format numbers, durations and names for display. An unknown value is "–", never 0."""

import time
from typing import Final

from ringrift.base.format import format_duration, format_size
from ringrift.wire.presets import find_preset
from ringrift.wire.views import HealthView, MatchView, MetricValue, RatingView

UNKNOWN: Final = "–"
_HEX = frozenset("0123456789abcdef")


def age(seconds: float | None) -> str:
    """Format a duration in up to two units, such as `4 min` or `2 h 05 min`."""
    return UNKNOWN if seconds is None else format_duration(seconds)


def about(seconds: float | None) -> str:
    """Format a duration in one unit. The text changes at most once a minute."""
    return UNKNOWN if seconds is None else format_duration(seconds, coarse=True)


def count(number: int | None) -> str:
    """Format an integer with thousands separators."""
    return UNKNOWN if number is None else f"{number:,}"


def abbreviate(number: float) -> str:
    """Format a non-negative number in at most four characters, such as `141k`."""
    for unit in ("", "k", "M"):
        if number < 999.5:
            return f"{number:.0f}{unit}" if number >= 9.95 or not unit else f"{number:.1f}{unit}"
        number /= 1000
    return f"{number:.0f}G"


def rate(per_second: float | None, unit: str = "") -> str:
    """Format a rate per second with at least three significant digits."""
    if per_second is None:
        return UNKNOWN
    digits = 2 if per_second < 10 else 1 if per_second < 100 else 0
    return f"{per_second:,.{digits}f}{unit}/s"


def hourly(per_second: float | None) -> str:
    """Convert a rate per second to a count per hour, rounded to three significant digits."""
    return UNKNOWN if per_second is None else f"{float(f'{3600 * per_second:.3g}'):,.0f}"


def percent(value: float | None) -> str:
    """Format a percentage."""
    return UNKNOWN if value is None else f"{value:.0f} %"


def size(byte_count: int | None) -> str:
    """Format a size in decimal units, such as `1.5 GB`."""
    return UNKNOWN if byte_count is None else format_size(byte_count)


def elo(rating: RatingView | None) -> str:
    """Format a rating with the margin of its 95% interval, and mark warm-started models."""
    if rating is None or rating.elo is None:
        return UNKNOWN
    margin = UNKNOWN if rating.margin is None else f"{rating.margin:.0f}"
    return f"{rating.elo:.0f} ±{margin}" + (" warm" if rating.warm_start else "")


def losses(policy: float | None, value: float | None) -> str:
    """Format the policy loss and the value loss."""
    return UNKNOWN if policy is None or value is None else f"{policy:.2f} / {value:.2f}"


def player(name: str | None) -> str:
    """Format a model as the first eight digits of its hash, or a baseline as its name."""
    if name is None:
        return UNKNOWN
    return name[:8] if len(name) == 64 and _HEX.issuperset(name) else name


def architecture(name: str | None) -> str:
    """Return an architecture's preset, or else its stored name without the legacy term."""
    return find_preset(name) or (name or UNKNOWN).replace("outlook", "lookahead")


def score(match: MatchView | None) -> str:
    """Format a match score with its 95% confidence interval."""
    if match is None:
        return UNKNOWN
    return f"{100 * match.score:.0f} % ({100 * match.low:.0f}–{100 * match.high:.0f})"


def health(view: HealthView | None) -> str:
    """Format a health or resilience score as points out of 100."""
    return UNKNOWN if view is None or view.score is None else f"{100 * view.score:.0f}"


def metric(value: MetricValue) -> str:
    """Format a metric of any type."""
    if value is None:
        return UNKNOWN
    if isinstance(value, float):
        return f"{value:,.3g}" if abs(value) < 1000 else f"{value:,.0f}"
    return f"{value:,}" if isinstance(value, int) else value


def metrics(values: dict[str, MetricValue]) -> str:
    """Format named metrics on one line, such as `games 1,284 · shards 41`."""
    return " · ".join(f"{name.replace('_', ' ')} {metric(v)}" for name, v in values.items())


def moment(at: float) -> str:
    """Format a Unix time as the local date and time."""
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(at))


def time_of_day(at: float) -> str:
    """Format a Unix time as the local time of day. Use `clock` for a time in the past."""
    return time.strftime("%H:%M:%S", time.localtime(at))


def clock(at: float, now: float) -> str:
    """Format a Unix time, with its date unless it is today. The first Raft log entry has time 0."""
    return UNKNOWN if at <= 0 else f"{_format_other_day(at, now)} {time_of_day(at)}".lstrip()


def recent_time(at: float, now: float) -> str:
    """Format a Unix time as hours and minutes if it is today, and otherwise as a date."""
    return UNKNOWN if at <= 0 else _format_other_day(at, now) or time_of_day(at)[:5]


def _format_other_day(at: float, now: float) -> str:
    then = time.localtime(at)
    today = time.localtime(now)
    if then[:3] == today[:3]:
        return ""
    return time.strftime("%b %d" if then.tm_year == today.tm_year else "%Y-%m-%d", then)
