"""Import path that the tests still use."""

from ringrift.present.status_report import *  # noqa: F403
