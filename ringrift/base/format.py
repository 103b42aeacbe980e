"""Parse and format durations, sizes, counts and lists, so that they read the same everywhere."""

import re
import unicodedata
from collections.abc import Iterable
from typing import Final

MAX_LISTED_NAMES: Final = 8
"""Enough for the largest set of voters, and few enough for a message of one or two lines."""
_UNIT_SECONDS: Final = {"s": 1, "m": 60, "h": 3_600, "d": 86_400}


def parse_duration(text: str, *, minimum: str, maximum: str) -> int:
    """Parse a duration such as `30m` into seconds.

    Raises:
        ValueError: It is invalid or out of range. The message says what was expected.
    """
    seconds = _convert_to_seconds(text)
    if not _convert_to_seconds(minimum) <= seconds <= _convert_to_seconds(maximum):
        raise ValueError(
            f"expected a whole number followed by s, m, h or d, from {minimum} to {maximum}"
        )
    return seconds


def _convert_to_seconds(text: str) -> int:
    normalized = unicodedata.normalize("NFKC", text).lower().replace(" ", "")
    match = re.fullmatch("([0-9]{1,8})([smhd])", normalized)
    return int(match[1]) * _UNIT_SECONDS[match[2]] if match else -1


def format_duration(seconds: float, *, coarse: bool = False) -> str:
    """Round a duration to at most two units, such as `4 min`, `2 h 05 min` or `3 d`.

    `coarse` gives one unit and two digits, for narrow columns that should not change every second.
    """
    if seconds < 60:
        return "<1 min" if coarse else f"{max(0, int(seconds))} s"
    if coarse:
        for unit_s, unit in ((60, "min"), (3_600, "h")):
            if round(seconds / unit_s) < 100:
                return f"{seconds / unit_s:.0f} {unit}"
        return f"{seconds / 86_400:.0f} d"
    hours, minutes = divmod(round(seconds / 60), 60)
    if not hours:
        return f"{minutes} min"
    if hours < 24:
        return f"{hours} h {minutes:02d} min" if minutes else f"{hours} h"
    days, hours = divmod(round(seconds / 3_600), 24)
    return f"{days} d {hours} h" if hours else f"{days} d"


def format_size(size: float, *, precise: bool = False) -> str:
    """Format a number of bytes in decimal units, such as `1.5 GB` or `12 GB`.

    `precise` keeps one decimal from 10 upwards too, for sizes that the reader must compare.
    """
    unit = "B"
    for larger in ("kB", "MB", "GB", "TB"):
        if size < 1000:
            break
        size /= 1000
        unit = larger
    decimals = int(unit != "B" and (precise or size < 10))
    return f"{size:.{decimals}f} {unit}"


def format_limit(size: int) -> str:
    """Format a size limit in the largest binary unit that fits, such as `64 KiB`."""
    for shift, unit in ((30, "GiB"), (20, "MiB"), (10, "KiB")):
        if size >> shift:
            return f"{size / (1 << shift):.4g} {unit}"
    return f"{size} bytes"


def plural(number: int, noun: str) -> str:
    """Format a count with a regular noun, such as `1 node` or `2 nodes`."""
    return f"{number:,} {inflect(number, noun)}"


def inflect(number: int, noun: str) -> str:
    """Return the form of a regular noun that goes with `number`."""
    return noun if number == 1 else f"{noun}s"


def is_or_are(number: int) -> str:
    """Return the form of "to be" that goes with `number`."""
    return "is" if number == 1 else "are"


def join_names(names: Iterable[str], limit: int = MAX_LISTED_NAMES) -> str:
    """Format names as `a, b and c` or, if there are more than `limit`, as `a, b and 7 more`."""
    listed = list(names)
    if len(listed) > limit:
        listed[limit:] = [f"{len(listed) - limit:,} more"]
    return " and ".join(filter(None, (", ".join(listed[:-1]), *listed[-1:])))
