"""Import path that the tests still use."""

from ringrift.present.model_report import *  # noqa: F403
