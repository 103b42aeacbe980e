"""The Overview screen: the progress report, problems, configurations, nodes, events and work."""

from collections.abc import Sequence
from typing import Final

from ringrift.base.format import inflect, plural
from ringrift.present import progress, text
from ringrift.present.nodes import count_up
from ringrift.tui.dashboard import queries
from ringrift.tui.dashboard.page import Frame, Page
from ringrift.tui.dashboard.panels import configs, nodes, work
from ringrift.tui.dashboard.panels.board import draw_recent_game
from ringrift.tui.dashboard.panels.curves import draw_loss_panel
from ringrift.tui.dashboard.panels.elo import draw_elo_panel
from ringrift.tui.dashboard.panels.events import build_event_table
from ringrift.tui.dashboard.panels.headline import draw_headline
from ringrift.tui.dashboard.panels.problems import PROBLEM_TABLE, build_problem_table, draw_problems
from ringrift.tui.dashboard.panels.series import Window, choose_window
from ringrift.tui.dashboard.state import ClusterData
from ringrift.tui.draw import theme
from ringrift.tui.draw.charts import draw_sparkline
from ringrift.tui.draw.lines import (
    Content,
    Line,
    Span,
    beside,
    dim,
    fit,
    join,
    pad,
    panel,
    rule,
    separate,
    split_width,
    stack,
    strong,
)
from ringrift.tui.draw.table import Column, Table, TableView
from ringrift.wire.views import ConfigView, EventView, NodeView

LOAD_WINDOW_S: Final = 7_200
MIN_CHART_LINES: Final = 10
MIN_LINES_FOR_CHARTS: Final = 18
"""With this many lines left below the tables, the Elo curve and a game are shown too."""
MIN_LINES_BELOW_PROBLEMS: Final = 5
MAX_SELFPLAY_JOBS_LISTED: Final = 3
NODE_CELL_WIDTH: Final = 26


def draw(frame: Frame) -> list[Line]:
    top = draw_headline(frame)
    has_problem = any(it.severity == "problem" for it in frame.data.problems.values())
    is_requested = frame.plain or frame.state.focus == PROBLEM_TABLE
    if has_problem or (frame.data.problems and is_requested):
        problems = frame.arrange(build_problem_table(frame.data))
        if frame.focused is problems:
            frame.subjects["config"] = frame.config  # `p` works while a problem is selected.
        room = frame.height - len(top) - 2 * frame.gap - MIN_LINES_BELOW_PROBLEMS
        top = stack(top, draw_problems(frame, problems, room), gap=frame.gap)
    height = frame.height - len(top) - frame.gap
    draw_rest = _draw_wide if frame.is_wide and frame.is_tall else _draw_compact
    return stack(top, draw_rest(frame, height), gap=frame.gap)


def _draw_wide(frame: Frame, height: int) -> list[Line]:
    if not frame.is_very_wide:
        return _draw_two_columns(frame, frame.width, height, has_chart_column=False)
    main_width, width = split_width(frame.width, 2, 1)
    main = _draw_two_columns(frame, main_width, height, has_chart_column=True)
    elo = draw_elo_panel(frame, frame.config, width, max(10, height - 23))
    charts = stack(elo, draw_recent_game(frame, width, height - len(elo) - 1))
    return beside((main, main_width), (charts, width))


