"""Chart a game configuration's ratings and training losses by generation."""

from collections.abc import Sequence
from typing import Final

from ringrift.present.model_index import ModelIndex, was_champion
from ringrift.present.models import compute_guessing_loss
from ringrift.tui.draw import theme
from ringrift.tui.draw.charts import (
    AXIS_WIDTH,
    Series,
    choose_ticks,
    draw_lines,
    draw_x_axis,
    fit_axis,
    merge_cells,
    smooth,
)
from ringrift.tui.draw.lines import Line, Span, accent, dim, join, panel, rule, separate
from ringrift.wire.views import ModelView

MIN_CHART_SIZE: Final = (20, 5)
MIN_COLUMNS_FOR_INTERVALS: Final = 2
"""Confidence intervals are hidden if models are closer together than this."""
_THREE_LOSSES_WIDTH: Final = 46
_LONG_LABEL_WIDTH: Final = 55
_CHAMPION: Final = ("★", theme.CHAMPION)
_BASELINE: Final = ("╌", theme.DIM)
_SYMBOLS: Final = {
    "generator": ("▶", theme.ACCENT),
    "candidate": ("◌", theme.PLAIN),
    "rejected": ("✗", theme.PLAIN),
    "retired": ("●", theme.DIM),
}


def draw_elo_panel(
    models: ModelIndex, config: str, width: int, height: int, selected: ModelView | None = None
) -> list[Line]:
    """Chart each model's rating and 95% interval, with a step line for the champion."""
    rated = [m for m in models.by_config.get(config, ()) if m.rating.elo is not None]
    title = f"ELO {config}"
    if not rated:
        return panel(title, [dim("Ratings appear after the first evaluation.")], width)
    if width < MIN_CHART_SIZE[0] or height < MIN_CHART_SIZE[1]:
        return []
    legend = join(Span("★ champion", theme.CHAMPION), dim("  ✗ rejected  │ 95 %" * (width > 54)))
    baselines = {
        name: rating.elo
        for name, rating in models.view.baselines.get(config, {}).items()
        if rating.elo is not None
    }
    return [rule(title, width, legend), *_draw_elo(rated, baselines, width, height - 1, selected)]


def _get_interval(model: ModelView) -> tuple[float, float, float]:
    elo, margin = model.rating.elo or 0.0, model.rating.margin or 0.0
    return elo - margin, elo, elo + margin


def _draw_elo(
    rated: Sequence[ModelView],
    baselines: dict[str, float],
    width: int,
    height: int,
    selected: ModelView | None,
) -> list[Line]:
    columns, rows = width - AXIS_WIDTH - 1, height - 1
    first, last = rated[0].generation, rated[-1].generation
    has_intervals = columns >= MIN_COLUMNS_FOR_INTERVALS * (last - first + 1)
    intervals = [_get_interval(model) for model in rated]
    low = min(interval[0 if has_intervals else 1] for interval in intervals)
    high = max(interval[2 if has_intervals else 1] for interval in intervals)
    reach = max((high - low) / 3, 100.0)
    nearby = {name: elo for name, elo in baselines.items() if low - reach <= elo <= high + reach}
    low, high = min([low, *nearby.values()]), max([high, *nearby.values()])
    padding = max(0.0, rows - (high - low)) / 2  # One Elo per row keeps the ticks whole.
    axis = fit_axis(low - padding, high + padding, rows)

    def to_row(elo: float) -> int:
        return max(0, min(rows - 1, rows - 1 - round(axis.locate(elo))))

    def to_column(generation: float) -> int:
        return int((generation - first + 0.5) / (last - first + 1) * columns)

    grid = [[(" ", theme.DIM)] * columns for _ in range(rows)]
    labels = {rows - 1 - row: f"{tick:.0f}" for row, tick in axis.list_ticks().items()}
    for row in labels:
        grid[row] = [("┈", theme.RULE)] * columns
    for elo in nearby.values():
        grid[to_row(elo)] = [_BASELINE] * columns
    champions = [model for model in rated if was_champion(model)]
    ends = [*(to_column(model.generation) for model in champions[1:]), columns]
    for model, end in zip(champions, ends, strict=False):
        for column in range(to_column(model.generation), end):
            grid[to_row(model.rating.elo or 0.0)][column] = ("─", theme.GOLD)
    marks = sorted(zip(rated, intervals, strict=True), key=lambda mark: was_champion(mark[0]))
    for model, (lower, elo, upper) in marks:
        column = to_column(model.generation)
        symbol, style = _CHAMPION if was_champion(model) else _SYMBOLS[model.status]
        if has_intervals:
            for row in range(to_row(upper), to_row(lower) + 1):
                grid[row][column] = ("│", theme.GOLD if was_champion(model) else theme.DIM)
        grid[to_row(elo)][column] = (symbol, style)
    for name, elo in nearby.items():
        _label_baseline(grid[to_row(elo)], f" {name} ")
    if selected is not None and selected.rating.elo is not None:
        row, column = to_row(selected.rating.elo), to_column(selected.generation)
        grid[row][column] = (grid[row][column][0], theme.ACTIVE_TAB)
    ticks = [tick for tick in choose_ticks(first, last, columns // 5) if tick == int(tick)]
    return [
        *(join(dim(f"{labels.get(n, ''):>5} "), merge_cells(row)) for n, row in enumerate(grid)),
        draw_x_axis([(to_column(tick), f"{tick:.0f}") for tick in ticks], columns),
    ]


def _label_baseline(row: list[tuple[str, str]], label: str) -> None:
    """Write a label on the rightmost part of a baseline that no model covers."""
    start = "".join(character for character, _ in row).rfind(_BASELINE[0] * len(label))
    if start >= 0:
        row[start : start + len(label)] = [(character, theme.DIM) for character in label]


def draw_loss_panel(
    models: ModelIndex, config: str, head: str, width: int, height: int
) -> list[Line]:
    """Chart the smoothed training and validation loss of the `policy` or `value` head."""
    training: list[tuple[float, float]] = []
    validation: list[tuple[float, float]] = []
    for model in models.by_config.get(config, ()):
        if (stats := model.training) is not None:
            loss, held_out = (stats.value_loss, stats.holdout_value_loss)
            if head == "policy":
                loss, held_out = (stats.policy_loss, stats.holdout_policy_loss)
            training.append((model.generation, loss))
            validation += [] if held_out is None else [(model.generation, held_out)]
    title = f"{head.upper()} LOSS"
    guessing = compute_guessing_loss(config) if head == "value" and training else None
    # In a narrow panel, the comparison with guessing matters more than the training loss.
    shows_training = bool(training) and (guessing is None or width >= _THREE_LOSSES_WIDTH)
    label = "validation" if width >= _LONG_LABEL_WIDTH else "val"
    latest = separate(
        [
            accent(f"train {training[-1][1]:.2f}") if shows_training else "",
            Span(f"{label} {validation[-1][1]:.2f}", theme.AMBER) if validation else "",
            "" if guessing is None else dim(f"guess {guessing:.2f}"),
        ],
        " ",
    )
    if len(training) < 2:
        return panel(title, [dim("The curve starts at the second generation.")], width, latest)
    series = [Series(smooth(validation), theme.AMBER), Series(smooth(training), theme.ACCENT)]
    if guessing is not None:
        series.insert(0, Series([(generation, guessing) for generation, _ in training], theme.DIM))
    return [rule(title, width, latest), *draw_lines(series, width - 1, height - 1)]
