"""A stage says why what waits in it waits."""

from cluster_support import CONFIG, Ledger, join_command

from ringrift.node.api.views import build_stage_views
from ringrift.node.health.stages import FETCH_UNIT
from ringrift.node.state import commands as c
from ringrift.wire.views import ProgressView
from tests.node.api.test_views import observed


def stage(
    ledger: Ledger, name: str, progress: dict[tuple[int, int], ProgressView] | None = None
) -> tuple[str, str]:
    (view,) = [
        view for view in build_stage_views(ledger.state, observed(progress)) if view.name == name
    ]
    return view.state, view.reason


def selfplay(ledger: Ledger) -> tuple[str, str]:
    return stage(ledger, "SELFPLAY")


def test_what_waits_for_a_paused_config_says_so() -> None:
    ledger = Ledger.bootstrap()
    ledger.add()
    assert selfplay(ledger) == ("waiting", "1 wait for a slot")
    ledger.do(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))
    assert selfplay(ledger) == ("blocked", "1 wait: hex8_2p is paused")
    ledger.do(c.SetConfigMode(config=CONFIG, mode="active", by="n"))
    ledger.claim()
    ledger.do(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))
    assert selfplay(ledger)[0] == "running"


def test_files_are_copied_when_work_waits_for_them_and_that_alone_is_told() -> None:
    ledger = Ledger.bootstrap()
    assert stage(ledger, "SYNC") == ("idle", "one node: nothing to copy")
    fetching = ProgressView(done=1, total=3, unit=FETCH_UNIT, rate=None, age_s=0.0)
    playing = ProgressView(done=1, total=3, unit="games", rate=None, age_s=0.0)
    told = stage(ledger, "SYNC", {(7, 70): playing, (8, 80): fetching, (9, 90): fetching})
    assert told == ("running", "1 of 3 files fetched for #8 (and for 1 more)")
    ledger.do(join_command("other"))
    assert stage(ledger, "SYNC", {(7, 70): playing}) == (
        "idle",
        "no work here waits for others' files",
    )
