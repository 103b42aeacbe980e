"""Import path that the tests still use."""

from ringrift.present.table import *  # noqa: F403
