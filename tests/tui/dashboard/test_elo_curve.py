"""The Elo curve and its verdict in the dashboard, in `status` and as CSV."""

import csv
import re
from datetime import datetime
from functools import cache
from itertools import pairwise

import pytest
from msgspec.structs import replace

from benchmarks.experiments.curves import CurveRun
from ringrift.cluster.pipeline.models import ratings
from ringrift.cluster.pipeline.models.trends import analyze_ratings
from ringrift.cluster.pipeline.training import retirement
from ringrift.cluster.state.commands import RollBack
from ringrift.node.health.learning_verdict import add_learning_verdict, classify_trend
from ringrift.present.curve_csv import format_curve_csv
from ringrift.present.status_report import format_full_report, format_screen
from ringrift.stats.ladder import load_builtin_rating
from ringrift.tui.draw.band_chart import BandPoint, draw_band_chart
from ringrift.tui.draw.lines import to_plain
from ringrift.wire.views import GainView, StageAgeView, TrendView
from ringrift.wire.views.curves import build_curve
from tests.support.cluster.state.cluster import CONFIG, sha
from tests.support.cluster.state.consumers import reload
from tests.support.node.api.views import make_status, start_from_builtin
from tests.support.tui.dashboard import PureDashboard
from tests.support.tui.rated_cluster import RatedCluster
from tests.support.tui.synthetic_cluster import SyntheticCluster


@cache
def simulate(gain: int, models: int = 12) -> CurveRun:
    run = CurveRun(lambda doublings: 1500 + gain * doublings, seed=1)
    for _ in range(models):
        run.advance()
    return run


@pytest.mark.extended
@pytest.mark.parametrize(
    ("gain", "models", "idle_s", "verdict"),
    [
        (150, 12, 0, "improving: +"),
        (150, 12, 160_000, "not training"),
        (-150, 12, 0, "getting worse"),
        (150, 2, 0, "too little data for a trend"),
    ],
)
def test_dashboard_and_status_give_the_same_verdict(gain, models, idle_s, verdict):
    cluster = RatedCluster(simulate(gain, models), idle_s)
    screen = PureDashboard(cluster, "models", (80, 24)).text
    assert verdict in screen and "vs built-in" in screen and re.search("[╌↑↓] built-in", screen)
    assert verdict in "".join(format_screen(cluster.status(), 80, 24))


@pytest.mark.parametrize(
    ("error", "games", "verdict"),
    [(10, 1000, "no_gain"), (50, 1000, "too_little_data"), (1, 3000, "too_little_data")],
)
def test_imprecise_or_outdated_trend_is_not_a_plateau(error, games, verdict):
    assert classify_trend(TrendView(GainView(5, error), 500, 1000), games) == verdict


@pytest.mark.parametrize(
    ("games", "uptime_s", "verdict"),
    [(0, 30, "too_little_data"), (0, 4000, "not_training"), (500, 30, "not_training")],
)
def test_new_configuration_gets_an_hour_for_its_first_games(games, uptime_s, verdict):
    stages = (StageAgeView("SELFPLAY", None, 600, busy=False, uptime_s=uptime_s),)
    config = replace(SyntheticCluster(nodes=1).status().configs[0], games=games, stages=stages)
    assert add_learning_verdict(config, None, ()).learning == verdict


def test_removed_configuration_is_neither_summarized_nor_selected():
    cluster = SyntheticCluster(nodes=1, configs=2)
    first, second = cluster.status().configs
    removed = add_learning_verdict(replace(first, removed=True), None, ())
    status = replace(cluster.status(), configs=(removed, replace(second, learning="no_gain")))
    cluster.status = lambda: status
    assert removed.learning == "not_training"
    for screen in (PureDashboard(cluster, "models").text, "".join(format_screen(status, 80, 24))):
        assert "no measurable gain" in screen and "not training" not in screen


def test_removed_configuration_is_labeled():
    cluster = SyntheticCluster(nodes=1, configs=1)
    status = cluster.status()
    (config,) = status.configs
    for removed in (False, True):
        changed = replace(status, configs=(replace(config, removed=removed),), work=())
        cluster.status = lambda changed=changed: changed
        assert ("removed" in "".join(format_screen(changed, 120, 40))) == removed
        assert ("removed" in PureDashboard(cluster, "learning").text) == removed


def test_comparison_prices_the_next_doubling():
    cluster = RatedCluster(simulate(150))
    board = PureDashboard(cluster, "models", (80, 24))
    board.press("v")
    for shown in (board.text, "".join(format_full_report(cluster.status(), ()))):
        assert "VS BUILT-IN" in shown and "$15.00" in shown


