"""The Overview's headline: what training has achieved, what is next and what to do."""

from ringrift.base.format import plural
from ringrift.present import progress, text
from ringrift.present.learning import summarize_conclusive_trends
from ringrift.present.problems import list_trained_configs
from ringrift.tui.dashboard.page import Frame
from ringrift.tui.dashboard.panels.configs import get_gain_style
from ringrift.tui.dashboard.panels.problems import format_problem_title
from ringrift.tui.dashboard.panels.series import choose_window, draw_history
from ringrift.tui.dashboard.state import ClusterData
from ringrift.tui.draw import theme
from ringrift.tui.draw.charts import draw_digits
from ringrift.tui.draw.lines import (
    Line,
    accent,
    beside,
    dim,
    fit,
    join,
    measure,
    pad,
    panel,
    rule,
    split_width,
    wrap,
)

LABEL_WIDTH = 10
TALL_HEADLINE_LINES = 7


def draw_headline(frame: Frame) -> list[Line]:
    """Draw the progress report. A large terminal adds the gain in digits, and the throughput."""
    data = frame.data
    if not (frame.is_wide and frame.is_tall):
        return [join(" ", line) for line in _draw_report(data, frame.width - 1, is_brief=True)]
    left, right = split_width(frame.width, 0.7, 0.3)
    gain = progress.average_gain(list_trained_configs(data.status))
    digits: list[Line] = []
    if gain is not None and gain.is_significant:
        digits = draw_digits(f"{round(gain.elo):+}", get_gain_style(gain))
    indent = measure(digits[0]) + 3 if digits else 0
    report = _draw_report(data, left - indent - 1, is_brief=False)
    body = [
        join(fit(number, indent), line)
        for number, line in zip(pad(digits, len(report)), report, strict=True)
    ]
    return beside((panel("PROGRESS", body, left), left), (_draw_throughput(frame, right), right))


def _draw_report(data: ClusterData, width: int, *, is_brief: bool) -> list[Line]:
    """Draw a labeled line for each question. Unless `is_brief`, long lines wrap."""
    status = data.status
    configs = list_trained_configs(status)

    def draw_row(label: str, words: str, style: str = theme.PLAIN) -> list[Line]:
        return wrap(words, width, style, label.ljust(LABEL_WIDTH))

    facts = [progress.describe_gain(configs), *summarize_conclusive_trends(status)]
    while is_brief and len(facts) > 1 and len(" · ".join(facts)) > width - LABEL_WIDTH:
        facts.pop()
    gain = progress.average_gain(configs)
    lines = draw_row("LEARNING", " · ".join(facts), get_gain_style(gain))
    if not is_brief:
        lines += draw_row("SERVING", progress.describe_served(configs))
    lines += draw_row("NEXT", progress.describe_next_step(status))
    if not status.problems:
        advice = progress.advise(status)
        style = theme.PLAIN if advice == progress.NOTHING_TO_DO else theme.AMBER
        return lines + draw_row("TO DO", advice, style)
    worst, *others = status.problems
    more = dim(f" and {plural(len(others), 'other')}" if others else "")
    hint = join(more, dim(" · "), accent("!"), dim(" shows the fix"))
    title = join(format_problem_title(worst))
    title = fit(title, min(measure(title), width - LABEL_WIDTH - measure(hint)))
    return [*lines, join(dim("TO DO".ljust(LABEL_WIDTH)), title, hint)]


def _draw_throughput(frame: Frame, width: int) -> list[Line]:
    window = choose_window(frame)
    history = window.get_games_per_hour()
    if all(speed is None for speed in history):
        return panel("GAMES PER HOUR", [dim(text.UNKNOWN)], width)
    chart = draw_history(history, window, width, TALL_HEADLINE_LINES - 1)
    return [rule(window.label("GAMES PER HOUR,"), width), *chart]
