"""Import path that the tests still use."""

from ringrift.present.text import *  # noqa: F403
