"""The Overview's three headline figures: health, Elo gain and throughput."""

from ringrift.present import text
from ringrift.present.model_index import average_gains
from ringrift.present.nodes import get_games_per_s
from ringrift.present.work import format_progress
from ringrift.tui.draw import theme
from ringrift.tui.draw.charts import draw_bar, draw_digits, find_maximum
from ringrift.tui.draw.lines import (
    COLUMN_GAP,
    Content,
    Line,
    beside,
    dim,
    join,
    pad,
    panel,
    rule,
    strong,
)
from ringrift.tui.page import Frame
from ringrift.tui.panels.series import choose_window, draw_history
from ringrift.tui.panels.work import get_fraction_done, is_compiling
from ringrift.tui.state import ClusterData

HEALTH_WIDTH, GAIN_WIDTH = 19, 29


def draw_headline(frame: Frame, height: int) -> list[Line]:
    """Draw the figures side by side."""
    width = frame.width - HEALTH_WIDTH - GAIN_WIDTH - 2 * COLUMN_GAP
    return beside(
        (pad(_draw_health(frame.data), height), HEALTH_WIDTH),
        (_draw_gain(frame.data), GAIN_WIDTH),
        (_draw_throughput(frame, width, height), width),
    )


def _draw_health(data: ClusterData) -> list[Line]:
    digits = [join(" ", row) for row in draw_digits(text.health(data.status.health), theme.STRONG)]
    resilience = join(dim("resilience "), text.health(data.status.resilience))
    return panel("HEALTH", [*digits, resilience], HEALTH_WIDTH)


def _draw_gain(data: ClusterData) -> list[Line]:
    gains = list(data.models.gains.values())
    if not any(gain.standard_error for gain in gains):
        return _draw_first_champion(data)
    mean = average_gains(gains)
    style = theme.GOOD if mean.elo >= 0 else theme.AMBER
    top, middle, bottom = draw_digits(f"{mean.elo:+.0f}", style)
    up = sum(gain.is_significant and gain.elo > 0 for gain in gains)
    down = sum(gain.is_significant and gain.elo < 0 for gain in gains)
    several = len(gains) > 1
    body: list[Content] = [
        join(top, strong(" Elo")),
        join(middle, dim(f" ±{mean.margin:.0f} (95%)")),
        join(bottom, dim(f" mean of {len(gains)}" if several else "")),
        dim(f"{up} up · {len(gains) - up - down} flat · {down} down" if several else ""),
    ]
    return panel("ELO GAIN, 24 H", body, GAIN_WIDTH)


def _draw_first_champion(data: ClusterData) -> list[Line]:
    """Show the first champion's rating or, before that, the progress toward it."""
    configs = [config for config in data.status.configs if config.is_scheduled]
    for config in sorted(data.status.configs, key=lambda config: not config.is_scheduled):
        if (rating := config.champion_rating) is not None and rating.elo is not None:
            top, middle, bottom = draw_digits(f"{rating.elo:.0f}", theme.GOLD)
            margin, _, label = text.elo(rating).partition(" ")[2].partition(" ")
            body = [
                join(top, strong(" Elo")),
                join(middle, dim(f" {margin} (95%)")),
                join(bottom, dim(f" {label}")),
            ]
            return panel("CHAMPION", [*body, dim(config.name)], GAIN_WIDTH)
    if any(config.champion for config in configs):
        return panel("CHAMPION", ["", "Not rated yet"], GAIN_WIDTH)
    lines: list[Content] = [dim("No active configuration")]
    if any(config.generation for config in configs):
        lines = ["Evaluating the first models"]
    elif any(item.kind == "training" and item.state == "claimed" for item in data.status.work):
        lines = ["Training the first model"]
    elif configs:
        samples, due = configs[0].new_rows or 0, configs[0].rows_due
        lines = ["Collecting training data"]
        if due:
            lines += [
                draw_bar(samples / due, GAIN_WIDTH - 4),
                dim(f"{samples:,} of {due:,} samples"),
            ]
    return panel("FIRST CHAMPION", ["", *lines], GAIN_WIDTH)


def _draw_throughput(frame: Frame, width: int, height: int) -> list[Line]:
    data, window = frame.data, choose_window(frame)
    speed, history = get_games_per_s(data.status), window.get_games_per_hour()
    if find_maximum(history) or speed:
        now = join(strong(text.hourly(speed)), dim(" now"))
        values = [*history, None if speed is None else 3600 * speed]
        chart = draw_history(values, window, width, height - 1)
        return [rule(window.label("GAMES PER HOUR,"), width, now), *chart]
    running = [item for item in data.status.work if item.state == "claimed" and item.progress]
    item = next((item for item in running if is_compiling(item)), next(iter(running), None))
    if item is None or item.progress is None:
        return panel("GAMES PER HOUR", ["", dim("No self-play games have been reported.")], width)
    bar = draw_bar(get_fraction_done(item) or 0.0, width - 4)
    body: list[Content] = [
        "",
        strong("Playing the first games"),
        bar,
        dim(format_progress(item.progress)),
    ]
    if is_compiling(item):
        body[1] = join(strong("Compiling the game engine"), dim(" (first start only)"))
    return panel("STARTING", body, width, text.age(item.age_s))
