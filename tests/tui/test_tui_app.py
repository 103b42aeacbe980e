"""Keyboard interaction with the dashboard, using a fake node."""

import dashboard
import msgspec
import pytest
from fake_source import FakeSource
from textual.widgets import Input
from tui_support import SIZE, get_notifications, get_row_text, settle

from ringrift.client import NotRunningError
from ringrift.tui.app import UNTOUCHED_S, Dashboard
from ringrift.tui.bars import Header
from ringrift.tui.dialogs import Confirm, Describe, Menu
from ringrift.tui.frame import ScreenName
from ringrift.tui.listing import ListingView
from ringrift.wire.actions import (
    CancelWork,
    ChangeRole,
    RestartNode,
    RetryWork,
    RevokeMember,
    SetConfigMode,
    SetNodeMode,
    TransferLeadership,
)

pytestmark = pytest.mark.asyncio


@pytest.mark.parametrize(
    ("key", "request_", "effect"),
    [
        ("d", SetNodeMode(node="n-6f3a", mode="draining"), "node anvil: ▽ draining, 2 left"),
        ("r", RestartNode(node="n-6f3a"), "node anvil is back: process 41208"),
        ("p", SetConfigMode(config="hex8_2p", mode="paused"), "hex8_2p is now paused"),
        ("x", CancelWork(item=61), "work item 61 cancelled (log #1900)"),
        ("t", RetryWork(item=61), "done as asked (log #1900)"),
        ("e", TransferLeadership(), "the leader hands over to None (log #1900)"),
        ("v", ChangeRole(member="n-6f3a", role="voter"), "done as asked (log #1900)"),
        ("n", ChangeRole(member="n-6f3a", role="node"), "done as asked (log #1900)"),
    ],
)
async def test_action_is_confirmed_submitted_and_reported(
    make_dashboard, source: FakeSource, key: str, request_: object, effect: str
) -> None:
    app = make_dashboard()
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        await pilot.press(key)
        await pilot.pause()
        assert isinstance(app.screen, Confirm)
        assert source.asked == []
        await pilot.press("y")
        await pilot.pause()
        assert source.asked == [request_]
        assert effect in get_notifications(app)
        assert any("log #1900" in message for message in get_notifications(app))


async def test_undrain_and_resume_restore_active_mode(make_dashboard, source: FakeSource) -> None:
    source.now = msgspec.structs.replace(
        source.now,
        nodes=(msgspec.structs.replace(dashboard.NODE, mode="drained"),),
        configs=(msgspec.structs.replace(dashboard.CONFIGS[0], mode="paused"),),
    )
    app = make_dashboard()
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        assert "drained" in get_row_text(app, "nodes", "n-6f3a")
        await pilot.press("u", "y")
        await pilot.pause()
        assert "active" in get_row_text(app, "nodes", "n-6f3a")
        await pilot.press("c", "y")
        await pilot.pause()
        assert "active" in get_row_text(app, "configs", "hex8_2p")


@pytest.mark.parametrize(
    ("screen", "listing", "downs", "to"),
    [
        ("members", "roster", 0, None),  # the leader itself
        ("members", "roster", 1, None),  # a non-voter
        ("members", "roster", 2, "n-22c4"),
        ("overview", "nodes", 2, "n-22c4"),
        ("overview", "work", 0, None),
        ("events", "log", 0, None),
    ],
)
async def test_leadership_transfers_to_selected_voter_or_any_voter(
    make_dashboard, source: FakeSource, screen, listing: str, downs: int, to: str | None
) -> None:
    source.now = dashboard.CLUSTER
    app = make_dashboard(first_screen=screen)
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        app.query_one(f"#{listing}").focus()
        await pilot.press(*["down"] * downs, "e", "y")
        await pilot.pause()
        assert source.asked == [TransferLeadership(to=to)]
        assert f"{'bellows' if to else 'forge'} leads, term 4" in get_notifications(app)


@pytest.mark.parametrize(
    ("typed", "asked"),
    [
        (["y"], []),
        ([*"forge", "enter"], [RevokeMember(member="n-91c0")]),
        ([*"bellows", "enter"], []),
        (["enter"], []),
        (["escape"], []),
    ],
)
async def test_revoke_requires_typing_the_member_name(
    make_dashboard, source: FakeSource, typed: list[str], asked: list[object]
) -> None:
    source.now = dashboard.CLUSTER
    app = make_dashboard(first_screen="members")
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        await pilot.press("down", "down", "down", "R")
        await pilot.pause()
        await pilot.press(*typed)
        await pilot.pause()
        assert source.asked == asked


@pytest.mark.parametrize("answer", ["n", "escape", "enter"])
async def test_confirmation_defaults_to_cancel(
    make_dashboard, source: FakeSource, answer: str
) -> None:
    app = make_dashboard(first_screen="events")
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        await pilot.press("d", answer)
        await pilot.pause()
        assert not isinstance(app.screen, Confirm)
        assert source.asked == []


