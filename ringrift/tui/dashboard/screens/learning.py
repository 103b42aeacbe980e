"""The Learning screen: pipeline stages, feedback loops, losses and the next training job."""

from typing import Final

from ringrift.base.format import plural
from ringrift.present import text
from ringrift.tui.dashboard.page import Frame, Page, toggle_alternate
from ringrift.tui.dashboard.panels import configs, work
from ringrift.tui.dashboard.panels.curves import draw_loss_panel
from ringrift.tui.dashboard.panels.elo import draw_elo_panel
from ringrift.tui.dashboard.panels.feedback import build_feedback_table
from ringrift.tui.dashboard.panels.game_stats import draw_game_stats
from ringrift.tui.dashboard.panels.problems import format_problem_title
from ringrift.tui.dashboard.state import ClusterData
from ringrift.tui.draw.charts import draw_bar
from ringrift.tui.draw.lines import (
    Content,
    Line,
    accent,
    align,
    bad,
    beside,
    dim,
    join,
    panel,
    separate,
    split_width,
    stack,
    strong,
    warn,
)
from ringrift.tui.draw.table import Column, Table
from ringrift.wire.views import ConfigView

SHARE_TOLERANCE: Final = 0.02
MIN_CHART_LINES: Final = 5
MAX_CHART_LINES: Final = 28
_FACTOR_LABELS: Final = {
    "few games": "few games",
    "games to go": "remaining budget",
    "strength": "rating",
    "old games": "stale data",
    "fit waits": "training needs data",
}
"""Display names for the factors of a self-play share, whose API names cannot change."""


