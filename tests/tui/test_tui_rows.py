"""Row ordering, filtering and details for each view."""

import dashboard
import msgspec
import pytest
import twelve

from ringrift.tui import frame, rows, text
from ringrift.tui.columns import fit
from ringrift.tui.dialogs import description
from ringrift.tui.screens import summary

change = msgspec.structs.replace


def test_rows_are_ordered_unhealthy_then_unknown_then_healthy() -> None:
    shown = rows.loops(dashboard.LOOPS)
    assert [row.key for row in shown.rows][:3] == ["history", "watchdog", "replica"]
    only = rows.loops(dashboard.LOOPS, faults_only=True)
    assert [row.key for row in only.rows] == ["history"]


def test_running_work_precedes_pending_work() -> None:
    shown = rows.work(tuple(reversed(dashboard.WORK)))
    assert [row.key for row in shown.rows] == ["61", "62", "63", "64"]


def test_finished_work_is_listed_last_newest_first() -> None:
    ended = [
        dashboard.work(number, "training", "", None, state="completed") for number in (7, 9, 8)
    ]
    shown = rows.work((*ended, dashboard.WORK[2]))
    assert [row.key for row in shown.rows] == ["63", "9", "8", "7"]
    assert shown.rows[1].cells[4].text == "completed 31 s ago"


def test_matches_are_found_by_kind_of_opponent() -> None:
    champions = frozenset(model.sha256 for model in dashboard.MODELS.models)
    fifth = dashboard.MODELS.models[4]
    found = {kind: rows.against(fifth, kind, champions) for kind in ("random", "champion")}
    assert found["random"] is not None and found["random"].wins == 37
    assert found["champion"] is not None and found["champion"].opponent == dashboard.sha(3)
    assert rows.against(dashboard.MODELS.models[5], "champion", champions) is None


def test_failed_checks_come_first() -> None:
    verdict = dashboard.MODELS.models[1].verdict
    assert rows.checks(verdict).rows[0].cells[0].text == "✗ against champion"


def test_remote_job_without_progress_is_not_shown_as_starting() -> None:
    mine, theirs = (
        dashboard.work(number, "training", "", None, state="claimed", node=node)
        for number, node in ((1, "n-6f3a"), (2, "n-22c4"))
    )
    shown = rows.work((mine, theirs), here="n-6f3a")
    assert [row.cells[4].text for row in shown.rows] == ["starting", "at work"]


@pytest.mark.parametrize(
    ("wanted", "seqs"),
    [
        ("promoted", [302]),
        ("EVALUATION heuristic", [300, 310]),
        ("nothing of this", []),
    ],
)
def test_filter_requires_every_word_to_match(wanted: str, seqs: list[int]) -> None:
    assert [event.seq for event in dashboard.EVENTS if rows.matching(event, wanted)] == seqs


def test_fault_filter_hides_healthy_rows() -> None:
    shown = rows.events(dashboard.EVENTS, faults_only=True)
    assert [row.key for row in shown.rows] == ["304", "306", "312"]


@pytest.mark.parametrize("width", [40, 80, 200])
def test_frames_keep_their_width(width: int) -> None:
    # Problems are never clipped, because their commands must survive pasting.
    pages = [
        frame.overview(dashboard.change(dashboard.CLUSTER, problems=()), width),
        frame.members(dashboard.CLUSTER, width),
        frame.overview(dashboard.change(dashboard.STATUS, problems=()), width),
        frame.models(dashboard.MODELS, width),
        frame.events(dashboard.EVENTS, width),
        frame.learning(twelve.STATUS, width),
    ]
    assert all(len(line) <= width for page in pages for line in page.splitlines())


def test_empty_node_shows_placeholders() -> None:
    empty = change(dashboard.STATUS, work=(), loops=(), nodes=(), configs=(), stages=())
    assert "no work in progress" in frame.overview(empty, 80)
    assert "no network yet" in frame.models(change(dashboard.MODELS, models=(), baselines={}), 80)
    assert "nothing happened yet" in frame.events((), 80)


def test_imported_model_shows_its_origin() -> None:
    origin = "imported from gpu-3, last winter by ada"
    came = change(dashboard.MODELS.models[0], origin=origin, training=None)
    shown = frame.models(change(dashboard.MODELS, models=(came,)), 100)
    assert f"  {came.generation}  {came.sha256[:8]}  {origin}\n" in shown
    assert f"{origin}; how it was trained is not known" in summary(came)
    assert "not trained here" not in frame.models(dashboard.MODELS, 100)


def get_details(view: msgspec.Struct) -> dict[str, str]:
    return {row.cells[0].text: row.cells[1].text for row in description(view).rows}


def test_details_include_every_field() -> None:
    shown = get_details(dashboard.MODELS.models[5])
    assert shown["training.steps"] == "40"
    assert shown["matches.1.opponent"] == "random-1"
    assert shown["verdict"] == "–"


def test_details_show_human_readable_timestamps() -> None:
    shown = get_details(dashboard.EVENTS[0])
    assert shown["at"] == text.moment(dashboard.EVENTS[0].at)
    assert shown["at"].endswith(text.clock(dashboard.EVENTS[0].at))
    assert len(shown["at"]) == len("2026-11-24 22:19:37")


def test_check_results_fit_beside_chart_on_small_terminal() -> None:
    verdict = next(m.verdict for m in dashboard.MODELS.models if m.verdict is not None)
    longest = "distinct openings against random"
    check = change(verdict.checks[0], name=longest, actual="100.0% [82.4%, 100.0%] in 40 games")
    widths = dict(fit(rows.checks(change(verdict, checks=(check,))), 53))
    assert 2 not in widths
    assert widths[1] >= len("100.0% [82.4%")