async def test_pause_applies_to_selected_configuration(make_dashboard, source: FakeSource) -> None:
    app = make_dashboard()
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        app.query_one("#configs").focus()
        await pilot.press("down", "c", "y")
        await pilot.pause()
        assert source.asked == [SetConfigMode(config="square8_3p", mode="active")]


async def test_rejection_message_is_shown_verbatim(make_dashboard, source: FakeSource) -> None:
    app = make_dashboard(first_screen="events")
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        source.problem = NotRunningError("No node answers here.")
        await pilot.press("d", "y")
        await pilot.pause()
        assert "No node answers here." in get_notifications(app)
        assert app.is_running


async def test_read_only_mode_submits_no_actions(make_dashboard, source: FakeSource) -> None:
    app = make_dashboard(readonly=True)
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        await pilot.press("d", "y", "p", "y", "e", "y", "t", "y", "v", "y", "n", "y", "R", "y")
        await pilot.pause()
        assert not isinstance(app.screen, Confirm)
        assert source.asked == []


async def test_disconnect_and_reconnect_are_shown(make_dashboard, source: FakeSource) -> None:
    app = make_dashboard(first_screen="events")
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        source.problem = NotRunningError("No node answers at node.sock.")
        await app.look()
        assert app.query_one(Header).has_class("-silent")
        assert "No node answers" in str(app.query_one(Header).render())
        source.problem = None
        source.now = msgspec.structs.replace(source.now, pid=9)
        await app.look()
        await pilot.pause()
        assert not app.query_one(Header).has_class("-silent")
        assert "node anvil is back: process 9" in get_notifications(app)


async def test_key_press_or_problem_ends_idle_mode_immediately(source: FakeSource) -> None:
    now = [0.0]
    app = Dashboard(source, look_interval_s=3600.0, now=lambda: now[0])
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        source.now = msgspec.structs.replace(source.now, name="bellows")
        await pilot.press("1")
        assert app.seen.status != source.now
        now[0] = UNTOUCHED_S + 1
        await pilot.press("1")
        while app.seen.status != source.now:
            await pilot.pause()
        source.now = msgspec.structs.replace(source.now, name="anvil")
        event = msgspec.structs.replace(
            dashboard.EVENTS[0], name="PROBLEM_BEGAN", seq=app.seen.last_seq + 1
        )
        source.fresh.put_nowait(event)
        while app.seen.status != source.now:
            await pilot.pause()


async def test_idle_dashboard_defers_events_until_next_poll(source: FakeSource) -> None:
    now = [0.0]
    app = Dashboard(source, look_interval_s=3600.0, first_screen="events", now=lambda: now[0])
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        now[0] = UNTOUCHED_S + 1
        source.fresh.put_nowait(dashboard.event(313, "WORK_QUEUED", "item 313 queued"))
        while app.seen.last_seq != 313:
            await pilot.pause()
        assert get_row_text(app, "log", "313") == ""
        await app.look()
        await pilot.pause()
        assert "item 313 queued" in get_row_text(app, "log", "313")


async def test_dashboard_can_start_before_its_node(make_dashboard, source: FakeSource) -> None:
    source.problem = NotRunningError("No node answers at node.sock.")
    app = make_dashboard()
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        for screen in "2341":
            await pilot.press(screen)
        await pilot.press("d")
        assert "No node answers" in str(app.query_one(Header).render())
        source.problem = None
        await app.look()
        await pilot.pause()
        assert "40/64" in get_row_text(app, "work", "61")


async def test_streamed_events_appear_and_gaps_are_fetched(
    make_dashboard, source: FakeSource
) -> None:
    app = make_dashboard(first_screen="events")
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        new = [dashboard.event(seq, "WORK_QUEUED", f"item {seq} queued") for seq in (313, 314, 315)]
        source.recorded = (*source.recorded, *new[:2])
        await source.fresh.put(new[2])
        await pilot.pause()
        await pilot.pause()
        assert [event.seq for event in app.seen.events[-3:]] == [313, 314, 315]
        assert "item 315 queued" in get_row_text(app, "log", "315")


async def test_fault_filter_can_be_toggled(make_dashboard) -> None:
    app = make_dashboard()
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        loops = app.query_one("#loops", ListingView)
        await pilot.press("f")
        assert [row.key for row in loops._listing.rows] == ["history"]
        await pilot.press("f")
        assert len(loops._listing.rows) == len(dashboard.LOOPS)


async def test_help_menu_runs_selected_action(make_dashboard) -> None:
    app = make_dashboard(first_screen="events")
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        await pilot.press("question_mark")
        assert isinstance(app.screen, Menu)
        await pilot.press("down", "down", "down", "enter")
        await pilot.pause()
        assert app.query_one("ContentSwitcher").current == "models"


