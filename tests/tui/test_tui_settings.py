"""Viewing, changing and reverting cluster settings, and older nodes that report none."""

import dashboard
import pytest
from dashboard import change
from fake_source import FakeSource
from textual.widgets import Input, Static
from tui_support import SIZE, get_notifications, get_row_text, settle

from ringrift.client import RefusedError
from ringrift.tui import frame, settings
from ringrift.tui.app import Dashboard
from ringrift.tui.dialogs import Change, Confirm
from ringrift.tui.listing import ListingView
from ringrift.wire.actions import ShareSettings

SIZE_64, CONFIGS = dashboard.SETTINGS.settings
OLDER = change(SIZE_64, default=None, bounds=None, meaning=None, history=None)


def get_description(app: Dashboard) -> str:
    return str(app.query_one("#meaning", Static).render())


@pytest.mark.parametrize(
    ("typed", "now", "value"),
    [
        ("128", "64", "128"),
        (" 0.002", "0.003", "0.002"),
        ("hex8_2p, hex8_3p", '["hex8_2p"]', '["hex8_2p","hex8_3p"]'),
        ("hex8_2p", '["hex8_2p"]', '["hex8_2p"]'),
        ('["hex8_3p"]', '["hex8_2p"]', '["hex8_3p"]'),
        ("many", "64", '"many"'),
        ("", "64", '""'),
        ("[" * 5000, "64", f'"{"[" * 5000}"'),
    ],
)
def test_typed_input_is_converted_to_setting_value(typed: str, now: str, value: str) -> None:
    assert settings.as_json(typed, now) == value


def test_changed_settings_are_listed_first() -> None:
    by_profile = change(CONFIGS, name="pipeline.max_reuse", value="2.0", default="4.0")
    shown = settings.options([CONFIGS, by_profile, SIZE_64]).rows
    assert [row.key for row in shown] == [by_profile.name, SIZE_64.name, CONFIGS.name]


def test_unknown_values_are_marked() -> None:
    hidden = change(SIZE_64, history=(dashboard.changed(7, "settings", None),))
    (row,) = settings.changes([hidden]).rows
    assert [cell.text for cell in row.cells][-2:] == ["–", "profile"]
    assert "earlier release" in settings.meaning(OLDER)
    assert "earlier release" in settings.changes([OLDER]).empty
    assert "–" in [cell.text for cell in settings.options([OLDER]).rows[0].cells]


def test_frame_includes_settings_and_change_history() -> None:
    page = frame.settings(dashboard.SETTINGS, dashboard.CLUSTER, 160)
    assert "rows of one training step" in page
    assert "dana" in page  # name of the first change's author


@pytest.mark.asyncio
async def test_the_selected_setting_is_explained(make_dashboard) -> None:
    app = make_dashboard()
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        await pilot.press("5")
        await pilot.pause()
        assert get_description(app) == (
            "rows of one training step · now 64 · default 64 · ≥ 1, ≤ 10,000,000"
        )
        assert len(app.query_one("#history", ListingView)._listing.rows) == 2
        await pilot.press("down")
        await pilot.pause()
        assert "configurations to train" in get_description(app)
        assert "nobody has changed it" in app.query_one("#history", ListingView)._listing.empty


@pytest.mark.asyncio
async def test_invalid_value_shows_node_error_and_prompts_again(
    make_dashboard, source: FakeSource
) -> None:
    app = make_dashboard(first_screen="settings")
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        source.refusal = RefusedError("pipeline.batch_size cannot be 0: Expected `int` >= 1")
        await pilot.press("s", "0", "enter")
        await pilot.pause()
        assert isinstance(app.screen, Change)
        assert "Expected `int` >= 1" in str(app.screen.query_one("#refused", Static).render())
        assert app.screen.query_one(Input).value == "0"
        source.refusal = None
        await pilot.press(*"128", "enter")
        await pilot.pause()
        assert source.asked == [ShareSettings(values=(("pipeline.batch_size", "128"),))]
        assert any("log #1900" in message for message in get_notifications(app))


@pytest.mark.asyncio
@pytest.mark.parametrize("screen", ["settings", "events"])
@pytest.mark.parametrize(
    ("typed", "answer", "value"),
    [
        ("set pipeline.batch_size=256", "enter", "256"),
        ("set pipeline.batch_size", "escape", None),
        ("undo pipeline.batch_size", "y", "32"),
        ("undo pipeline.batch_size", "n", None),
        ("undo pipeline.configs", "y", None),
        ("set pipeline.batchsize=256", "enter", None),
    ],
)
async def test_settings_are_changed_by_name_from_anywhere(
    make_dashboard, source: FakeSource, screen, typed: str, answer: str, value: str | None
) -> None:
    app = make_dashboard(first_screen=screen)
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        await pilot.press("colon")
        app.screen.query_one(Input).value = typed
        await pilot.press("enter")
        await pilot.pause()
        await pilot.press(answer)
        await pilot.pause()
        wanted = [] if value is None else [ShareSettings((("pipeline.batch_size", value),))]
        assert source.asked == wanted


@pytest.mark.asyncio
async def test_setting_shortcuts_require_a_visible_setting(
    make_dashboard, source: FakeSource
) -> None:
    app = make_dashboard()
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        await pilot.press("z")
        await pilot.pause()
        assert get_notifications(app) == ["select a setting first; key 5 lists them"]
        await pilot.press("5")
        await pilot.pause()
        await pilot.press("z")
        await pilot.pause()
        assert isinstance(app.screen, Confirm)
        await pilot.press("y")
        await pilot.pause()
        assert source.asked == [ShareSettings(values=(("pipeline.batch_size", "32"),))]


@pytest.mark.asyncio
async def test_node_without_settings_support_is_reported(
    make_dashboard, source: FakeSource
) -> None:
    source.refusal = RefusedError("GET /settings does not exist; there are /status /health")
    app = make_dashboard(first_screen="settings")
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        assert "does not tell the settings" in get_description(app)
        await pilot.press("s", "z")
        await pilot.pause()
        assert source.asked == [] and app.is_running
        source.refusal = None
        await app.look()
        await pilot.pause()
        assert "64" in get_row_text(app, "options", "pipeline.batch_size")


@pytest.mark.asyncio
async def test_read_only_mode_shows_settings_but_blocks_changes(
    make_dashboard, source: FakeSource
) -> None:
    app = make_dashboard(readonly=True, first_screen="settings")
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        await pilot.press("s", "z", "y", "2", "P", "y", "B", "y")
        await pilot.pause()
        assert source.asked == []
