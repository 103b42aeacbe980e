"""Detect tests that apply commands only in a state format that clusters no longer use."""

from pathlib import Path

import pytest

from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.results import Applied
from ringrift.cluster.state.state import ClusterState
from ringrift.wire.raft import Entry

RELEASED_TESTS = Path(__file__).parents[1] / "released"


class FormatGuard:
    """A pytest plugin that fails such tests, unless they are compatibility tests.

    It sees the entries that a test and its fixtures apply in this process.
    """

    def __init__(self) -> None:
        self._formats: set[int] = set()

    def pytest_sessionstart(self, session: pytest.Session) -> None:
        apply = ClusterState.apply

        def apply_and_record(state: ClusterState, entry: Entry) -> Applied:
            applied = apply(state, entry)
            self._formats.add(state.parameters.current.format)
            return applied

        patch = pytest.MonkeyPatch()
        patch.setattr(ClusterState, "apply", apply_and_record)
        session.config.add_cleanup(patch.undo)

    def pytest_runtest_logstart(self) -> None:
        self._formats.clear()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_call(self, item: pytest.Item):
        result = yield
        reached = max(self._formats, default=NEWEST)
        if reached < NEWEST and not _is_compatibility_test(item):
            pytest.fail(
                f"This test stays in state format {reached}, but clusters use {NEWEST}. Use the "
                "newest format. If the test is about older behavior, move it to "
                "tests/released/behavior/ or mark it `compatibility`.",
                pytrace=False,
            )
        return result


def _is_compatibility_test(item: pytest.Item) -> bool:
    return RELEASED_TESTS in item.path.parents or bool(item.get_closest_marker("compatibility"))
