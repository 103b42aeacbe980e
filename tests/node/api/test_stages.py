"""States and reasons of pipeline stages."""

from ringrift.cluster.state import commands as c
from ringrift.node.health.stages import FETCH_UNIT
from ringrift.wire.views import ProgressView
from tests.support.cluster.state.cluster import CONFIG, Ledger, join_command
from tests.support.node.api.views import make_observation, make_status


def get_stage(
    ledger: Ledger, name: str, progress: dict[tuple[int, int], ProgressView] | None = None
) -> tuple[str, str]:
    (view,) = [
        view for view in make_status(ledger, make_observation(progress)).stages if view.name == name
    ]
    return view.state, view.reason


def get_selfplay_stage(ledger: Ledger) -> tuple[str, str]:
    return get_stage(ledger, "SELFPLAY")


def test_pending_work_for_paused_configuration_is_blocked() -> None:
    ledger = Ledger.bootstrap()
    ledger.add()
    assert get_selfplay_stage(ledger)[0] == "waiting"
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
    items = [ledger.add() for _ in range(3)]
    claim = ledger.claim(slots=3).claim
    first, second, third = ((item, claim) for item in items)
    result = get_stage(ledger, "SYNC", {first: playing, second: fetching, third: fetching})
    assert result == ("running", f"1 of 3 files fetched for #{items[1]} (and for 1 more)")
    ledger.do(join_command("other"))
    assert get_stage(ledger, "SYNC", {first: playing}) == (
        "idle",
        "no jobs are waiting for files",
    )
