"""Navigation between problems and their causes, and the impact of suggested fixes."""

import dashboard
import pytest
from dashboard import change
from fake_source import FakeSource
from textual.widgets import Label
from tui_support import SIZE, settle

from ringrift.tui import causes
from ringrift.tui.bars import Followed
from ringrift.tui.listing import ListingView
from ringrift.wire.actions import RestartNode, RetryWork, SetNodeMode

NOT_TRAINED, LOOP_FAILS = dashboard.PROBLEMS
FAILED = dashboard.work(57, "training", "fit generation 7", None, state="failed", attempts=3)


def problem(subject: str, about: str, kind: str = "some", because: str = "of something"):
    return change(LOOP_FAILS, kind=kind, subject=subject, about=about, because=because)


@pytest.mark.parametrize(
    ("found", "place"),
    [
        (problem("work", "61"), ("overview", "work", "61")),
        (problem("work", "57"), ("events", "log", "#57")),  # too old to appear in the work list
        (problem("config", "hex8_2p"), ("learning", "ages", "hex8_2p")),
        (LOOP_FAILS, ("overview", "loops", "history")),
        (
            change(problem("work", "61"), remedy=SetNodeMode(node="n-6f3a", mode="active")),
            ("overview", "nodes", "n-6f3a"),
        ),
        (
            problem("node", "n-22c4", because="history: as elsewhere"),
            ("overview", "nodes", "n-22c4"),
        ),
        (problem("node", "n-91c0"), ("members", "roster", "n-91c0")),  # unreachable
        (problem("cluster", "", "no_leader"), ("members", "cluster", "leader")),
        (problem("cluster", "", "quorum_lost"), ("members", "cluster", "quorum")),
    ],
)
@pytest.mark.asyncio
async def test_enter_jumps_to_cause_and_escape_returns(
    make_dashboard, source: FakeSource, found, place: tuple[str, str, str]
) -> None:
    source.now = change(dashboard.CLUSTER, problems=(found,))
    assert causes.place(source.now, found) == place
    screen, listing, key = place
    for key_there, came_from in (("6", "causes"), ("shift+tab", "problems")):
        app = make_dashboard()
        async with app.run_test(size=SIZE) as pilot:
            await settle(app, pilot)
            await pilot.press(key_there, "enter")
            await pilot.pause()
            assert app.query_one("ContentSwitcher").current == screen
            assert app.focused is not None and app.focused.id == listing
            if listing == "log":
                assert app.query_one("#filter").value == key
            else:
                assert app.query_one(f"#{listing}", ListingView).selected.key == key
            told = str(app.query_one(Followed).render())
            assert found.what in told and found.because in told and found.cure in told
            await pilot.press("escape")
            await pilot.pause()
            assert app.focused is not None and app.focused.id == came_from
            assert not app.query_one(Followed).display


@pytest.mark.asyncio
async def test_problem_shortcuts_work_in_the_cause_view(make_dashboard, source) -> None:
    source.now = change(dashboard.STATUS, problems=(LOOP_FAILS, NOT_TRAINED))
    app = make_dashboard()
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        await pilot.press("exclamation_mark", "exclamation_mark", "enter", "a")
        await pilot.pause()
        question = str(app.screen.query_one(Label).render())
        assert "ringrift work retry 57" in question and "nothing that runs is ended" in question
        await pilot.press("n", "exclamation_mark")
        await pilot.pause()
        assert (
            app.query_one("#causes", ListingView).view == LOOP_FAILS
        )  # wraps around to the next problem


@pytest.mark.asyncio
async def test_problem_that_clears_while_viewed_is_reported_as_resolved(
    make_dashboard, source
) -> None:
    app = make_dashboard()
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        await pilot.press("shift+tab", "enter")
        source.now = change(source.now, problems=())
        await app.look()
        await pilot.pause()
        told = str(app.query_one(Followed).render())
        assert "not reported any more: hex8_2p is not trained" in told
        await pilot.press("escape", "enter")
        await pilot.pause()
        assert app.focused is not None and app.focused.display


def test_fix_description_names_the_affected_work_or_node() -> None:
    status = change(dashboard.CLUSTER, work=(*dashboard.WORK, FAILED))
    retry, undrain = RetryWork(item=57), SetNodeMode(node="n-91c0", mode="active")
    assert causes.touched(status, retry).startswith("One training item of hex8_2p is queued")
    assert causes.touched(dashboard.STATUS, retry).startswith("One work item is queued")
    assert causes.touched(status, undrain).startswith("forge alone takes work again, of which 2")
    assert causes.touched(status, RestartNode(node="n-91c0")) == ""