def test_curve_rises_on_every_labeled_axis():
    board = PureDashboard(RatedCluster(simulate(150)), "models", (160, 50))
    for label in ("self-play games", "compute hours", " since ", "generation", "self-play games"):
        chart = [line[:83] for line in board.text.partition("─ ELO")[2].splitlines()[1:]]
        assert any(label in line for line in chart)
        stars = [line.index("★") for line in chart if "★" in line]
        assert len(stars) > 2 and stars == sorted(stars, reverse=True)
        board.press("x")


def test_older_node_has_no_compute_axis():
    board = PureDashboard(SyntheticCluster(), "models")
    board.press("x")
    assert "The compute of these models is unknown" in board.text


def test_csv_has_cumulative_columns_and_absolute_times():
    now, later = (
        format_curve_csv(build_curve(RatedCluster(simulate(150), idle_s).models()))
        for idle_s in (0, 5000)
    )
    assert now == later
    for name in ("at", "games", "compute_hours"):
        values = [float(row[name]) for row in csv.DictReader(now.splitlines())]
        assert len(values) > 3 and values == sorted(set(values))
    for row in csv.DictReader(now.splitlines()):
        assert datetime.fromisoformat(row["time"]).timestamp() == int(float(row["at"]))


@pytest.mark.parametrize("text", ["=1+1", "@x", "-1", "12e3", "1" * 64])
def test_csv_text_stays_text(text):
    point = replace(build_curve(simulate(150).view())[0], track=text, compute_hours=None, low=-5.0)
    (row,) = csv.DictReader(format_curve_csv([point]).splitlines())
    assert (row["track"], row["compute_hours"], row["low"]) == (f"'{text}", "", "-5.0")


@pytest.mark.parametrize("is_current", [True, False])
def test_only_this_releases_builtin_model_starts_at_its_packaged_rating(is_current):
    packaged = load_builtin_rating(CONFIG)
    ledger = start_from_builtin(packaged.sha256 if is_current else sha(1))
    if not is_current:
        ledger.record(sha(1), "heuristic-2", 5, 10, 5)
    (config,) = make_status(ledger).configs
    lead = config.trend.over_builtin
    assert config.trend.builtin.elo == pytest.approx(packaged.rating.elo, abs=5)
    assert config.champion_rating.elo == pytest.approx(config.trend.builtin.elo + lead.elo)
    assert (lead.elo == 0) == is_current


@pytest.mark.extended
@pytest.mark.parametrize("gain", [0, pytest.param(150, marks=pytest.mark.slow)])
def test_curve_stays_whole_after_pruning_and_a_restart(monkeypatch, gain):
    monkeypatch.setattr(retirement, "MAX_KEPT_MODELS", 64)
    run = CurveRun(lambda doublings: 1500 + gain * doublings, seed=1)
    for _ in range(240):
        run.advance()
        for command in retirement.retire(run.state, run.settings, 0, 0):
            run.ledger.do(command)
    assert len(run.state.models.rows) < 80
    view = ratings.build_models_view(ratings.snapshot_registry(reload(run.state), {}), 0)
    curve = build_curve(view)
    generations = [0, *(point.generation for point in curve), 240]
    assert max(after - before for before, after in pairwise(generations)) <= 60
    assert sum(it.low <= run.elos[it.sha256] <= it.high for it in curve) >= 0.8 * len(curve)


def test_gpu_track_and_cpu_champion_have_their_own_lines():
    cluster = RatedCluster(simulate(150))
    view = cluster.models()
    small = [model for model in view.models if model.was_champion][1]
    models = tuple(
        replace(
            it, cpu_champion=it is small, track="gpu" if it.generation > small.generation else ""
        )
        for it in view.models
    )
    assert "╌ CPU champion" not in PureDashboard(cluster, "models", (160, 50)).text
    cluster._models = replace(view, models=models)
    screen = PureDashboard(cluster, "models", (160, 50)).text
    assert all(label in screen for label in ("─ main", "─ gpu", "╌ CPU champion"))


def test_clock_set_before_the_run_does_not_move_a_point():
    registry = ratings.snapshot_registry(simulate(150).state, {})
    early, late = (build_curve(ratings.build_models_view(registry, at)) for at in (0, 2**42))
    assert early == late and len({point.at for point in early}) == len(early)


