"""Parse the `CONFIG=FACTOR` entries that scale a setting for one game configuration."""

from contextlib import suppress

from ringrift.engine.config import CONFIGS

FACTOR_RANGE = 0.25, 4.0
"""The minimum and maximum multiplier for a self-play share or simulation count."""


def get_config_factor(config: str, entries: tuple[str, ...]) -> float:
    """Return a game configuration's multiplier from `CONFIG=FACTOR` entries, or 1 by default."""
    for item in entries:
        # Skip entries that only a newer release accepts.
        with suppress(ValueError):
            name, factor = parse_factor(item)
            if name == config:
                return factor
    return 1.0


def parse_factor(item: str) -> tuple[str, float]:
    """Parse an entry such as `hexagonal_4p=2`. Raises `ValueError` if it is invalid."""
    config, _, factor = (part.strip() for part in item.lower().partition("="))
    known = [each.name for each in CONFIGS]
    if config not in known:
        raise ValueError(f"{config!r} is unknown; expected one of {', '.join(known)}")
    low, high = FACTOR_RANGE
    try:
        number = float(factor)
    except ValueError:
        number = 0.0
    if not low <= number <= high:
        raise ValueError(
            f"{item!r} needs a number from {low:g} to {high:g} after '=', as in {config}=2"
        )
    return config, number
