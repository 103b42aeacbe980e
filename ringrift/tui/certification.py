"""Import path that the tests still use."""

from ringrift.present.certification import *  # noqa: F403
