"""The log viewer, which follows a node log or, for an argument such as `#61`, a job log."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from rich.cells import chop_cells

from ringrift.present.text import clock
from ringrift.tui.dashboard import queries
from ringrift.tui.dashboard.page import Frame, Page
from ringrift.tui.dashboard.panels.logs import (
    NO_ACCESS,
    format_log_level,
    format_log_time,
    get_log_style,
)
from ringrift.tui.draw import theme
from ringrift.tui.draw.lines import Line, Span, dim, good, panel, warn, wrap
from ringrift.tui.draw.table import Column, Table
from ringrift.wire.logs import LogLineView

PREFIX_WIDTH: Final = 11
"""The columns taken by the margins and the level."""
MAX_SOURCE_WIDTH: Final = 10


class LogRow(NamedTuple):
    """One terminal line of a log line. `part` counts the lines that it was wrapped onto."""

    number: int
    part: int
    line: LogLineView
    text: str


def draw(frame: Frame) -> list[Line]:
    data, target = frame.data, frame.route.argument
    is_job = target.startswith("#")
    title = f"LOG OF {target if is_job else data.get_name(target)}"
    if not data.access.logs:
        return panel(title, [dim(NO_ACCESS)], frame.width)
    query = queries.query_log(job=int(target[1:])) if is_job else queries.query_log(target)
    log = frame.fetch(query)
    if log is None:
        message = wrap(data.explain_missing(query), frame.width - 2, theme.MUTED)
        return panel(title, message, frame.width)
    show_source = frame.is_wide and not is_job
    now = data.status.at
    oldest = next((line.at for line in log.view.lines if line.at), now)
    prefix_width = PREFIX_WIDTH + len(clock(oldest, now))
    width = max(20, frame.width - prefix_width - show_source * (MAX_SOURCE_WIDTH + 2))
    rows = data.memoize(f"{query.name} {width}", lambda: _wrap_lines(log, width))
    title += f" ON {data.get_name(log.view.node)}" if is_job else ""
    state = frame.state.tables.get("log")
    note = good("◉ following") if state is None or state.cursor is None else dim("G follows")
    if query in data.errors:
        note = warn(data.errors[query])
    elif log.view.finished:
        note = dim("job finished")
    table = _build_table(title, rows, note, now, show_source=show_source)
    return frame.draw(frame.arrange(table), frame.width, frame.height)


def _wrap_lines(log: queries.LogBuffer, width: int) -> list[LogRow]:
    rows: list[LogRow] = []
    for number, line in enumerate(log.view.lines, log.dropped):
        if line.text.isascii():
            parts = [line.text[n : n + width] for n in range(0, len(line.text), width)]
        else:
            parts = chop_cells(line.text, width)
        rows += [LogRow(number, part, line, text) for part, text in enumerate(parts or [""])]
    return rows


def _build_table(
    title: str, rows: Sequence[LogRow], note: Span, now: float, *, show_source: bool
) -> Table[LogRow]:
    source = Column[LogRow](
        "SOURCE",
        lambda row: dim("" if row.part else row.line.source[:MAX_SOURCE_WIDTH]),
        lambda row: row.line.source,
    )
    return Table(
        name="log",
        title=title,
        columns=[
            Column(
                "TIME", lambda r: "" if r.part else format_log_time(r.line, now), lambda r: r.number
            ),
            Column(
                "LEVEL",
                lambda r: "" if r.part else format_log_level(r.line),
                lambda r: r.line.level,
            ),
            *([source] if show_source else []),
            Column("", lambda row: Span(row.text, get_log_style(row.line)), flex=20),
        ],
        rows=rows,
        key=lambda row: f"{row.number}.{row.part}",
        note=note,
        empty="The log is empty",
        search=lambda row: f"{row.line.level} {row.line.source} {row.line.text}",
        is_fault=lambda row: row.line.level in ("warning", "error"),
        headings=False,
        follow=True,
    )


PAGE: Final = Page("logs", "Log", draw)
