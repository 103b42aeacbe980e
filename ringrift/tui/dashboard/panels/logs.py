"""Format log lines."""

from typing import Final

from ringrift.present import text
from ringrift.tui.dashboard import queries
from ringrift.tui.dashboard.page import Frame
from ringrift.tui.draw import theme
from ringrift.tui.draw.lines import Line, Span, accent, align, dim, join, panel, wrap
from ringrift.wire.logs import LogLineView

NO_ACCESS: Final = "Logs require the operator role or the node's Unix socket."
_LEVELS: Final = {
    "debug": dim("debug"),
    "info": dim("info"),
    "warning": Span("warn", theme.WARN),
    "error": Span("error", theme.BAD),
}


def format_log_time(line: LogLineView, now: float) -> Span:
    return dim(text.UNKNOWN if line.at is None else text.clock(line.at, now))


def format_log_level(line: LogLineView) -> Span:
    return _LEVELS[line.level]


def get_log_style(line: LogLineView) -> str:
    return {"error": theme.RED, "warning": theme.PLAIN}.get(line.level, theme.MUTED)


def draw_log_tail(
    frame: Frame,
    query: queries.Query[queries.LogBuffer],
    title: str,
    size: tuple[int, int],
    until: float | None = None,
) -> list[Line]:
    """Draw the last lines of a log, or the last lines up to the Unix time `until`."""
    width, height = size
    if height < 2:
        return []
    if not frame.data.access.logs:
        return panel(title, [dim(NO_ACCESS)], width)
    log = frame.fetch(query)
    if log is None:
        message = wrap(frame.data.explain_missing(query), width - 2, theme.DIM)
        return panel(title, message, width, height=height)
    lines = [line for line in log.view.lines if until is None or (line.at or 0) <= until]
    rows = [
        [
            format_log_time(line, frame.data.status.at),
            format_log_level(line),
            dim(line.source),
            Span(line.text, get_log_style(line)),
        ]
        for line in lines[1 - height :]
    ]
    if width < 100:
        rows = [[at, level, message] for at, level, _, message in rows]
    empty = "The log is empty." if not log.view.lines else "The recent log starts after this time."
    return panel(title, align(rows) or [dim(empty)], width, join(accent("l"), dim(" full log")))