def _draw_two_columns(
    frame: Frame, width: int, height: int, *, has_chart_column: bool
) -> list[Line]:
    data = frame.data
    left, right = split_width(width, 0.7, 0.3)
    config_view = frame.arrange(_build_config_table(data))
    node_view = frame.arrange(_build_node_table(data, choose_window(frame, LOAD_WINDOW_S)))
    limit = min(height - 7, max(config_view.natural_height, height // 2))
    tables = beside(
        (frame.draw(config_view, left, limit), left),
        (frame.draw(node_view, right, limit), right),
    )
    rest = height - len(tables) - 1
    left, right = split_width(width, 0.59, 0.41)
    if rest < MIN_LINES_FOR_CHARTS:
        first, second = _draw_events(frame, left, rest), _draw_work(data, right, rest)
    elif has_chart_column:
        events = pad(_draw_events(frame, left, rest // 2), rest // 2)
        jobs = pad(_draw_work(data, right, rest // 2), rest // 2)
        chart = rest - rest // 2 - 1
        first = stack(events, draw_loss_panel(data.models, frame.config, "policy", left, chart))
        second = stack(jobs, draw_loss_panel(data.models, frame.config, "value", right, chart))
    else:
        elo = draw_elo_panel(frame, frame.config, left, rest - 8)
        first = stack(elo, _draw_events(frame, left, rest - len(elo) - 1))
        jobs = _draw_work(data, right, max(4, rest - 20))
        second = stack(jobs, draw_recent_game(frame, right, rest - len(jobs) - 1))
    return stack(tables, beside((first, left), (second, right)))


def _draw_compact(frame: Frame, height: int) -> list[Line]:
    data, width, gap = frame.data, frame.width, frame.gap
    node_lines = _draw_node_grid(frame, 3 if height < 24 else 6)
    config_view = frame.arrange(_build_config_table(data))
    config_height = max(3, height - len(node_lines) - gap)
    blocks = [frame.draw(config_view, width, config_height), node_lines]

    def count_spare_lines() -> int:
        return height - sum(len(block) + gap for block in blocks)

    if count_spare_lines() >= 7:
        blocks.append(_draw_work(data, width, min(3 + 3 * gap, count_spare_lines() - 3)))
    if count_spare_lines() >= MIN_CHART_LINES:
        chart = max(MIN_CHART_LINES, min(20, count_spare_lines() - 3 - gap))
        left, right = split_width(width, 0.55, 0.45)
        elo = draw_elo_panel(frame, frame.config, left, chart)
        blocks.append(beside((elo, left), (draw_recent_game(frame, right, chart), right)))
    return stack(*blocks, _draw_events(frame, width, count_spare_lines()), gap=gap)


def _build_config_table(data: ClusterData) -> Table[ConfigView]:
    def format_learning(config: ConfigView) -> Span:
        gain = progress.average_gain([config])
        style = theme.DIM if gain is None else configs.get_gain_style(gain)
        style = theme.BAD if config.learning == "worse" else style
        return Span(progress.format_learning_cell(config), style)

    def get_gain(config: ConfigView) -> float | None:
        gain = progress.average_gain([config])
        return None if gain is None else gain.elo

    return Table(
        name=configs.CONFIG_TABLE,
        title="CONFIGURATIONS",
        columns=[
            Column("CONFIG", lambda config: configs.format_config_name(data, config)),
            Column("LEARNING", format_learning, get_gain),
            Column("SERVED", progress.format_served, lambda c: c.served_generation, drop=1),
            Column(
                "ELO",
                lambda config: configs.format_rating(config.served_rating),
                lambda config: config.served_rating and config.served_rating.elo,
                right=True,
                drop=2,
            ),
            Column(
                "GAMES/H",
                lambda config: nodes.format_optional(text.hourly(config.games_per_s)),
                lambda config: config.games_per_s,
                right=True,
                drop=3,
            ),
            Column("NEXT", progress.format_next_step, flex=26),
        ],
        rows=data.status.configs,
        key=lambda config: config.name,
        note="LEARNING is the Elo gained · ± is a 95% margin",
        empty="No game configurations yet",
        subjects=lambda config: {"config": config.name},
        is_fault=lambda config: config.name in data.worst_problems,
    )


def _build_node_table(data: ClusterData, window: Window) -> Table[NodeView]:
    def format_speed(node: NodeView) -> Content:
        state = nodes.format_node_state(data, node)
        speed = nodes.format_optional(text.hourly(node.games_per_s))
        if state.style == theme.DIM:
            return speed
        return separate([state._replace(text=state.text[2:]), speed if node.games_per_s else ""])

    return Table(
        name="nodes",
        title="NODES",
        columns=[
            Column("NODE", lambda node: nodes.format_node_name(data, node)),
            Column("", lambda node: nodes.format_voter_symbol(data, node.id)),
            Column(
                "LOAD",
                lambda n: draw_sparkline(window.get_load(n.id), 8, 1),
                nodes.get_load_percent,
                drop=1,
            ),
            Column(
                "",
                lambda node: nodes.format_optional(text.percent(nodes.get_load_percent(node))),
                right=True,
                drop=2,
            ),
            Column("JOBS", lambda n: text.count(n.items), lambda n: n.items, right=True, drop=3),
            Column("GAMES/H", format_speed, lambda n: n.games_per_s, right=True, flex=17),
        ],
        rows=nodes.sort_nodes(data),
        key=lambda node: node.id,
        note=f"{count_up(data.status)} of {len(data.nodes)} alive",
        subjects=nodes.list_node_subjects,
        search=lambda node: f"{node.id} {node.name} {nodes.format_node_state(data, node).text}",
        is_fault=lambda node: nodes.has_fault(data, node),
    )


def _draw_node_grid(frame: Frame, max_rows: int) -> list[Line]:
    data, window = frame.data, choose_window(frame, LOAD_WINDOW_S)
    per_row = max(1, (frame.width - 1) // NODE_CELL_WIDTH)
    listed = nodes.sort_nodes(data)
    hidden = max(0, len(listed) - per_row * max_rows)
    cells: list[Line] = []
    for node in listed[: len(listed) - hidden]:
        state = nodes.format_node_state(data, node)
        load = join(
            draw_sparkline(window.get_load(node.id), 6, 1),
            fit(dim(text.percent(nodes.get_load_percent(node))), 6, right=True),
        )
        name = fit(nodes.format_node_name(data, node), 9)
        detail = load if state.style == theme.DIM else state._replace(text=state.text[2:])
        cell = join(nodes.format_voter_symbol(data, node.id), " ", name, " ", detail)
        cells.append(join(fit(cell, NODE_CELL_WIDTH - 1), " "))
    rows = [join(*cells[start : start + per_row]) for start in range(0, len(cells), per_row)]
    alive = f"{count_up(data.status)} of {len(listed)} alive"
    return panel("NODES", rows, frame.width, f"{alive} · {hidden} not shown" if hidden else alive)


def _draw_events(frame: Frame, width: int, height: int) -> list[Line]:
    if height < 2:
        return []
    data = frame.data
    games = sum(config.games for config in data.status.configs)
    models = sum(config.generation for config in data.status.configs)
    totals = f"{plural(games, 'game')} · {plural(models, 'model')}"
    events = frame.fetch(queries.NOTABLE) or ()
    table = build_event_table(
        data, events, "NOTABLE EVENTS", totals, compact=True, source=queries.NOTABLE
    )
    view: TableView[EventView] = frame.arrange(table)
    return frame.draw(view, width, height)


def _draw_work(data: ClusterData, width: int, height: int) -> list[Line]:
    """List the running jobs, folding self-play in large clusters, and why other work is pending."""
    running = [item for item in data.status.work if item.state == "claimed"]
    total = data.status.work_counts.get("claimed", len(running))
    listed = [item for item in running if item.kind != "selfplay"]
    if total - len(listed) <= MAX_SELFPLAY_JOBS_LISTED:
        listed += [item for item in running if item.kind == "selfplay"]
    reasons = work.list_wait_reasons(data)[: max(0, height - 3 - min(total, 5))]
    room = height - 1 - (len(reasons) + 2 if reasons else 0)
    if total > min(room, len(listed)):
        listed = listed[: room - 1]
    body: list[Content] = list(work.list_running_jobs(listed, width - 1))
    if hidden := total - len(listed):
        body.append(_summarize_hidden_jobs(hidden, [i.kind for i in running if i not in listed]))
    if reasons:
        body += ["", dim("PENDING"), *reasons]
    lines = [join(" ", line) for line in body or [dim("No jobs are running")]]
    return [rule("WORK", width, work.summarize_queue(data)), *lines]


def _summarize_hidden_jobs(count: int, kinds: Sequence[str]) -> Line:
    noun = "self-play job" if set(kinds) == {"selfplay"} else "more job"
    return join(dim("+ "), strong(f"{count:,}"), dim(f" {inflect(count, noun)}"))


PAGE: Final = Page(
    "overview",
    "Overview",
    draw,
    actions=("pause", "resume", "drain", "undrain", "restart"),
    json=("status", "models", "day", "recent_events"),
)
