"""States and reasons of pipeline stages."""

from cluster_support import CONFIG, Ledger, join_command

from ringrift.node.api.views import build_stage_views
from ringrift.node.health.stages import FETCH_UNIT
from ringrift.node.state import commands as c
from ringrift.wire.views import ProgressView
from tests.node.api.view_support import make_observation


def get_stage(
    ledger: Ledger, name: str, progress: dict[tuple[int, int], ProgressView] | None = None
) -> tuple[str, str]:
    (view,) = [
        view
        for view in build_stage_views(ledger.state, make_observation(progress))
        if view.name == name
    ]
    return view.state, view.reason


def get_selfplay_stage(ledger: Ledger) -> tuple[str, str]:
    return get_stage(ledger, "SELFPLAY")


def test_pending_work_for_paused_configuration_is_blocked() -> None:
    ledger = Ledger.bootstrap()
    ledger.add()
    assert get_selfplay_stage(ledger) == ("waiting", "1 waiting for a slot")
    ledger.do(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))
    assert get_selfplay_stage(ledger) == ("blocked", "1 blocked: hex8_2p is paused")
    ledger.do(c.SetConfigMode(config=CONFIG, mode="active", by="n"))
    ledger.claim()
    ledger.do(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))
    assert get_selfplay_stage(ledger)[0] == "running"


def test_sync_stage_reports_only_input_downloads() -> None:
    ledger = Ledger.bootstrap()
    assert get_stage(ledger, "SYNC") == ("idle", "single node: nothing to copy")
    fetching = ProgressView(done=1, total=3, unit=FETCH_UNIT, rate=None, age_s=0.0)
    playing = ProgressView(done=1, total=3, unit="games", rate=None, age_s=0.0)
    result = get_stage(ledger, "SYNC", {(7, 70): playing, (8, 80): fetching, (9, 90): fetching})
    assert result == ("running", "1 of 3 files fetched for #8 (and for 1 more)")
    ledger.do(join_command("other"))
    assert get_stage(ledger, "SYNC", {(7, 70): playing}) == (
        "idle",
        "no local jobs are waiting for files",
    )
