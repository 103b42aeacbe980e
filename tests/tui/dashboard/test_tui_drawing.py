"""Lines, tables, charts, colors and Elo gains."""

from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from ringrift.tui.dashboard.panels.configs import get_stage_age
from ringrift.tui.dashboard.panels.series import Window, list_time_ticks
from ringrift.tui.draw import charts, theme
from ringrift.tui.draw.lines import Span, fit, measure, panel, to_plain
from ringrift.tui.draw.table import Column, Table, TableState, TableView
from ringrift.wire.views import DayView
from tests.support import dashboard

SAMPLES = st.lists(st.none() | st.floats(0, 1), max_size=50)


@pytest.mark.extended
@given(st.lists(st.text("ab 漢▲", max_size=8), max_size=4), st.integers(0, 20))
def test_fitted_line_has_the_exact_width_and_marks_truncation(parts, width):
    line = [Span(part) for part in parts]
    fitted = fit(line, width)
    assert measure(fitted) == width
    assert ("…" in to_plain(fitted)) == (0 < width < measure(line))


def test_panel_counts_the_lines_that_it_omits():
    assert to_plain(panel("T", list("abcdef"), 30, height=4)[-1]).strip() == "+ 4 more lines"


def test_columns_are_dropped_by_priority_and_names_are_not_cut():
    columns = [
        Column("NAME", lambda _: "a-long-name"),
        Column("LAST", lambda _: "bbbb", drop=1),
        Column("FIRST", lambda _: "ccccc", drop=2),
        Column("TEXT", lambda _: "d" * 50, flex=6),
    ]
    view = TableView(Table("t", "T", columns, [1], str), TableState())
    headings = {w: to_plain(view.draw(w, 5, focused=False)[1]).split() for w in (40, 30, 22)}
    assert headings == {
        40: ["NAME", "LAST", "FIRST", "TEXT"],
        30: ["NAME", "LAST", "TEXT"],
        22: ["NAME", "TEXT"],
    }
    assert "a-long-name" in to_plain(view.draw(22, 5, focused=False)[2])


@pytest.mark.extended
@given(SAMPLES, st.integers(0, 30), st.integers(1, 5))
def test_charts_have_the_requested_size(values, width, height):
    assert measure(charts.draw_sparkline(values, width)) == width
    assert [measure(line) for line in charts.draw_area(values, width, height, 1)] == [
        width
    ] * height


def test_unknown_values_are_gaps_and_zero_is_visible():
    assert to_plain(charts.draw_sparkline([None, 0, 1], 3)) == " ▁▇"
    assert to_plain(charts.draw_area([None, 0, 1], 3, 1, 1)[0]) == " ⣀⣿"


@given(st.floats(-1e6, 1e6), st.floats(0.01, 1e6), st.integers(1, 30))
def test_axis_ticks_are_unique_and_in_range(low, span, limit):
    ticks = charts.choose_ticks(low, low + span, limit)
    assert len(set(ticks)) == len(ticks) <= limit
    assert all(low - 1e-3 <= tick <= low + span + 1e-3 for tick in ticks)


@pytest.mark.parametrize(("low", "high"), [(0, 100), (0.61, 0.68), (1137, 1893), (-35.5, 12)])
def test_value_axis_has_round_evenly_spaced_ticks(low, high):
    for rows in range(2, 40):
        axis, area = charts.fit_axis(low, high, rows), charts.fit_area_axis(high, rows)
        assert -0.501 <= axis.locate(low) < axis.locate(high) <= rows - 0.499
        assert area.locate(high) <= rows - 0.999
        for each in (axis, area):
            ticks = each.list_ticks()
            assert len(ticks) >= 2 and f"{each.step:.0e}"[0] in "125"
            assert {above - below for below, above in pairwise(ticks)} == {each.spacing}
            assert [each.locate(tick) for tick in ticks.values()] == pytest.approx(list(ticks))


def test_time_axis_has_round_evenly_spaced_ticks():
    *ticks, last = list_time_ticks(1_700_000_123, 3600, 60)
    assert last == (60, "now") and len(ticks) >= 5
    assert all(label.endswith("0") for _, label in ticks)
    assert {right - left for (left, _), (right, _) in pairwise(ticks)} == {10}


def test_line_chart_connects_its_points_and_ignores_invalid_ones():
    series = charts.Series([(1, 3.0), (2, float("nan")), (9, 1.0)], theme.PLAIN)
    rows = [to_plain(line)[charts.AXIS_WIDTH :] for line in charts.draw_lines([series], 36, 6)[:-1]]
    assert all(any(row[column] != " " for row in rows) for column in range(30))
    assert rows[0][0] != " " and rows[-1][-1] != " "


def test_smoothing_reduces_noise_and_keeps_the_latest_value():
    points = [(x, x % 2) for x in range(40)]
    smoothed = charts.smooth(points)
    assert smoothed[-1] == points[-1] and all(0.3 < y < 0.7 for _, y in smoothed[1:-1])


@pytest.mark.parametrize(
    ("minutes", "mode", "symbol"),
    [(1, "active", "▁"), (179, "active", "▆"), (181, "active", "▲"), (181, "paused", "‖")],
)
def test_stage_age_is_shown_relative_to_its_limit(minutes, mode, symbol):
    config = replace(dashboard.LEARNS, mode=mode, stages=dashboard.ages(*[minutes] * 7))
    assert get_stage_age(config, "TRAINING").symbol.text == symbol


@pytest.mark.parametrize("system", ["256", "standard"])
def test_limited_palettes_keep_the_cursor_and_severities_distinct(system):
    colors = (theme.BACKGROUND, theme.CURSOR_BACKGROUND, theme.GOOD, theme.AMBER, theme.RED)
    adapted = {theme.adapt_style(color, system) for color in colors}
    assert len(adapted) == len(colors) and all(color.startswith("color(") for color in adapted)


def test_throughput_before_the_first_sample_is_unknown_for_the_whole_window() -> None:
    view = DayView(at=100.0, step_s=10, games={}, health=(None,) * 30, load={})
    assert list(Window(view, 30).get_games_per_hour()) == [None] * 30
