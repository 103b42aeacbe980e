"""Parse and format durations, sizes and counts, so that they read the same everywhere."""

import re
import unicodedata
from typing import Final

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


def format_duration(seconds: float) -> str:
    """Round a duration to at most two units, such as `4 min`, `2 h 05 min` or `3 d`."""
    if seconds < 60:
        return f"{max(0, int(seconds))} s"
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
