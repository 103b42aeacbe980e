"""Classify boards by size, for limits that depend on the cost of a game."""

from ringrift.engine.config import Config

MAX_SMALL_BOARD_CELLS = 64


def is_large_board(config: str) -> bool:
    """Return whether a game configuration uses `square19` or `hexagonal`."""
    return Config.parse(config).board_spec.cells > MAX_SMALL_BOARD_CELLS
