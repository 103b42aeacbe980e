"""Import path that the tests still use."""

from ringrift.present.problems import *  # noqa: F403
