"""Text output of `ringrift learn`."""

from ringrift.learn import view
from ringrift.learn.events import MatchFailed, PromotionDecided, Settings
from ringrift.learn.view import JobActivity
from ringrift.wire.job import Progress as Advance
from tests.support.learn import (
    cpu_time_used,
    make_progress,
    match_played,
    sha,
    shard_added,
    training_finished,
)


def test_new_run_shows_placeholders() -> None:
    activities = {0: JobActivity("selfplay", "the untrained model", 1)}
    text = "\n".join(view.render_page(make_progress(), activities, 3, None))
    assert "CPU time   unknown" in text
    assert "champion   none yet" in text
    assert "starting" in text


def test_warm_start_is_labeled_with_its_teacher() -> None:
    settings = Settings(config="hex8_2p", seed=7, warm_start="heuristic-3")
    text = "\n".join(
        view.render_page(make_progress(shard_added(0), settings=settings), {}, 3, None)
    )
    assert "self-play  heuristic-3" in text
    assert "500 of 20,000 new samples" in text
    run = make_progress(
        training_finished(1), match_played(1, "random-1", [2] * 20), settings=settings
    )
    (line,) = view.format_event(run, match_played(1, "random-1", [2] * 20))
    assert line.endswith("(warm start: heuristic-3)")


def test_page_fits_terminal_and_shows_results() -> None:
    run = make_progress(
        *(shard_added(n) for n in range(3)),
        training_finished(1, seen_rows=1500, at_s=61),
        match_played(1, "random-1", [2] * 20),
        match_played(1, "heuristic-2", [0, 1] * 10),
        PromotionDecided(sha(1), "promoted", None, (), 70.0),
        training_finished(2, at_s=130),
        match_played(2, sha(1), [1, 2] * 10),
        cpu_time_used("selfplay", 100, 140),
        cpu_time_used("evaluation", 20, 140),
    )
    activities = {
        0: JobActivity(
            "evaluation", "x", 1, Advance(3, 40, "games", 1.5, {"evaluations_per_s": 5e3})
        )
    }
    lines = view.render_page(run, activities, 140, 3600)
    assert max(map(len, lines)) <= 100
    text = "\n".join(lines)
    assert "2 min of 1 h" in text
    assert "model 1, Elo" in text
    assert "75% vs model 1" in text
    assert "selfplay 83%" in text
    assert "5,000 evaluations/s" in text


def test_event_lines_include_results_and_reasons() -> None:
    run = make_progress(training_finished(1), match_played(1, "random-1", [2] * 19 + [1]))
    (line,) = view.format_event(run, match_played(1, "random-1", [2] * 19 + [1]))
    assert "model 1 against random-1: won 39 of 40 = 97.5%" in line
    (line,) = view.format_event(
        run, PromotionDecided(sha(1), "rejected", None, (), 9, "better than random: 40 %")
    )
    assert "model 1 rejected (better than random: 40 %)" in line
    (line,) = view.format_event(
        run, MatchFailed(sha(1), "random-1", "no even openings were found", 0.0)
    )
    assert "model 1 could not be evaluated against random-1: no even openings" in line
    assert view.format_event(run, shard_added(0)) == []


def test_velocity_needs_two_champions_and_history_is_truncated() -> None:
    run = make_progress(training_finished(1, at_s=600), match_played(1, "heuristic-2", [0, 1] * 10))
    run.apply(PromotionDecided(sha(1), "promoted", None, (), 610.0))
    assert "needs two rated champions" in "\n".join(view.render_page(run, {}, 620, None))
    for number in range(2, 40):
        run.apply(training_finished(number, at_s=600.0 * number))
        run.apply(match_played(number, "heuristic-2", [1, 2] * 10))
        run.apply(PromotionDecided(sha(number), "promoted", None, (), 600.0 * number))
    lines = view.render_page(run, {}, 24_000, None)
    assert max(map(len, lines)) <= 100
    assert any("Elo/h" in line for line in lines)
    assert any("after … → 33" in line for line in lines)
