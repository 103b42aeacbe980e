"""Import path that the tests still use."""

from ringrift.present.model_index import *  # noqa: F403
