"""The Textual application. All keys are sent in bursts, so these also test type-ahead."""

import asyncio

import pytest
from msgspec.structs import replace

from ringrift.client import NotRunningError, OutcomeUnknownError, RefusedError
from ringrift.wire import actions as api
from tests.support.tui.dashboard import run_dashboard
from tests.support.tui.synthetic_cluster import get_node_id

pytestmark = pytest.mark.asyncio


def drain(number):
    return api.SetNodeMode(node=get_node_id(number), mode="draining")


@pytest.mark.extended
async def test_marked_nodes_are_drained_after_one_confirmation(cluster):
    async with run_dashboard(cluster) as ui:
        await ui.type("2/forgx\x7fe\r \x1b/kiln\r d")
        assert "forge and kiln" in ui.dialog and not ui.client.actions
        await ui.type("y")
        assert ui.client.actions == [drain(4), drain(6)]
        assert "2 of 2" in ui.notices and "marked" not in ui.text
        await ui.type("d\rdnd\x1b")  # Enter selects the default, which is to cancel.
        assert len(ui.client.actions) == 2 and len(ui.app.screen_stack) == 1


@pytest.mark.extended
async def test_palette_runs_typed_and_completed_commands(cluster):
    async with run_dashboard(cluster) as ui:
        await ui.type(":pause hex8_3p\ry:dra\tfor\t\ry:heal\r")
        assert ui.client.actions == [api.SetConfigMode(config="hex8_3p", mode="paused"), drain(4)]
        assert ui.app.session.route.page == "health"
        await ui.type(":drain for\r")
        assert "Unknown node" in ui.notices and len(ui.app.screen_stack) == 1
        await ui.type(":restart bellows crucible\r")
        assert "quorum" in ui.dialog
        await ui.type("n?")
        assert "circuit breaker" in ui.dialog


@pytest.mark.extended
async def test_typed_text_is_visible_in_every_field(cluster):
    async with run_dashboard(cluster) as ui:
        for keys in ("/", ":", ":revoke forge\r", "9e"):
            await ui.type(f"{keys}xyzzy")
            assert "xyzzy" in ui.app.export_screenshot(), keys
            await ui.type("\x1b")


@pytest.mark.extended
async def test_revoke_requires_typing_the_name(cluster):
    async with run_dashboard(cluster) as ui:
        await ui.type(":revoke forge\ry\r")
        assert not ui.client.actions
        await ui.type("\x7fforge\r")
        assert ui.client.actions == [api.RevokeMember(member=get_node_id(4))]


@pytest.mark.extended
async def test_rejected_setting_can_be_corrected(cluster):
    async with run_dashboard(cluster) as ui:
        ui.client.refusals = [RefusedError("Expected a [positive] number", 400)]
        await ui.type(":set pipeline.gpu_batch_size=-1\r\r")
        assert "Expected a [positive] number" in ui.dialog
        await ui.type("64\r")
        assert ui.client.actions == [api.ShareSettings((("pipeline.gpu_batch_size", "64"),))]


@pytest.mark.extended
async def test_bulk_action_skips_refusals_but_stops_at_an_unknown_outcome(cluster):
    async with run_dashboard(cluster) as ui:
        ui.client.refusals = [RefusedError("refused", 409), None, OutcomeUnknownError("unknown")]
        await ui.type(":drain ember forge hammer kiln\ry")
        assert ui.client.actions == [drain(4)]
        assert "1 of 4" in ui.notices and "unknown" in ui.notices


@pytest.mark.extended
async def test_rollback_is_refused_if_the_champion_changed_meanwhile(cluster):
    async with run_dashboard(cluster) as ui:
        await ui.type("5B")
        status = cluster.status()
        configs = tuple(replace(config, champion="f" * 64) for config in status.configs)
        cluster.status = lambda: replace(status, configs=configs)
        await ui.type("y")
        assert not ui.client.actions and "champion has changed" in ui.notices


