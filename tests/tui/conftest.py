"""Dashboard fixtures that are independent of the local clock, time zone and terminal."""

import time
from collections.abc import Iterator

import pytest
from fake_source import FakeSource

from ringrift.tui.app import Dashboard
from ringrift.tui.frame import ScreenName

NEVER_S = 3600.0


@pytest.fixture(autouse=True)
def _utc(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setenv("TZ", "UTC")
    time.tzset()
    yield
    monkeypatch.undo()
    time.tzset()


@pytest.fixture
def source() -> FakeSource:
    return FakeSource()


@pytest.fixture
def make_dashboard(source: FakeSource):
    """Return a factory for dashboards that poll once at startup and then only on request."""

    def make(
        *, readonly: bool = False, owns_node: bool = False, first_screen: ScreenName = "overview"
    ) -> Dashboard:
        return Dashboard(
            source,
            readonly=readonly,
            owns_node=owns_node,
            first_screen=first_screen,
            look_interval_s=NEVER_S,
            now=lambda: 100.0,
        )

    return make