def test_rollback_does_not_erase_a_promotion():
    run = simulate.__wrapped__(150, 4)
    champion = run.state.configs.rows[run.config].champion
    run.ledger.do(RollBack(config=run.config, champion=champion, reason="test", by="n"))
    assert run.state.models.rows[champion].rolled_back
    view = ratings.build_models_view(ratings.snapshot_registry(run.state, {}), 0)
    assert next(point for point in build_curve(view) if point.sha256 == champion).promoted


def test_small_gain_is_charted_inside_its_band():
    line = [BandPoint(0, 0, 0, 0), BandPoint(1, -38, 15, 68)]
    rows = draw_band_chart([(line, "")], [], {}, str, (66, 21))[:-1]
    ticks = [int(label) for row in rows if (label := to_plain(row)[:6].strip())]
    assert min(ticks) <= -25 and max(ticks) >= 50


@pytest.mark.extended
def test_chart_shows_the_gain_over_the_starting_model():
    screen = PureDashboard(RatedCluster(simulate(150), 0), "models", (120, 40))
    assert f"ELO GAIN {CONFIG}" in screen.text
    assert re.search(r"^ +0 ", screen.text, re.MULTILINE)


def test_wide_band_and_distant_level_leave_the_chart_to_the_curve():
    line = [BandPoint(0, 650, 800, 950), BandPoint(1, 700, 1130, 1560)]
    marks = [(point, ("★", "")) for point in line]
    chart = draw_band_chart([(line, "")], marks, {("built-in", ""): 1860}, str, (66, 21))
    rows = [to_plain(row)[6:] for row in chart[:-1]]
    top, bottom = (number for number, row in enumerate(rows) if "★" in row)
    assert bottom - top >= len(rows) / 2 and "↑ built-in 1860" in rows[0]
    assert sum(cell not in " ┈" for row in rows for cell in row) < 0.2 * 60 * len(rows)


def test_time_axis_depends_on_the_length_of_a_run_and_not_on_its_age():
    def draw_axis(idle_s):
        board = PureDashboard(RatedCluster(simulate(150), idle_s), "models", (160, 50))
        board.press("x", "x")
        return [line[:83] for line in board.text.splitlines()[-3:-1]]

    assert draw_axis(0) == draw_axis(9 * 86_400) and " since " in draw_axis(0)[1]


def test_time_beyond_the_calendar_is_unknown():
    view = simulate(150).view()
    view = replace(view, models=tuple(replace(it, published_at=1e15) for it in view.models))
    assert {point.time for point in build_curve(view)} == {None}


@pytest.mark.parametrize("gain", [150, -150])
def test_latest_gain_follows_the_newest_rated_model_and_covers_the_truth(gain):
    run = simulate(gain)
    first, *_, last = build_curve(run.view())
    latest = run.view().trends[run.config].latest
    assert (latest.start, latest.generation) == (first.sha256, last.generation)
    assert (
        latest.gain.elo == pytest.approx(last.elo - first.elo, abs=1) and latest.gain.is_significant
    )
    truth = run.elos[last.sha256] - run.elos[first.sha256]
    assert latest.gain.elo == pytest.approx(truth, abs=latest.gain.margin)


def test_latest_gain_is_more_precise_than_the_newest_models_own_matches():
    run = simulate(40, 29)
    view = run.view()
    latest = view.trends[run.config].latest
    newest = build_curve(view)[-1].sha256
    fit = ratings.fit_config_ratings({run.config: tuple(run.list_matches())})
    (error,) = fit[run.config].compute_gap_errors(newest, [latest.start])
    assert latest.gain.standard_error < 0.9 * error


def rate_models(run):
    fits = ratings.fit_config_ratings({run.config: tuple(run.list_matches())})
    return [it for it in run.view().models if it.rating.elo is not None], fits[run.config]


def test_latest_gain_of_a_model_without_games_is_its_unsmoothed_lead():
    run = simulate(150)
    (first, *others, last), fit = rate_models(run)
    _, trend = analyze_ratings(run.config, [first, *others, replace(last, games_seen=0)], fit)
    assert trend.latest.gain.elo == pytest.approx(last.rating.elo - first.rating.elo)


def test_latest_gain_follows_a_new_starting_model_with_the_same_ratings():
    run = simulate(150)
    (first, second, *others), fit = rate_models(run)

    def measure(start):
        imported = replace(start, training=None)
        return analyze_ratings(run.config, [imported, *others], fit)[1].latest.gain.elo

    assert measure(first) != pytest.approx(measure(second), abs=1)
