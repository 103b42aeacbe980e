"""Snapshot tests of every screen at three sizes, compared with the files in __snapshots__.

After an intended change, run `pytest tests/tui --snapshot-update` and review the differences.
"""

from collections.abc import Callable
from typing import Any

import dashboard
import pytest
import twelve
from msgspec.structs import replace as change
from textual.pilot import Pilot
from textual.widgets import Input

from ringrift.client import NotRunningError

SIZES = [(80, 24), (120, 40), (200, 60)]
SCREENS = ["overview", "models", "events", "members", "settings", "health", "learning"]
Compare = Callable[..., bool]


async def _settle(pilot: Pilot[None]) -> None:
    app: Any = pilot.app
    await app.settled.wait()
    await pilot.pause(0.1)


def _hold_cursor(pilot: Pilot[None]) -> None:
    """Disable cursor blinking so that snapshots are deterministic."""
    for field in pilot.app.screen.query(Input):
        field.cursor_blink = False


@pytest.mark.parametrize("size", SIZES, ids=lambda size: f"{size[0]}x{size[1]}")
@pytest.mark.parametrize("screen", SCREENS)
def test_screen(make_dashboard, snap_compare: Compare, screen: str, size) -> None:
    app = make_dashboard(first_screen=screen)
    assert snap_compare(app, terminal_size=size, run_before=_settle)


@pytest.mark.parametrize("screen", SCREENS)
def test_small_screen(make_dashboard, snap_compare: Compare, screen: str) -> None:
    app = make_dashboard(first_screen=screen)
    assert snap_compare(app, terminal_size=(40, 15), run_before=_settle)


@pytest.mark.parametrize("key", ["question_mark", "colon", "d", "enter"])
def test_dialog(make_dashboard, snap_compare: Compare, key: str) -> None:
    async def press(pilot: Pilot[None]) -> None:
        await _settle(pilot)
        await pilot.press(key)
        await pilot.pause()
        _hold_cursor(pilot)

    assert snap_compare(make_dashboard(), terminal_size=(80, 24), run_before=press)


@pytest.mark.parametrize("size", SIZES, ids=lambda size: f"{size[0]}x{size[1]}")
@pytest.mark.parametrize("screen", ["overview", "members"])
def test_cluster(make_dashboard, source, snap_compare: Compare, screen: str, size) -> None:
    source.now = dashboard.CLUSTER
    app = make_dashboard(first_screen=screen)
    assert snap_compare(app, terminal_size=size, run_before=_settle)


@pytest.mark.parametrize("size", SIZES, ids=lambda size: f"{size[0]}x{size[1]}")
def test_twelve(make_dashboard, source, snap_compare: Compare, size) -> None:
    source.now = twelve.STATUS
    app = make_dashboard(first_screen="learning")
    assert snap_compare(app, terminal_size=size, run_before=_settle)


@pytest.mark.parametrize("size", SIZES, ids=lambda size: f"{size[0]}x{size[1]}")
def test_calm(make_dashboard, source, snap_compare: Compare, size) -> None:
    well = change(dashboard.HEALTH, score=1.0, level="HEALTHY")
    source.now = change(dashboard.CLUSTER, problems=(), health=well, healthy=True)
    assert snap_compare(make_dashboard(), terminal_size=size, run_before=_settle)


@pytest.mark.parametrize("key", ["e", "R"])
def test_cluster_dialog(make_dashboard, source, snap_compare: Compare, key: str) -> None:
    async def press(pilot: Pilot[None]) -> None:
        await _settle(pilot)
        await pilot.press("down", "down", key)
        await pilot.pause()
        _hold_cursor(pilot)

    source.now = dashboard.CLUSTER
    app = make_dashboard(first_screen="members")
    assert snap_compare(app, terminal_size=(80, 24), run_before=press)


def test_selected_verdict(make_dashboard, snap_compare: Compare) -> None:
    async def press(pilot: Pilot[None]) -> None:
        await _settle(pilot)
        await pilot.press("down", "down")
        await pilot.pause()

    app = make_dashboard(first_screen="models")
    assert snap_compare(app, terminal_size=(120, 40), run_before=press)


@pytest.mark.parametrize("size", SIZES, ids=lambda size: f"{size[0]}x{size[1]}")
def test_cause(make_dashboard, source, snap_compare: Compare, size) -> None:
    async def press(pilot: Pilot[None]) -> None:
        await _settle(pilot)
        await pilot.press("exclamation_mark", "enter")
        await pilot.pause(0.1)

    failed = dashboard.work(
        57, "training", "fit generation 7", None, state="failed", error="out of memory"
    )
    source.now = change(dashboard.STATUS, work=(*dashboard.WORK, failed))
    assert snap_compare(make_dashboard(), terminal_size=size, run_before=press)


def test_silent_node(make_dashboard, source, snap_compare: Compare) -> None:
    async def lose(pilot: Pilot[None]) -> None:
        await _settle(pilot)
        source.problem = NotRunningError("No node answers at node.sock.")
        app: Any = pilot.app
        await app.look()
        await pilot.pause()

    assert snap_compare(make_dashboard(), terminal_size=(80, 24), run_before=lose)


def test_without_colour(
    make_dashboard, snap_compare: Compare, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NO_COLOR", "1")
    assert snap_compare(make_dashboard(), terminal_size=(80, 24), run_before=_settle)