def draw(frame: Frame) -> list[Line]:
    data, width, gap = frame.data, frame.width, frame.gap
    stages = frame.arrange(_build_stage_table(data))
    feedback = frame.arrange(build_feedback_table(data, every_config=frame.state.alternate))
    lines = frame.draw_stacked([stages, feedback], width, frame.height - (9 if gap else 4))
    config, height = data.configs.get(frame.config), frame.height - len(lines) - gap
    if config is None:
        return lines
    if height >= 16 or not frame.is_wide:
        status = _draw_config_panels(data, config, width, min(height, 6 if gap else 3))
        height -= len(status) + gap
        widths = split_width(width, *[1] * (3 if frame.is_very_wide else 2))
        charts = _draw_losses(frame, widths[:2], min(height, MAX_CHART_LINES))
        if frame.is_very_wide:
            elo = draw_elo_panel(frame, frame.config, widths[2], min(height, MAX_CHART_LINES))
            charts.append((elo, widths[2]))
        return stack(lines, beside(*charts) if height >= MIN_CHART_LINES else [], status, gap=gap)
    *widths, last = split_width(width, 1, 1, 1.1)
    games = draw_game_stats(config, last, height // 2)
    status = stack(_draw_training_status(data, config, last, height - len(games)), games, gap=0)
    return stack(lines, beside(*_draw_losses(frame, widths, height), (status, last)), gap=gap)


def _draw_config_panels(
    data: ClusterData, config: ConfigView, width: int, height: int
) -> list[Line]:
    left, right = split_width(width, 1, 1)
    return beside(
        (_draw_training_status(data, config, left, height), left),
        (draw_game_stats(config, right, height), right),
    )


def _draw_losses(frame: Frame, widths: list[int], height: int) -> list[tuple[list[Line], int]]:
    return [
        (draw_loss_panel(frame.data.models, frame.config, head, width, height), width)
        for head, width in zip(("policy", "value"), widths, strict=True)
    ]


def _build_stage_table(data: ClusterData) -> Table[ConfigView]:
    largest = max((c.share.got or 0.0 for c in data.status.configs if c.share), default=0.0)

    def build_stage_column(name: str) -> Column[ConfigView]:
        def format_age(config: ConfigView) -> Line:
            age = configs.get_stage_age(config, name)
            return join(age.symbol, " ", age.label)

        return Column(
            configs.STAGES[name], format_age, lambda c: configs.get_stage_age(c, name).age_s
        )

    def get_share(config: ConfigView) -> float | None:
        return None if config.share is None else config.share.got

    def draw_share(config: ConfigView) -> Line:
        share = get_share(config)
        return [] if share is None else draw_bar(share / (largest or 1.0), 10)

    def format_share(config: ConfigView) -> Line:
        share = config.share
        if share is None:
            return join(dim(text.UNKNOWN))
        got = dim(text.UNKNOWN) if share.got is None else strong(text.percent(100 * share.got))
        is_off = share.got is not None and abs(share.got - share.wanted) > SHARE_TOLERANCE
        return join(got, (warn if is_off else dim)(f" ({text.percent(100 * share.wanted)})"))

    return Table(
        name=configs.CONFIG_TABLE,
        title="PIPELINE",
        columns=[
            Column("CONFIG", lambda config: configs.format_config_name(data, config)),
            *map(build_stage_column, configs.STAGES),
            Column("BOTTLENECK", configs.format_bottleneck, drop=1),
            Column("GAMES", lambda c: text.count(c.games), lambda c: c.games, True, drop=3),
            Column("GEN", lambda c: str(c.generation), lambda c: c.generation, True, drop=4),
            Column("", draw_share, drop=5),
            Column("SHARE (TARGET)", format_share, get_share, right=True, drop=2),
        ],
        rows=data.status.configs,
        key=lambda config: config.name,
        note="time since each stage completed",
        empty="No game configurations yet",
        subjects=lambda config: {"config": config.name},
        is_fault=lambda config: config.name in data.worst_problems,
    )


def _draw_training_status(
    data: ClusterData, config: ConfigView, width: int, height: int
) -> list[Line]:
    """Show the running training job, or what the next one is waiting for."""
    items = [i for i in data.work.values() if i.kind == "training" and i.config == config.name]
    item = next((item for item in items if item.state in ("claimed", "pending")), None)
    subjects = {config.name, *(str(each.id) for each in items)}
    body: list[Content] = [
        join(format_problem_title(problem), dim(": "), problem.because)
        for problem in data.problems.values()
        if problem.about in subjects
    ]
    rows: list[list[Content]] = []
    if config.mode == "paused":
        rows.append([dim("state"), warn("‖ paused")])
    elif data.status.leader_id is None:
        rows.append([dim("state"), bad("no leader to schedule training")])
    if item is not None:
        node = f" on {data.get_name(item.node)}" if item.node else ""
        rows.append([dim(f"#{item.id}"), join(work.format_work_state(item, 12), node)])
        rows.append([dim("status"), work.format_work_status(item)])
    elif config.removed:
        rows.append([dim("state"), "removed from pipeline.configs"])
    elif config.waits_for is not None:
        rows.append([dim("state"), f"waiting for a model from {config.waits_for}"])
    elif config.fine_tuning_games_due is not None:
        games = plural(config.fine_tuning_games_due, "more game")
        rows.append([dim("state"), f"fine-tuning waits for {games}"])
    elif config.new_rows is not None and config.rows_due:
        samples = join(f" {config.new_rows:,}", dim(f" of {config.rows_due:,}"))
        rows.append(
            [dim("samples"), join(draw_bar(config.new_rows / config.rows_due, 10), samples)]
        )
        if missing := config.games_until_training:
            rows.append([dim("next job"), f"after about {plural(missing, 'more game')}"])
    else:
        rows.append([dim("new games"), text.count(config.games_since_training)])
    rows.append(
        [
            dim("self-play"),
            data.models.describe(config.generator) if config.generator else "no trained model yet",
        ]
    )
    if config.share is not None and len(data.configs) > 1:
        factors = [
            join(dim(f"{_FACTOR_LABELS.get(name, name)} "), f"×{factor:.2f}")
            for name, factor in config.share.factors.items()
            if abs(factor - 1) >= 0.005
        ]
        rows.append([dim("share"), separate(factors)])
    note = accent("▶ training") if item is not None and item.state == "claimed" else ""
    return panel(config.name, [*body, *align(rows)][: height - 1], width, note)


PAGE: Final = Page(
    "learning",
    "Learning",
    draw,
    actions=("pause", "resume", "train", "toggle"),
    keys=(toggle_alternate("v", "feedback by config"),),
    short_title="Learn",
    json=("status", "models"),
)
