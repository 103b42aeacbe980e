"""Test the plain-text output of `ringrift up`."""

import time
from collections.abc import Iterator

import msgspec
import pytest

from ringrift.present.live_view import LiveView, format_status_line
from ringrift.wire.views import ModelsView, VerdictView
from tests.support import dashboard

change = msgspec.structs.replace
EARLIER = change(dashboard.MODELS, models=dashboard.MODELS.models[:4])


@pytest.fixture(autouse=True)
def _utc(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setenv("TZ", "UTC")
    time.tzset()
    yield
    monkeypatch.undo()
    time.tzset()


def start_view(models: ModelsView) -> LiveView:
    view = LiveView()
    view.update(dashboard.STATUS, models, dashboard.EVENTS[:4], 0.0)
    return view


def test_first_update_summarizes_the_node() -> None:
    first, second, ladder, status_line = LiveView().update(
        dashboard.STATUS, dashboard.MODELS, (), 0.0
    )
    assert first == "16:00:00  node anvil (laptop), process 41207, training hex8_2p"
    assert "resuming: 1,284 games and 6 models" in second
    assert (
        ladder.index("1702 ±120") < ladder.index("heuristic-1 1466 ±65") < ladder.index("1200 ±0")
    )
    assert "hex8_2p: 1,284 games at 1.94/s" in status_line


def test_training_evaluation_and_promotion_are_reported_once() -> None:
    view = start_view(EARLIER)
    output = "\n".join(view.update(dashboard.STATUS, dashboard.MODELS, (), 1.0))
    assert "trained hex8_2p generation 5 (17156075) on 12,750 samples in 40 steps, 21 s: " in output
    assert "policy loss 2.350, value loss 0.560, validation 2.450 and 0.570" in output
    assert "against random-1: won 37 of 40 = 92.5% (95% CI 81.0 to 98.0%, 20 openings)" in output
    assert "PROMOTED hex8_2p generation 5 (17156075) against daa66d13" in output
    assert "passed  against champion: 28 of 40 (70.0%), needed lower bound > 50.0 %" in output
    assert "Elo ± 95% interval (random-1 = 1200): b54cda26 1702 ±120" in output
    assert view.update(dashboard.STATUS, dashboard.MODELS, (), 2.0) == []


def test_unevaluated_candidate_shows_the_reason() -> None:
    waiting = EARLIER.models[-1]
    verdict = VerdictView(decision="undecided", against=None, checks=(), reason="superseded")
    superseded = change(EARLIER, models=(*EARLIER.models[:-1], change(waiting, verdict=verdict)))
    view = start_view(change(EARLIER, models=(*EARLIER.models[:-1], change(waiting, verdict=None))))
    (line,) = [
        text for text in view.update(dashboard.STATUS, superseded, (), 1.0) if "UNDECIDED" in text
    ]
    assert line.endswith(": superseded")


def test_rejection_shows_the_failed_check() -> None:
    view = start_view(change(dashboard.MODELS, models=dashboard.MODELS.models[:3]))
    output = "\n".join(view.update(dashboard.STATUS, EARLIER, (), 1.0))
    assert "REJECTED hex8_2p generation 4" in output
    assert "FAILED  against champion: 22 of 40 (55.0%)" in output


def test_extended_match_is_reported_again() -> None:
    view = start_view(dashboard.MODELS)
    last = dashboard.MODELS.models[-1]
    more = change(last, matches=(dashboard.match("random-1", 76, 0.89, 0.98, games=80),))
    grown = change(dashboard.MODELS, models=(*dashboard.MODELS.models[:-1], more))
    (line,) = view.update(dashboard.STATUS, grown, (), 1.0)
    assert "won 76 of 80 = 95.0%" in line


def test_event_cursor_advances_to_the_latest_event() -> None:
    view = LiveView()
    assert view.last_seq is None  # 0 would fetch the oldest events and report them as new.
    view.update(dashboard.STATUS, dashboard.MODELS, dashboard.EVENTS, 0.0)
    assert view.last_seq == dashboard.EVENTS[-1].seq
    assert view.update(dashboard.STATUS, dashboard.MODELS, dashboard.EVENTS, 1.0) == []


def test_status_line_is_printed_every_ten_seconds() -> None:
    view = start_view(dashboard.MODELS)
    output = [len(view.update(dashboard.STATUS, dashboard.MODELS, (), now)) for now in range(1, 31)]
    assert [second for second, lines in enumerate(output, start=1) if lines] == [10, 20, 30]


@pytest.mark.parametrize(("outcome", "lines"), [("failed", 1), ("released", 0)])
def test_requeued_work_is_printed_only_after_a_failure(outcome, lines) -> None:
    (requeued,) = (event for event in dashboard.EVENTS if event.name == "WORK_RETURNED")
    events = [change(requeued, fields={"outcome": outcome})]
    output = start_view(dashboard.MODELS).update(dashboard.STATUS, dashboard.MODELS, events, 1.0)
    assert len(output) == lines


def test_events_keep_their_own_timestamps() -> None:
    view = start_view(dashboard.MODELS)
    output = view.update(dashboard.STATUS, dashboard.MODELS, dashboard.EVENTS, 1.0)
    assert output[0] == "15:59:44  selfplay #58 for hex8_2p went back to the queue: drained"
    assert output[-1].startswith("16:00:00  evaluation #54 for hex8_2p failed for good")
    assert len(output) == 4
    assert view.last_seq == 312


def test_outage_and_recovery_are_reported_once() -> None:
    view = start_view(dashboard.MODELS)
    assert view.report_unreachable("Node is down.") == ["          no response: Node is down."]
    assert view.report_unreachable("Node is down.") == []
    (line,) = view.update(dashboard.STATUS, dashboard.MODELS, (), 1.0)
    assert line.endswith("the node is responding again")


def test_idle_node_has_a_status_line() -> None:
    idle = change(dashboard.STATUS, configs=(), work=(), stages=(), healthy=True, problems=())
    assert format_status_line(idle) == "waiting for work"
    assert format_status_line(change(idle, healthy=None, reason="starting")) == "starting"