async def test_palette_runs_typed_command(make_dashboard, source: FakeSource) -> None:
    app = make_dashboard(first_screen="events")
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        await pilot.press("colon", *"undrain", "enter")
        await pilot.pause()
        assert isinstance(app.screen, Confirm)
        await pilot.press("y")
        await pilot.pause()
        assert source.asked == [SetNodeMode(node="n-6f3a", mode="active")]


@pytest.mark.parametrize(
    ("typed", "request_"),
    [
        ("drain forge", SetNodeMode(node="n-91c0", mode="draining")),
        ("drain n-22c4", SetNodeMode(node="n-22c4", mode="draining")),
        ("let vote bellows", ChangeRole(member="n-22c4", role="voter")),
        ("elect bellows", TransferLeadership(to="n-22c4")),
        ("cancel work #61", CancelWork(item=61)),
        ("pause square8_3p", SetConfigMode(config="square8_3p", mode="paused")),
        ("drain delta", None),
        ("drain anvil", None),  # ambiguous name
        ("models 5", None),
    ],
)
async def test_action_applies_to_named_target(
    make_dashboard, source: FakeSource, typed: str, request_: object
) -> None:
    source.now = dashboard.CLUSTER
    app = make_dashboard(first_screen="events")
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        await pilot.press("colon")
        app.screen.query_one(Input).value = typed
        await pilot.press("enter")
        await pilot.pause()
        assert isinstance(app.screen, Confirm) is (request_ is not None)
        await pilot.press("y")
        await pilot.pause()
        assert source.asked == ([] if request_ is None else [request_])
        assert get_notifications(app)


@pytest.mark.parametrize(
    "listing",
    [
        *("stages", "work", "configs", "nodes", "loops", "recent", "networks", "log", "roster"),
        *("ages", "factors", "feedback"),
    ],
)
async def test_every_list_can_show_row_details(make_dashboard, listing: str) -> None:
    screen = {"networks": "models", "log": "events", "roster": "members"}.get(listing, "overview")
    screen = "learning" if listing in ("ages", "factors", "feedback") else screen
    app = make_dashboard(first_screen=screen)
    async with app.run_test(size=(120, 40)) as pilot:
        await settle(app, pilot)
        app.query_one(f"#{listing}").focus()
        await pilot.press("enter")
        await pilot.pause()
        assert isinstance(app.screen, Describe)
        await pilot.press("escape")
        assert not isinstance(app.screen, Describe)


async def test_detail_pane_follows_selected_model(make_dashboard) -> None:
    app = make_dashboard(first_screen="models")
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        await pilot.press("down")
        await pilot.pause()
        assert "28 of 40" in get_row_text(app, "checks", "against champion")
        await pilot.press("end")
        await pilot.pause()
        assert "26 of 40" in get_row_text(app, "matches", "random-1")


async def test_cursor_keeps_its_row_when_rows_are_added(make_dashboard, source) -> None:
    app = make_dashboard()
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        work = app.query_one("#work", ListingView)
        work.focus()
        await pilot.press("down")
        source.now = msgspec.structs.replace(source.now, work=dashboard.WORK[1:])
        await app.look()
        assert work.selected is not None and work.selected.key == "62"


async def test_unmoved_cursor_stays_on_first_row(make_dashboard, source) -> None:
    app = make_dashboard()
    async with app.run_test(size=(80, 24)) as pilot:
        await settle(app, pilot)
        work = app.query_one("#work", ListingView)
        assert work.selected is not None
        first = work.selected.key
        newer = msgspec.structs.replace(dashboard.WORK[0], id=1)
        source.now = msgspec.structs.replace(source.now, work=(newer, *dashboard.WORK))
        await app.look()
        await pilot.pause()
        assert first != "1" == work.selected.key
        assert work.scroll_offset.y == 0


async def test_quit_needs_confirmation_only_if_it_stops_the_node(make_dashboard) -> None:
    app = make_dashboard(owns_node=True, first_screen="events")
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        await pilot.press("q", "n")
        await pilot.pause()
        assert app.is_running and not isinstance(app.screen, Confirm)
        await pilot.press("ctrl+c", "ctrl+c")
        await pilot.pause()
        assert not app.is_running
    app = make_dashboard(first_screen="events")
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        await pilot.press("q")
        await pilot.pause()
        assert not app.is_running


@pytest.mark.parametrize("screen", ["overview", "models"])
async def test_charts_can_be_drawn_without_colours(
    make_dashboard, monkeypatch: pytest.MonkeyPatch, screen: ScreenName
) -> None:
    monkeypatch.setenv("NO_COLOR", "1")
    app = make_dashboard(first_screen=screen)
    async with app.run_test(
        size=(160, 50)
    ) as pilot:  # re-raises any exception that crashed the app
        await settle(app, pilot)
        await pilot.resize_terminal(200, 60)
        curve = app.query_one(f"#{screen} PlotView")
        assert "★" in "".join(curve.render_line(y).text for y in range(curve.size.height))
