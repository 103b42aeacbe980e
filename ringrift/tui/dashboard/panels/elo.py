"""Chart a game configuration's Elo curve below its verdict."""

from collections.abc import Sequence
from typing import Final

from ringrift.present import text
from ringrift.present.learning import describe_learning
from ringrift.present.model_index import ModelIndex
from ringrift.present.progress import average_gain, describe_gain
from ringrift.tui.dashboard.page import Frame, PageKey
from ringrift.tui.dashboard.panels.configs import format_learning, get_gain_style
from ringrift.tui.dashboard.panels.series import DAY_S, HOUR_S
from ringrift.tui.dashboard.state import ClusterData
from ringrift.tui.draw import theme
from ringrift.tui.draw.band_chart import BAND_STYLE, BandPoint, Cell, draw_band_chart
from ringrift.tui.draw.charts import draw_axis_title
from ringrift.tui.draw.lines import Line, Span, dim, join, measure, panel, rule, separate, wrap
from ringrift.wire.views import GainView, ModelView
from ringrift.wire.views.curves import CurvePoint, build_curve

MIN_CHART_SIZE: Final = (20, 5)
AXES: Final = ("games", "compute", "time", "generation")
COLUMNS_PER_MARK: Final = 3
"""Denser marks would hide the line."""
_TRACK_STYLES: Final = {"main": theme.ACCENT, "gpu": theme.GOOD}
_CHAMPION: Final = ("★", theme.CHAMPION)
_SYMBOLS: Final = {
    "generator": ("▶", theme.ACCENT),
    "candidate": ("◌", theme.PLAIN),
    "rejected": ("✗", theme.PLAIN),
    "retired": ("●", theme.DIM),
}


def _select_next_axis(frame: Frame) -> None:
    frame.state.axis = (frame.state.axis + 1) % len(AXES)


AXIS_KEY: Final = PageKey(("x",), "x", "axis", _select_next_axis)


