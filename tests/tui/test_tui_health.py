"""Health status display and the shortcuts for viewing and fixing problems."""

import dashboard
import pytest
from dashboard import change
from fake_source import FakeSource
from textual.widgets import Label, Static
from tui_support import SIZE, get_notifications, settle

from ringrift.client import RefusedError
from ringrift.tui import health
from ringrift.tui.dialogs import Confirm
from ringrift.tui.listing import ListingView
from ringrift.wire.actions import ActionReply, ResetCircuits, RetryWork


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({}, ["▲ 1 problem", "△ 1 warning", "health 78"]),
        ({"problems": ()}, ["△ warning", "health 78"]),
        (
            {"problems": (), "health": dashboard.RESILIENCE, "healthy": True},
            ["● all is well", "health 99"],
        ),
        ({"problems": (), "health": None}, ["○ unknown", "health –"]),
        ({"problems": None}, ["▲ unhealthy"]),  # a node running an older version
    ],
)
def test_status_uses_cluster_health_when_available(
    changes: dict[str, object], words: list[str]
) -> None:
    status = change(dashboard.STATUS, **changes)
    assert [cell.text for cell in health.verdict(status)] == words


def test_missing_health_data_is_reported() -> None:
    for listing in (health.problems(None), health.parts("CLUSTER", None), health.circuits(None)):
        assert listing.rows == () and listing.empty == health.NOT_TOLD
    assert "0 of 1 open" in health.circuits(dashboard.CIRCUITS[1:]).empty


@pytest.mark.asyncio
async def test_shortcuts_open_worst_problem_and_apply_its_fix(
    make_dashboard, source: FakeSource
) -> None:
    app = make_dashboard()
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        await pilot.press("exclamation_mark")
        causes = app.query_one("#causes", ListingView)
        assert (
            app.focused is causes and causes.selected.key == "work_failed: hex8_2p is not trained"
        )
        await pilot.press("exclamation_mark", "a")
        await pilot.pause()
        assert (
            source.asked == []
            and "no key mends it: on anvil: ringrift doctor" in get_notifications(app)[0]
        )
        await pilot.press("exclamation_mark", "a")
        await pilot.pause()
        assert isinstance(app.screen, Confirm)
        assert "ringrift work retry 57" in str(app.screen.query_one(Label).render())
        await pilot.press("y")
        await pilot.pause()
        assert source.asked == [RetryWork(item=57)]


@pytest.mark.asyncio
async def test_shortcut_resets_circuit_breakers_on_one_node(
    make_dashboard, source: FakeSource
) -> None:
    app = make_dashboard(first_screen="health")
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        for keys, of in (("o", "the circuit training of anvil"), ("1o", "all circuits of anvil")):
            await pilot.press(*keys)
            await pilot.pause()
            assert f"Reset {of}?" in str(app.screen.query_one(Label).render())
            await pilot.press("y")
            await pilot.pause()
        one = ResetCircuits(node="n-6f3a", circuit="training")
        assert source.asked == [one, ResetCircuits(node="n-6f3a")]


@pytest.mark.asyncio
async def test_full_fix_is_shown_below_problem_list(make_dashboard) -> None:
    app = make_dashboard(first_screen="health")
    async with app.run_test(size=(80, 24)) as pilot:
        await settle(app, pilot)
        cure = app.query_one("#cure", Static)
        assert str(cure.render()).startswith("It was tried 3 times. Fix: ringrift work retry")
        await pilot.press("down")
        assert "on anvil: ringrift doctor" in str(cure.render())


@pytest.mark.asyncio
async def test_shortcut_resets_circuit_breakers_on_all_nodes(
    make_dashboard, source: FakeSource, monkeypatch: pytest.MonkeyPatch
) -> None:
    source.now = dashboard.CLUSTER
    nodes = [node.id for node in dashboard.CLUSTER.nodes]
    app = make_dashboard(first_screen="health")
    async with app.run_test(size=SIZE) as pilot:
        await settle(app, pilot)
        await pilot.press("O")
        await pilot.pause()
        question = str(app.screen.query_one(Label).render())
        assert "Reset the circuits of all 4 nodes?" in question and "1 is open" in question
        await pilot.press("y")
        await pilot.pause()
        assert source.asked == [ResetCircuits(node=node) for node in nodes]
        assert "reset all: 4 of 4 nodes (log #1900)" in get_notifications(app)

        async def refuse_the_third(request):
            if request.node == nodes[2]:
                raise RefusedError("Nobody leads.")
            return ActionReply(index=1901, text="")

        monkeypatch.setattr(source, "act", refuse_the_third)
        await pilot.press("O", "y")
        await pilot.pause()
        assert {"reset all: 2 of 4 nodes (log #1901)", "Nobody leads."} <= set(
            get_notifications(app)
        )