@pytest.mark.extended
async def test_readonly_dashboard_submits_nothing(cluster):
    async with run_dashboard(cluster, readonly=True) as ui:
        await ui.type("ay2dyry:drain forge\ry")
        assert not ui.client.actions and "read-only" in ui.text


async def test_disconnection_is_shown_and_disables_actions(cluster):
    async with run_dashboard(cluster) as ui:
        ui.client.error = NotRunningError("No node is running")
        await ui.app.poller.poll()
        await ui.type("2dy")
        assert "Disconnected" in ui.text and "forge" in ui.text and not ui.client.actions
        ui.client.error = None
        await ui.app.poller.poll()
        assert "Disconnected" not in ui.text


@pytest.mark.extended
async def test_keys_typed_while_a_page_loads_do_not_run_as_actions(cluster):
    async with run_dashboard(cluster) as ui:
        await ui.type("3\r/empty\r\x1b\x1bl/queue\r")
        assert not ui.client.actions and not ui.app._exit and ui.app.session.table_filter == "queue"
        await ui.type("9e512\r")
        assert ui.client.actions == [api.ShareSettings((("pipeline.gpu_batch_size", "512"),))]


async def test_keys_typed_while_no_node_responds_are_discarded(cluster, monkeypatch):
    async with run_dashboard(cluster) as ui:
        data, ui.app.poller.data, ui.app.session.frame = ui.app.poller.data, None, None

        async def time_out(*_):
            asyncio.get_running_loop().call_soon(ui.app.redraw)
            monkeypatch.undo()
            asyncio.get_running_loop().call_soon(setattr, ui.app.poller, "data", data)

        monkeypatch.setattr(ui.app, "wait_until_loaded", time_out)
        await ui.type(":2ry")
        assert not ui.client.actions and ui.app.session.route.page == "overview"


@pytest.mark.extended
async def test_new_warning_needs_another_confirmation(cluster):
    async with run_dashboard(cluster) as ui:
        await ui.type(":restart bellows\r")
        cluster.nodes[2] = replace(cluster.nodes[2], alive=False)
        await ui.app.poller.poll()
        await ui.type("y")
        assert not ui.client.actions and "quorum" in ui.dialog


@pytest.mark.extended
async def test_late_setting_error_does_not_capture_other_keys(cluster):
    async with run_dashboard(cluster) as ui:
        act, released = ui.client.act, asyncio.Event()

        async def act_slowly(request):
            await released.wait()
            return await act(request)

        ui.client.act, ui.client.refusals = act_slowly, [RefusedError("too large", 400)]
        await ui.type("9e")
        await ui.pilot.press("5", "enter", "1")
        released.set()
        await ui.type("")
        assert len(ui.app.screen_stack) == 1 and "too large" in ui.notices


@pytest.mark.extended
async def test_palette_selection_does_not_replace_a_typed_name(cluster):
    async with run_dashboard(cluster) as ui:
        await ui.type(":drain ")
        await ui.pilot.press("down")
        await ui.type("e\r")
        assert "Unknown node 'e'" in ui.notices
        await ui.type(":drain ")
        await ui.pilot.press("down", "enter")
        assert "Drain bellows?" in ui.dialog


@pytest.mark.extended
async def test_mouse_selects_tabs_and_rows(cluster):
    async with run_dashboard(cluster) as ui:
        await ui.pilot.click(offset=(16, 0))
        await ui.pilot.click(offset=(4, 6))
        assert ui.app.session.frame.focused.current.name == "bellows"


@pytest.mark.extended
async def test_quit_needs_confirmation_only_if_it_stops_the_node(cluster):
    async with run_dashboard(cluster, owns_node=True) as ui:
        await ui.type("q")
        assert "stop the node" in ui.dialog and not ui.app._exit
        await ui.pilot.press("y")
        assert ui.app._exit
    async with run_dashboard(cluster) as ui:
        await ui.pilot.press("q")
        assert ui.app._exit
