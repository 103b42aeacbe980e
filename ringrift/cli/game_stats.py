"""Import path that the tests still use."""

from ringrift.present.game_stats import *  # noqa: F403