def draw_elo_panel(
    frame: Frame, config: str, width: int, height: int, selected: ModelView | None = None
) -> list[Line]:
    """Chart each track's gain over the starting model with a 95% band, and mark the promotions."""
    models = frame.data.models
    curve = build_curve(models.view, config)
    base = _find_base_elo(models, curve)
    title = f"ELO {config}" if base is None else f"ELO GAIN {config}"
    if not curve:
        return panel(title, [dim("Ratings appear after the first evaluation.")], width)
    if width < MIN_CHART_SIZE[0] or height < MIN_CHART_SIZE[1]:
        return []
    # The Overview's headline and table already give the verdict.
    verdict = [] if frame.route.page == "overview" else _draw_verdict(frame.data, config, width)
    verdict = verdict[: height - MIN_CHART_SIZE[1]]
    head = [rule(title, width, _draw_legend(curve, width - len(title) - 6)), *verdict]
    axis = AXES[frame.state.axis]
    label, positions = _place_points(curve, axis)
    placed = {
        point: _place_rating(x, point, None if base is None else models.by_hash[point.sha256].gain)
        for point, x in zip(curve, positions, strict=True)
        if x is not None
    }
    if not placed:
        return [*head, join(dim(f" The {axis} of these models is unknown."))]
    lines: dict[tuple[str, str], list[BandPoint]] = {}
    for point, at in placed.items():
        # Training does not continue from an import that was not promoted.
        apart = "" if point.trained or point.promoted else point.sha256
        lines.setdefault((point.track, apart), []).append(at)
    chart = draw_band_chart(
        [(line, _TRACK_STYLES.get(track, theme.MUTED)) for (track, _), line in lines.items()],
        _list_marks(models, placed, selected, width // COLUMNS_PER_MARK),
        {level: elo - (base or 0) for level, elo in _list_levels(models, config, curve).items()},
        lambda x: _format_tick(x, axis),
        (width - 1, height - len(head) - 1),
    )
    return [*head, *chart, draw_axis_title(label, width - 1)]


def _find_base_elo(models: ModelIndex, curve: Sequence[CurvePoint]) -> float | None:
    """Return the starting model's rating, or None to chart ratings because no gain is known."""
    trend = models.view.trends.get(curve[0].config) if curve else None
    if trend is None or trend.latest is None:
        return None
    if any(models.by_hash[point.sha256].gain is None for point in curve):
        return None  # The node runs an older release.
    return next((point.raw_elo for point in curve if point.sha256 == trend.latest.start), None)


def _place_rating(x: float, point: CurvePoint, gain: GainView | None) -> BandPoint:
    if gain is None:
        return BandPoint(x, point.low, point.elo, point.high)
    return BandPoint(x, gain.elo - gain.margin, gain.elo, gain.elo + gain.margin)


def _draw_verdict(data: ClusterData, name: str, width: int) -> list[Line]:
    config = data.configs.get(name)
    if config is None or not (facts := describe_learning(data.status, config)):
        return []
    lines: list[Line] = []
    if gain := average_gain([config]):
        lines += wrap(describe_gain([config]), width - 1, get_gain_style(gain))
    lines += wrap(facts[0], width - 1, format_learning(config).style)
    for fact in facts[1:]:
        longer = separate([lines[-1], fact])
        lines[-1:] = [longer] if measure(longer) < width else [lines[-1], join(fact)]
    return [join(" ", line) for line in lines]


def _draw_legend(curve: Sequence[CurvePoint], width: int) -> Line:
    tracks = dict.fromkeys(point.track for point in curve)
    entries = [
        Span(f"─ {it}", _TRACK_STYLES.get(it, theme.MUTED)) for it in tracks if len(tracks) > 1
    ]
    band = Span("⠒ 95% band", BAND_STYLE)
    entries += [Span("★ promoted", theme.CHAMPION), band, dim("✗ rejected")]
    while entries and measure(separate(entries, "  ")) > width:
        entries.pop()
    return separate(entries, "  ")


def _place_points(curve: Sequence[CurvePoint], axis: str) -> tuple[str, list[float | None]]:
    """Return an axis's label and the position of each point, if known."""
    if axis == "games":
        return "self-play games", [point.games for point in curve]
    if axis == "compute":
        return "compute hours (estimated)", [point.compute_hours for point in curve]
    if axis == "generation":
        return "generation", [point.generation for point in curve]
    times = [point.at for point in curve if point.at is not None]
    start = min(times, default=0.0)
    length_s = max(times, default=0.0) - start
    units = (("days", DAY_S), ("hours", HOUR_S))
    unit, unit_s = next((it for it in units if length_s >= 3 * it[1]), ("minutes", 60))
    positions = [None if it.at is None else (it.at - start) / unit_s for it in curve]
    return f"{unit} since {text.moment(start)[:-3]}", positions


def _format_tick(x: float, axis: str) -> str:
    if axis in ("games", "generation") and x != int(x):
        return ""
    # An abbreviation has two significant digits, and would misplace a tick that needs more.
    if axis == "games" and x == float(f"{x:.2g}"):
        return text.abbreviate(x)
    return f"{x:,.0f}" if x == int(x) else f"{x:.4g}"


def _list_marks(
    models: ModelIndex, placed: dict[CurvePoint, BandPoint], selected: ModelView | None, limit: int
) -> list[tuple[BandPoint, Cell]]:
    """Mark every model if there is room, or else the current ones and a sample of promotions."""
    promoted = [point for point in placed if point.promoted]
    shown = set(placed if len(placed) <= limit else promoted[:: -(1 + len(promoted) // limit)])
    chosen = None if selected is None else selected.sha256
    marks: list[tuple[BandPoint, Cell]] = []
    for point in sorted(placed, key=lambda point: (point.sha256 == chosen, point.promoted)):
        model = models.by_hash[point.sha256]
        symbol, style = _CHAMPION if point.promoted else _SYMBOLS[model.status]
        if point.sha256 == chosen:
            marks.append((placed[point], (symbol, theme.ACTIVE_TAB)))
        elif point in shown or model.is_current:
            marks.append((placed[point], (symbol, style)))
    return marks


def _list_levels(models: ModelIndex, config: str, curve: Sequence[CurvePoint]) -> dict[Cell, float]:
    """Return the nearby baselines, a separate CPU champion and the built-in model."""
    low = min(point.elo for point in curve) - 100
    high = max(point.elo for point in curve) + 100
    levels: dict[Cell, float] = {
        (name, theme.DIM): rating.elo
        for name, rating in models.view.baselines.get(config, {}).items()
        if rating.elo is not None and low <= rating.elo <= high
    }
    for point in curve:
        model = models.by_hash[point.sha256]
        if model.cpu_champion and model.status != "champion":
            levels["CPU champion", theme.ACCENT] = point.elo
    if (builtin := curve[-1].builtin_elo) is not None:
        levels["built-in", theme.AMBER] = builtin
    return levels
