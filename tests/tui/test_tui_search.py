"""Event search over the node's full history, and the status shown while it is pending."""

import asyncio

import dashboard
import pytest
from fake_source import FakeSource
from textual.widgets import Input, Static
from tui_support import SIZE, settle

from ringrift.client import NotRunningError
from ringrift.tui import app as application
from ringrift.tui.listing import ListingView
from ringrift.tui.seen import ALL_SEARCHED

OLD = dashboard.event(7, "MODEL_PROMOTED", "generation 1 promoted: the first champion")


class SlowSource(FakeSource):
    """A source with one event that the dashboard has not loaded. Searches block until released."""

    def __init__(self) -> None:
        super().__init__()
        self.wanted: list[str] = []
        self.go = asyncio.Event()

    async def recent_events(self, limit=100, after=None, match=""):
        if not match:
            return await super().recent_events(limit, after)
        self.wanted.append(match)
        await self.go.wait()
        self.recorded = (OLD, *dashboard.EVENTS)
        return await super().recent_events(limit, after, match)


@pytest.fixture
def source(monkeypatch: pytest.MonkeyPatch) -> SlowSource:
    monkeypatch.setattr(application, "TYPING_S", 0.05)
    return SlowSource()


def get_event_keys(app: application.Dashboard) -> list[str]:
    return [row.key for row in app.query_one("#log", ListingView)._listing.rows]


def get_search_status(app: application.Dashboard) -> str:
    return str(app.query_one("#searched", Static).render())


async def wait_until(pilot, condition) -> None:
    async with asyncio.timeout(10):
        while not condition():
            await pilot.pause(0.01)


@pytest.mark.asyncio
async def test_filter_narrows_events_and_escape_clears_it(
    make_dashboard, source: SlowSource
) -> None:
    app = make_dashboard()
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        await pilot.press("slash")
        app.query_one("#filter", Input).value = "promoted"
        await wait_until(pilot, lambda: get_event_keys(app) == ["302"])
        assert "asking the node for older ones" in get_search_status(app)
        source.go.set()
        await wait_until(pilot, lambda: get_event_keys(app) == ["7", "302"])
        assert get_search_status(app) == ALL_SEARCHED
        await pilot.press("enter")
        assert app.focused is app.query_one("#log")
        source.fresh.put_nowait(dashboard.event(313, "MODEL_PROMOTED", "generation 6 promoted"))
        source.fresh.put_nowait(dashboard.event(314, "WORK_QUEUED", "selfplay #70 queued"))
        await wait_until(pilot, lambda: get_event_keys(app) == ["7", "302", "313"])
        await pilot.press("escape")
        await wait_until(pilot, lambda: len(get_event_keys(app)) == len(dashboard.EVENTS) + 2)
        assert not app.query_one("#filter").display
        assert not app.query_one("#searched").display


@pytest.mark.asyncio
async def test_search_is_debounced(make_dashboard, source: SlowSource) -> None:
    app = make_dashboard(first_screen="events")
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        box = app.query_one("#filter", Input)
        for end in range(1, 9):
            box.value = "promoted"[:end]
            await asyncio.sleep(0)
        await wait_until(pilot, lambda: source.wanted)
        assert source.wanted == ["promoted"]


@pytest.mark.asyncio
async def test_failed_search_is_retried(make_dashboard, source: SlowSource) -> None:
    app = make_dashboard(first_screen="events")
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        source.go.set()
        source.problem = NotRunningError("No node answers at node.sock.")
        app.query_one("#filter", Input).value = "first champion"
        await wait_until(pilot, lambda: "No node answers at node.sock." in get_search_status(app))
        assert "only the newest 19 events" in get_search_status(app) and get_event_keys(app) == []
        assert app.query_one("#log", ListingView)._listing.empty == "none so far"
        source.problem = None
        await app.look()
        await pilot.pause()
        assert get_event_keys(app) == ["7"] and get_search_status(app) == ALL_SEARCHED


def test_incomplete_search_is_reported() -> None:
    search = application.Seen().with_events(dashboard.EVENTS).searching("promoted").search
    assert search.answered((OLD,), 500).told == ALL_SEARCHED
    assert "the newest 1 that match" in search.answered((OLD,), 1).told
    assert "earlier version" in search.answered(dashboard.EVENTS, 500).told
